//! Gaps: a leader's cache of ranges without a live key. One scan has passed them, and later scans skip them (G2 to G4).
//!
//! A gap never changes an answer: it says only what the reader's snapshot says too. So the tenure knows its running
//! writes, and while scans run it keeps a journal of the writes that have ended. Together they name each row in which
//! two snapshots may differ. The [`tallies`] of counts rest on the same knowledge.

mod list;
mod room;
mod tallies;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use observe::TxnMetrics;
use observe::metrics::txn::GapEvent;
use parking_lot::{Mutex, MutexGuard};
use types::{Timestamp, planted};

use self::list::GapList;
pub(crate) use self::list::{Chain, Gap};
pub(crate) use self::room::GapRoom;
use self::room::Share;
use self::tallies::TallyList;
pub(crate) use self::tallies::{RunningRangeDelete, Tally, TallyWatch};
use crate::limits::MAX_KEY_BYTES;

/// The most bytes of both borders of a gap or a tally. The borders of a scan may be longer than any key.
const MAX_BORDER_BYTES: usize = 3 * MAX_KEY_BYTES;
/// A tenure's share of the store's memory grows in such steps, so most changes of gaps take no lock of the store.
const SHARE_STEP_BYTES: usize = 1024;

/// The parts of a store that the gaps of all its tenures use.
#[derive(Clone, Copy)]
pub(crate) struct SharedByGaps<'a> {
    pub(crate) room: &'a Mutex<GapRoom>,
    pub(crate) metrics: &'a TxnMetrics,
}

/// The bounds of a tenure's gaps and tallies (G4, G6). Only tests need other bounds than the default.
#[derive(Clone, Copy, Debug)]
pub struct GapBounds {
    /// The fewest dead rows that scans skip. Each skip costs new cursors.
    pub min_rows: u64,
    /// The most gaps.
    pub max_gaps: usize,
    /// The most bytes in the journal of writes. A scan that has outlasted the journal finds no further gap.
    pub max_journal_bytes: usize,
    /// The most bytes in the gaps and tallies of all tenures of the store.
    pub max_store_bytes: usize,
    /// The keys of a new tally; zero for no tallies.
    pub tally_keys: u64,
    /// The most changed rows of a tally. Each one costs a count as much as 10 to 20 rows in a row.
    pub max_changed_rows: usize,
}

impl Default for GapBounds {
    fn default() -> Self {
        Self {
            min_rows: 256,
            max_gaps: 64,
            max_journal_bytes: 1 << 20,
            max_store_bytes: 64 << 20,
            tally_keys: 256,
            max_changed_rows: 16,
        }
    }
}

/// The gaps and tallies of a tenure, with its running writes and scans.
#[derive(Default)]
pub(crate) struct Gaps {
    bounds: GapBounds,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// No gap has a row of a running write. Scans share the list, so a change may copy it.
    list: Arc<GapList>,
    /// Each row of a running write is a changed row of its tally. Counts share the list.
    tallies: Arc<TallyList>,
    /// The largest timestamp of a count. A write that begins now commits above it (T9).
    counted_at: Timestamp,
    range_deletes_begun: u64,
    range_deletes_ended: u64,
    /// Covers the most bytes that both lists have had.
    share: Option<Share>,
    /// The rows of the running writes, each write with its floor (see [`Gaps::commit`]).
    writes: BTreeMap<u64, (Vec<Bytes>, Timestamp)>,
    next_write: u64,
    /// How many running scans began at each position of the journal.
    scans: BTreeMap<u64, usize>,
    journal: Journal,
}

/// The rows of the writes that have ended since the oldest running scan began.
#[derive(Default)]
struct Journal {
    rows: VecDeque<(Bytes, Timestamp)>,
    /// The position of the first row.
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

    /// Drops the rows before a position, and those above the bound.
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
    /// The rows of the writes that have run at any time since a position, with their floors; `None` if the journal has
    /// dropped some.
    fn written_since(&self, position: u64) -> Option<impl Iterator<Item = (&Bytes, Timestamp)>> {
        let ended = self.journal.rows.range(position.checked_sub(self.journal.start)? as usize..);
        let running = self.writes.values().flat_map(|(rows, floor)| rows.iter().map(|row| (row, *floor)));
        Some(ended.map(|(row, floor)| (row, *floor)).chain(running))
    }
}

/// Cuts the gap that has a row. Most rows lie in none, and then a shared list is not copied.
fn cut(list: &mut Arc<GapList>, row: &[u8]) {
    if list.find(row).is_some() && !planted!("gap-outlives-write") {
        Arc::make_mut(list).cut(row);
    }
}

impl Gaps {
    pub(crate) fn new(bounds: GapBounds) -> Self {
        Self { bounds, state: Mutex::default() }
    }

    /// Takes rows out of all gaps, and keeps them out while the result lives. It must live until the write is applied
    /// (G3). For tallies they are changed rows (G6).
    pub(crate) fn write(self: &Arc<Self>, rows: Vec<Bytes>, store: SharedByGaps<'_>) -> RunningWrite {
        self.commit(rows, Timestamp::MAX, store)
    }

    /// The same for a write that may commit locks, at `floor` or above. Other writes commit above max_ts (T9).
    pub(crate) fn commit(
        self: &Arc<Self>,
        rows: Vec<Bytes>,
        floor: Timestamp,
        store: SharedByGaps<'_>,
    ) -> RunningWrite {
        let mut state = self.state.lock();
        let cuts = rows.iter().any(|row| state.list.find(row).is_some());
        if cuts {
            rows.iter().for_each(|row| cut(&mut state.list, row));
        }
        let changes = !state.tallies.is_empty() && state.change_tallies((&rows, floor), self.bounds, store);
        let number = state.next_write;
        state.next_write += 1;
        state.writes.insert(number, (rows, floor));
        if cuts || changes {
            // A row may be longer than the border that it replaces.
            self.take_room(state, store);
        }
        RunningWrite { gaps: Arc::clone(self), number }
    }

    /// Lets the share follow a list that has grown. In a full store the tenures with the oldest shares lose all their
    /// gaps and tallies (G4).
    fn take_room(self: &Arc<Self>, mut state: MutexGuard<'_, State>, store: SharedByGaps<'_>) {
        let bytes = (size_of::<Self>() + state.list.bytes() + state.tallies.bytes()).next_multiple_of(SHARE_STEP_BYTES);
        if state.share.is_some_and(|share| share.bytes >= bytes) {
            return;
        }
        let mut room = store.room.lock();
        state.share = Some(room.replace(state.share, Arc::downgrade(self), bytes));
        let taken = room.trim(self.bounds.max_store_bytes);
        // No thread waits for a tenure's lock while it holds the store's, or another tenure's.
        drop((room, state));
        for (number, owner) in taken {
            let Some(owner) = owner.upgrade() else { continue };
            let mut state = owner.state.lock();
            // The owner may have got a new share meanwhile.
            if state.share.is_some_and(|share| share.number == number) {
                store.metrics.gaps[GapEvent::Lost].inc_by(state.list.len() as u64);
                store.metrics.tallies[GapEvent::Lost].inc_by(state.tallies.len() as u64);
                state.list = Arc::default();
                state.tallies = Arc::default();
                state.share = None;
            }
        }
    }

    /// Begins to follow the writes for a scan. The scan's snapshot must come later (G3).
    pub(crate) fn watch(self: &Arc<Self>) -> Watch {
        let mut state = self.state.lock();
        let position = state.journal.end();
        *state.scans.entry(position).or_default() += 1;
        let known = (!state.list.is_empty()).then(|| Arc::clone(&state.list));
        Watch { gaps: Arc::clone(self), position, has_gaps: known.is_some(), known, chains: Vec::new() }
    }

    /// How many gaps, running requests and rows of the journal there are.
    #[cfg(test)]
    pub(crate) fn counts(&self) -> [usize; 3] {
        let state = self.state.lock();
        [state.list.len(), state.writes.len() + state.scans.len(), state.journal.rows.len()]
    }

    /// The keys of each tally.
    #[cfg(test)]
    pub(crate) fn tallies(&self) -> Vec<u64> {
        self.state.lock().tallies.starting_at(&[]).iter().map(|tally| tally.keys).collect()
    }
}

/// A write whose rows stay out of gaps.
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

/// The gaps as one scan sees them, on one snapshot.
pub(crate) struct Watch {
    gaps: Arc<Gaps>,
    /// The end of the journal before the snapshot.
    position: u64,
    /// The gaps from before the snapshot, until they have become `chains`. A later gap may rest on deletions that the
    /// snapshot lacks.
    known: Option<Arc<GapList>>,
    chains: Vec<Chain>,
    has_gaps: bool,
}

impl Watch {
    pub(crate) fn min_rows(&self) -> u64 {
        self.gaps.bounds.min_rows
    }

    /// Whether the tenure has gaps, so that a few dead rows may be worth remembering.
    pub(crate) fn has_gaps(&self) -> bool {
        self.has_gaps
    }

    /// The sorted ranges in which the snapshot has no lock, no value, and no delete above `at`. Each call must have the
    /// same `at`.
    pub(crate) fn skippable(&mut self, at: Timestamp) -> &[Chain] {
        if let Some(mut list) = self.known.take() {
            let state = self.gaps.state.lock();
            if let Some(written) = state.written_since(self.position) {
                written.for_each(|(row, _)| cut(&mut list, row));
                self.chains = list.chains(at, self.min_rows());
            }
        }
        &self.chains
    }

    /// Takes gaps of the snapshot. The tenure keeps those that have many rows, or that add to a chain.
    pub(crate) fn learn(&mut self, found: Vec<Gap>, store: SharedByGaps<'_>) {
        if found.is_empty() {
            return;
        }
        let bounds = self.gaps.bounds;
        let metrics = store.metrics;
        let mut state = self.gaps.state.lock();
        let mut useful = GapList::default();
        let fits = |gap: &Gap| !gap.range.is_empty() && gap.range.start.len() + gap.range.end.len() <= MAX_BORDER_BYTES;
        let is_useful = |gap: &Gap| gap.rows >= bounds.min_rows || state.list.grows_by(&gap.range);
        found.into_iter().filter(fits).filter(is_useful).for_each(|gap| useful.insert(gap));
        if useful.is_empty() {
            return;
        }
        let Some(written) = state.written_since(self.position) else {
            return metrics.gaps[GapEvent::Lost].inc();
        };
        written.for_each(|(row, _)| useful.cut(row));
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
