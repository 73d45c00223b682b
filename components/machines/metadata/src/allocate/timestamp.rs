//! The allocator of the timestamp oracle (TSO). Its timestamps never go back.
//!
//! A timestamp is `physical_ms << 18 | logical`. The physical part of every given timestamp is below a durable *bound*.
//! The coordinator raises the bound before the timestamps reach it, so a timestamp needs no write. A new leadership
//! begins at the durable bound, which is above every earlier timestamp. The wall clock can only move the physical part
//! forward. The logical part counts within a millisecond, and overflows into the physical part.
//! After the promotion of a standby it counts only within the cluster's *band*, one half of 4,096 values (M19).
//!
//! The TTLs of Percolator locks are measured by the physical part, so it must not stand still. While the wall clock is
//! behind, the physical part goes on at half the speed of the monotonic clock, and the wall clock catches up in the end
//! (T17). When that would take too long, the physical part goes on at full speed. A raw (non-transactional) cluster has
//! no such locks, and waits for the wall clock.

use std::time::Duration;

use types::{Band, Instant, Timestamp, planted};

use crate::contract::error::CoordinatorError;
use crate::contract::request::Moment;

/// The most timestamps in one batch. A batch shares one physical part, and the logical part zero is never given.
pub const MAX_TIMESTAMPS: u32 = Timestamp::MAX_LOGICAL;

/// How far ahead of the clock the durable bound is set, in milliseconds.
pub const BOUND_AHEAD_MS: u64 = 3000;

/// The least distance between the timestamps and a new bound, in milliseconds.
const LEAST_BOUND_AHEAD_MS: u64 = 50;

/// Timestamps are *far ahead* when they lead the wall clock by more than this. Neither a change of the leader nor a
/// recovery causes such a lead, so some clock was or is wrong.
pub const FAR_AHEAD: Duration = Duration::from_secs(300);

/// The largest physical part. A larger one would make a timestamp negative for clients that use signed integers.
const MAX_PHYSICAL_MS: u64 = (1 << 45) - 1;

/// A wall clock beyond this time (the year 2248) is ignored, because it would use up the timestamps.
const MAX_CLOCK_MS: u64 = 1 << 43;

/// Returns the wall clock's reading, or zero if the reading lies beyond `MAX_CLOCK_MS`.
pub(crate) fn believed(unix_ms: u64) -> u64 {
    if unix_ms <= MAX_CLOCK_MS { unix_ms } else { 0 }
}

/// Returns the bound that lies `ahead_ms` after a physical part, but at most the end of the timestamps.
pub(crate) fn bound_behind(physical_ms: u64, ahead_ms: u64) -> u64 {
    physical_ms.saturating_add(ahead_ms).min(MAX_PHYSICAL_MS + 1)
}

/// Returns the logical part above which a batch of `count` timestamps begins, and the last one that it may have.
fn logical_limits(band: Option<Band>, count: u32) -> (u32, u32) {
    // The last part of a band stays free, because a client adds 1 to a revision when it resumes a watch.
    let limits = band.map(|band| (band.floor(), band.logical_parts().end - 2));
    // Only TiKV's clients ask for a batch that is larger than a band, and their timestamps are no etcd revisions.
    limits.filter(|(floor, last)| floor + count <= *last).unwrap_or((0, MAX_TIMESTAMPS))
}

/// The allocator's state: the newest timestamp that was given, from which the next one follows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimestampOracle {
    newest: Timestamp,
    /// The bound at which this leadership has begun.
    resumed_ms: u64,
    /// Advances the physical part while the wall clock is behind. `None` in a raw cluster, which waits for the wall
    /// clock.
    pace: Option<Pace>,
}

/// A physical part, and the moment from which it advances by the monotonic clock.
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
    /// Creates an allocator that continues at a durable bound. It gives no timestamp before a larger bound is durable.
    pub(crate) fn resume(bound_ms: u64) -> Self {
        Self { newest: Timestamp::from_parts(bound_ms, 0), resumed_ms: bound_ms, pace: None }
    }

    /// Returns whether this leadership has begun at the given bound.
    pub(crate) fn has_resumed_at(&self, bound_ms: u64) -> bool {
        self.resumed_ms == bound_ms
    }

    /// From now on, lets the physical part advance while the wall clock is behind: at half speed, or at full speed if
    /// the timestamps are far ahead.
    pub(crate) fn keep_pace(&mut self, at: Moment) {
        let is_full_speed = self.lead(at) > FAR_AHEAD;
        // Restart the pace only when its speed changes. A restart at each call would lose the fractions of
        // milliseconds.
        if self.pace.is_none_or(|pace| pace.is_full_speed != is_full_speed) {
            self.pace = Some(Pace { physical_ms: self.physical_ms(at), since: at.now, is_full_speed });
        }
    }

    /// Returns how far the timestamps are ahead of the wall clock.
    pub(crate) fn lead(&self, at: Moment) -> Duration {
        Duration::from_millis(self.physical_ms(at) - believed(at.unix_ms))
    }

    fn physical_ms(&self, at: Moment) -> u64 {
        let paced = self.pace.map_or(0, |pace| pace.physical_ms(at.now));
        believed(at.unix_ms).max(paced).max(self.newest.physical_ms())
    }

    /// Returns the present time as a timestamp, without giving it. No given timestamp lies above the result, and the
    /// next one will.
    pub(crate) fn present(&self, at: Moment) -> Timestamp {
        self.newest.max(Timestamp::from_parts(self.physical_ms(at), 0))
    }

    /// Makes all later timestamps lie above `timestamp`.
    pub(crate) fn pass(&mut self, timestamp: Timestamp) {
        self.newest = self.newest.max(timestamp);
    }

    /// Takes a batch and returns its largest timestamp. The others lie right below it. Returns `None` if the batch
    /// would reach the durable bound.
    ///
    /// # Errors
    /// `Exhausted` when the physical part is at its end.
    pub(crate) fn take(
        &mut self,
        count: u32,
        at: Moment,
        bound_ms: u64,
        band: Option<Band>,
    ) -> Result<Option<Timestamp>, CoordinatorError> {
        assert!((1..=MAX_TIMESTAMPS).contains(&count), "the size of a batch is checked before it waits");
        let present = self.present(at);
        planted!("timestamps-ignore-band", band = None);
        let (floor, last) = logical_limits(band, count);
        let (physical_ms, logical) = match present.logical().max(floor) + count {
            logical if logical <= last => (present.physical_ms(), logical),
            _ => (present.physical_ms() + 1, floor + count),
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
        // Restart the pace only when it is behind. A restart at each request would lose the fractions of milliseconds.
        if let Some(pace) = self.pace.as_mut().filter(|pace| pace.physical_ms(at.now) < physical_ms) {
            *pace = Pace { physical_ms, since: at.now, ..*pace };
        }
        Ok(Some(next))
    }

    /// Returns a bound that is far enough ahead for the next timestamps.
    pub(crate) fn bound_ahead(&self, at: Moment) -> u64 {
        bound_behind(self.physical_ms(at), self.window_ms(at))
    }

    /// Returns how far ahead of the timestamps the bound is set. The next leader skips the unused rest of this window.
    /// So while the timestamps are ahead of the clock, the window is no larger than the distance that they have
    /// advanced under this leader. Otherwise each change of the leader would put them further ahead.
    fn window_ms(&self, at: Moment) -> u64 {
        let used_ms = self.physical_ms(at) - self.resumed_ms;
        let by_clock_ms = BOUND_AHEAD_MS.saturating_sub(self.lead(at).as_millis() as u64);
        used_ms.clamp(LEAST_BOUND_AHEAD_MS, BOUND_AHEAD_MS).max(by_clock_ms)
    }

    /// Returns whether the bound is so near that it should be raised now, while timestamps below it are left.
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
            let newest = oracle.take(count, at(unix_ms), FAR, None).expect("not exhausted").expect("below the bound");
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
    fn each_batch_that_fits_a_band_lies_in_it() {
        let mut rng = types::seed::Rng::new(5);
        for band in [Band::Lower, Band::Upper] {
            let mut oracle = oracle(10);
            for _ in 0..4096 {
                let newest = oracle.take(1, at(0), FAR, Some(band)).expect("not exhausted").expect("below the bound");
                assert!(band.logical_parts().contains(&(newest.logical() + 1)), "a client adds 1 to {newest}");
            }
            for step in 0..5000 {
                let count = [1, 1, 253, 256, 1024, 10_000][rng.below(6) as usize];
                let newest = oracle.take(count, at(step / 3), FAR, Some(band)).expect("not exhausted");
                let last = newest.expect("below the bound").logical();
                let is_within =
                    [last + 1 - count, last + 1].iter().all(|logical| band.logical_parts().contains(logical));
                assert_eq!(is_within, count <= 1024, "{count} timestamps up to {last} in {band:?}");
            }
        }
    }

    #[test]
    fn the_bound_is_never_reached() {
        let mut oracle = oracle(10);
        assert_eq!(oracle.take(1, at(0), 10, None), Ok(None));
        assert!(oracle.take(1, at(0), 11, None).expect("it is below the limit").is_some());
        assert_eq!(oracle.take(1, at(11), 11, None), Ok(None));
        assert!(oracle.take(1, at(10), 11, None).expect("a refused batch takes nothing").is_some());
    }

    #[test]
    fn a_mad_clock_is_not_believed() {
        let mut oracle = oracle(10);
        let newest = oracle.take(1, at(u64::MAX), FAR, None).expect("not exhausted").expect("below the bound");
        assert_eq!(newest.physical_ms(), 10);
        assert_eq!(oracle.bound_ahead(at(u64::MAX)), BOUND_AHEAD_MS);
    }

    #[test]
    fn the_end_is_an_error() {
        let mut oracle = oracle(MAX_PHYSICAL_MS);
        assert!(oracle.take(MAX_TIMESTAMPS, at(0), FAR, None).expect("the last batch").is_some());
        assert_eq!(oracle.take(1, at(0), FAR, None), Err(CoordinatorError::Exhausted { what: "timestamps" }));
        assert_eq!(oracle.bound_ahead(at(0)), FAR);
    }

    #[test]
    fn time_goes_on_at_half_speed_until_the_clock_has_caught_up() {
        let mut oracle = oracle(1000);
        oracle.keep_pace(at(0));
        let mut take = |micros: u64, unix_ms: u64| {
            let at = Moment { now: Instant::ORIGIN + std::time::Duration::from_micros(micros), unix_ms };
            oracle.take(1, at, FAR, None).expect("not exhausted").expect("below the bound").physical_ms()
        };
        // Ten requests in each millisecond, and a clock that begins one second behind.
        for step in 0..=30_000 {
            assert_eq!(take(step * 100, step / 10), (1000 + step / 20).max(step / 10), "step {step}");
        }
        assert_eq!(take(3_500_000, 0), 3250, "the clock is set back");
    }
}
