//! The options of a watch: where it starts, the order of its changes, and the bounds of its memory.

use types::Timestamp;

use super::cursor::Cursor;
use super::hold::Hold;
use super::spare::{CATCH_UP_BYTES, Spare};

/// Where a watch begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// The watch shows the commits that begin after it is open.
    Now,
    /// The watch first shows the pairs that the range has now, and then the later commits.
    Snapshot,
    /// The watch shows the commits above this timestamp, such as that of a transaction's snapshot. If the timestamp
    /// lies in the future, the watch waits for it.
    After(Timestamp),
    /// The watch continues after the batch that had this cursor. It must have the same range as the cursor.
    Resume(Cursor),
}

/// The order of a watch's changes. In each order, the changes of one key come by rising commit timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Order {
    /// Changes come by commit timestamp, and then by key. A watch that is far behind scans the keys of its range once
    /// for every 400,000 changes, or more often if the keys are long.
    #[default]
    Commit,
    /// Changes come in *windows*. A window has all changes between two resolved timestamps, sorted by key. It takes one
    /// scan of the range, however many changes it has.
    Key,
    /// Changes come as with `Commit`, but a watch that is more than 32 MiB behind catches up with a window. Each
    /// [batch](super::Batch::order) says which order it has.
    Cheapest,
}

/// The options of a watch. Use the methods, or write `..Default::default()` after the fields that you set.
#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    /// Whether each change comes with the value that it has replaced.
    pub previous: bool,
    /// The order of the changes.
    pub order: Order,
    /// A *hold*: a named service GC safe point, which keeps the old versions that the watch needs to resume. The watch
    /// sets it at its start, and moves it forward while the watch is read. The hold remains after the watch has ended.
    ///
    /// The hold stays behind the batches by a minute, or by a quarter of its TTL if that is less. So save each cursor
    /// within that time. If somebody removes the hold, the watch ends with `HoldRemoved`.
    pub hold: Option<Hold>,
    /// For tests: the watch always reads region by region, with `Changes` requests. It never takes the faster way,
    /// which asks a store for the recent changes of all its regions at once (W11).
    #[doc(hidden)]
    pub slow: bool,
    #[doc(hidden)]
    pub limits: Limits,
    /// The shared memory budget from which a watch that is far behind takes a permit for its *plan*: the list of
    /// versions that it must read to catch up (W18).
    #[doc(hidden)]
    pub spare: Option<Spare>,
    /// The most bytes of a plan without a memory permit. `Limits::catch_up_bytes` applies instead if it is larger.
    #[doc(hidden)]
    pub plan_bytes: usize,
}

/// The bounds of a watch's memory.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Limits {
    /// The size of a batch, and of one response from a region or a store. Each ends with the change that reaches this
    /// size.
    pub batch_bytes: usize,
    /// The most bytes of changes that the watch buffers and sorts at a time. It also bounds the list of versions for a
    /// catch-up, if the watch has no permit from `WatchOptions::spare` (W15).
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
