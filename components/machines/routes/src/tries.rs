//! What follows a failed try of a request: again, pause or stop.

use std::time::Duration;

use types::RequestError;
use types::backoff::Backoff;

/// No try begins with less time, or with less than a quarter of a short timeout. The deadline would cut it off, and
/// turn a certain refusal into an unknown outcome.
const LAST_TRY: Duration = Duration::from_millis(200);

/// How a try has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Miss {
    /// It had no effect, and the answer names the way.
    Redirected,
    /// It had no effect, and a later try may succeed.
    Refused,
    /// It had no effect, because disks are full.
    DiskFull,
    /// It may have had its effect, or may still have it.
    Unknown,
    /// It had no effect, and would fail again.
    Final,
}

impl From<&RequestError> for Miss {
    fn from(error: &RequestError) -> Self {
        match error {
            RequestError::NotLeader { leader: Some(_), .. } => Self::Redirected,
            RequestError::EpochNotMatch { current, .. } if !current.is_empty() => Self::Redirected,
            RequestError::DiskFull { .. } => Self::DiskFull,
            RequestError::Undetermined { .. } => Self::Unknown,
            _ if error.is_retryable() => Self::Refused,
            _ => Self::Final,
        }
    }
}

/// Who sends the request. Callers differ in their timeouts for full disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A layer stops at once: its transaction has locks, which may stop the deletes that make space.
    Layer,
    /// An embedded member waits 3 s. By then a store has freed all the space that it can.
    Member,
    /// The raw client waits until its deadline, as TiKV's clients do.
    RawClient,
}

impl Caller {
    /// The raw client waits longest for full disks, which answer slowly.
    fn last_try(self, timeout: Duration) -> Duration {
        if self == Self::RawClient { timeout / 10 } else { LAST_TRY.min(timeout / 4) }
    }

    fn full_disk_timeout(self) -> Duration {
        match self {
            Self::Layer => Duration::ZERO,
            Self::Member => Duration::from_secs(3),
            Self::RawClient => Duration::MAX,
        }
    }
}

/// What follows a failed try.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Another try, at once.
    Again,
    /// Another try, after this time.
    Pause(Duration),
    /// The request ends with its last error.
    Stop,
}

/// The tries of one request.
#[derive(Debug)]
pub struct Tries {
    caller: Caller,
    timeout: Duration,
    is_repeatable: bool,
    backoff: Backoff,
    was_redirected: bool,
}

impl Tries {
    /// A request that `is_repeatable` may take effect twice, so it goes on after an unknown outcome.
    pub fn new(caller: Caller, timeout: Duration, is_repeatable: bool, backoff: Backoff) -> Self {
        Self { caller, timeout, is_repeatable, backoff, was_redirected: false }
    }

    /// Decides after a try. `left` is the time until the deadline.
    pub fn after(&mut self, miss: Miss, left: Duration) -> Next {
        let was_redirected = std::mem::replace(&mut self.was_redirected, miss == Miss::Redirected);
        let pause = match miss {
            Miss::Final => return Next::Stop,
            Miss::Unknown if !self.is_repeatable => return Next::Stop,
            Miss::DiskFull if self.timeout.saturating_sub(left) >= self.caller.full_disk_timeout() => {
                return Next::Stop;
            }
            // Stores that name each other would be asked without end.
            Miss::Redirected if !was_redirected => None,
            _ => Some(self.backoff.pause()),
        };
        let is_in_time = pause.unwrap_or_default() + self.caller.last_try(self.timeout) < left;
        if is_in_time { pause.map_or(Next::Again, Next::Pause) } else { Next::Stop }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const CALLERS: [Caller; 3] = [Caller::Layer, Caller::Member, Caller::RawClient];

    fn tries(caller: Caller, is_repeatable: bool) -> Tries {
        Tries::new(caller, 10 * SECOND, is_repeatable, Backoff::new(SECOND / 100, SECOND / 10, 1))
    }

    #[test]
    fn callers_agree_on_all_but_full_disks() {
        for caller in CALLERS {
            let mut once = tries(caller, false);
            assert_eq!(once.after(Miss::Redirected, 2 * SECOND), Next::Again);
            assert!(matches!(once.after(Miss::Redirected, 2 * SECOND), Next::Pause(_)));
            assert!(matches!(once.after(Miss::Refused, 2 * SECOND), Next::Pause(_)));
            assert_eq!([Miss::Redirected, Miss::Refused].map(|miss| once.after(miss, LAST_TRY)), [Next::Stop; 2]);
            assert_eq!([Miss::Unknown, Miss::Final].map(|miss| once.after(miss, 2 * SECOND)), [Next::Stop; 2]);
            assert!(matches!(tries(caller, true).after(Miss::Unknown, 2 * SECOND), Next::Pause(_)));
        }
        let stops = |left| CALLERS.map(|caller| tries(caller, false).after(Miss::DiskFull, left) == Next::Stop);
        assert_eq!([stops(10 * SECOND), stops(7 * SECOND)], [[true, false, false], [true, true, false]]);
    }
}
