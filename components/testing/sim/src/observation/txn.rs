//! What the checkers of transactions see: evaluations, calls at stores, questions to the oracle, and the steps of
//! clients.
//!
//! Keys are plain, unless a field says otherwise. The order of the events is the order of real time.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use engine::IterRange;
use layer::{Access, Mutation, ReadError, Turn, WriteBatch};
use mvcc::{Answer, Request};
use types::{ColumnFamily, KeyRange, RegionId, RequestError, SafePoints, Term, Timestamp};

use super::backup::BackupEvent;
use super::digest::pair_hash;
use super::key_leases::LeaseEvent;
use super::watch::WatchEvent;

/// A step of a transaction. `call` and `txn` are numbers that are unique in the run.
#[derive(Clone, Debug)]
pub enum TxnEvent {
    /// The layer has asked for a write.
    Evaluated(Arc<Evaluation>),
    /// A pessimistic request waits at a store.
    Waits {
        /// Its transaction.
        start_ts: Timestamp,
        /// The keys that it wants.
        keys: Vec<Bytes>,
    },
    /// A tenure has begun, or its locks that are only in memory have changed.
    Keeps {
        /// The tenure.
        tenure: TenureId,
        /// All these locks now.
        locks: KeptLocks,
    },
    /// The layer says that it has written its memory (T27).
    HandedOver {
        /// The tenure.
        tenure: TenureId,
    },
    /// A request is handed to a store's layer.
    Called {
        /// The call.
        call: u64,
        /// The request.
        request: Arc<Request>,
    },
    /// The store has answered.
    Served {
        /// The call.
        call: u64,
        /// The stored keys of the region at the epoch of the call's header.
        range: KeyRange,
        /// The region.
        region: RegionId,
        /// The answer.
        result: Result<Arc<Answer>, RequestError>,
    },
    /// A question for the safe points leaves for the oracle.
    SafePointsAsked {
        /// The question.
        call: u64,
    },
    /// Its answer has arrived.
    SafePointsTold {
        /// The question.
        call: u64,
        /// The answer.
        points: SafePoints,
    },
    /// A client begins one try of a transaction.
    Begins {
        /// The try.
        txn: u64,
        /// What its values mean.
        purpose: Purpose,
        /// The guarantee that the transaction is promised.
        level: Level,
    },
    /// The client has its start timestamp.
    Started {
        /// The try.
        txn: u64,
        /// The timestamp.
        start_ts: Timestamp,
    },
    /// An operation has succeeded.
    Did {
        /// The try.
        txn: u64,
        /// The operation.
        op: Op,
    },
    /// The client calls the commit.
    Commits {
        /// The try.
        txn: u64,
    },
    /// The client knows the end. A client that dies tells none.
    Ended {
        /// The try.
        txn: u64,
        /// The end.
        end: End,
    },
    /// A follower has looked at its folder.
    Backup(BackupEvent),
    /// A step of a client of an etcd front.
    Etcd(super::etcd::EtcdEvent),
    /// A step of a watch.
    Watch(WatchEvent),
    /// From now on there are faults, or none.
    Faults(bool),
    /// A step of a client of key leases.
    Lease(LeaseEvent),
    /// Clients have ended, and resolve-locks and GC passes have had their time.
    Collected,
}

/// Names a tenure. A later tenure of a region is the greater one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TenureId {
    pub(crate) region: RegionId,
    pub(crate) term: Term,
    pub(crate) version: u64,
    /// Unique in the run.
    pub(crate) number: u64,
}

/// The start timestamp of the pessimistic lock of each key.
pub(crate) type KeptLocks = BTreeMap<Bytes, Timestamp>;

/// What a transaction is promised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Snapshot isolation. No snapshot shows this commit if the snapshot began before the commit was called (T22).
    Snapshot,
    /// The same, and the reads hold at the commit (T24).
    Serializable,
    /// Snapshot isolation, as TiKV's clients have it.
    Foreign,
}

/// What the values of a transaction mean. See [`value_of`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Moves money between accounts.
    Transfer,
    /// Reads all accounts of a bank, and nothing else.
    Audit {
        /// The money of the bank once it is founded.
        total: u64,
    },
    /// Inserts keys that are never deleted.
    Insert,
    /// Reads counters, and adds one.
    Increment,
    /// Reads lists, and appends elements that are unique in the run.
    Append,
    /// Only the timestamps are judged.
    Other,
}

/// An operation of a transaction, with the result that the client got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// A read of the snapshot, or of an own write.
    Get {
        /// The key.
        key: Bytes,
        /// Its value.
        value: Option<Bytes>,
    },
    /// A pessimistic lock, with the newest value.
    GetForUpdate {
        /// The key.
        key: Bytes,
        /// Its value.
        value: Option<Bytes>,
    },
    /// A lock has moved the snapshot of a serializable transaction.
    Move {
        /// The new timestamp.
        to: Timestamp,
    },
    /// A read of a range.
    Scan {
        /// The keys that the scan has covered before its limit.
        range: KeyRange,
        /// The pairs, in any order.
        pairs: Vec<(Bytes, Bytes)>,
    },
    /// A buffered write.
    Put {
        /// The key.
        key: Bytes,
        /// Its value.
        value: Bytes,
    },
    /// A buffered write of a key that must be new.
    Insert {
        /// The key.
        key: Bytes,
        /// Its value.
        value: Bytes,
    },
    /// A buffered delete.
    Delete {
        /// The key.
        key: Bytes,
    },
}

/// How a transaction has ended, as its client is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// It is committed, at this timestamp if the client learns it.
    Committed(Option<Timestamp>),
    /// It has no effect, now or later.
    Failed,
    /// It may be committed.
    Unknown,
}

/// A batch that the layer has asked for, and the latched rows in its snapshot.
#[derive(Debug)]
pub struct Evaluation {
    /// `None` for a handover.
    pub(crate) request: Option<Request>,
    pub(crate) batch: Vec<Mutation>,
    /// Ranges of stored keys.
    pub(crate) latched: Vec<KeyRange>,
    pub(crate) digests: Digests,
}

/// The digest of each row that has a stored key.
pub(crate) type Digests = BTreeMap<Bytes, u64>;

impl Evaluation {
    /// Reads the latched rows once more.
    ///
    /// # Errors
    /// Those of the turn.
    pub fn of(
        request: Option<&Request>,
        access: &Access,
        batch: &WriteBatch,
        turn: &Turn<'_>,
    ) -> Result<Self, ReadError> {
        let latched = match access {
            Access::Write { rows, .. } | Access::Read { rows, .. } => rows.iter().map(range_of_row).collect(),
            Access::Scan { .. } | Access::Region => vec![turn.region().range.clone()],
        };
        let mut digests = Digests::new();
        for range in &latched {
            // A row may be declared twice.
            let mut found = Digests::new();
            for family in ColumnFamily::ALL {
                let mut cursor = turn.iter(family, IterRange::new(range.clone()))?;
                cursor.seek_to_first()?;
                while let Some((key, value)) = cursor.entry() {
                    add_to_row(&mut found, key, pair_hash(family.into(), key, value));
                    cursor.forward()?;
                }
            }
            digests.append(&mut found);
        }
        Ok(Self { request: request.cloned(), batch: batch.mutations.clone(), latched, digests })
    }
}

/// Adds a number to the digest of a stored key's row. A row without keys has the digest zero, and no entry.
pub(crate) fn add_to_row(digests: &mut Digests, stored_key: &[u8], delta: u64) {
    let Some(row) = mvcc::key::row(stored_key) else { return };
    match digests.get_mut(row) {
        Some(digest) if digest.wrapping_add(delta) == 0 => drop(digests.remove(row)),
        Some(digest) => *digest = digest.wrapping_add(delta),
        None => drop(digests.insert(Bytes::copy_from_slice(row), delta)),
    }
}

/// The stored keys of a row. The last byte of a row is below 255.
pub(crate) fn range_of_row(row: &Bytes) -> KeyRange {
    let mut end = row.to_vec();
    *end.last_mut().expect("no row is empty") += 1;
    KeyRange::new(row.clone(), end)
}

/// The value for a list of numbers, with so many bytes of padding. An account and a counter are lists of one number.
pub fn value_of(numbers: &[u64], padding: usize) -> Bytes {
    let numbers: Vec<String> = numbers.iter().map(u64::to_string).collect();
    format!("{}{}", numbers.join(","), " ".repeat(padding)).into()
}

/// The numbers of a [value](value_of).
pub fn numbers_of(value: &[u8]) -> Vec<u64> {
    let text = String::from_utf8_lossy(value.trim_ascii_end());
    text.split(',').filter_map(|number| number.parse().ok()).collect()
}
