//! Linearizable reads with ReadIndex, for a leader without a valid lease.
//!
//! Each read is in one of three states:
//! 1. **Queued,** until the leader has committed an entry of its own term and may send another question.
//! 2. **Asked,** together with all other reads of its round, until a quorum has confirmed by heartbeat that the peer
//!    still leads.
//! 3. **Confirmed,** until the peer has applied everything that was committed when the read was asked.
//!
//! The first two states end with the leadership. A confirmed read stays valid, and a peer serves it even after it has
//! lost the leadership. The driver then reads the data outside the machine, under an [`RangeGuard`](crate::RangeGuard).

use std::collections::VecDeque;

use engine::ApplyState;
use raft::ReadState;
use types::{LogIndex, Peer, Term, planted};

use crate::effect::{Answer, Effect, ReadGrant};
use crate::input::{GrantResponder, Read};
use crate::machine::Region;
use crate::message::Note;

/// A question's context: term, then a number that the leader of that term counts up. A peer leads each term once at
/// most, restarts included (D1), so no context is ever used twice.
fn context(term: Term, number: u64) -> Vec<u8> {
    [term.0.to_be_bytes(), number.to_be_bytes()].concat()
}

/// A read that waits in the machine.
#[derive(Debug)]
pub(crate) enum WaitingRead {
    /// A client's read, and the version of the region that it was asked for: a read that meets a split must not be answered
    /// with what the parent kept.
    Client { responder: GrantResponder, version: u64 },
    /// A follower's question for an index. The question gets no refusal: the follower gives up by itself.
    Member { peer: Peer, number: u64 },
}

impl WaitingRead {
    pub(crate) fn into_responder(self) -> Option<GrantResponder> {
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
struct Asked {
    context: Vec<u8>,
    reads: Vec<WaitingRead>,
}

/// A leader's reads that are not confirmed.
#[derive(Debug, Default)]
pub(crate) struct AskedReads {
    queued: Vec<WaitingRead>,
    asked: VecDeque<Asked>,
    next: u64,
    count: usize,
}

impl AskedReads {
    /// How many reads wait here.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Adds a read.
    pub(crate) fn queue(&mut self, read: WaitingRead) {
        self.count += 1;
        self.queued.push(read);
    }

    /// Makes a question of the queued reads, if there are any and it has room. Gives its context.
    fn ask(&mut self, term: Term, most: usize) -> Option<Vec<u8>> {
        if self.queued.is_empty() || self.asked.len() >= most {
            return None;
        }
        let context = context(term, self.next);
        self.next += 1;
        self.asked.push_back(Asked { context: context.clone(), reads: std::mem::take(&mut self.queued) });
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
    pub(crate) fn into_responders(self) -> impl Iterator<Item = GrantResponder> {
        self.asked.into_iter().flat_map(|asked| asked.reads).chain(self.queued).filter_map(WaitingRead::into_responder)
    }
}

/// Confirmed reads that wait for apply, by index.
#[derive(Debug, Default)]
pub(crate) struct ConfirmedReads {
    reads: VecDeque<(LogIndex, Vec<WaitingRead>)>,
    count: usize,
}

impl ConfirmedReads {
    /// How many reads wait here.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn push(&mut self, index: LogIndex, reads: Vec<WaitingRead>) {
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
        ready
    }

    /// All reads, oldest first.
    pub(crate) fn into_responders(self) -> impl Iterator<Item = GrantResponder> {
        self.reads.into_iter().flat_map(|(_, reads)| reads).filter_map(WaitingRead::into_responder)
    }
}

impl Region {
    /// Queues a read, or refuses it.
    pub(crate) fn on_read(&mut self, read: Read, effects: &mut Vec<Effect>) {
        self.note_demand(effects);
        if let Err(error) = self.check_header(&read.header).and_then(|()| self.check_room()) {
            effects.push(Effect::Answer(Answer::Read(read.responder, Err(error))));
        } else if let Some(leader) = self.leader_mut() {
            leader.reads.queue(read.into());
        }
    }

    /// Asks the members to confirm the leadership for the queued reads. Raft drops the question while the leader has
    /// committed nothing in its term, so the reads stay queued till then. A lost question or answer needs nothing here:
    /// each of raft's heartbeats repeats the newest question, and its answer stands for all before it.
    pub(crate) fn ask_reads(&mut self) {
        let queued = self.leader().is_some_and(|leader| !leader.reads.queued.is_empty());
        if !queued || !self.node.raft.commit_to_current_term() {
            return;
        }
        let (term, most) = (self.standing.term, self.config.capacities.read_questions);
        let context = self.leader_mut().and_then(|leader| leader.reads.ask(term, most));
        let Some(context) = context else { return };
        if planted!("read-unconfirmed") {
            let index = self.node.raft.raft_log.committed;
            self.node.raft.read_states.push(ReadState { index, request_ctx: context });
        } else {
            self.node.read_index(context);
        }
    }

    /// Takes the questions that raft says are answered.
    pub(crate) fn confirm_reads(&mut self, states: Vec<ReadState>, effects: &mut Vec<Effect>) {
        for state in states {
            let Some(leader) = self.leader_mut() else { return };
            let reads = leader.reads.answered(&state.request_ctx);
            if !reads.is_empty() {
                self.confirmed.push(LogIndex(state.index), reads);
            }
        }
        self.grant_reads(effects);
    }

    /// Grants the confirmed reads that are applied far enough, unless the region's range has changed meanwhile. While a split
    /// is on its way through apply, or the region is frozen, they wait: the end says which region has their keys.
    pub(crate) fn grant_reads(&mut self, effects: &mut Vec<Effect>) {
        if self.confirmed.count() == 0 || self.guard_state.may_return() {
            return;
        }
        let range_guard = self.guard_state.range_guard(&self.descriptor);
        let ApplyState { applied, applied_term, .. } = self.node.store().apply_state();
        let early = planted!("read-before-applied");
        for read in self.confirmed.take(if early { LogIndex(u64::MAX) } else { applied }) {
            let (responder, version) = match read {
                WaitingRead::Client { responder, version } => (responder, version),
                WaitingRead::Member { peer, number } => {
                    self.send_note(peer, Note::Index { number, index: applied, term: applied_term }, effects);
                    continue;
                }
            };
            effects.push(match range_guard.clone() {
                None => Effect::Answer(Answer::Read(responder, Err(self.not_leader()))),
                Some(_) if version != self.descriptor.epoch.version => {
                    Effect::Answer(Answer::Read(responder, Err(self.epoch_not_match())))
                }
                Some(range_guard) => Effect::Answer(Answer::Read(responder, Ok(ReadGrant { range_guard, applied }))),
            });
        }
    }
}
