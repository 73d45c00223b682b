//! A leader's cache of *gaps*: key ranges that hold only deleted keys, which transactional scans can skip (G2 to G4).
//!
//! A deleted key keeps its MVCC versions until GC removes them. For example, a queue has 100,000 consumed and deleted
//! entries before its first live one. Without this cache, each poll of the queue would step over all of them. With it,
//! the first scan records the range as a gap, and later scans seek past the gap.
//!
//! A *row* is one user key with its lock and all its versions. A row is *dead* if it has no lock, and no value in its
//! newest version. The cache belongs to a *tenure*: one peer's leadership of one range in one raft term.
//!
//! A gap may have a few *holes*: rows inside it that are not known to be dead. A scan reads each of them by itself.
//!
//! A gap must never change the answer of a scan. So each write takes its rows out of all gaps before it begins. A write
//! can also be applied after the snapshot of a running scan. Therefore the tenure lists its running writes, and while
//! scans run it keeps a *journal* of the writes that have ended. Together, these two name each row in which two
//! snapshots may differ.
//!
//! The tenure has a second cache, in [`cached_counts`]. A *cached count* says how many keys a range had at some
//! timestamp, and lists its *changed rows*: those that were written since. A later request that counts keys reads only
//! these rows. This cache needs the running writes and the journal too.

mod cached_counts;
mod holes;
mod list;
mod room;

use std::cmp::Reverse;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use observe::TxnMetrics;
use observe::metrics::txn::GapEvent;
use parking_lot::{Mutex, MutexGuard};
use types::{Timestamp, planted};

use self::cached_counts::CachedCountList;
pub(crate) use self::cached_counts::{CachedCount, CachedCountWatch, RunningRangeDelete};
pub(crate) use self::holes::Holes;
use self::list::GapList;
pub(crate) use self::list::{Chain, Gap};
pub(crate) use self::room::GapRoom;
use self::room::Share;
use crate::limits::MAX_KEY_BYTES;

/// The most bytes that the start and end keys of a gap or a cached count may have together. The bound is needed because
/// a client may send scan bounds that are longer than any key.
const MAX_BORDER_BYTES: usize = 3 * MAX_KEY_BYTES;
/// A tenure reserves its share of the store's memory budget in steps of this size. So most changes of gaps need not
/// take the budget's mutex, which all tenures share.
const SHARE_STEP_BYTES: usize = 1024;
/// A hole stays open for this time after its delete. To close it raises the timestamp of its gap, and a reader below
/// that timestamp must read the whole gap.
const HOLE_DELAY: Duration = Duration::from_secs(2);

/// The memory budget and the metrics, which all tenures of a store share.
#[derive(Clone, Copy)]
pub(crate) struct SharedByGaps<'a> {
    pub(crate) room: &'a Mutex<GapRoom>,
    pub(crate) metrics: &'a TxnMetrics,
}

/// The bounds of a tenure's gaps and cached counts (G4, G6). Only tests need other bounds than the default.
#[derive(Clone, Copy, Debug)]
pub struct GapBounds {
    /// The fewest dead rows for which a scan skips a gap. A skip opens new cursors, so a smaller gap is cheaper to
    /// read.
    pub min_rows: u64,
    /// The most gaps that one tenure keeps.
    pub max_gaps: usize,
    /// The most holes of a gap. A gap with more is dropped, and the next scan finds smaller gaps in its place.
    pub max_holes: usize,
    /// The fewest dead rows that a scan must pass for each hole of a new gap. A hole costs a seek.
    pub rows_per_hole: u64,
    /// The most holes with a recent delete that a scan leaves open. So a busy queue does not fill its gap with them.
    pub max_dead_holes: usize,
    /// The most bytes in the journal of ended writes. If the journal drops rows that a scan needs, that scan records no
    /// further gap.
    pub max_journal_bytes: usize,
    /// The most bytes in the gaps and cached counts of all tenures of the store.
    pub max_store_bytes: usize,
    /// How many keys a count puts into one cached count before it begins the next one. Smaller cached counts take more
    /// memory. Larger ones make a count read more keys, because it cannot use a cached count that reaches beyond its
    /// range. Zero turns cached counts off.
    pub cached_count_keys: u64,
    /// The most changed rows of a cached count. With more, the cached count is dropped, because to read one changed row
    /// costs as much as to scan 10 to 20 neighbouring rows.
    pub max_changed_rows: usize,
}

impl Default for GapBounds {
    fn default() -> Self {
        Self {
            min_rows: 256,
            max_gaps: 64,
            max_holes: 1024,
            rows_per_hole: 32,
            max_dead_holes: 64,
            max_journal_bytes: 1 << 20,
            max_store_bytes: 64 << 20,
            cached_count_keys: 256,
            max_changed_rows: 16,
        }
    }
}

/// The gaps and cached counts of a tenure, with its running writes and scans.
#[derive(Default)]
pub(crate) struct Gaps {
    bounds: GapBounds,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The gaps. None of them hides a row of a running write. Running scans share the list, so it is copied on write.
    list: Arc<GapList>,
    /// The cached counts. If one of them contains a row of a running write, it lists that row as changed. The requests
    /// that are counting now share the list.
    cached_counts: Arc<CachedCountList>,
    /// The largest read timestamp of any request that has counted keys so far. That request has raised max_ts, so a
    /// write that begins now commits above this timestamp (T9).
    counted_at: Timestamp,
    range_deletes_begun: u64,
    range_deletes_ended: u64,
    /// The tenure's reservation in the store's memory budget. It covers the largest size that the two lists have had.
    share: Option<Share>,
    /// The running writes by their numbers. Each has its rows, and its *floor*: the least timestamp at which it may
    /// commit a lock (see [`Gaps::commit`]).
    writes: BTreeMap<u64, (Vec<Bytes>, Timestamp)>,
    next_write: u64,
    /// For each position in the journal, the number of running scans that began there.
    scans: BTreeMap<u64, usize>,
    journal: Journal,
}

/// The rows of the writes that have ended since the oldest running scan began.
#[derive(Default)]
struct Journal {
    rows: VecDeque<(Bytes, Timestamp)>,
    /// The position of the first row in `rows`. Positions count all rows that were ever pushed.
    start: u64,
    bytes: usize,
}

impl Journal {
    fn end(&self) -> u64 {
        self.start + self.rows.len() as u64
    }

    fn push(&mut self, row: Bytes, floor: Timestamp) {
        self.bytes += size_of::<(Bytes, Timestamp)>() + row.len();
        self.rows.push_back((row, floor));
    }

    /// Drops the rows before `position`, and then the oldest rows until the rest fits into `max_bytes`.
    fn trim(&mut self, position: u64, max_bytes: usize) {
        while self.start < position || self.bytes > max_bytes {
            let (row, _) = self.rows.pop_front().expect("a position and a byte belong to a row");
            self.bytes -= size_of::<(Bytes, Timestamp)>() + row.len();
            self.start += 1;
        }
        if self.rows.is_empty() {
            self.rows.shrink_to_fit();
        }
    }
}

impl State {
    /// Returns the rows of all writes that have run at any time since a position of the journal, each with the floor of
    /// its write. Returns `None` if the journal has dropped some of these rows.
    fn written_since(&self, position: u64) -> Option<impl Iterator<Item = (&Bytes, Timestamp)>> {
        let ended = self.journal.rows.range(position.checked_sub(self.journal.start)? as usize..);
        let running = self.writes.values().flat_map(|(rows, floor)| rows.iter().map(|row| (row, *floor)));
        Some(ended.map(|(row, floor)| (row, *floor)).chain(running))
    }
}

/// Takes a row out of the gap that hides it. Most rows lie in no gap, and then a shared list is not copied. Returns
/// true if that has ended a gap by giving it too many holes.
fn cut(list: &mut Arc<GapList>, row: &[u8], bounds: GapBounds) -> bool {
    list.hides(row) && !planted!("gap-outlives-write") && Arc::make_mut(list).cut(row, bounds)
}

impl Gaps {
    pub(crate) fn new(bounds: GapBounds) -> Self {
        Self { bounds, state: Mutex::default() }
    }

    /// Registers a write. Its rows leave all gaps, and stay out of them until the returned guard is dropped. The caller
    /// must keep the guard until the write is applied. Otherwise a scan that does not see the write yet could put its
    /// rows into a new gap (G3). Cached counts note the rows as changed (G6).
    pub(crate) fn write(self: &Arc<Self>, rows: Vec<Bytes>, store: SharedByGaps<'_>) -> RunningWrite {
        self.commit(rows, Timestamp::MAX, store)
    }

    /// Like `write`, for a write that may commit existing locks at the timestamp `floor` or above. A cached count that
    /// was taken at or above `floor` is dropped if it contains one of the rows. Other writes need no floor, because
    /// they commit above max_ts, and so above the timestamp of each cached count (T9).
    pub(crate) fn commit(
        self: &Arc<Self>,
        rows: Vec<Bytes>,
        floor: Timestamp,
        store: SharedByGaps<'_>,
    ) -> RunningWrite {
        let mut state = self.state.lock();
        let cuts = rows.iter().any(|row| state.list.hides(row));
        if cuts {
            let lost = rows.iter().filter(|row| cut(&mut state.list, row, self.bounds)).count();
            store.metrics.gaps[GapEvent::Lost].inc_by(lost as u64);
        }
        let changes = !state.cached_counts.is_empty() && state.change_cached_counts((&rows, floor), self.bounds, store);
        let number = state.next_write;
        state.next_write += 1;
        state.writes.insert(number, (rows, floor));
        if cuts || changes {
            // A cut can make the list larger: the row becomes a hole, or replaces a shorter start or end key.
            self.take_room(state, store);
        }
        RunningWrite { gaps: Arc::clone(self), number }
    }

    /// Raises this tenure's share of the store's memory budget to the present size of its lists. If the budget is then
    /// exceeded, the tenures whose shares grew longest ago lose all their gaps and cached counts (G4).
    fn take_room(self: &Arc<Self>, mut state: MutexGuard<'_, State>, store: SharedByGaps<'_>) {
        let bytes =
            (size_of::<Self>() + state.list.bytes() + state.cached_counts.bytes()).next_multiple_of(SHARE_STEP_BYTES);
        if state.share.is_some_and(|share| share.bytes >= bytes) {
            return;
        }
        let mut room = store.room.lock();
        state.share = Some(room.replace(state.share, Arc::downgrade(self), bytes));
        let taken = room.trim(self.bounds.max_store_bytes);
        // To avoid a deadlock, no thread waits for a tenure's mutex while it holds the budget's mutex, or that of
        // another tenure.
        drop((room, state));
        for (number, owner) in taken {
            let Some(owner) = owner.upgrade() else { continue };
            let mut state = owner.state.lock();
            // The owner may have got a new share meanwhile.
            if state.share.is_some_and(|share| share.number == number) {
                store.metrics.gaps[GapEvent::Lost].inc_by(state.list.len() as u64);
                store.metrics.tallies[GapEvent::Lost].inc_by(state.cached_counts.len() as u64);
                state.list = Arc::default();
                state.cached_counts = Arc::default();
                state.share = None;
            }
        }
    }

    /// Registers a scan, so that the journal keeps the writes that end from now on. The scan must take its snapshot
    /// after this call, or it could miss a write (G3).
    pub(crate) fn watch(self: &Arc<Self>) -> Watch {
        let mut state = self.state.lock();
        let position = state.journal.end();
        *state.scans.entry(position).or_default() += 1;
        let known = (!state.list.is_empty()).then(|| Arc::clone(&state.list));
        Watch { gaps: Arc::clone(self), position, has_gaps: known.is_some(), known, chains: Vec::new() }
    }

    /// Returns the numbers of gaps, of running writes and scans, and of rows in the journal.
    #[cfg(test)]
    pub(crate) fn counts(&self) -> [usize; 3] {
        let state = self.state.lock();
        [state.list.len(), state.writes.len() + state.scans.len(), state.journal.rows.len()]
    }

    /// Returns the number of holes in all gaps.
    #[cfg(test)]
    pub(crate) fn holes(&self) -> usize {
        GapList::clone(&self.state.lock().list).into_iter().map(|gap| gap.holes.len()).sum()
    }

    /// Returns the number of keys in each cached count.
    #[cfg(test)]
    pub(crate) fn cached_counts(&self) -> Vec<u64> {
        self.state.lock().cached_counts.starting_at(&[]).iter().map(|cached| cached.keys).collect()
    }
}

/// The guard of a running write. While it lives, no gap can contain the write's rows.
pub(crate) struct RunningWrite {
    gaps: Arc<Gaps>,
    number: u64,
}

impl Drop for RunningWrite {
    fn drop(&mut self) {
        let mut state = self.gaps.state.lock();
        let (rows, floor) = state.writes.remove(&self.number).expect("a write ends once");
        if !state.scans.is_empty() {
            rows.into_iter().for_each(|row| state.journal.push(row, floor));
            state.journal.trim(0, self.gaps.bounds.max_journal_bytes);
        }
    }
}

/// One scan's view of the gaps, valid for that scan's snapshot. This type is not related to the watches of change
/// feeds.
pub(crate) struct Watch {
    gaps: Arc<Gaps>,
    /// The end of the journal when the scan was registered, which was before its snapshot.
    position: u64,
    /// The gaps that were known before the snapshot. The first call of `skippable` turns them into `chains`. The scan
    /// must not use a later gap, which may depend on a GC pass or a range delete that the snapshot lacks.
    known: Option<Arc<GapList>>,
    chains: Vec<Chain>,
    has_gaps: bool,
}

impl Watch {
    pub(crate) fn bounds(&self) -> GapBounds {
        self.gaps.bounds
    }

    /// Returns whether the tenure has gaps. Then even a few dead rows are worth reporting, because they may extend a
    /// gap.
    pub(crate) fn has_gaps(&self) -> bool {
        self.has_gaps
    }

    /// Returns the sorted ranges in which the snapshot has no lock, no value, and no delete above `at`, except in their
    /// holes. The result is computed once, so each call must pass the same `at`.
    pub(crate) fn skippable(&mut self, at: Timestamp) -> &[Chain] {
        if let Some(mut list) = self.known.take() {
            let state = self.gaps.state.lock();
            if let Some(written) = state.written_since(self.position) {
                written.for_each(|(row, _)| _ = cut(&mut list, row, self.gaps.bounds));
                self.chains = list.chains(at, self.gaps.bounds.min_rows);
            }
        }
        &self.chains
    }

    /// Closes holes that are dead in the scan's snapshot, so that later scans skip them too. Each comes with the
    /// timestamp of its delete. A hole stays open if a write may have changed it since the snapshot, or if its delete
    /// lies only shortly before `now` (G7).
    pub(crate) fn close_holes(&self, mut dead: Vec<(Timestamp, Bytes)>, now: Timestamp) {
        dead.sort_unstable_by_key(|(commit_ts, _)| Reverse(*commit_ts));
        let recent = dead.partition_point(|(commit_ts, _)| now.since(*commit_ts) < HOLE_DELAY);
        let dead = &dead[recent.min(self.gaps.bounds.max_dead_holes)..];
        if dead.is_empty() {
            return;
        }
        let mut state = self.gaps.state.lock();
        let Some(written) = state.written_since(self.position) else { return };
        let mut closed = BTreeSet::from_iter(dead.iter().map(|(_, row)| row));
        written.filter(|_| !planted!("hole-closes-under-write")).for_each(|(row, _)| _ = closed.remove(row));
        let list = Arc::make_mut(&mut state.list);
        for (commit_ts, row) in dead.iter().filter(|(_, row)| closed.contains(row)) {
            list.close_hole(row, *commit_ts);
        }
    }

    /// Drops the gaps with holes that were found before the GC safe point. Their dead rows may be gone, and a hole
    /// costs more than a row outside of a gap. The next scan finds them again if they still pay (G7).
    pub(crate) fn drop_outdated(&self, safe_point: Timestamp) {
        let list = &mut self.gaps.state.lock().list;
        if list.has_outdated(safe_point) {
            Arc::make_mut(list).drop_outdated(safe_point);
        }
    }

    /// Gives the tenure the gaps that the scan has found in its snapshot. The tenure keeps those that have many rows,
    /// and those that extend a known gap.
    pub(crate) fn learn(&mut self, found: Vec<Gap>, store: SharedByGaps<'_>) {
        if found.is_empty() {
            return;
        }
        let bounds = self.gaps.bounds;
        let metrics = store.metrics;
        let mut state = self.gaps.state.lock();
        let mut useful = GapList::default();
        let fits = |gap: &Gap| gap.is_of_use(bounds) && gap.range.start.len() + gap.range.end.len() <= MAX_BORDER_BYTES;
        let is_useful = |gap: &Gap| gap.rows >= bounds.min_rows || state.list.grows_by(&gap.range);
        found.into_iter().filter(fits).filter(is_useful).for_each(|gap| useful.insert(gap));
        if useful.is_empty() {
            return;
        }
        let Some(written) = state.written_since(self.position) else {
            return metrics.gaps[GapEvent::Lost].inc();
        };
        written.for_each(|(row, _)| _ = useful.cut(row, bounds));
        self.has_gaps = true;
        let list = Arc::make_mut(&mut state.list);
        for gap in useful {
            metrics.gaps[GapEvent::Found].inc();
            list.insert(gap);
            let is_lost = list.shorten(bounds);
            metrics.gaps[GapEvent::Lost].inc_by(is_lost.into());
        }
        self.gaps.take_room(state, store);
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut state = self.gaps.state.lock();
        let Entry::Occupied(mut scans) = state.scans.entry(self.position) else { unreachable!("a scan ends once") };
        *scans.get_mut() -= 1;
        if *scans.get() == 0 {
            scans.remove();
        }
        let oldest = state.scans.keys().next().copied().unwrap_or_else(|| state.journal.end());
        state.journal.trim(oldest, self.gaps.bounds.max_journal_bytes);
    }
}
