//! The rounds that wait for the log writers, and the rule by which a writer takes them (D19).
//!
//! A region has at most one write on its way. So the number of regions bounds the queue, no poller waits, and any two
//! batches can be written at the same time. Only a split writes records of a region beside that region's own write, so
//! its batch is written alone.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};
use prometheus::IntGauge;
use region::{Answer, Persist};

use crate::lifecycle::PendingSplit;
use crate::peer::Charge;

/// The writes of a raft poller's round, and what follows after them.
#[derive(Default)]
pub(super) struct RaftRound {
    /// In ready order for each region.
    pub(super) persists: Vec<Persist>,
    /// For their entries.
    pub(super) charge: Charge,
    /// Splits whose children start after the write (D7).
    pub(super) splits: Vec<PendingSplit>,
    /// For the clients that wait for these splits.
    pub(super) split_answers: Vec<Answer>,
}

impl RaftRound {
    pub(super) fn is_empty(&self) -> bool {
        self.persists.is_empty() && self.splits.is_empty()
    }

    /// Adds a later round's writes after its own.
    fn extend(&mut self, later: Self) {
        self.persists.extend(later.persists);
        self.charge.join(later.charge);
        self.splits.extend(later.splits);
        self.split_answers.extend(later.split_answers);
    }
}

/// The queue between the raft pollers and the log writers.
pub(super) struct RoundQueue {
    writers: usize,
    /// So many writes must wait for each further writer.
    backlog: usize,
    state: Mutex<State>,
    /// Idle writers wait here.
    changed: Condvar,
    length: IntGauge,
}

#[derive(Default)]
struct State {
    rounds: VecDeque<RaftRound>,
    /// The writes of regions in these rounds.
    writes: usize,
    /// Whether a split is in these rounds.
    has_split: bool,
    /// The batches that are being written.
    batches: usize,
    /// Whether the batch that is being written has a split.
    is_splitting: bool,
    is_closed: bool,
}

/// The pollers' end of the queue. When it is dropped, the writers end after the rounds that wait.
pub(super) struct Entrance(pub(super) Arc<RoundQueue>);

impl Entrance {
    /// Adds a round. Never waits for a writer.
    pub(super) fn push(&self, round: RaftRound) {
        let mut state = self.0.state.lock();
        let had_work = self.0.share(&state).is_some();
        state.writes += round.persists.len();
        state.has_split |= !round.splits.is_empty();
        state.rounds.push_back(round);
        self.0.length.set(state.rounds.len() as i64);
        // One writer is enough: it wakes the next one if it leaves work behind.
        let wakes = !had_work && self.0.share(&state).is_some();
        drop(state);
        if wakes {
            self.0.changed.notify_one();
        }
    }
}

impl Drop for Entrance {
    fn drop(&mut self) {
        self.0.state.lock().is_closed = true;
        self.0.changed.notify_all();
    }
}

impl RoundQueue {
    pub(super) fn new(writers: usize, backlog: usize, length: IntGauge) -> Arc<Self> {
        Arc::new(Self { writers, backlog, state: Mutex::default(), changed: Condvar::new(), length })
    }

    /// Whether an idle writer may take rounds now.
    pub(super) fn has_work(&self) -> bool {
        self.share(&self.state.lock()).is_some()
    }

    /// The next batch, as one round. The caller must [finish](Self::finish) it.
    pub(super) fn try_next(&self) -> Option<RaftRound> {
        let mut state = self.state.lock();
        let share = self.share(&state)?;
        let mut rounds = Vec::new();
        let mut writes = 0;
        while writes < share {
            let Some(round) = state.rounds.pop_front() else { break };
            writes += round.persists.len();
            rounds.push(round);
        }
        state.writes -= writes;
        state.batches += 1;
        state.is_splitting = std::mem::take(&mut state.has_split);
        self.length.set(state.rounds.len() as i64);
        drop(state);
        self.wake_if_due();
        let mut batch = RaftRound { persists: Vec::with_capacity(writes), ..RaftRound::default() };
        rounds.into_iter().for_each(|round| batch.extend(round));
        Some(batch)
    }

    /// Waits for the next batch. `None` after the pollers are gone; a writer that is still at work then takes the rest.
    pub(super) fn next(&self) -> Option<RaftRound> {
        loop {
            if let Some(batch) = self.try_next() {
                return Some(batch);
            }
            let mut state = self.state.lock();
            while self.share(&state).is_none() {
                if state.is_closed {
                    return None;
                }
                self.changed.wait(&mut state);
            }
        }
    }

    /// A batch is written.
    pub(super) fn finish(&self) {
        let mut state = self.state.lock();
        state.batches -= 1;
        state.is_splitting = false;
        drop(state);
        self.wake_if_due();
    }

    fn wake_if_due(&self) {
        if self.has_work() {
            self.changed.notify_one();
        }
    }

    /// After how many writes an idle writer takes no further round. `None` if it must wait.
    ///
    /// A second batch cannot join the first one's fsync, and later rounds cannot join that batch. So it begins only for
    /// a backlog, whose inserts are worth another core. Even shares of a backlog end their inserts at the same time.
    fn share(&self, state: &State) -> Option<usize> {
        let is_alone = state.has_split || state.is_splitting;
        let idle = self.writers - state.batches;
        let parts = if is_alone { 0 } else { idle.min(state.writes / self.backlog) };
        if parts > 0 {
            return Some(state.writes.div_ceil(parts));
        }
        (state.batches == 0 && !state.rounds.is_empty()).then_some(usize::MAX)
    }
}
