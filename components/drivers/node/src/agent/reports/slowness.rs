//! Whether the store is slow (B7). Our coordinator then moves the store's leaders away.
//!
//! Each second counts by its longest wait for the log or for apply. So a store with few writes is found as soon as a
//! busy one, and a single stall makes no store slow. A second without a write is a good second.

use std::time::Duration;

use types::Instant;

use crate::agent::timer::Timer;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// A second with a wait of this length is a bad second.
const LONG_WAIT: Duration = Duration::from_millis(250);

/// The seconds that count.
const WINDOW: u32 = 10;

/// So many bad seconds make the store slow.
const SLOW_FROM: u32 = 5;

/// A slow store stays slow with so many bad seconds. The coordinator doubles its distrust at each relapse, so a disk
/// near the limit must not relapse every few seconds.
const STAYS_SLOW_FROM: u32 = 3;

/// The last seconds of the store.
#[derive(Debug)]
pub(super) struct Slowness {
    timer: Timer,
    /// A bit for each second, set for a bad one. The lowest bit is the newest.
    seconds: u16,
    is_slow: bool,
}

impl Slowness {
    pub(super) fn new(now: Instant) -> Self {
        Self { timer: Timer::new(now, SAMPLE_INTERVAL), seconds: 0, is_slow: false }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.timer.deadline()
    }

    pub(super) fn is_slow(&self) -> bool {
        self.is_slow
    }

    /// Counts a second, if one has passed. Returns whether it has.
    pub(super) fn sample(&mut self, now: Instant, take_longest_wait: impl FnOnce() -> Duration) -> bool {
        if !self.timer.fire(now) {
            return false;
        }
        self.seconds = ((self.seconds << 1) | u16::from(take_longest_wait() >= LONG_WAIT)) & ((1 << WINDOW) - 1);
        self.is_slow = self.seconds.count_ones() >= if self.is_slow { STAYS_SLOW_FROM } else { SLOW_FROM };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For each second, `x` for a long wait. Returns `S` for each second after which the store is slow.
    fn verdicts(seconds: &str) -> String {
        let mut slowness = Slowness::new(Instant::ORIGIN);
        let verdict = |second: char| {
            let now = slowness.deadline();
            let wait = Duration::from_millis(if second == 'x' { 251 } else { 249 });
            assert!(slowness.sample(now, || wait));
            assert!(!slowness.sample(now + SAMPLE_INTERVAL / 2, || unreachable!("a second has one sample")));
            if slowness.is_slow() { 'S' } else { '.' }
        };
        seconds.chars().map(verdict).collect()
    }

    #[test]
    fn five_bad_seconds_of_ten_make_a_store_slow() {
        assert_eq!(verdicts("xxxxx"), "....S");
        assert_eq!(verdicts("xxxx.....x"), ".........S");
        assert_eq!(verdicts("xxxx......xxxx"), "..............");
    }

    #[test]
    fn a_disk_near_the_limit_does_not_relapse_again_and_again() {
        assert_eq!(verdicts("x.x.x.x.x..x.x.x.x..x.x"), "........SSSSSSSSSSSSSSS");
        assert_eq!(verdicts("xxxxx........."), "....SSSSSSSS..");
    }
}
