//! Adapts how many revokes the *reaper*, the task that revokes expired leases, runs at a time (X21). With distant
//! stores a revoke mostly waits for the network, so many should run at once. On a busy machine, more revokes only wait
//! for each other.

use std::time::Duration;

/// The bounds of the limit. The limit starts at the lower one.
const MIN_WRITES: usize = 32;
const MAX_WRITES: usize = 256;

/// A concurrency limit that doubles while revokes stay quick, and halves when they slow down. The limit changes after
/// each *round*: as many finished revokes as the limit. Rounds are compared by their mean latency, because the keys of
/// some leases lie further away than those of others.
pub struct Pace {
    limit: usize,
    /// How many revokes have finished in this round.
    revokes: usize,
    /// The sum of their latencies.
    sum: Duration,
    /// The lowest mean latency of any round so far.
    best: Duration,
}

impl Default for Pace {
    fn default() -> Self {
        Self { limit: MIN_WRITES, revokes: 0, sum: Duration::ZERO, best: Duration::MAX }
    }
}

impl Pace {
    /// Returns how many revokes and checkpoints (writes of a lease's remaining time) may run at a time.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Notes the latency of a successful revoke.
    pub fn note(&mut self, time: Duration) {
        self.revokes += 1;
        self.sum += time;
        if self.revokes == self.limit {
            let mean = self.sum / self.revokes as u32;
            let best = self.best.min(mean);
            let limit = if mean < 2 * best { self.limit * 2 } else { self.limit / 2 };
            *self = Self { limit: limit.clamp(MIN_WRITES, MAX_WRITES), best, ..Self::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_grows_with_distance_and_not_with_a_queue() {
        let limits = |millis: fn(usize) -> usize| {
            let mut pace = Pace::default();
            [(); 5].map(|()| {
                let limit = pace.limit();
                (0..limit).for_each(|_| pace.note(Duration::from_millis(millis(limit) as u64)));
                pace.limit()
            })
        };
        assert_eq!(limits(|_| 900), [64, 128, 256, 256, 256]);
        assert_eq!(limits(|running| running), [64, 32, 64, 32, 64]);
    }
}
