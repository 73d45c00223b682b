//! The reads and writes of a region, and the load that they put on its peers.

use std::time::Duration;

/// A request counts once, and once more for so many bytes.
const BYTES_OF_A_REQUEST: u64 = 4 << 10;
/// A sample of so many seconds replaces the rates. A shorter one moves them by its share.
const SMOOTHING_SECONDS: u64 = 30;

/// The requests of a region in a second. A request counts 1, and 1 more for each 4 KiB.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    /// Reads.
    pub reads: u32,
    /// Writes.
    pub writes: u32,
}

/// The rates that a leader has measured since its last report.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sample {
    /// The average.
    pub rates: Rates,
    /// The time of the measurement.
    pub seconds: u32,
}

impl Sample {
    pub(super) fn duration(self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }
}

impl Rates {
    /// A region becomes hot when the load at its leader reaches this.
    pub const HOT: u64 = 100;
    /// A hot region stays hot while the load at its leader reaches this.
    pub const WARM: u64 = 50;

    /// The rates of a region that has served so much in so many seconds.
    pub fn over(seconds: u64, reads: u64, read_bytes: u64, writes: u64, written_bytes: u64) -> Self {
        let rate = |requests: u64, bytes: u64| {
            u32::try_from(requests.saturating_add(bytes / BYTES_OF_A_REQUEST) / seconds.max(1)).unwrap_or(u32::MAX)
        };
        Self { reads: rate(reads, read_bytes), writes: rate(writes, written_bytes) }
    }

    /// The load at the leader. It serves each read, and receives, logs and applies each write.
    pub fn at_leader(self) -> u64 {
        u64::from(self.reads) + 3 * u64::from(self.writes)
    }

    /// The load at a follower. It logs and applies each write.
    pub fn at_follower(self) -> u64 {
        2 * u64::from(self.writes)
    }

    pub(crate) fn at(self, is_leader: bool) -> u64 {
        if is_leader { self.at_leader() } else { self.at_follower() }
    }

    /// The moving average after one more sample.
    pub(super) fn smoothed(self, sample: Sample) -> Self {
        let share = u64::from(sample.seconds).min(SMOOTHING_SECONDS);
        let mean = |old: u32, new: u32| {
            ((u64::from(old) * (SMOOTHING_SECONDS - share) + u64::from(new) * share) / SMOOTHING_SECONDS) as u32
        };
        Self { reads: mean(self.reads, sample.rates.reads), writes: mean(self.writes, sample.rates.writes) }
    }
}
