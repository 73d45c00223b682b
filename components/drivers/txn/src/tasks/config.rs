//! The settings of garbage collection, and the periods that follow from them.

use std::time::Duration;

/// How a store collects old versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcConfig {
    /// How long an overwritten version stays at least (`gc.life-time`); 10 minutes by default. All periods of the
    /// store's tasks follow from this time. A value below [`MIN_LIFE_TIME`](Self::MIN_LIFE_TIME) counts as that
    /// minimum.
    pub life_time: Duration,
    /// Whether the stores resolve old locks and advance the safe points (T19); on by default. Otherwise an application
    /// must advance them.
    pub walks: bool,
    /// The most bytes of old versions that are kept beyond the GC safe point for etcd's clients, which may read any
    /// revision since their last compaction. The bound is for all regions that the store leads together (E15).
    pub history_bytes: u64,
    /// The age from which these versions go even without a compaction. By default they have no such age.
    pub history_time: Option<Duration>,
}

impl Default for GcConfig {
    fn default() -> Self {
        Self { life_time: Duration::from_secs(600), walks: true, history_bytes: 128 << 20, history_time: None }
    }
}

impl GcConfig {
    /// The shortest life time.
    pub const MIN_LIFE_TIME: Duration = Duration::from_secs(1);

    /// Returns `count` times the life time.
    pub(super) fn lives(&self, count: u32) -> Duration {
        self.life_time.max(Self::MIN_LIFE_TIME).saturating_mul(count)
    }

    /// Returns how often a store fetches the safe points, and renews its service GC safe point.
    pub(super) fn poll_period(&self) -> Duration {
        (self.lives(1) / 8).min(Duration::from_secs(10))
    }

    /// Returns how often a store checks whether a resolve-locks pass or a GC pass is due.
    pub fn look_period(&self) -> Duration {
        (self.lives(1) / 4).min(Duration::from_secs(60))
    }
}
