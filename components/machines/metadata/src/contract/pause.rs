//! The pause of a scheduler.
//!
//! A wall clock may jump, so a pause uses none. It runs on the monotonic clock, which means nothing to the next
//! process. So its record holds the time that remains, and is written again each minute. A pause never ends early: the
//! time without a coordinator does not count, and a restart adds up to a minute.

use std::time::Duration;

use types::Instant;

/// The longest pause with an end.
pub const MAX_PAUSE: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// How often the record of a pause is written again.
const WRITTEN_EVERY: Duration = Duration::from_secs(60);

/// How long a scheduler stays paused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pause {
    /// Until people resume the scheduler.
    UntilResumed,
    /// For this much longer.
    For(Duration),
}

/// A pause on the monotonic clock of this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RunningPause {
    /// `None` until the scheduler is resumed.
    pub(crate) end: Option<Instant>,
    /// The moment at which the time in the record remained.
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

    /// Whether the record must be written again, or deleted.
    pub(crate) fn is_due(self, now: Instant) -> bool {
        self.is_over(now) || (self.end.is_some() && now.since(self.written) >= WRITTEN_EVERY)
    }
}
