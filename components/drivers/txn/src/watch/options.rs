//! The choices of a watch.

use types::Timestamp;

use super::cursor::Cursor;
use super::hold::Hold;
use super::spare::{CATCH_UP_BYTES, Spare};

/// Where a watch begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// With the commits that begin after the watch is open.
    Now,
    /// With the pairs that the range has now, and then with the later commits.
    Snapshot,
    /// With the commits above a timestamp, such as that of a transaction's snapshot. A watch waits for a timestamp in
    /// the future.
    After(Timestamp),
    /// Behind the batch of this cursor. The watch must have the cursor's range.
    Resume(Cursor),
}

/// The order of a watch's changes. In each order, the changes of one key come by rising commit timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// By commit timestamp, and then by key. A watch that is far behind reads the keys of its range once for
    /// each 400,000 changes, or more often if the keys are long.
    #[default]
    Commit,
    /// In *windows*: all changes between two marks, by key. A window reads the range once, however many changes it has.
    Key,
    /// As `Commit`, but a watch that is more than 32 MiB behind catches up with a window. Each
    /// [batch](super::Batch::order) names its order.
    Cheapest,
}

/// The choices of a watch. Use the methods, or write `..Default::default()` behind the fields that you set.
#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    /// Whether each change comes with the value that it has replaced.
    pub previous: bool,
    /// The order of the changes.
    pub order: Order,
    /// A hold that the watch sets at its start, and moves along while it is read. It outlasts the watch. It stays
    /// behind the batches by a minute, or by a quarter of its time if that is less, so save each cursor within that
    /// time.
    pub hold: Option<Hold>,
    /// The watch asks each region in each round, and no store (W11).
    #[doc(hidden)]
    pub slow: bool,
    #[doc(hidden)]
    pub limits: Limits,
    /// A reader that is far behind borrows memory for its plan here.
    #[doc(hidden)]
    pub spare: Option<Spare>,
    /// The size of a plan without a loan, if it is above that of a round.
    #[doc(hidden)]
    pub plan_bytes: usize,
}

/// The bounds of a watch's memory.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Limits {
    /// A batch, a page and the answer to a poll end with the change that reaches this size.
    pub batch_bytes: usize,
    /// The size of a round, and of a plan without a loan (W15).
    pub catch_up_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { batch_bytes: 1 << 20, catch_up_bytes: CATCH_UP_BYTES }
    }
}

impl WatchOptions {
    /// Sets [`previous`](field@Self::previous).
    #[must_use]
    pub fn previous(self, previous: bool) -> Self {
        Self { previous, ..self }
    }

    /// Sets the [`order`](field@Self::order).
    #[must_use]
    pub fn order(self, order: Order) -> Self {
        Self { order, ..self }
    }

    /// Sets the [`hold`](field@Self::hold).
    #[must_use]
    pub fn hold(self, hold: Hold) -> Self {
        Self { hold: Some(hold), ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn slow(self, slow: bool) -> Self {
        Self { slow, ..self }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }
}
