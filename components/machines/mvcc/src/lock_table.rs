//! A leader's in-memory lock table. It saves most requests a read of the column family `lock`, and most pessimistic
//! locks a raft write. It has two parts:
//! - The *index* is a copy of the *stored* locks, which are those in the engine (T28). It is *complete* when it has all
//!   of them. A request *loads* it from a snapshot, and the table gives it up if it grows too large.
//! - The *unstored* locks are pessimistic locks that exist only here (T30).
//!
//! A *row* is an encoded key. The table lives for one *tenure*: the leadership of the range in one term.
//!
//! Requests build their batches as if all locks were stored. [`LockTable::announce`] sees each batch before its
//! proposal, and [`LockTable::settle`] after its apply. Both run under the latches of the batch's rows.
//!
//! Invariants, for each row whose latch is free, or is held by a request that has not proposed its batch yet:
//! - An entry of the index equals the stored lock. While the index is complete, a row without an entry has no stored
//!   lock.
//! - A row with an unstored lock has no stored one. So a lost lock uncovers no older lock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use layer::{Mutation, WriteBatch};
use observe::TxnMetrics;
use observe::metrics::txn::LockMemory;
use parking_lot::Mutex;
use types::{ColumnFamily, KeyRange, Timestamp};

use crate::key;
use crate::lock_map::{Budget, LockMap, LockedRow};
use crate::record::Lock;

/// After the table has given up its index, this many requests pass before the next load.
pub(crate) const REQUESTS_BETWEEN_LOADS: u32 = 4096;
/// A load fails when more rows than this are unlocked while it runs, because it must remember each of them.
const MAX_UNLOCKED_IN_LOAD: usize = 16 << 10;
/// The most locked rows that a reader of ranges copies from the index. With more, it reads the column family `lock`.
const MAX_COPIED_ROWS: usize = 128;

/// The locks of one tenure. The default has no room, so all locks are read from the engine.
#[derive(Clone, Default)]
pub(crate) struct LockTable(Arc<Shared>);

#[derive(Default)]
struct Shared {
    table: Mutex<Table>,
    /// Whether the index is complete. This copy lets most requests pass [`LockTable::begin_load`] without the mutex.
    is_loaded: AtomicBool,
}

#[derive(Default)]
struct Table {
    index: Index,
    /// The entries of the index.
    stored: LockMap,
    unstored: LockMap,
    /// How many loads have begun. The count tells the present load from one that was given up.
    loads: u64,
    metrics: Option<Arc<TxnMetrics>>,
}

enum Index {
    /// The index has no entries. A load begins after `requests_left` further requests.
    Absent {
        requests_left: u32,
    },
    /// The index follows the new writes, while a load adds the older locks. The rows in `unlocked` have lost their
    /// locks since the load began. Its snapshot may still have these locks, so it must skip them.
    Loading {
        unlocked: BTreeSet<Bytes>,
    },
    Complete,
}

impl Default for Index {
    fn default() -> Self {
        Self::Absent { requests_left: 0 }
    }
}

/// What the table knows of a row's lock.
pub(crate) enum Known {
    Locked(Bytes),
    Free,
    /// The index is not complete, so the caller must read the engine.
    Nothing,
}

/// The changes of the table that wait for the apply of a batch.
#[derive(Default)]
pub(crate) struct Announced(Vec<Change>);

enum Change {
    Lock(Bytes, LockedRow),
    Unlock(Bytes),
    UnlockRange(KeyRange),
}

/// Which pessimistic locks of a batch may stay in memory, without a raft write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keep {
    None,
    /// Only changes of locks that are unstored already.
    Changed,
    /// New locks, and changes of unstored ones.
    All,
}

/// A running load of the index. If it is dropped before [`finish`](Self::finish), the table gives the index up.
pub(crate) struct Load {
    table: LockTable,
    number: u64,
    /// The rows that are still to be read.
    pub(crate) rest: KeyRange,
}

impl LockTable {
    pub(crate) fn new(index: Budget, unstored: Budget, metrics: Arc<TxnMetrics>) -> Self {
        let table = Table {
            index: Index::default(),
            stored: LockMap::new(index),
            unstored: LockMap::new(unstored),
            loads: 0,
            metrics: Some(metrics),
        };
        Self(Arc::new(Shared { table: Mutex::new(table), is_loaded: AtomicBool::new(false) }))
    }

    /// Returns what is known of the lock of a row. The caller must hold the row's latch.
    pub(crate) fn lock(&self, row: &[u8]) -> Known {
        let table = self.0.table.lock();
        match table.get(row) {
            Some(locked) => Known::Locked(locked.lock.clone()),
            None if table.is_complete() => Known::Free,
            None => Known::Nothing,
        }
    }

    /// Returns a timestamp above which a latched row has no version or rollback, or `MAX` if none is known (T29).
    pub(crate) fn newest(&self, row: &[u8]) -> Timestamp {
        self.0.table.lock().get(row).map_or(Timestamp::MAX, |locked| locked.newest)
    }

    pub(crate) fn is_unstored(&self, row: &[u8]) -> bool {
        self.0.table.lock().unstored.contains(row)
    }

    /// Returns the unstored locks of a range, encoded, in the order of their rows.
    pub(crate) fn unstored(&self, range: &KeyRange) -> Vec<(Bytes, Bytes)> {
        let table = self.0.table.lock();
        table.unstored.range(range).map(|(row, locked)| (row.clone(), locked.lock.clone())).collect()
    }

    /// Returns those of `rows` that have a stored lock, sorted. Returns `None` if the index is not complete.
    pub(crate) fn stored_among(&self, rows: &[Bytes]) -> Option<Vec<Bytes>> {
        let table = self.0.table.lock();
        let found =
            table.is_complete().then(|| rows.iter().filter(|row| table.stored.contains(row)).cloned().collect());
        drop(table);
        found.map(sorted)
    }

    /// Returns the rows in `ranges` that have a stored lock, sorted. Returns `None` if the index is not complete, or if
    /// there are more than `MAX_COPIED_ROWS`.
    pub(crate) fn stored_in(&self, ranges: &[KeyRange]) -> Option<Vec<Bytes>> {
        let table = self.0.table.lock();
        let rows = || ranges.iter().flat_map(|range| table.stored.range(range)).map(|(row, _)| row);
        let found = (table.is_complete() && rows().nth(MAX_COPIED_ROWS).is_none()).then(|| rows().cloned().collect());
        drop(table);
        found.map(sorted)
    }

    /// Counts a request that would use the index. Returns a `Load` if that request must load the index first.
    ///
    /// The load's snapshot must be taken after this call. The index follows the writes from now on, so the snapshot
    /// then has each write that the index misses.
    pub(crate) fn begin_load(&self) -> Option<Load> {
        if self.0.is_loaded.load(Ordering::Relaxed) {
            return None;
        }
        let table = &mut *self.0.table.lock();
        match &mut table.index {
            Index::Absent { requests_left: 0 } if table.stored.is_enabled() => {
                table.index = Index::Loading { unlocked: BTreeSet::new() };
                table.loads += 1;
                return Some(Load { table: self.clone(), number: table.loads, rest: KeyRange::all() });
            }
            Index::Absent { requests_left } => *requests_left = requests_left.saturating_sub(1),
            Index::Loading { .. } | Index::Complete => {}
        }
        None
    }

    /// Examines a batch before its proposal, and returns the changes for `settle`.
    ///
    /// If the whole batch needs no raft write, it takes effect in the table at once, and is emptied. Otherwise only its
    /// deletes of unstored locks are taken out, since the engine does not have these locks.
    ///
    /// `newest` gives the timestamp of a row's newest record, as far as the request has read it. `may_keep` asks the
    /// store whether a lock may stay in memory. The store says no shortly before a leader transfer, a split or a merge
    /// (T27).
    pub(crate) fn announce(
        &self,
        batch: &mut WriteBatch,
        keep: Keep,
        newest: impl Fn(&[u8]) -> Timestamp,
        may_keep: impl FnOnce() -> bool,
    ) -> Announced {
        if batch.is_empty() {
            return Announced::default();
        }
        let table = &mut *self.0.table.lock();
        let changes = table.changes(batch, newest);
        let needs_no_log = changes.len() == batch.mutations.len() && table.admits(&changes, keep, may_keep);
        if !needs_no_log {
            batch.mutations.retain(|mutation| match mutation {
                Mutation::Delete(ColumnFamily::Lock, row) => !table.unstored.contains(row),
                _ => true,
            });
            return Announced(changes);
        }
        batch.mutations.clear();
        for change in changes {
            match change {
                Change::Lock(row, locked) => table.unstored.insert(row, locked),
                Change::Unlock(row) => table.unstored.remove(&row),
                Change::UnlockRange(_) => unreachable!("a range delete goes through the log"),
            }
        }
        Announced::default()
    }

    /// Updates the table after a batch was applied.
    pub(crate) fn settle(&self, Announced(changes): Announced) {
        if changes.is_empty() {
            return;
        }
        let mut table = self.0.table.lock();
        changes.into_iter().for_each(|change| table.follow(change));
        self.publish(&table);
    }

    fn publish(&self, table: &Table) {
        // Readers on other cores share this cache line, so write it only when the value changes.
        if self.0.is_loaded.load(Ordering::Relaxed) != table.is_complete() {
            self.0.is_loaded.store(table.is_complete(), Ordering::Relaxed);
        }
    }
}

impl Table {
    fn is_complete(&self) -> bool {
        matches!(self.index, Index::Complete)
    }

    fn get(&self, row: &[u8]) -> Option<&LockedRow> {
        self.unstored.get(row).or_else(|| self.stored.get(row))
    }

    /// Returns the changes of locks in a batch. For each locked row that gets a version or a rollback, it also raises
    /// `LockedRow::newest`, the upper bound for the timestamps of the row's records. That may happen before the apply,
    /// because a bound that is too high only costs the row's commit a read (T29).
    fn changes(&mut self, batch: &WriteBatch, newest: impl Fn(&[u8]) -> Timestamp) -> Vec<Change> {
        let mut newest_record = Timestamp::ZERO;
        for mutation in &batch.mutations {
            if let Mutation::Put(ColumnFamily::Write, stored, _) = mutation {
                let (row, timestamp, _) = key::version(stored).expect("the layer makes the keys of its batches");
                self.stored.raise_newest(row, timestamp);
                self.unstored.raise_newest(row, timestamp);
                newest_record = newest_record.max(timestamp);
            }
        }
        let change = |mutation: &Mutation| match mutation {
            Mutation::Put(ColumnFamily::Lock, row, lock) => {
                let known = self.get(row).map_or(Timestamp::MAX, |locked| locked.newest);
                let newest = known.min(newest(row)).max(newest_record);
                Some(Change::Lock(row.clone(), LockedRow { lock: lock.clone(), newest }))
            }
            Mutation::Delete(ColumnFamily::Lock, row) => Some(Change::Unlock(row.clone())),
            Mutation::DeleteRange(ColumnFamily::Lock, range) => Some(Change::UnlockRange(range.clone())),
            _ => None,
        };
        batch.mutations.iter().filter_map(change).collect()
    }

    /// Returns whether all these changes may be made in memory alone, without a raft write (T30).
    fn admits(&self, changes: &[Change], keep: Keep, may_keep: impl FnOnce() -> bool) -> bool {
        let may_add = keep == Keep::All && self.is_complete() && self.unstored.is_enabled();
        let mut growth = None;
        for change in changes {
            match change {
                Change::Unlock(row) if self.unstored.contains(row) => {}
                Change::Lock(row, LockedRow { lock, .. })
                    if keep != Keep::None
                        && Lock::is_pessimistic(lock)
                        && (self.unstored.contains(row) || may_add && !self.stored.contains(row)) =>
                {
                    *growth.get_or_insert(0) += self.unstored.growth(row, lock);
                }
                _ => return false,
            }
        }
        let Some(growth) = growth else { return true };
        if growth > 0 && !self.unstored.has_room(growth) {
            self.count_full(LockMemory::Pessimistic);
            return false;
        }
        may_keep()
    }

    fn follow(&mut self, change: Change) {
        match change {
            Change::Lock(row, locked) => {
                self.unstored.remove(&row);
                self.add_stored(row, locked);
            }
            Change::Unlock(row) => {
                self.unstored.remove(&row);
                self.stored.remove(&row);
                if let Index::Loading { unlocked } = &mut self.index {
                    unlocked.insert(row);
                    if unlocked.len() > MAX_UNLOCKED_IN_LOAD {
                        self.overflow();
                    }
                }
            }
            Change::UnlockRange(range) => {
                self.unstored.remove_range(&range);
                self.stored.remove_range(&range);
                if matches!(self.index, Index::Loading { .. }) {
                    self.give_up();
                }
            }
        }
    }

    fn add_stored(&mut self, row: Bytes, locked: LockedRow) {
        if matches!(self.index, Index::Absent { .. }) {
            return;
        }
        self.stored.insert(row, locked);
        if !self.stored.has_room(0) {
            self.overflow();
        }
    }

    fn overflow(&mut self) {
        self.count_full(LockMemory::Index);
        self.give_up();
    }

    fn give_up(&mut self) {
        self.index = Index::Absent { requests_left: REQUESTS_BETWEEN_LOADS };
        self.stored.clear();
    }

    fn count_full(&self, memory: LockMemory) {
        if let Some(metrics) = &self.metrics {
            metrics.lock_memory_full[memory].inc();
        }
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        if let Some(metrics) = &self.metrics {
            metrics.lost_locks.inc_by(self.unstored.len() as u64);
        }
    }
}

impl Load {
    /// Adds a lock of the load's snapshot to the index, unless a later write has changed that lock. Returns `false` if
    /// the table has given this load up.
    pub(crate) fn add(&mut self, row: &[u8], lock: &[u8]) -> bool {
        self.rest.start = key::behind(row);
        let table = &mut *self.table.0.table.lock();
        if let Some(unlocked) = self.unlocked(table)
            && !unlocked.contains(row)
            && !table.stored.contains(row)
        {
            let locked = LockedRow { lock: Bytes::copy_from_slice(lock), newest: Timestamp::MAX };
            table.add_stored(Bytes::copy_from_slice(row), locked);
        }
        self.unlocked(table).is_some()
    }

    /// Marks the index as complete. Call this when the snapshot has no further lock.
    pub(crate) fn finish(&self) {
        let mut table = self.table.0.table.lock();
        if self.unlocked(&table).is_some() {
            table.index = Index::Complete;
            self.table.publish(&table);
        }
    }

    /// Returns the rows that were unlocked during this load, or `None` if the load has ended.
    fn unlocked<'a>(&self, table: &'a Table) -> Option<&'a BTreeSet<Bytes>> {
        match &table.index {
            Index::Loading { unlocked } if table.loads == self.number => Some(unlocked),
            _ => None,
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        let mut table = self.table.0.table.lock();
        if self.unlocked(&table).is_some() {
            table.give_up();
        }
    }
}

fn sorted(mut rows: Vec<Bytes>) -> Vec<Bytes> {
    rows.sort_unstable();
    rows.dedup();
    rows
}
