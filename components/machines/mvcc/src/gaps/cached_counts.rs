//! Cached counts: a leader's cache of how many keys a range has. The first count of a range reads all keys. Later
//! counts read only the rows that were written since (G5, G6).
//!
//! For example, a count at timestamp 10 finds 256 keys from `a` to `f`, and caches that. A client then deletes `c`, so
//! `c` becomes a *changed row* of the cached count. A count at 20 reads only `c`, at 10 and at 20, and corrects the
//! number to 255.
//!
//! A *row* is one user key with its lock and its MVCC versions. The cache belongs to a *tenure*: one peer's leadership
//! of one range in one raft term. The *floor* of a write is the least timestamp at which it may commit an existing
//! lock.

use std::sync::Arc;

use bytes::Bytes;
use observe::metrics::txn::GapEvent;
use types::{KeyRange, Timestamp, planted};

use super::list::KEY_OVERHEAD_BYTES;
use super::{GapBounds, Gaps, MAX_BORDER_BYTES, SharedByGaps, State, Watch};

/// A cached count: how many keys of a range have a value at the timestamp `at`.
#[derive(Clone, Debug)]
pub(crate) struct CachedCount {
    /// The counted range. It never begins or ends among the versions of one row. The space between the rows belongs to
    /// the range, so the insert of a new key is a change too.
    pub(crate) range: KeyRange,
    pub(crate) keys: u64,
    pub(crate) at: Timestamp,
    /// The commit timestamp of the newest put or delete at or below `at`. Apart from the changed rows, all reads at or
    /// above this timestamp see the same keys.
    pub(crate) newest: Timestamp,
    /// The rows that may have a lock, or a version above `at`.
    pub(crate) changed: Vec<Bytes>,
}

impl CachedCount {
    /// Adds a row to the changed rows. The row is copied, because a slice would keep a large buffer alive.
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

/// Cached counts in the order of their keys. No range is empty, and no two overlap.
#[derive(Clone, Default)]
pub(crate) struct CachedCountList {
    cached_counts: Vec<Arc<CachedCount>>,
    bytes: usize,
}

impl CachedCountList {
    pub(super) fn len(&self) -> usize {
        self.cached_counts.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.cached_counts.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the cached counts whose ranges begin at or after a key.
    pub(crate) fn starting_at(&self, start: &[u8]) -> &[Arc<CachedCount>] {
        &self.cached_counts[self.cached_counts.partition_point(|cached| &cached.range.start[..] < start)..]
    }

    /// Returns the indexes of the cached counts that share a key with `range`, which must not be empty.
    fn overlapped(&self, range: &KeyRange) -> std::ops::Range<usize> {
        let first = self.cached_counts.partition_point(|cached| !cached.range.is_below_end(&range.start));
        first..self.cached_counts.partition_point(|cached| range.is_below_end(&cached.range.start))
    }

    fn replace(&mut self, places: std::ops::Range<usize>, new: Option<Arc<CachedCount>>) {
        if let Some(new) = &new {
            let precedes = |low: &KeyRange, high: &KeyRange| !low.is_below_end(&high.start);
            let fits_left =
                self.cached_counts[..places.start].last().is_none_or(|left| precedes(&left.range, &new.range));
            let fits_right = self.cached_counts.get(places.end).is_none_or(|right| precedes(&new.range, &right.range));
            assert!(!new.range.is_empty(), "a cached count has a range that is not empty");
            assert!(fits_left && fits_right, "the cached counts stay sorted and disjoint");
        }
        self.bytes += new.as_ref().map_or(0, |cached| cached.bytes());
        self.bytes -= self.cached_counts.splice(places, new).map(|cached| cached.bytes()).sum::<usize>();
    }

    /// Adds a cached count in the place of those that it overlaps, and returns true. Does nothing and returns false if
    /// one of those has a later timestamp: a count at an old timestamp must not undo the work of a newer count.
    fn insert(&mut self, new: Arc<CachedCount>) -> bool {
        let places = self.overlapped(&new.range);
        let is_newest = self.cached_counts[places.clone()].iter().all(|old| old.at <= new.at);
        if is_newest {
            self.replace(places, Some(new));
        }
        is_newest
    }

    /// Notes the write of a row, and returns whether a cached count has changed. Only then is a shared list copied.
    /// `floor` is the least timestamp at which the write may commit a lock. `now` is the read timestamp of a count that
    /// began before the write, or zero.
    fn note(self: &mut Arc<Self>, row: &[u8], floor: Timestamp, now: Timestamp, bounds: GapBounds) -> bool {
        let place = self.cached_counts.partition_point(|cached| !cached.range.is_below_end(row));
        let Some(old) = self.cached_counts.get(place).filter(|cached| cached.range.contains(row)) else { return false };
        // Nothing changes if the row is listed as changed already, and the write commits above `at`.
        if floor > old.at && old.has_changed(row) {
            return false;
        }
        let mut new = CachedCount::clone(old);
        // A cached count without changed rows is also right at each later timestamp. So move `at` forward to `now`. The
        // old `at` may lie below the GC safe point, and a later count could not read the changed row there.
        if new.changed.is_empty() && floor > now {
            new.at = new.at.max(now);
        }
        new.change(row);
        // A later count reads a changed row at `at` again, and must find what was counted. Commits lie above `at` (T9),
        // unless a client has used a timestamp that the TSO never gave. So a write whose floor is not above `at`
        // removes the cached count.
        let stays = floor > new.at && new.changed.len() <= bounds.max_changed_rows;
        Arc::make_mut(self).replace(place..place + 1, stays.then(|| Arc::new(new)));
        true
    }
}

impl State {
    /// Notes the rows of a write that begins. Returns true if a cached count has changed.
    pub(super) fn change_cached_counts(
        &mut self,
        (rows, floor): (&[Bytes], Timestamp),
        bounds: GapBounds,
        store: SharedByGaps<'_>,
    ) -> bool {
        let before = self.cached_counts.len();
        let mut has_changed = false;
        planted!("tally-outlives-write", rows = &rows[..0]);
        for row in rows {
            has_changed |= self.cached_counts.note(row, floor, self.counted_at, bounds);
        }
        store.metrics.tallies[GapEvent::Lost].inc_by((before - self.cached_counts.len()) as u64);
        has_changed
    }
}

impl Gaps {
    /// Drops the cached counts that overlap the range of a range delete. Until the returned guard is dropped, no count
    /// uses or adds a cached count (G6).
    pub(crate) fn delete_range(self: &Arc<Self>, range: &KeyRange, store: SharedByGaps<'_>) -> RunningRangeDelete {
        let mut state = self.state.lock();
        state.range_deletes_begun += 1;
        if !range.is_empty() && !planted!("tally-outlives-range-delete") {
            let places = state.cached_counts.overlapped(range);
            store.metrics.tallies[GapEvent::Lost].inc_by(places.len() as u64);
            Arc::make_mut(&mut state.cached_counts).replace(places, None);
        }
        RunningRangeDelete(Arc::clone(self))
    }

    /// Registers a count at the timestamp `at`, so that it learns of all writes from now on. Returns `None` if cached
    /// counts are turned off. The caller must have raised max_ts to `at`, so that later writes commit above `at`. It
    /// must take its snapshot after this call, or it could miss a write.
    pub(crate) fn watch_cached_counts(self: &Arc<Self>, at: Timestamp) -> Option<CachedCountWatch> {
        if self.bounds.cached_count_keys == 0 {
            return None;
        }
        let watch = self.watch();
        let mut state = self.state.lock();
        state.counted_at = state.counted_at.max(at);
        let known = Arc::clone(&state.cached_counts);
        Some(CachedCountWatch { watch, range_deletes: state.range_deletes_ended, known, has_caught_up: false })
    }
}

/// The guard of a range delete that may not be applied yet.
pub(crate) struct RunningRangeDelete(Arc<Gaps>);

impl Drop for RunningRangeDelete {
    fn drop(&mut self) {
        self.0.state.lock().range_deletes_ended += 1;
    }
}

/// One count's view of the cached counts, valid for that count's snapshot.
pub(crate) struct CachedCountWatch {
    watch: Watch,
    /// How many range deletes had ended before the snapshot.
    range_deletes: u64,
    /// The cached counts that were known before the snapshot. A later one may depend on a GC pass that the snapshot
    /// lacks.
    known: Arc<CachedCountList>,
    /// Whether the writes up to the snapshot are noted in `known` as changed rows.
    has_caught_up: bool,
}

impl CachedCountWatch {
    pub(crate) fn bounds(&self) -> GapBounds {
        self.watch.gaps.bounds
    }

    /// Returns the cached counts that are valid for the snapshot.
    pub(crate) fn known(&mut self) -> Arc<CachedCountList> {
        if !std::mem::replace(&mut self.has_caught_up, true) {
            let known = std::mem::take(&mut self.known);
            self.known = self.catch_up(known, &self.watch.gaps.state.lock());
        }
        let known = Arc::clone(&self.known);
        planted!("tally-after-snapshot", known = Arc::clone(&self.watch.gaps.state.lock().cached_counts));
        known
    }

    /// Adds the counts that were found in the snapshot to the tenure's cache.
    pub(crate) fn leave(&self, found: Vec<Arc<CachedCount>>, store: SharedByGaps<'_>) {
        if found.is_empty() {
            return;
        }
        let count = found.len();
        let fits = |cached: &Arc<CachedCount>| {
            cached.changed.len() <= self.bounds().max_changed_rows
                && cached.range.start.len() + cached.range.end.len() <= MAX_BORDER_BYTES
        };
        let mut list = CachedCountList::default();
        found.into_iter().filter(fits).for_each(|cached| _ = list.insert(cached));
        let gaps = &self.watch.gaps;
        // The mutex is held from the call of `catch_up` to the insert. So each write is either noted by `catch_up`, or
        // begins later and finds the new cached counts.
        let mut state = gaps.state.lock();
        let list = Arc::new(list);
        let list = if planted!("tally-misses-running-write") { list } else { self.catch_up(list, &state) };
        store.metrics.tallies[GapEvent::Lost].inc_by((count - list.len()) as u64);
        for cached in &list.cached_counts {
            let is_kept = Arc::make_mut(&mut state.cached_counts).insert(Arc::clone(cached));
            store.metrics.tallies[GapEvent::Found].inc_by(is_kept.into());
        }
        gaps.take_room(state, store);
    }

    /// Notes in `list` the rows of all writes that have run at any time since this count began. Returns an empty list
    /// if these rows are unknown: a range delete has run, or the journal of ended writes has overflowed.
    fn catch_up(&self, mut list: Arc<CachedCountList>, state: &State) -> Arc<CachedCountList> {
        let has_range_delete =
            state.range_deletes_begun != self.range_deletes && !planted!("tally-misses-range-delete");
        if has_range_delete {
            return Arc::default();
        }
        let Some(written) = state.written_since(self.watch.position) else {
            return Arc::default();
        };
        // These writes may have committed below the timestamp of a later count, so no cached count may move forward to
        // that timestamp. Passing zero as `now` prevents that.
        written.for_each(|(row, floor)| _ = list.note(row, floor, Timestamp::ZERO, self.bounds()));
        list
    }
}
