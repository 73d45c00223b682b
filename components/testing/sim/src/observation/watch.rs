//! What watches give to their programs. `watch` and `batch` are numbers that are unique in the run.

use bytes::Bytes;
use types::{KeyRange, Timestamp};

/// A step of a watch.
#[derive(Clone, Debug)]
pub enum WatchEvent {
    /// The start of a watch is fixed.
    Opened {
        /// The watch.
        watch: u64,
        /// Its plain keys.
        range: KeyRange,
        /// Its start.
        origin: Origin,
        /// Whether its changes have the previous values.
        has_previous: bool,
    },
    /// The program has got a batch.
    Gave {
        /// The watch.
        watch: u64,
        /// The batch, and so its cursor.
        batch: u64,
        /// What the batch is a part of.
        part: Part,
        /// Its changes.
        changes: Vec<Change>,
        /// Its mark.
        mark: Option<Timestamp>,
    },
    /// The watch has ended.
    Ended {
        /// The watch.
        watch: u64,
        /// Its error.
        error: txn::watch::WatchError,
    },
}

/// Where a watch begins.
#[derive(Clone, Copy, Debug)]
pub enum Origin {
    /// With the changes above a timestamp.
    After(Timestamp),
    /// With the pairs at a timestamp.
    Snapshot(Timestamp),
    /// At the cursor of this batch.
    Behind(u64),
}

/// The three orders in which a watch gives its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// By commit timestamp, and then by key.
    Commits,
    /// By key, and then by commit timestamp.
    Window,
    /// The pairs at the start, by key.
    Snapshot,
}

/// A put or a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub(crate) key: Bytes,
    pub(crate) start_ts: Timestamp,
    pub(crate) commit_ts: Timestamp,
    pub(crate) value: Option<Bytes>,
    /// The key's value before, with its commit timestamp.
    pub(crate) previous: Option<(Bytes, Timestamp)>,
}
