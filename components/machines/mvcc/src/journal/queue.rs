//! The queue between apply and the journal (W9, W10). Apply never waits for the journal: a change that finds no room
//! makes its region *lost*, and that region begins anew.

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

/// With more borders of lost ranges, all keys count as lost.
const MAX_LOST_BORDERS: usize = 8192;

/// A change in a watched range. Rows are copies, so an item keeps no entry of the log in memory.
pub(super) enum Item {
    /// A row has a new lock. `None` if it has no lock that can hold the resolved timestamp (W4).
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

/// What has come since the last take.
#[derive(Default)]
pub(super) struct Taken {
    pub(super) items: Vec<Item>,
    /// The keys that have changed in ways that the items do not show.
    pub(super) lost: RangeMap<bool>,
    bytes: usize,
    /// Whether the owner was told that the queue is not empty.
    is_announced: bool,
}

/// The tap of one journal.
pub(super) struct Queue {
    store: Arc<dyn Local>,
    metrics: Arc<TxnMetrics>,
    max_bytes: usize,
    /// Has a worker take the queue.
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

    pub(super) fn take(&self) -> Taken {
        let taken = std::mem::take(&mut self.inner.lock().waiting);
        self.metrics.journal_bytes[JournalPart::Queue].set(taken.bytes as i64);
        taken
    }

    /// Runs `add`, which says whether it has added anything.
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

    /// Returns whether the change concerns a watched range.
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
            Ok(Some(Item::Lock(..))) if planted!("queue-drops-lock") => {}
            _ if waiting.lost.get(stored) => {}
            // Also for a record that does not decode: the read from the disk reports it.
            _ => {
                self.metrics.journal_full[JournalPart::Queue].inc();
                inner.lose(&region_of(&*self.store, stored));
            }
        }
        true
    }
}

impl Inner {
    /// Returns whether the range has a watched key.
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

/// The range of the region with a stored key. A peer that the store does not show yet has only the key's row.
pub(super) fn region_of(store: &dyn Local, stored: &[u8]) -> KeyRange {
    store.region_at(stored).unwrap_or_else(|| {
        let row = key::row(stored).unwrap_or(stored);
        KeyRange::new(
            copied(row),
            key::decode(row).map_or_else(|| key::behind(row), |plain| key::encode(&successor(&plain))),
        )
    })
}

/// The head of a stored lock, if the lock can hold the resolved timestamp (W4).
pub(super) fn holding_head(lock: &[u8]) -> Result<Option<LockHead>, DecodeError> {
    let head = Lock::head(lock)?;
    Ok(holds_at(&head.to_lock(), &[]).map(|_| head))
}

fn version(stored: &[u8], value: &[u8]) -> Result<Option<Item>, DecodeError> {
    let Some((row, commit_ts, false)) = key::version(stored) else { return Ok(None) };
    Ok(Record::kind_of(value)?.is_data().then(|| Item::Version(copied(row), commit_ts)))
}
