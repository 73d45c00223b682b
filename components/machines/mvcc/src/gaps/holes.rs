//! The *holes* of a gap: the few rows in a range of deleted keys that a scan must still read (G7).
//!
//! For example, a queue has 100 waiting jobs with random names among 200,000 deleted ones. One gap covers the whole
//! queue, and has the waiting jobs as its holes. A *row* is an encoded key.

use std::sync::Arc;

use bytes::Bytes;
use types::KeyRange;

use super::list::KEY_OVERHEAD_BYTES;

/// A sorted set of rows. Clones share the rows until one of them changes, so a write copies only its own gap's holes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Holes {
    rows: Arc<Vec<Bytes>>,
    /// The sum of the rows' lengths.
    key_bytes: usize,
}

impl Holes {
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the memory of the set, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.rows.capacity() * size_of::<Bytes>() + self.len() * KEY_OVERHEAD_BYTES + self.key_bytes
    }

    pub(super) fn contains(&self, row: &[u8]) -> bool {
        self.place_of(row).is_ok()
    }

    /// Returns the holes in a range, in the order of their keys.
    pub(super) fn within(&self, range: &KeyRange) -> &[Bytes] {
        let rest = &self.rows[self.rows.partition_point(|row| *row < range.start)..];
        &rest[..rest.partition_point(|row| range.is_below_end(row))]
    }

    /// Copies the row, because a row may share a large buffer, and would keep it alive.
    pub(crate) fn insert(&mut self, row: &[u8]) {
        if let Err(place) = self.place_of(row) {
            Arc::make_mut(&mut self.rows).insert(place, Bytes::copy_from_slice(row));
            self.key_bytes += row.len();
        }
    }

    pub(super) fn remove(&mut self, row: &[u8]) {
        if let Ok(place) = self.place_of(row) {
            Arc::make_mut(&mut self.rows).remove(place);
            self.key_bytes -= row.len();
        }
    }

    /// Drops the holes outside of a range.
    pub(super) fn narrow(&mut self, range: &KeyRange) {
        let kept = self.within(range);
        if kept.len() < self.len() {
            *self = Self::of(kept.to_vec());
        }
    }

    /// Adds the holes of the next gap, which all lie behind these.
    pub(super) fn append(&mut self, next: &Self) {
        if next.len() > 0 {
            *self = Self::of([&self.rows[..], &next.rows[..]].concat());
        }
    }

    fn of(rows: Vec<Bytes>) -> Self {
        assert!(rows.is_sorted(), "the holes of a gap are in the order of their keys");
        Self { key_bytes: rows.iter().map(Bytes::len).sum(), rows: Arc::new(rows) }
    }

    fn place_of(&self, row: &[u8]) -> Result<usize, usize> {
        self.rows.binary_search_by(|hole| hole[..].cmp(row))
    }
}
