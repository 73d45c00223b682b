//! Linearizable reads with ReadIndex, for a leader without a valid lease.
//!
//! Each read is in one of three states:
//! 1. **Queued,** until the leader has committed an entry of its own term and may send another question.
//! 2. **Asked,** together with all other reads of its round, until a quorum has confirmed by heartbeat that the peer
//!    still leads.
//! 3. **Confirmed,** until the peer has applied everything that was committed when the read was asked.
//!
//! The first two states end with the leadership. A confirmed read stays valid, and a peer serves it even after it has
//! lost the leadership. The driver then reads the data outside the machine, under a [`RangeGuard`](crate::RangeGuard).

use std::collections::VecDeque;

use engine::ApplyState;
use raft::ReadState;
use types::{LogIndex, Peer, RequestError, Term, Uptime, planted};

use super::{LeaderRequests, Requests, refuse_reads};
use crate::contract::{Answer, Effect, GrantResponder, Note, Read, ReadGrant};
use crate::core::Core;
use crate::lease::LeaderLease;
use crate::range::Range;

/// A question's context: term, then a number that the leader of that term counts up. A peer leads each term once at
/// most, restarts included (D1), so no context is ever used twice.
fn context(term: Term, number: u64) -> Vec<u8> {
    [term.0.to_be_bytes(), number.to_be_bytes()].concat()
}

/// A read that waits in the machine.
#[derive(Debug)]
pub(super) enum WaitingRead {
    /// A client's read, and the version of the region that it was asked for: a read that meets a split must not be
    /// answered with what the parent kept.
    Client { responder: GrantResponder, version: u64 },
    /// A follower's question for an index. The question gets no refusal: the follower gives up by itself.
    Member { peer: Peer, number: u64 },
}

impl WaitingRead {
    pub(super) fn into_responder(self) -> Option<GrantResponder> {
        match self {
            Self::Client { responder, .. } => Some(responder),
            Self::Member { .. } => None,
        }
    }
}

impl From<Read> for WaitingRead {
    fn from(read: Read) -> Self {
        Self::Client { responder: read.responder, version: read.header.epoch.version }
    }
}

#[derive(Debug)]
struct QuorumQuestion {
    context: Vec<u8>,
    reads: Vec<WaitingRead>,
}

/// A leader's reads that are not confirmed.
#[derive(Debug, Default)]
pub(super) struct UnconfirmedReads {
    queued: Vec<WaitingRead>,
    asked: VecDeque<QuorumQuestion>,
    next: u64,
    count: usize,
}

impl UnconfirmedReads {
    /// How many reads wait here.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Adds a read.
    pub(super) fn queue(&mut self, read: WaitingRead) {
        self.count += 1;
        self.queued.push(read);
    }

    /// Makes a question of the queued reads, if there are any and fewer than `most` questions are open. Gives its
    /// context.
    fn ask(&mut self, term: Term, most: usize) -> Option<Vec<u8>> {
        if self.queued.is_empty() || self.asked.len() >= most {
            return None;
        }
        let context = context(term, self.next);
        self.next += 1;
        self.asked.push_back(QuorumQuestion { context: context.clone(), reads: std::mem::take(&mut self.queued) });
        Some(context)
    }

    /// The reads of an answered question.
    fn answered(&mut self, context: &[u8]) -> Vec<WaitingRead> {
        let Some(position) = self.asked.iter().position(|asked| asked.context == context) else { return Vec::new() };
        let reads = self.asked.remove(position).map(|asked| asked.reads).unwrap_or_default();
        self.count -= reads.len();
        reads
    }

    /// All reads, oldest first.
    pub(super) fn into_responders(self) -> impl Iterator<Item = GrantResponder> {
        self.asked.into_iter().flat_map(|asked| asked.reads).chain(self.queued).filter_map(WaitingRead::into_responder)
    }
}

/// Confirmed reads that wait for apply, by index.
#[derive(Debug, Default)]
pub(super) struct ConfirmedReads {
    reads: VecDeque<(LogIndex, Vec<WaitingRead>)>,
    count: usize,
}

impl ConfirmedReads {
    /// How many reads wait here.
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn push(&mut self, index: LogIndex, reads: Vec<WaitingRead>) {
        self.count += reads.len();
        self.reads.push_back((index, reads));
    }

    /// The reads that may be served once this index is applied.
    fn take(&mut self, applied: LogIndex) -> Vec<WaitingRead> {
        let mut ready = Vec::new();
        while self.reads.front().is_some_and(|(index, _)| *index <= applied) {
            ready.extend(self.reads.pop_front().map(|(_, reads)| reads).unwrap_or_default());
        }
        self.count -= ready.len();
        assert_eq!(self.count == 0, self.reads.is_empty(), "the count of confirmed reads is wrong");
        ready
    }

    /// All reads, oldest first.
    pub(super) fn into_responders(self) -> impl Iterator<Item = GrantResponder> {
        self.reads.into_iter().flat_map(|(_, reads)| reads).filter_map(WaitingRead::into_responder)
    }
}

impl LeaderRequests {
    /// Queues a read that was checked.
    pub(crate) fn queue_read(&mut self, read: Read) {
        self.reads.queue(read.into());
    }

    /// Whether reads wait for a quorum.
    pub(crate) fn has_reads(&self) -> bool {
        self.reads.count() > 0
    }

    /// Asks the members to confirm the leadership for the queued reads. Raft drops the question while the leader has
    /// committed nothing in its term, so the reads stay queued until then. A lost question or answer needs nothing
    /// here: each of raft's heartbeats repeats the newest question, and its answer stands for all before it.
    pub(crate) fn ask_quorum(&mut self, core: &mut Core) {
        if self.reads.queued.is_empty() || !core.raft().commit_to_current_term() {
            return;
        }
        let Some(context) = self.reads.ask(core.term(), core.config().capacities.read_questions) else { return };
        if planted!("read-unconfirmed") {
            let index = core.committed().0;
            core.raft_mut().read_states.push(ReadState { index, request_ctx: context });
            return;
        }
        core.node_mut().read_index(context);
    }
}

impl Requests {
    /// Takes a follower's question for an index, which arrived at the moment `at` (V6). Returns whether the lease has
    /// confirmed it. Otherwise the question waits for a quorum.
    pub(crate) fn take_index_question(
        &mut self,
        core: &Core,
        leader: &mut LeaderRequests,
        lease: &LeaderLease,
        peer: Peer,
        number: u64,
        at: Uptime,
    ) -> bool {
        let log = &core.raft().raft_log;
        // Readers see an entry as soon as apply has written it. The machine hears of that later.
        let visible = log.committed;
        planted!("index-told-late", visible = log.applied);
        let read = WaitingRead::Member { peer, number };
        let is_confirmed = lease.holds(at);
        if is_confirmed {
            self.confirmed.push(LogIndex(visible), vec![read]);
        } else {
            leader.reads.queue(read);
        }
        is_confirmed
    }

    /// A quorum has answered these questions.
    pub(crate) fn confirm_reads(&mut self, leader: &mut LeaderRequests, states: Vec<ReadState>) {
        for state in states {
            let reads = leader.reads.answered(&state.request_ctx);
            if !reads.is_empty() {
                self.confirmed.push(LogIndex(state.index), reads);
            }
        }
    }

    /// Grants the confirmed reads that are applied far enough, unless the region's range has changed meanwhile. While a
    /// split is on its way through apply, or the region is frozen, they wait: the outcome says which region has their
    /// keys.
    pub(crate) fn grant_reads(&mut self, core: &Core, range: &Range, effects: &mut Vec<Effect>) {
        if self.confirmed.count() == 0 || range.suspends_reads() {
            return;
        }
        let range_guard = range.guard(core);
        let ApplyState { applied, applied_term, .. } = core.apply_state();
        let up_to = applied;
        planted!("read-before-applied", up_to = LogIndex(u64::MAX));
        for read in self.confirmed.take(up_to) {
            match read {
                WaitingRead::Member { peer, number } => {
                    core.send_note(peer, Note::Index { number, index: applied, term: applied_term }, effects);
                }
                WaitingRead::Client { responder, version } => {
                    let result = match range_guard.clone() {
                        None => Err(core.not_leader()),
                        Some(_) if version != core.descriptor().epoch.version => Err(range.epoch_not_match(core)),
                        Some(range_guard) => Ok(ReadGrant { range_guard, applied, tenure: range.tenure() }),
                    };
                    effects.push(Effect::Answer(Answer::Read(responder, result)));
                }
            }
        }
    }

    /// Refuses the confirmed reads.
    pub(crate) fn refuse_confirmed(&mut self, error: &RequestError, effects: &mut Vec<Effect>) {
        refuse_reads(std::mem::take(&mut self.confirmed).into_responders(), error, effects);
    }
}
