//! What the watchers of a run are to do, and what they have seen.

use std::fmt;

use mvcc::JournalBounds;

use crate::chance::Dice;

/// What the watchers of a run have got.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WatchCounts {
    /// Puts and deletes.
    pub changes: u64,
    /// Marks.
    pub marks: u64,
    /// Answers of stores that had changes from a journal.
    pub polls: u64,
    /// Watches that began at a cursor.
    pub resumes: u64,
    /// Watches that ended with `HistoryGone`.
    pub histories_gone: u64,
    /// Copies that were compared with a scan.
    pub copies: u64,
}

#[derive(Default)]
pub(crate) struct WatcherState {
    pub(crate) counts: WatchCounts,
    /// For each new process of a store.
    pub(crate) journal_bounds: JournalBounds,
    /// Whether the jobs of a journal overtake each other during the faults.
    pub(crate) shuffles_jobs: bool,
    /// Whether a scene holds the batches of all stores between the engine and the tap.
    pub(crate) holds_taps: bool,
    /// How far a watcher is that must reach the present.
    pub(crate) failing: Option<String>,
    /// Whether a recovery ends no watch: it does not reach the simulator's own oracle.
    pub(crate) misses_recoveries: bool,
    /// How a copy has differed from a scan.
    pub(crate) wrong: Option<String>,
    /// Whether a watch of all keys runs beside the sleeping regions.
    pub(crate) is_quiet: bool,
    /// How often its mark has risen.
    pub(crate) quiet_marks: u64,
    /// How often a region was asked for its changes.
    pub(crate) region_calls: u64,
}

/// Each bound is small in a third of the runs: it has room for one entry, up to a few dozen.
pub(crate) fn draw_journal_bounds(dice: &mut Dice) -> JournalBounds {
    let usual = JournalBounds::default();
    let mut draw = |most, usual| if dice.one_in(3) { dice.within(120, most) as usize } else { usual };
    JournalBounds {
        queue_bytes: draw(1200, usual.queue_bytes),
        journal_bytes: draw(4000, usual.journal_bytes),
        lock_bytes: draw(1200, usual.lock_bytes),
    }
}

impl WatchCounts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.changes += other.changes;
        self.marks += other.marks;
        self.polls += other.polls;
        self.resumes += other.resumes;
        self.histories_gone += other.histories_gone;
        self.copies += other.copies;
    }
}

impl fmt::Display for WatchCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { changes, marks, polls, resumes, histories_gone, copies } = self;
        write!(
            f,
            "watches gave {changes} changes and {marks} marks, {polls} polls had changes, {resumes} resumed, \
             {histories_gone} lost their history, {copies} copies equalled a scan"
        )
    }
}
