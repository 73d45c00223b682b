//! How many revokes a reaper runs at a time (X21). Distant stores need many, and a busy machine needs few.

use std::time::Duration;

const MIN_WRITES: usize = 32;
const MAX_WRITES: usize = 256;

/// A limit that doubles while revokes stay quick, and halves when they slow down. A *round* is as many revokes as the
/// limit. Rounds are compared by their means, because the keys of some leases lie further away than those of others.
pub struct Pace {
    limit: usize,
    /// The revokes of this round so far, and the sum of their times.
    revokes: usize,
    sum: Duration,
    /// The lowest mean of a round.
    best: Duration,
}

impl Default for Pace {
    fn default() -> Self {
        Self { limit: MIN_WRITES, revokes: 0, sum: Duration::ZERO, best: Duration::MAX }
    }
}

impl Pace {
    /// The most revokes and checkpoints at a time.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// A revoke has succeeded after this time.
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
