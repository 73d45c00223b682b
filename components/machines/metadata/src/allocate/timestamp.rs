//! The allocator of the timestamp oracle (TSO). Its timestamps never go back.
//!
//! A timestamp is `physical_ms << 18 | logical`. The physical part of every given timestamp is below a durable *bound*.
//! The coordinator raises the bound before the timestamps reach it, so a timestamp needs no write. A new leadership
//! begins at the durable bound, which is above every earlier timestamp. The wall clock can only move the physical part
//! forward. The logical part counts within a millisecond, and overflows into the physical part.
//!
//! Locks expire by the physical part. So while the wall clock is behind, the physical part goes on at half the speed of
//! the monotonic clock, and the wall clock catches up in the end (T17). When that would take too long, it goes on at
//! full speed. A raw cluster has no locks, and waits for the wall clock.

use std::time::Duration;

use types::{Instant, Timestamp};

use crate::contract::error::CoordinatorError;
use crate::contract::request::Moment;

/// Most timestamps in one batch: a batch shares its physical part, and the logical part zero is never given away.
pub const MAX_TIMESTAMPS: u32 = Timestamp::MAX_LOGICAL;

/// How far ahead of the clock the durable bound is set, in milliseconds.
pub const BOUND_AHEAD_MS: u64 = 3000;

/// How far ahead of the timestamps the bound is set at least, in milliseconds.
const LEAST_BOUND_AHEAD_MS: u64 = 50;

/// Timestamps are *far ahead* when they lead the wall clock by more than this. No change of the leader and no recovery
/// goes so far.
pub const FAR_AHEAD: Duration = Duration::from_secs(300);

/// Largest physical part; larger ones would make a timestamp negative for clients that keep it signed.
const MAX_PHYSICAL_MS: u64 = (1 << 45) - 1;

/// A clock that claims to be beyond this (the year 2248) is not believed: it would use up the timestamps.
const MAX_CLOCK_MS: u64 = 1 << 43;

/// The wall clock's reading, or zero when it is not to be believed.
pub(crate) fn believed(unix_ms: u64) -> u64 {
    if unix_ms <= MAX_CLOCK_MS { unix_ms } else { 0 }
}

/// A bound that lies `ahead_ms` behind a physical part, as far as there are timestamps.
pub(crate) fn bound_behind(physical_ms: u64, ahead_ms: u64) -> u64 {
    physical_ms.saturating_add(ahead_ms).min(MAX_PHYSICAL_MS + 1)
}

/// The newest timestamp that was given away, from which the next follows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimestampOracle {
    newest: Timestamp,
    /// The bound at which this leadership has begun.
    resumed_ms: u64,
    /// `None` for an oracle that waits for the wall clock.
    pace: Option<Pace>,
}

/// A physical part, and the moment from which it goes on by the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Pace {
    physical_ms: u64,
    since: Instant,
    is_full_speed: bool,
}

impl Pace {
    fn physical_ms(self, now: Instant) -> u64 {
        let passed = now.since(self.since);
        self.physical_ms + if self.is_full_speed { passed } else { passed / 2 }.as_millis() as u64
    }
}

impl TimestampOracle {
    /// Goes on at a durable bound. Nothing can be given away before a larger one is durable.
    pub(crate) fn resume(bound_ms: u64) -> Self {
        Self { newest: Timestamp::from_parts(bound_ms, 0), resumed_ms: bound_ms, pace: None }
    }

    /// From now on, goes on while the wall clock is behind, at the speed that fits the present lead.
    pub(crate) fn keep_pace(&mut self, at: Moment) {
        let is_full_speed = self.lead(at) > FAR_AHEAD;
        // A new beginning at each call would lose the parts of milliseconds.
        if self.pace.is_none_or(|pace| pace.is_full_speed != is_full_speed) {
            self.pace = Some(Pace { physical_ms: self.physical_ms(at), since: at.now, is_full_speed });
        }
    }

    /// How far the timestamps are ahead of the wall clock.
    pub(crate) fn lead(&self, at: Moment) -> Duration {
        Duration::from_millis(self.physical_ms(at) - believed(at.unix_ms))
    }

    fn physical_ms(&self, at: Moment) -> u64 {
        let paced = self.pace.map_or(0, |pace| pace.physical_ms(at.now));
        believed(at.unix_ms).max(paced).max(self.newest.physical_ms())
    }

    /// No given timestamp is above it, and a timestamp of this moment would be.
    pub(crate) fn present(&self, at: Moment) -> Timestamp {
        self.newest.max(Timestamp::from_parts(self.physical_ms(at), 0))
    }

    /// All later timestamps lie above this one.
    pub(crate) fn pass(&mut self, timestamp: Timestamp) {
        self.newest = self.newest.max(timestamp);
    }

    /// Takes a batch and returns its largest timestamp; the others lie right below it. `None` when it would reach the
    /// durable bound.
    ///
    /// # Errors
    /// `Exhausted` when the physical part is at its end.
    pub(crate) fn take(
        &mut self,
        count: u32,
        at: Moment,
        bound_ms: u64,
    ) -> Result<Option<Timestamp>, CoordinatorError> {
        assert!((1..=MAX_TIMESTAMPS).contains(&count), "the size of a batch is checked before it waits");
        let present = self.present(at);
        let (physical_ms, logical) = match present.logical() + count {
            logical if logical <= MAX_TIMESTAMPS => (present.physical_ms(), logical),
            _ => (present.physical_ms() + 1, count),
        };
        if physical_ms > MAX_PHYSICAL_MS {
            return Err(CoordinatorError::Exhausted { what: "timestamps" });
        }
        if physical_ms >= bound_ms {
            return Ok(None);
        }
        let next = Timestamp::from_parts(physical_ms, logical);
        assert!(next > self.newest, "timestamps only grow");
        self.newest = next;
        // Only when the pace is behind: a new beginning at each request would lose the parts of milliseconds.
        if let Some(pace) = self.pace.as_mut().filter(|pace| pace.physical_ms(at.now) < physical_ms) {
            *pace = Pace { physical_ms, since: at.now, ..*pace };
        }
        Ok(Some(next))
    }

    /// A bound that is far enough ahead for the next timestamps.
    pub(crate) fn bound_ahead(&self, at: Moment) -> u64 {
        bound_behind(self.physical_ms(at), self.window_ms(at))
    }

    /// How far ahead of the timestamps the bound is set. The next leader skips what is left of this window. So
    /// timestamps that lead the clock get no larger window than this leadership has used up, and changes of the leader
    /// do not add to their lead.
    fn window_ms(&self, at: Moment) -> u64 {
        let used_ms = self.physical_ms(at) - self.resumed_ms;
        let by_clock_ms = BOUND_AHEAD_MS.saturating_sub(self.lead(at).as_millis() as u64);
        used_ms.clamp(LEAST_BOUND_AHEAD_MS, BOUND_AHEAD_MS).max(by_clock_ms)
    }

    /// Whether the bound is near enough to be moved now, while there are still timestamps below it.
    pub(crate) fn bound_is_low(&self, at: Moment, bound_ms: u64) -> bool {
        bound_ms <= MAX_PHYSICAL_MS && self.newest.physical_ms() + self.window_ms(at) / 2 >= bound_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAR: u64 = MAX_PHYSICAL_MS + 1;

    fn at(unix_ms: u64) -> Moment {
        Moment { unix_ms, ..Moment::default() }
    }

    fn oracle(physical_ms: u64) -> TimestampOracle {
        TimestampOracle::resume(physical_ms)
    }

    #[test]
    fn the_clock_pulls_and_the_count_pushes() {
        let mut oracle = oracle(10);
        let mut take = |count, unix_ms| {
            let newest = oracle.take(count, at(unix_ms), FAR).expect("not exhausted").expect("below the bound");
            (newest.physical_ms(), newest.logical())
        };
        assert_eq!(take(1, 0), (10, 1));
        assert_eq!(take(5, 20), (20, 5));
        assert_eq!(take(1, 15), (20, 6));
        assert_eq!(take(MAX_TIMESTAMPS - 6, 20), (20, MAX_TIMESTAMPS));
        assert_eq!(take(1, 20), (21, 1));
        assert_eq!(take(MAX_TIMESTAMPS, 20), (22, MAX_TIMESTAMPS));
    }

    #[test]
    fn the_bound_is_never_reached() {
        let mut oracle = oracle(10);
        assert_eq!(oracle.take(1, at(0), 10), Ok(None));
        assert!(oracle.take(1, at(0), 11).expect("it is below the limit").is_some());
        assert_eq!(oracle.take(1, at(11), 11), Ok(None));
        assert!(oracle.take(1, at(10), 11).expect("a refused batch takes nothing").is_some());
    }

    #[test]
    fn a_mad_clock_is_not_believed() {
        let mut oracle = oracle(10);
        let newest = oracle.take(1, at(u64::MAX), FAR).expect("not exhausted").expect("below the bound");
        assert_eq!(newest.physical_ms(), 10);
        assert_eq!(oracle.bound_ahead(at(u64::MAX)), BOUND_AHEAD_MS);
    }

    #[test]
    fn the_end_is_an_error() {
        let mut oracle = oracle(MAX_PHYSICAL_MS);
        assert!(oracle.take(MAX_TIMESTAMPS, at(0), FAR).expect("the last batch").is_some());
        assert_eq!(oracle.take(1, at(0), FAR), Err(CoordinatorError::Exhausted { what: "timestamps" }));
        assert_eq!(oracle.bound_ahead(at(0)), FAR);
    }

    #[test]
    fn time_goes_on_at_half_speed_until_the_clock_has_caught_up() {
        let mut oracle = oracle(1000);
        oracle.keep_pace(at(0));
        let mut take = |micros: u64, unix_ms: u64| {
            let at = Moment { now: Instant::ORIGIN + std::time::Duration::from_micros(micros), unix_ms };
            oracle.take(1, at, FAR).expect("not exhausted").expect("below the bound").physical_ms()
        };
        // Ten requests in each millisecond, and a clock that begins one second behind.
        for step in 0..=30_000 {
            assert_eq!(take(step * 100, step / 10), (1000 + step / 20).max(step / 10), "step {step}");
        }
        assert_eq!(take(3_500_000, 0), 3250, "the clock is set back");
    }
}
