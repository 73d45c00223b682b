//! The counters that the driver turns into metrics.

/// What was given away, counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Timestamps.
    pub timestamps: u64,
    /// How often the bound of the timestamps was moved.
    pub timestamp_windows: u64,
    /// Ids, those of the layout apart.
    pub ids: u64,
    /// What became of operators.
    pub placement: placement::Totals,
}
