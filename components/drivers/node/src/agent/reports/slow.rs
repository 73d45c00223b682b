//! How slow the store is, from 1 for healthy to 100. At 100, pd-server moves the store's leaders away.
//!
//! The score follows the writes to the log engine with their fsync, because every write waits for them. A store whose
//! disk is idle is not known to be slow. A disk that hangs completes no write, so an unfinished round counts too.

use std::time::Duration;

use observe::prometheus::Histogram;
use observe::prometheus::core::Metric;

/// A write that takes longer than this is slow, about: the histogram's next bound counts.
const SLOW_SECONDS: f64 = 0.25;

/// An interval that ends in an unfinished round of this age counts as one with slow writes alone.
const HANG: Duration = Duration::from_secs(1);

/// The share of slow writes at which the score doubles with each interval.
const DOUBLING_SHARE: f64 = 0.1;

/// How long it takes a store that was as slow as can be to be healthy again.
const RECOVERY: Duration = Duration::from_secs(300);

/// The lowest score.
const HEALTHY: f64 = 1.0;

/// The highest.
const SLOWEST: f64 = 100.0;

/// The score: it rises by factors and falls in steps.
#[derive(Debug)]
pub(super) struct SlowScore {
    score: f64,
    seen: Writes,
}

impl Default for SlowScore {
    fn default() -> Self {
        Self { score: HEALTHY, seen: Writes::default() }
    }
}

/// Writes since the store was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Writes {
    all: u64,
    slow: u64,
}

impl Writes {
    fn count(durations: &Histogram) -> Self {
        let metric = durations.metric();
        let histogram = metric.get_histogram();
        let buckets = histogram.get_bucket();
        let quick = buckets.iter().find(|bucket| bucket.upper_bound() >= SLOW_SECONDS);
        let all = histogram.get_sample_count();
        let slow = quick.map_or(0, |bucket| all.saturating_sub(bucket.cumulative_count()));
        Self { all, slow }
    }
}

impl SlowScore {
    /// The score after an interval, given how long writes took, and the age of the store's oldest unfinished round.
    pub(super) fn after(&mut self, interval: Duration, durations: &Histogram, hangs_for: Duration) -> u64 {
        self.update(interval, Writes::count(durations), hangs_for >= HANG);
        self.get()
    }

    /// The score after the last interval.
    pub(super) fn get(&self) -> u64 {
        self.score.round() as u64
    }

    fn update(&mut self, interval: Duration, writes: Writes, hangs: bool) {
        let slow = writes.slow.saturating_sub(self.seen.slow);
        let all = writes.all.saturating_sub(self.seen.all);
        self.seen = writes;
        let share = if hangs { 1.0 } else { slow as f64 / all.max(1) as f64 };
        self.score = if share > 0.0 {
            self.score * (1.0 + (share / DOUBLING_SHARE).min(1.0))
        } else {
            self.score - (SLOWEST - HEALTHY) * interval.as_secs_f64() / RECOVERY.as_secs_f64()
        };
        self.score = self.score.clamp(HEALTHY, SLOWEST);
    }
}

#[cfg(test)]
mod tests {
    use observe::Registry;
    use observe::metrics::StoreMetrics;

    use super::*;

    const INTERVAL: Duration = Duration::from_secs(10);

    #[test]
    fn slow_writes_double_the_score_and_time_takes_it_back() {
        let mut score = SlowScore::default();
        let mut writes = Writes::default();
        let mut after = |all, slow| {
            writes = Writes { all: writes.all + all, slow: writes.slow + slow };
            score.update(INTERVAL, writes, false);
            score.score.round() as u64
        };
        assert_eq!(after(100, 0), 1);
        assert_eq!([after(100, 10), after(10, 9), after(1, 1)], [2, 4, 8]);
        assert_eq!(after(100, 5), 12, "half the share, half as much again");
        for _ in 0..5 {
            after(10, 10);
        }
        assert_eq!(after(10, 10), 100);
        assert_eq!(after(0, 0), 97, "an idle disk");
        let falling: Vec<u64> = (0..30).map(|_| after(10, 0)).collect();
        assert!(falling.is_sorted_by(|earlier, later| earlier >= later) && falling[27] > 1, "{falling:?}");
        assert_eq!(falling[29], 1, "five minutes without a slow write");
    }

    #[test]
    fn a_disk_that_hangs_raises_the_score_without_a_finished_write() {
        let mut score = SlowScore::default();
        let metrics = StoreMetrics::new(&Registry::new(), 1.into());
        let scores =
            [1, 2, 3].map(|intervals| score.after(INTERVAL, &metrics.log_write_duration, INTERVAL * intervals));
        assert_eq!(scores, [2, 4, 8]);
    }

    #[test]
    fn writes_are_counted_by_how_long_they_take() {
        let metrics = StoreMetrics::new(&Registry::new(), 1.into());
        let durations = &metrics.log_write_duration;
        [0.001, 0.2, 0.25, 0.6, 20.0].iter().for_each(|seconds| durations.observe(*seconds));
        assert_eq!(Writes::count(durations), Writes { all: 5, slow: 2 });
    }
}
