//! What a watch gives out.

use std::fmt;

use bytes::Bytes;
use types::Timestamp;
use types::range::ReadableKey;

use super::cursor::Cursor;
use super::options::Order;

/// Some changes, and the position behind them. A batch comes at least once a second, also without changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch<K = Bytes, V = Bytes> {
    /// About 1 MiB of changes at most, and one change of any size.
    pub changes: Vec<Change<K, V>>,
    /// The *mark*: with this batch, all changes up to this timestamp have come, and no other. So a copy now equals a
    /// snapshot at the mark. `None` inside a large transaction, a window, or the snapshot.
    pub resolved: Option<Timestamp>,
    /// Resumes behind this batch.
    pub cursor: Cursor,
    /// The order of these changes: `Commit`, or `Key` in a window and in the snapshot.
    pub order: Order,
    /// Whether the changes are pairs of [`Start::Snapshot`](super::Start::Snapshot). The last such batch has the first
    /// mark.
    pub is_snapshot: bool,
    /// Whether a store that has answered this watch lets range deletes destroy keys. No watch shows those. Embedded
    /// transactions have no range deletes.
    pub misses_range_deletes: bool,
    /// Why the watch stands still, if that is known. Such a batch is empty, and repeats the last cursor and mark.
    pub stall: Option<Stall>,
}

/// A put or a delete.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change<K = Bytes, V = Bytes> {
    /// The key.
    pub key: K,
    /// The new value; `None` for a delete, also of a key that had no value.
    pub value: Option<V>,
    /// The start timestamp, which names the transaction.
    pub start: Timestamp,
    /// The commit timestamp. Transactions with different keys may share one.
    pub commit: Timestamp,
    /// With [`WatchOptions::previous`](field@super::WatchOptions::previous), the value that the key had before, if it
    /// had one.
    pub previous: Option<Previous<V>>,
}

/// A value that a change has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Previous<V = Bytes> {
    /// The value.
    pub value: V,
    /// The commit timestamp of its put.
    pub commit: Timestamp,
}

/// Why a watch stands still.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stall {
    /// A transaction may still commit a key right behind the watch's position. The watch goes on when it ends or
    /// expires.
    Lock {
        /// The locked key.
        key: Bytes,
        /// The start timestamp of the transaction.
        holder: Timestamp,
    },
    /// A region of the range does not answer.
    Unavailable {
        /// A key of the region.
        key: Bytes,
        /// The last error.
        reason: String,
    },
    /// The coordinator gives no timestamp.
    Coordinator {
        /// The last error.
        reason: String,
    },
}

impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lock { key, holder } => {
                write!(f, "the watch waits for transaction {holder}, which has locked key {}", ReadableKey(key))
            }
            Self::Unavailable { key, reason } if key.is_empty() => {
                write!(f, "the watch waits for the first region: {reason}")
            }
            Self::Unavailable { key, reason } => {
                write!(f, "the watch waits for the region of key {}: {reason}", ReadableKey(key))
            }
            Self::Coordinator { reason } => write!(f, "the watch waits for the coordinator: {reason}"),
        }
    }
}

impl Change {
    pub(super) fn of(change: proto::txn::Change) -> Self {
        let previous_commit = Timestamp(change.previous_commit_ts);
        Self {
            key: change.key,
            value: change.value,
            start: Timestamp(change.start_ts),
            commit: Timestamp(change.commit_ts),
            previous: change.previous_value.map(|value| Previous { value, commit: previous_commit }),
        }
    }
}
