//! A sorted run: a memtable, a table of level 0, or a whole level below.

use bytes::Bytes;
use types::KeyRange;

use crate::memory::tree::Tree;

/// Values, and the tombstones that hide values of older runs. Cloning it costs little.
#[derive(Clone, Default)]
pub(in crate::memory) struct Run {
    pub(super) values: Tree,
    pub(super) deletions: Tree,
    /// Range tombstones. They are older than all keys of this run.
    pub(super) ranges: Vec<KeyRange>,
}

impl Run {
    pub(in crate::memory) fn put(&mut self, key: Bytes, value: Bytes) {
        self.deletions.remove(&key);
        self.values.insert(key, value);
    }

    pub(in crate::memory) fn delete(&mut self, key: Bytes) {
        self.values.remove(&key);
        self.deletions.insert(key, Bytes::new());
    }

    pub(in crate::memory) fn delete_range(&mut self, range: &KeyRange) {
        self.values.remove_range(range);
        self.deletions.remove_range(range);
        if !self.ranges.iter().any(|older| older.encloses(range)) {
            self.ranges.retain(|older| !range.encloses(older));
            self.ranges.push(range.clone());
        }
    }

    /// Merges a newer run into this one. What the newer one overwrites or deletes is gone afterwards.
    pub(super) fn absorb(&mut self, newer: &Self) {
        let all = KeyRange::all();
        newer.ranges.iter().for_each(|range| self.delete_range(range));
        newer.deletions.nodes_in(&all).for_each(|node| self.delete(node.key.clone()));
        newer.values.nodes_in(&all).for_each(|node| self.put(node.key.clone(), node.value.clone()));
    }

    /// Takes out all that lies in a range.
    pub(super) fn take(&mut self, range: &KeyRange) -> Self {
        let (values, deletions) = (self.values.take_range(range), self.deletions.take_range(range));
        let (met, apart): (Vec<_>, _) = self.ranges.drain(..).partition(|deleted| deleted.overlaps(range));
        self.ranges = apart;
        for deleted in &met {
            if deleted.start < range.start {
                self.ranges.push(KeyRange::new(deleted.start.clone(), range.start.clone()));
            }
            if range.end_bound().is_some_and(|end| deleted.is_below_end(end)) {
                self.ranges.push(KeyRange::new(range.end.clone(), deleted.end.clone()));
            }
        }
        Self { values, deletions, ranges: met.iter().map(|deleted| deleted.intersect(range)).collect() }
    }

    /// For a run with no older one below it.
    pub(super) fn drop_tombstones(&mut self) {
        self.deletions = Tree::default();
        self.ranges.clear();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.bytes() == 0 && self.ranges.is_empty()
    }

    pub(super) fn bytes(&self) -> u64 {
        let ranges: usize = self.ranges.iter().map(|range| range.start.len() + range.end.len()).sum();
        self.values.bytes() + self.deletions.bytes() + ranges as u64
    }

    pub(super) fn bytes_in(&self, range: &KeyRange) -> u64 {
        self.values.amount_in(range).bytes + self.deletions.amount_in(range).bytes
    }

    /// Whether a value or a tombstone lies in a range.
    pub(super) fn touches(&self, range: &KeyRange) -> bool {
        self.bytes_in(range) > 0 || self.ranges.iter().any(|deleted| deleted.overlaps(range))
    }

    /// Where a piece of about so many bytes ends. `None` if fewer bytes lie behind its start.
    pub(super) fn end_of_piece(&self, start: &[u8], bytes: u64) -> Option<Bytes> {
        [&self.values, &self.deletions].into_iter().filter_map(|tree| tree.key_behind(start, bytes)).min().cloned()
    }
}
