//! The queue between apply and the journal, which is a store's in-memory index of new versions and locks for watches
//! (W9, W10).
//!
//! The queue is a *tap*: apply shows it each batch after the write to the engine. The queue copies the changes of
//! watched *rows* (encoded user keys). Apply never waits for the journal. If a change does not fit into the queue, its
//! region counts as *lost*, and the journal scans the locks of that region again.

use std::sync::Arc;

use bytes::Bytes;
use engine::{Family, StateOp};
use layer::{Local, Tap};
use observe::TxnMetrics;
use observe::metrics::txn::JournalPart;
use parking_lot::Mutex;
use types::codec::DecodeError;
use types::range::copied;
use types::{ColumnFamily, KeyRange, Timestamp, planted, successor};

use super::bounds::{entry_bytes, lock_entry_bytes};
use super::range_map::RangeMap;
use crate::feed_reads::holds_at;
use crate::key;
use crate::record::{Lock, LockHead, Record};

/// The most range borders in the map of lost keys. Beyond this number, all keys count as lost, which bounds the map's
/// memory.
const MAX_LOST_BORDERS: usize = 8192;

/// A change in a watched range. The row is a copy, so an item keeps no raft log entry in memory.
pub(super) enum Item {
    /// The lock of a row has changed. `None` means that the row now has no lock that can hold back the resolved ts
    /// (W4).
    Lock(Bytes, Option<LockHead>),
    /// A row has a new put or delete.
    Version(Bytes, Timestamp),
}

impl Item {
    fn bytes(&self) -> usize {
        match self {
            Self::Lock(row, head) => lock_entry_bytes(row, head.as_ref()),
            Self::Version(row, _) => entry_bytes(row),
        }
    }
}

/// The changes that have arrived since the last call of `Queue::take`.
#[derive(Default)]
pub(super) struct Taken {
    pub(super) items: Vec<Item>,
    /// The keys that have changed in ways that the items do not show.
    pub(super) lost: RangeMap<bool>,
    bytes: usize,
    /// Whether `announce` was called for these changes already.
    is_announced: bool,
}

/// The tap of one journal, with the changes that wait for a read worker.
pub(super) struct Queue {
    store: Arc<dyn Local>,
    metrics: Arc<TxnMetrics>,
    max_bytes: usize,
    /// Schedules a read worker to move the queue into the journal.
    announce: Box<dyn Fn() + Send + Sync>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    watched: RangeMap<bool>,
    waiting: Taken,
}

impl Queue {
    pub(super) fn new(
        store: &Arc<dyn Local>,
        metrics: &Arc<TxnMetrics>,
        max_bytes: usize,
        announce: Box<dyn Fn() + Send + Sync>,
    ) -> Arc<Self> {
        let store = Arc::clone(store);
        let queue =
            Arc::new(Self { store, metrics: Arc::clone(metrics), max_bytes, announce, inner: Mutex::default() });
        queue.store.tap(Arc::downgrade(&queue) as _);
        queue
    }

    /// Turns the tap on or off for a range.
    pub(super) fn watch(&self, range: &KeyRange, is_watched: bool) {
        self.inner.lock().watched.set(range, is_watched);
    }

    /// Returns the number of waiting changes, or `None` while apply adds a batch.
    pub(super) fn len_unless_busy(&self) -> Option<usize> {
        self.inner.try_lock().map(|inner| inner.waiting.items.len())
    }

    pub(super) fn take(&self) -> Taken {
        let taken = std::mem::take(&mut self.inner.lock().waiting);
        self.metrics.journal_bytes[JournalPart::Queue].set(taken.bytes as i64);
        taken
    }

    /// Runs `add` under the queue's mutex. `add` returns whether it has added anything. The first addition after a call
    /// of `take` schedules a read worker.
    fn fill(&self, add: impl FnOnce(&mut Inner) -> bool) {
        let mut inner = self.inner.lock();
        let has_added = add(&mut inner);
        let must_announce = has_added && !inner.waiting.is_announced;
        inner.waiting.is_announced |= has_added;
        drop(inner);
        if must_announce {
            (self.announce)();
        }
    }

    /// Queues one change of the engine, or notes its keys as lost. Returns whether the change concerns a watched range.
    fn add(&self, inner: &mut Inner, change: &StateOp) -> bool {
        use ColumnFamily::{Lock as Locks, Write};
        let (stored, item) = match change {
            StateOp::DeleteRange(Family::User(Locks | Write), range) => return inner.lose(range),
            StateOp::Put(Family::User(Write), stored, value) if inner.watched.get(stored) => {
                (stored, version(stored, value))
            }
            StateOp::Put(Family::User(Locks), row, value) if inner.watched.get(row) => {
                (row, holding_head(value).map(|head| Some(Item::Lock(copied(row), head))))
            }
            StateOp::Delete(Family::User(Locks), row) if inner.watched.get(row) => {
                (row, Ok(Some(Item::Lock(copied(row), None))))
            }
            _ => return false,
        };
        let waiting = &mut inner.waiting;
        match item {
            Ok(None) => return false,
            Ok(Some(item)) if waiting.bytes + item.bytes() <= self.max_bytes => {
                waiting.bytes += item.bytes();
                waiting.items.push(item);
            }
            // This arm is a deliberate bug for tests (`planted!`), and is off in production.
            Ok(Some(Item::Lock(..))) if planted!("queue-drops-lock") => {}
            _ if waiting.lost.get(stored) => {}
            // The queue is full, or the record does not decode. In the second case, the reader meets the error when it
            // reads the lost region from the disk.
            _ => {
                self.metrics.journal_full[JournalPart::Queue].inc();
                inner.lose(&region_of(&*self.store, stored));
            }
        }
        true
    }
}

impl Inner {
    /// Notes the watched keys of a range as lost. Returns whether the range has a watched key.
    fn lose(&mut self, range: &KeyRange) -> bool {
        let lost = &mut self.waiting.lost;
        let watched = self.watched.select(range, |is_watched| is_watched);
        watched.iter().for_each(|part| lost.set(part, true));
        if lost.len() > MAX_LOST_BORDERS {
            *lost = RangeMap::new(true);
        }
        !watched.is_empty()
    }
}

impl Tap for Queue {
    fn written(&self, changes: &[StateOp]) {
        self.fill(|inner| {
            let mut has_added = false;
            for change in changes {
                has_added |= self.add(inner, change);
            }
            has_added
        });
    }

    fn replaced(&self, range: &KeyRange) {
        if planted!("snapshot-keeps-since") {
            return;
        }
        self.fill(|inner| inner.lose(range));
    }
}

/// Returns the range of the region that contains a stored key. If the store does not list that region yet, returns the
/// range of only the key's row.
pub(super) fn region_of(store: &dyn Local, stored: &[u8]) -> KeyRange {
    store.region_at(stored).unwrap_or_else(|| {
        let row = key::row(stored).unwrap_or(stored);
        KeyRange::new(
            copied(row),
            key::decode(row).map_or_else(|| key::behind(row), |plain| key::encode(&successor(&plain))),
        )
    })
}

/// Decodes the head of a stored lock: its kind, its primary key and its timestamps. Returns `None` if the lock cannot
/// hold back the resolved ts, as a pessimistic lock cannot (W4).
pub(super) fn holding_head(lock: &[u8]) -> Result<Option<LockHead>, DecodeError> {
    let head = Lock::head(lock)?;
    Ok(holds_at(&head.to_lock(), &[]).map(|_| head))
}

fn version(stored: &[u8], value: &[u8]) -> Result<Option<Item>, DecodeError> {
    let Some((row, commit_ts, false)) = key::version(stored) else { return Ok(None) };
    Ok(Record::kind_of(value)?.is_data().then(|| Item::Version(copied(row), commit_ts)))
}
