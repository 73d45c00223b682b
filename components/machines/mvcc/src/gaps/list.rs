//! A bounded, sorted list of gaps, and the ways in which a gap is cut, added, joined and evicted (G4).
//!
//! A *gap* is a key range that scans can skip, because all its rows are dead. A *row* is one user key with its lock and
//! its MVCC versions. A row is *dead* if it has no lock, and no value in its newest version. Gaps that touch each other
//! form a *chain*, which a scan skips with one seek.

use bytes::Bytes;
use types::{KeyRange, Timestamp};

use super::GapBounds;
use crate::key;

/// An estimate of the memory that a key needs beside its bytes: its reference count, and the allocator's overhead.
pub(super) const KEY_OVERHEAD_BYTES: usize = 48;

/// A range of dead rows (G2). The range never begins or ends among the versions of one row.
#[derive(Clone, Debug)]
pub(crate) struct Gap {
    pub(crate) range: KeyRange,
    /// The commit timestamp of the newest delete in the range. A reader below this timestamp must not skip the gap.
    pub(crate) since: Timestamp,
    /// The number of dead rows that a scan has passed here. Cuts and GC do not lower the number.
    pub(crate) rows: u64,
    /// A key among the dead rows. The range may reach far beyond these rows, so a cut keeps the side with this key.
    pub(crate) anchor: Bytes,
}

impl Gap {
    /// Takes a written row out of the gap, and keeps only the side with the anchor. The range may become empty.
    pub(crate) fn cut(&mut self, row: &[u8]) {
        if !self.range.contains(row) {
            return;
        }
        if row > &self.anchor[..] {
            self.range.end = Bytes::copy_from_slice(row);
        } else {
            self.range.start = key::behind(row);
        }
    }

    fn is_followed_by(&self, next: &Self) -> bool {
        self.range.end == next.range.start
    }
}

/// A run of gaps that touch each other.
pub(crate) struct Chain {
    pub(crate) range: KeyRange,
    /// The commit timestamp of the newest delete in the range.
    pub(crate) since: Timestamp,
}

/// Gaps in the order of their keys. None is empty, and no two overlap.
#[derive(Clone, Debug, Default)]
pub(super) struct GapList(Vec<Gap>);

impl GapList {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the memory of the list, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let keys = self.0.iter().flat_map(|gap| [&gap.range.start, &gap.range.end, &gap.anchor]);
        self.0.capacity() * size_of::<Gap>() + keys.map(|key| KEY_OVERHEAD_BYTES + key.len()).sum::<usize>()
    }

    /// Returns the index of the gap that contains a row.
    pub(super) fn find(&self, row: &[u8]) -> Option<usize> {
        let place = self.0.partition_point(|gap| &gap.range.start[..] <= row).checked_sub(1)?;
        self.0[place].range.is_below_end(row).then_some(place)
    }

    pub(super) fn cut(&mut self, row: &[u8]) {
        let Some(place) = self.find(row) else { return };
        self.0[place].cut(row);
        if self.0[place].range.is_empty() {
            self.0.remove(place);
        }
    }

    /// Returns whether a range touches or overlaps a gap, and is not yet inside of one. Such a range makes a chain
    /// longer.
    pub(super) fn grows_by(&self, range: &KeyRange) -> bool {
        let reaches = |low: &KeyRange, high: &KeyRange| low.end.is_empty() || low.end >= high.start;
        self.0.iter().any(|gap| reaches(&gap.range, range) && reaches(range, &gap.range)) && !self.has(range)
    }

    fn has(&self, range: &KeyRange) -> bool {
        self.0.iter().any(|gap| gap.range.encloses(range))
    }

    /// Adds a gap, which must not be empty. The new gap replaces the parts of other gaps that it overlaps.
    pub(super) fn insert(&mut self, new: Gap) {
        assert!(!new.range.is_empty(), "the list holds no empty gap");
        if self.has(&new.range) {
            return;
        }
        self.0.retain(|gap| !new.range.encloses(&gap.range));
        for Gap { range, .. } in &mut self.0 {
            if range.contains(&new.range.start) {
                range.end = new.range.start.clone();
            } else if new.range.contains(&range.start) {
                range.start = new.range.end.clone();
            }
        }
        let place = self.0.partition_point(|gap| gap.range.start < new.range.start);
        self.0.insert(place, new);
    }

    /// Makes the list one gap shorter if it has more than `max_gaps`, by an eviction or by a join of two gaps. Returns
    /// true if the evicted gap was large enough for scans to skip it.
    pub(super) fn shorten(&mut self, bounds: GapBounds) -> bool {
        if self.0.len() <= bounds.max_gaps {
            return false;
        }
        let touches_next = |place: usize| self.0.get(place + 1).is_some_and(|next| self.0[place].is_followed_by(next));
        let is_alone = |place: &usize| !touches_next(*place) && !place.checked_sub(1).is_some_and(touches_next);
        let smallest = (0..self.0.len()).filter(is_alone).min_by_key(|place| self.0[*place].rows);
        let is_useful = smallest.is_none_or(|place| self.0[place].rows >= bounds.min_rows);
        if is_useful && let Some(place) = self.cheapest_join() {
            self.join(place);
            return false;
        }
        self.0.remove(smallest.expect("without a chain each gap is alone"));
        is_useful
    }

    /// Returns the index of the first of the two touching gaps whose join costs readers least.
    ///
    /// A joined gap has the later of the two timestamps. So a reader between the two timestamps can no longer skip the
    /// rows of the older gap. Most readers use recent timestamps, so the cost divides the distance of the two
    /// timestamps by their age. The newest gaps of a queue then stay apart, and old ones become one.
    fn cheapest_join(&self) -> Option<usize> {
        let newest = self.0.iter().map(|gap| gap.since).max()?;
        let cost = |pair: &[Gap]| {
            let (old, new) = if pair[0].since <= pair[1].since { (&pair[0], &pair[1]) } else { (&pair[1], &pair[0]) };
            let distance = (new.since.0 - old.since.0) as f64 + 1.0;
            let age = (newest.0 - new.since.0) as f64 + 1.0;
            old.rows as f64 * distance / age
        };
        let pairs = self.0.windows(2).enumerate().filter(|(_, pair)| pair[0].is_followed_by(&pair[1]));
        pairs.min_by(|(_, left), (_, right)| cost(left).total_cmp(&cost(right))).map(|(place, _)| place)
    }

    fn join(&mut self, place: usize) {
        let next = self.0.remove(place + 1);
        let gap = &mut self.0[place];
        if next.rows > gap.rows {
            gap.anchor = next.anchor;
        }
        gap.range.end = next.range.end;
        gap.since = gap.since.max(next.since);
        gap.rows += next.rows;
    }

    /// Returns the chains that have no delete above `at`, and at least `min_rows` rows. A smaller chain is not worth
    /// the new cursors that a skip needs.
    pub(super) fn chains(&self, at: Timestamp, min_rows: u64) -> Vec<Chain> {
        let is_old = |gap: &Gap| gap.since <= at;
        let chains = self.0.chunk_by(|gap, next| is_old(gap) && is_old(next) && gap.is_followed_by(next));
        chains
            .filter(|chain| is_old(&chain[0]) && chain.iter().map(|gap| gap.rows).sum::<u64>() >= min_rows)
            .map(|chain| Chain {
                range: KeyRange::new(chain[0].range.start.clone(), chain[chain.len() - 1].range.end.clone()),
                since: chain.iter().map(|gap| gap.since).fold(Timestamp::ZERO, Timestamp::max),
            })
            .collect()
    }
}

impl IntoIterator for GapList {
    type Item = Gap;
    type IntoIter = std::vec::IntoIter<Gap>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
