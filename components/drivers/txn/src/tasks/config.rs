//! The settings of garbage collection, and the periods that follow from them.

use std::time::Duration;

/// How a store collects old versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GcConfig {
    /// How long an overwritten version stays at least; 10 minutes by default. All periods of the store's tasks follow
    /// from it. A value below [`MIN_LIFE_TIME`](Self::MIN_LIFE_TIME) counts as that time.
    pub life_time: Duration,
    /// Whether the stores resolve old locks and advance the safe points (T19); on by default. Otherwise an application
    /// must advance them.
    pub walks: bool,
    /// The most bytes that only the history point keeps, in all regions that the store leads (E15).
    pub history_bytes: u64,
}

impl Default for GcConfig {
    fn default() -> Self {
        Self { life_time: Duration::from_secs(600), walks: true, history_bytes: 128 << 20 }
    }
}

impl GcConfig {
    /// The shortest life time.
    pub const MIN_LIFE_TIME: Duration = Duration::from_secs(1);

    /// The duration of `count` life times.
    pub(super) fn lives(&self, count: u32) -> Duration {
        self.life_time.max(Self::MIN_LIFE_TIME).saturating_mul(count)
    }

    /// How often a store asks for the safe points, and renews its barrier.
    pub(super) fn poll_period(&self) -> Duration {
        (self.lives(1) / 8).min(Duration::from_secs(10))
    }

    /// How often a store looks whether a resolve-locks pass or a GC pass is due.
    pub fn look_period(&self) -> Duration {
        (self.lives(1) / 4).min(Duration::from_secs(60))
    }
}
