//! The items that a watch delivers: batches of changes, and the reason why a watch makes no progress.

use std::fmt;

use bytes::Bytes;
use types::Timestamp;
use types::range::ReadableKey;

use super::cursor::Cursor;
use super::options::Order;

/// Some changes, and the watch's position after them. A batch comes at least once a second, also without changes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch<K = Bytes, V = Bytes> {
    /// The changes. A batch has about 1 MiB of them at most, but a single change may have any size.
    pub changes: Vec<Change<K, V>>,
    /// The resolved timestamp, also called the *mark*. With this batch, the watch has delivered all changes up to this
    /// timestamp, and no later one. So a copy that has applied them equals a snapshot at this timestamp.
    ///
    /// `None` if the batch ends in the middle of a large transaction, of the initial snapshot, or of a *window*: all
    /// changes between two resolved timestamps, sorted by key (see [`Order::Key`]).
    pub resolved: Option<Timestamp>,
    /// The position from which a new watch resumes with the changes after this batch.
    pub cursor: Cursor,
    /// The order of these changes. It is `Key` in a window and in the initial snapshot, and `Commit` otherwise.
    pub order: Order,
    /// Whether the changes are the initial pairs of [`Start::Snapshot`](super::Start::Snapshot). The last such batch
    /// has the watch's first resolved timestamp.
    pub is_snapshot: bool,
    /// Whether the watch may miss range deletes. Some stores destroy the keys of a range without leaving MVCC versions,
    /// and no watch can show that. The field is true once such a store has answered. A store that is embedded in a
    /// program never does that.
    pub misses_range_deletes: bool,
    /// Why the watch makes no progress, if that is known. Such a batch is empty, and repeats the last cursor and the
    /// last resolved timestamp.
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
    /// The start timestamp of the transaction, which identifies it.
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
    /// The commit timestamp of the put that wrote this value.
    pub commit: Timestamp,
}

/// Why a watch makes no progress.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stall {
    /// A transaction has locked a key, and may still commit it just after the watch's position. The watch continues
    /// when that transaction ends or its lock expires.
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
