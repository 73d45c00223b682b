//! The pause of a scheduler.
//!
//! A wall clock may jump, so a pause runs on the monotonic clock. But that clock's readings mean nothing to the next
//! process. So the pause's record holds the time that remains, and is written again each minute. A pause never ends
//! early: the time without a coordinator does not count, and a restart adds up to a minute.

use std::time::Duration;

use types::Instant;

/// The longest duration that a pause may be given.
pub const MAX_PAUSE: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// How often the record of a pause is written again.
const WRITTEN_EVERY: Duration = Duration::from_secs(60);

/// How long a scheduler stays paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// The pause lasts until a person resumes the scheduler.
    UntilResumed,
    /// The pause lasts for this further time.
    For(Duration),
}

/// A pause on the monotonic clock of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunningPause {
    /// When the pause ends. `None` if it lasts until the scheduler is resumed.
    pub(crate) end: Option<Instant>,
    /// When the record was written or loaded. The record's remaining time counts from this moment.
    pub(crate) written: Instant,
}

impl RunningPause {
    pub(crate) fn begin(now: Instant, pause: Pause) -> Self {
        let end = match pause {
            Pause::UntilResumed => None,
            Pause::For(duration) => Some(now + duration),
        };
        Self { end, written: now }
    }

    pub(crate) fn remaining(self, now: Instant) -> Pause {
        self.end.map_or(Pause::UntilResumed, |end| Pause::For(end.since(now)))
    }

    pub(crate) fn is_over(self, now: Instant) -> bool {
        self.end.is_some_and(|end| end <= now)
    }

    /// Returns whether the record must be written again, or deleted.
    pub(crate) fn is_due(self, now: Instant) -> bool {
        self.is_over(now) || (self.end.is_some() && now.since(self.written) >= WRITTEN_EVERY)
    }
}
