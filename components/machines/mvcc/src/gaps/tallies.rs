//! Tallies: a leader's cache of how many keys a range has. One count has read the keys, and later counts read only the
//! rows that were written since (G5, G6).

use std::sync::Arc;

use bytes::Bytes;
use observe::metrics::txn::GapEvent;
use types::{KeyRange, Timestamp, planted};

use super::list::KEY_OVERHEAD_BYTES;
use super::{GapBounds, Gaps, MAX_BORDER_BYTES, SharedByGaps, State, Watch};

/// How many keys of a range have a value at a timestamp.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    /// Its borders lie between rows. The space between its rows belongs to it, so a new key is a change too.
    pub(crate) range: KeyRange,
    pub(crate) keys: u64,
    pub(crate) at: Timestamp,
    /// The newest put or delete at or below `at`. Outside of the changed rows, each read from here on sees the same.
    pub(crate) newest: Timestamp,
    /// The rows that may have a lock, or a version above `at`.
    pub(crate) changed: Vec<Bytes>,
}

impl Tally {
    /// Notes a changed row. It is copied, because it may be a part of a large buffer.
    pub(crate) fn change(&mut self, row: &[u8]) {
        if !self.has_changed(row) {
            self.changed.push(Bytes::copy_from_slice(row));
        }
    }

    fn has_changed(&self, row: &[u8]) -> bool {
        self.changed.iter().any(|changed| changed == row)
    }

    fn bytes(&self) -> usize {
        let keys = [&self.range.start, &self.range.end].into_iter().chain(&self.changed);
        size_of::<Self>() + keys.map(|key| size_of::<Bytes>() + KEY_OVERHEAD_BYTES + key.len()).sum::<usize>()
    }
}

/// Tallies in the order of their keys. No range is empty, and no two overlap.
#[derive(Clone, Default)]
pub(crate) struct TallyList {
    tallies: Vec<Arc<Tally>>,
    bytes: usize,
}

impl TallyList {
    pub(super) fn len(&self) -> usize {
        self.tallies.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tallies.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The tallies that begin at or behind a key.
    pub(crate) fn starting_at(&self, start: &[u8]) -> &[Arc<Tally>] {
        &self.tallies[self.tallies.partition_point(|tally| &tally.range.start[..] < start)..]
    }

    /// The places of the tallies that share a key with a range that is not empty.
    fn overlapped(&self, range: &KeyRange) -> std::ops::Range<usize> {
        let first = self.tallies.partition_point(|tally| !tally.range.is_below_end(&range.start));
        first..self.tallies.partition_point(|tally| range.is_below_end(&tally.range.start))
    }

    fn replace(&mut self, places: std::ops::Range<usize>, new: Option<Arc<Tally>>) {
        if let Some(new) = &new {
            let precedes = |low: &KeyRange, high: &KeyRange| !low.is_below_end(&high.start);
            let fits_left = self.tallies[..places.start].last().is_none_or(|left| precedes(&left.range, &new.range));
            let fits_right = self.tallies.get(places.end).is_none_or(|right| precedes(&new.range, &right.range));
            assert!(!new.range.is_empty(), "a cached count has a range that is not empty");
            assert!(fits_left && fits_right, "the cached counts stay sorted and disjoint");
        }
        self.bytes += new.as_ref().map_or(0, |tally| tally.bytes());
        self.bytes -= self.tallies.splice(places, new).map(|tally| tally.bytes()).sum::<usize>();
    }

    /// Adds a tally in the place of those that it overlaps. A count of the past must not undo a count of the present.
    fn insert(&mut self, new: Arc<Tally>) -> bool {
        let places = self.overlapped(&new.range);
        let is_newest = self.tallies[places.clone()].iter().all(|old| old.at <= new.at);
        if is_newest {
            self.replace(places, Some(new));
        }
        is_newest
    }

    /// Notes the write of a row, and says whether a tally has changed. Only then is a shared list copied. `floor` is
    /// the least timestamp at which the write may commit a lock, and `now` that of an earlier count.
    fn note(self: &mut Arc<Self>, row: &[u8], floor: Timestamp, now: Timestamp, bounds: GapBounds) -> bool {
        let place = self.tallies.partition_point(|tally| !tally.range.is_below_end(row));
        let Some(old) = self.tallies.get(place).filter(|tally| tally.range.contains(row)) else { return false };
        // A correction reads the row at `at` again. T9 keeps commits above it, unless a client has invented a
        // timestamp.
        if floor > old.at && old.has_changed(row) {
            return false;
        }
        let mut new = Tally::clone(old);
        // Without a changed row a tally holds at each later timestamp. Its own may lie below the safe point by now.
        if new.changed.is_empty() && floor > now {
            new.at = new.at.max(now);
        }
        new.change(row);
        let stays = floor > new.at && new.changed.len() <= bounds.max_changed_rows;
        Arc::make_mut(self).replace(place..place + 1, stays.then(|| Arc::new(new)));
        true
    }
}

impl State {
    /// Notes a write that begins. True if a tally has changed.
    pub(super) fn change_tallies(
        &mut self,
        (rows, floor): (&[Bytes], Timestamp),
        bounds: GapBounds,
        store: SharedByGaps<'_>,
    ) -> bool {
        let before = self.tallies.len();
        let mut has_changed = false;
        planted!("tally-outlives-write", rows = &rows[..0]);
        for row in rows {
            has_changed |= self.tallies.note(row, floor, self.counted_at, bounds);
        }
        store.metrics.tallies[GapEvent::Lost].inc_by((before - self.tallies.len()) as u64);
        has_changed
    }
}

impl Gaps {
    /// Drops the tallies of a range. No count uses or leaves a tally until the result is dropped (G6).
    pub(crate) fn delete_range(self: &Arc<Self>, range: &KeyRange, store: SharedByGaps<'_>) -> RunningRangeDelete {
        let mut state = self.state.lock();
        state.range_deletes_begun += 1;
        if !range.is_empty() && !planted!("tally-outlives-range-delete") {
            let places = state.tallies.overlapped(range);
            store.metrics.tallies[GapEvent::Lost].inc_by(places.len() as u64);
            Arc::make_mut(&mut state.tallies).replace(places, None);
        }
        RunningRangeDelete(Arc::clone(self))
    }

    /// Begins to follow the writes for a count; `None` if the tenure keeps no tallies. max_ts must have reached `at`,
    /// and the count's snapshot must come later.
    pub(crate) fn watch_tallies(self: &Arc<Self>, at: Timestamp) -> Option<TallyWatch> {
        if self.bounds.tally_keys == 0 {
            return None;
        }
        let watch = self.watch();
        let mut state = self.state.lock();
        state.counted_at = state.counted_at.max(at);
        let known = Arc::clone(&state.tallies);
        Some(TallyWatch { watch, range_deletes: state.range_deletes_ended, known, has_caught_up: false })
    }
}

/// A range delete that may not be applied yet.
pub(crate) struct RunningRangeDelete(Arc<Gaps>);

impl Drop for RunningRangeDelete {
    fn drop(&mut self) {
        self.0.state.lock().range_deletes_ended += 1;
    }
}

/// The tallies as one count sees them, on one snapshot.
pub(crate) struct TallyWatch {
    watch: Watch,
    /// How many range deletes had ended before the snapshot.
    range_deletes: u64,
    /// The tallies from before the snapshot. A later one may rest on a GC pass that the snapshot lacks.
    known: Arc<TallyList>,
    /// Whether `known` has the writes up to the snapshot.
    has_caught_up: bool,
}

impl TallyWatch {
    pub(crate) fn bounds(&self) -> GapBounds {
        self.watch.gaps.bounds
    }

    /// The tallies that hold for the snapshot.
    pub(crate) fn known(&mut self) -> Arc<TallyList> {
        if !std::mem::replace(&mut self.has_caught_up, true) {
            let known = std::mem::take(&mut self.known);
            self.known = self.catch_up(known, &self.watch.gaps.state.lock());
        }
        let known = Arc::clone(&self.known);
        planted!("tally-after-snapshot", known = Arc::clone(&self.watch.gaps.state.lock().tallies));
        known
    }

    /// Gives tallies of the snapshot to the tenure.
    pub(crate) fn leave(&self, found: Vec<Arc<Tally>>, store: SharedByGaps<'_>) {
        if found.is_empty() {
            return;
        }
        let count = found.len();
        let fits = |tally: &Arc<Tally>| {
            tally.changed.len() <= self.bounds().max_changed_rows
                && tally.range.start.len() + tally.range.end.len() <= MAX_BORDER_BYTES
        };
        let mut list = TallyList::default();
        found.into_iter().filter(fits).for_each(|tally| _ = list.insert(tally));
        let gaps = &self.watch.gaps;
        // One hold of the lock: each write is in the journal, or will find the new tallies.
        let mut state = gaps.state.lock();
        let list = Arc::new(list);
        let list = if planted!("tally-misses-running-write") { list } else { self.catch_up(list, &state) };
        store.metrics.tallies[GapEvent::Lost].inc_by((count - list.len()) as u64);
        for tally in &list.tallies {
            let is_kept = Arc::make_mut(&mut state.tallies).insert(Arc::clone(tally));
            store.metrics.tallies[GapEvent::Found].inc_by(is_kept.into());
        }
        gaps.take_room(state, store);
    }

    /// Notes the writes that have run at any time since the count began. If their rows are unknown, no tally is left.
    fn catch_up(&self, mut list: Arc<TallyList>, state: &State) -> Arc<TallyList> {
        let has_range_delete =
            state.range_deletes_begun != self.range_deletes && !planted!("tally-misses-range-delete");
        if has_range_delete {
            return Arc::default();
        }
        let Some(written) = state.written_since(self.watch.position) else {
            return Arc::default();
        };
        // These writes may have committed below a later count, so no tally moves to that count's timestamp.
        written.for_each(|(row, floor)| _ = list.note(row, floor, Timestamp::ZERO, self.bounds()));
        list
    }
}
