//! A bounded, sorted list of gaps, and the ways in which a gap is cut, added, joined and evicted (G4).
//!
//! A *gap* is a key range that scans can skip, because all its rows are dead. A *row* is one user key with its lock and
//! its MVCC versions. A row is *dead* if it has no lock, and no value in its newest version. Gaps that touch each other
//! form a *chain*, which a scan skips with one seek. A gap may have a few *holes*: rows that are not known to be dead.

use std::ops::RangeInclusive;

use bytes::Bytes;
use types::{KeyRange, Timestamp, planted};

use super::{GapBounds, Holes};
use crate::key;

/// An estimate of the memory that a key needs beside its bytes: its reference count, and the allocator's overhead.
pub(super) const KEY_OVERHEAD_BYTES: usize = 48;

/// Writes may give a gap so many times the holes that a scan would give it for its dead rows.
const HOLE_TOLERANCE: u64 = 4;

/// A range of rows that are dead, or holes (G2). The range never begins or ends among the versions of one row.
#[derive(Clone, Debug)]
pub(crate) struct Gap {
    pub(crate) range: KeyRange,
    /// The commit timestamp of the newest delete in the range. A reader below this timestamp must not skip the gap.
    pub(crate) since: Timestamp,
    /// The number of dead rows that a scan has passed here. Cuts and GC do not lower the number.
    pub(crate) rows: u64,
    /// From the lowest to the highest of these rows. The range may reach far beyond them.
    pub(crate) core: RangeInclusive<Bytes>,
    pub(crate) holes: Holes,
    /// The newest read timestamp of the tenure when a scan found the gap.
    pub(crate) found_at: Timestamp,
}

impl Gap {
    /// Takes a written row out of the gap. A row among the dead rows becomes a hole. At any other row the gap ends,
    /// which loses no dead row. The range may become empty.
    pub(crate) fn cut(&mut self, row: &[u8]) {
        if !self.range.contains(row) || self.holes.contains(row) {
            return;
        }
        if row > &self.core.end()[..] {
            self.narrow(&KeyRange::new(Bytes::new(), Bytes::copy_from_slice(row)));
        } else if row < &self.core.start()[..] {
            self.narrow(&KeyRange::new(key::behind(row), Bytes::new()));
        } else {
            self.holes.insert(row);
        }
    }

    /// Keeps only the part of the gap that lies in a range.
    pub(crate) fn narrow(&mut self, range: &KeyRange) {
        self.range = self.range.intersect(range);
        self.holes.narrow(&self.range);
    }

    /// Returns whether the gap has rows, and so few holes that it is cheaper to skip than to read.
    pub(super) fn is_of_use(&self, bounds: GapBounds) -> bool {
        let holes = self.holes.len();
        let pays = holes as u64 * bounds.rows_per_hole <= self.rows * HOLE_TOLERANCE;
        !self.range.is_empty() && holes <= bounds.max_holes && pays
    }

    fn is_outdated(&self, safe_point: Timestamp) -> bool {
        self.holes.len() > 0 && self.found_at < safe_point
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
    /// The holes of the gaps that have some.
    holes: Vec<Holes>,
}

impl Chain {
    /// Returns the holes in a range, in the order of their keys.
    pub(crate) fn holes_in<'a>(&'a self, range: &'a KeyRange) -> impl DoubleEndedIterator<Item = &'a Bytes> {
        self.holes.iter().flat_map(|holes| holes.within(range))
    }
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
        let keys = self.0.iter().flat_map(|gap| [&gap.range.start, &gap.range.end, gap.core.start(), gap.core.end()]);
        let key_bytes: usize = keys.map(|key| KEY_OVERHEAD_BYTES + key.len()).sum();
        self.0.capacity() * size_of::<Gap>() + key_bytes + self.0.iter().map(|gap| gap.holes.bytes()).sum::<usize>()
    }

    /// Returns the index of the gap whose range contains a row.
    fn find(&self, row: &[u8]) -> Option<usize> {
        let place = self.0.partition_point(|gap| &gap.range.start[..] <= row).checked_sub(1)?;
        self.0[place].range.is_below_end(row).then_some(place)
    }

    /// Returns whether scans skip a row: it lies in a gap, and is no hole.
    pub(super) fn hides(&self, row: &[u8]) -> bool {
        self.find(row).is_some_and(|place| !self.0[place].holes.contains(row))
    }

    /// Takes a written row out of its gap. Returns true if that has ended a gap by giving it too many holes.
    pub(super) fn cut(&mut self, row: &[u8], bounds: GapBounds) -> bool {
        let Some(place) = self.find(row) else { return false };
        self.0[place].cut(row);
        !self.0[place].is_of_use(bounds) && !self.0.remove(place).range.is_empty()
    }

    /// Makes a hole a dead row of its gap. `commit_ts` is the timestamp of the row's delete.
    pub(super) fn close_hole(&mut self, row: &[u8], commit_ts: Timestamp) {
        let Some(gap) = self.find(row).map(|place| &mut self.0[place]) else { return };
        if gap.holes.contains(row) {
            gap.holes.remove(row);
            gap.rows += 1;
            if !planted!("closed-hole-keeps-timestamp") {
                gap.since = gap.since.max(commit_ts);
            }
        }
    }

    /// Returns whether a gap with holes was found before a GC safe point.
    pub(super) fn has_outdated(&self, safe_point: Timestamp) -> bool {
        self.0.iter().any(|gap| gap.is_outdated(safe_point))
    }

    pub(super) fn drop_outdated(&mut self, safe_point: Timestamp) {
        self.0.retain(|gap| !gap.is_outdated(safe_point));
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
        for gap in &mut self.0 {
            if gap.range.contains(&new.range.start) {
                gap.narrow(&KeyRange::new(Bytes::new(), new.range.start.clone()));
            } else if new.range.contains(&gap.range.start) {
                gap.narrow(&KeyRange::new(new.range.end.clone(), Bytes::new()));
            }
        }
        let place = self.0.partition_point(|gap| gap.range.start < new.range.start);
        // Most tenures have only one gap, and the capacity counts for their share of the memory.
        self.0.reserve_exact(1);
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
        let rows = |place: &usize| self.0[*place].rows;
        let smallest = (0..self.0.len()).filter(is_alone).min_by_key(rows);
        let is_useful = smallest.is_none_or(|place| self.0[place].rows >= bounds.min_rows);
        if is_useful && let Some(place) = self.cheapest_join(bounds) {
            self.join(place);
            return false;
        }
        let evicted = smallest.or_else(|| (0..self.0.len()).min_by_key(rows));
        self.0.remove(evicted.expect("a list above its bound has a gap"));
        is_useful
    }

    /// Returns the index of the first of the two touching gaps whose join costs readers least. Two gaps that have too
    /// many holes together are not joined.
    ///
    /// A joined gap has the later of the two timestamps. So a reader between the two timestamps can no longer skip the
    /// rows of the older gap. Most readers use recent timestamps, so the cost divides the distance of the two
    /// timestamps by their age. The newest gaps of a queue then stay apart, and old ones become one.
    fn cheapest_join(&self, bounds: GapBounds) -> Option<usize> {
        let newest = self.0.iter().map(|gap| gap.since).max()?;
        let cost = |pair: &[Gap]| {
            let (old, new) = if pair[0].since <= pair[1].since { (&pair[0], &pair[1]) } else { (&pair[1], &pair[0]) };
            let distance = (new.since.0 - old.since.0) as f64 + 1.0;
            let age = (newest.0 - new.since.0) as f64 + 1.0;
            old.rows as f64 * distance / age
        };
        let can_join = |pair: &[Gap]| {
            pair[0].is_followed_by(&pair[1]) && pair[0].holes.len() + pair[1].holes.len() <= bounds.max_holes
        };
        let pairs = self.0.windows(2).enumerate().filter(|(_, pair)| can_join(pair));
        pairs.min_by(|(_, left), (_, right)| cost(left).total_cmp(&cost(right))).map(|(place, _)| place)
    }

    fn join(&mut self, place: usize) {
        let next = self.0.remove(place + 1);
        let gap = &mut self.0[place];
        if next.rows > 0 {
            let first = if gap.rows > 0 { gap.core.start() } else { next.core.start() };
            gap.core = first.clone()..=next.core.end().clone();
        }
        if !planted!("join-forgets-holes") {
            gap.holes.append(&next.holes);
        }
        gap.range.end = next.range.end;
        gap.since = gap.since.max(next.since);
        gap.found_at = gap.found_at.min(next.found_at);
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
                holes: chain.iter().filter(|gap| gap.holes.len() > 0).map(|gap| gap.holes.clone()).collect(),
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
