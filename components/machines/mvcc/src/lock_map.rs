//! A map from rows (encoded keys) to locks in a leader's memory, with one memory limit for the region and one for the
//! whole store.
//!
//! Each leader has two such maps. The *index* is a copy of the locks that are stored in the engine. The other map has
//! the *unstored* locks: pessimistic locks that exist only in memory.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use types::{KeyRange, Timestamp};

/// The estimated memory of an entry beyond the bytes of its row and its lock.
const ENTRY_BYTES: usize = 96;

/// How much memory a store spends on locks. Each lock counts with its row, and with 96 bytes more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockBounds {
    /// The most bytes of one region's index of stored locks (T28). With zero, no region has an index.
    pub region_index_bytes: usize,
    /// The most bytes of the indexes of all regions together.
    pub store_index_bytes: usize,
    /// The most bytes of one region's in-memory pessimistic locks (T30). With zero, all locks go through the raft log.
    pub region_unstored_bytes: usize,
    /// The most bytes of the in-memory pessimistic locks of all regions together.
    pub store_unstored_bytes: usize,
}

impl Default for LockBounds {
    fn default() -> Self {
        Self {
            region_index_bytes: 2 << 20,
            store_index_bytes: 32 << 20,
            region_unstored_bytes: 512 << 10,
            store_unstored_bytes: 16 << 20,
        }
    }
}

impl LockBounds {
    /// Returns the default bounds, with or without room for pessimistic locks in memory.
    pub fn new(has_locks_in_memory: bool) -> Self {
        if has_locks_in_memory { Self::default() } else { Self::default().in_log() }
    }

    /// Returns these bounds without room for pessimistic locks in memory, so that all locks go through the raft log.
    pub fn in_log(self) -> Self {
        Self { region_unstored_bytes: 0, ..self }
    }
}

/// The limits for one of the two kinds of maps, and the bytes that all maps of this kind use in the store. The default
/// allows no lock.
#[derive(Clone, Default)]
pub(crate) struct Budget {
    region_bytes: usize,
    store_bytes: usize,
    used: Arc<AtomicUsize>,
}

impl Budget {
    pub(crate) fn new(region_bytes: usize, store_bytes: usize) -> Self {
        Self { region_bytes, store_bytes, used: Arc::default() }
    }
}

/// What the leader remembers of a locked row.
#[derive(Clone)]
pub(crate) struct LockedRow {
    /// The lock, encoded.
    pub(crate) lock: Bytes,
    /// No version or rollback record of the row lies above this timestamp. A commit must correct the records above its
    /// own timestamp, so a commit at or above this one need not read the row (T29). It is `MAX` if that is unknown.
    pub(crate) newest: Timestamp,
}

#[derive(Default)]
pub(crate) struct LockMap {
    rows: BTreeMap<Bytes, LockedRow>,
    bytes: usize,
    budget: Budget,
}

impl LockMap {
    pub(crate) fn new(budget: Budget) -> Self {
        Self { rows: BTreeMap::new(), bytes: 0, budget }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether the limits allow any lock.
    pub(crate) fn is_enabled(&self) -> bool {
        self.budget.region_bytes > 0
    }

    pub(crate) fn get(&self, row: &[u8]) -> Option<&LockedRow> {
        self.rows.get(row)
    }

    pub(crate) fn contains(&self, row: &[u8]) -> bool {
        self.rows.contains_key(row)
    }

    pub(crate) fn range<'a>(&'a self, range: &KeyRange) -> impl Iterator<Item = (&'a Bytes, &'a LockedRow)> + use<'a> {
        let end = range.end_bound().map_or(Bound::Unbounded, Bound::Excluded);
        let rows = (!range.is_empty()).then(|| self.rows.range::<[u8], _>((Bound::Included(&range.start[..]), end)));
        rows.into_iter().flatten()
    }

    /// Returns by how many bytes the map would grow if this lock were inserted.
    pub(crate) fn growth(&self, row: &[u8], lock: &[u8]) -> usize {
        self.get(row).map_or(size(row, lock), |old| lock.len().saturating_sub(old.lock.len()))
    }

    /// Returns whether the map may grow by `bytes` within both limits. Nothing is reserved, so regions that ask at the
    /// same time may exceed the store's limit together.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        let Budget { region_bytes, store_bytes, used } = &self.budget;
        self.bytes + bytes <= *region_bytes && used.load(Ordering::Relaxed) + bytes <= *store_bytes
    }

    pub(crate) fn insert(&mut self, row: Bytes, locked: LockedRow) {
        let row_bytes = size(&row, &[]);
        let added = row_bytes + locked.lock.len();
        let removed = self.rows.insert(row, locked).map_or(0, |old| row_bytes + old.lock.len());
        self.set_bytes(self.bytes + added - removed);
    }

    /// Notes that a row has got a version or a rollback at this timestamp.
    pub(crate) fn raise_newest(&mut self, row: &[u8], timestamp: Timestamp) {
        if let Some(locked) = self.rows.get_mut(row) {
            locked.newest = locked.newest.max(timestamp);
        }
    }

    pub(crate) fn remove(&mut self, row: &[u8]) {
        if let Some(old) = self.rows.remove(row) {
            self.set_bytes(self.bytes - size(row, &old.lock));
        }
    }

    pub(crate) fn remove_range(&mut self, range: &KeyRange) {
        self.rows.retain(|row, _| !range.contains(row));
        self.set_bytes(self.rows.iter().map(|(row, locked)| size(row, &locked.lock)).sum());
    }

    pub(crate) fn clear(&mut self) {
        self.rows.clear();
        self.set_bytes(0);
    }

    fn set_bytes(&mut self, bytes: usize) {
        // The arithmetic wraps, so this addition also subtracts when the map shrinks.
        self.budget.used.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for LockMap {
    fn drop(&mut self) {
        self.set_bytes(0);
    }
}

fn size(row: &[u8], lock: &[u8]) -> usize {
    ENTRY_BYTES + row.len() + lock.len()
}
