//! How much a coordinator has given away.

/// Bounds of what a coordinator gave away. They only grow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Every id is at or below it.
    pub ids: u64,
    /// Every timestamp has a physical part below it, in milliseconds since the Unix epoch.
    pub timestamps_ms: u64,
}

impl Bounds {
    /// The larger bound of each kind.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self { ids: self.ids.max(other.ids), timestamps_ms: self.timestamps_ms.max(other.timestamps_ms) }
    }
}
