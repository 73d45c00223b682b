//! The counters that the driver turns into metrics.

/// The counters of what the coordinator has allocated and scheduled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The number of given timestamps.
    pub timestamps: u64,
    /// How often the durable upper bound of the timestamps was raised.
    pub timestamp_windows: u64,
    /// The number of given ids, without those of the cluster's first regions.
    pub ids: u64,
    /// The counters of operators and their outcomes.
    pub placement: placement::Totals,
}
