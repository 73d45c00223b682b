//! Linearizable reads at a follower (V6).
//!
//! The follower asks its leader for an index, once for all reads of a round. The leader treats the question like a read
//! of its own, and answers with its applied index at the moment when it would read. The follower applies up to that
//! index, and then reads its own data. No member is ahead of its leader (D17), so a later read at the leader sees no
//! older data.

use std::collections::VecDeque;

use types::{LogIndex, Term};

use super::reads::WaitingRead;
use super::{Requests, refuse_reads};
use crate::contract::{Effect, GrantResponder, Note, Read};
use crate::core::Core;
use crate::lease::Lease;
use crate::range::Range;

/// Reads that share one question.
#[derive(Debug)]
struct IndexQuestion {
    number: u64,
    /// The leader's answer: a committed entry.
    entry: Option<(LogIndex, Term)>,
    ticks: u32,
    reads: Vec<WaitingRead>,
}

/// A follower's reads that wait for the leader's answer, or for apply.
#[derive(Debug, Default)]
pub(super) struct FollowerReads {
    queued: Vec<WaitingRead>,
    asked: VecDeque<IndexQuestion>,
}

impl FollowerReads {
    /// How many reads wait here.
    pub(super) fn count(&self) -> usize {
        self.queued.len() + self.asked.iter().map(|asked| asked.reads.len()).sum::<usize>()
    }

    /// All clients, oldest first.
    pub(super) fn into_responders(self) -> impl Iterator<Item = GrantResponder> {
        self.asked.into_iter().flat_map(|asked| asked.reads).chain(self.queued).filter_map(WaitingRead::into_responder)
    }
}

impl Requests {
    /// Queues a read that was checked, at a follower.
    pub(crate) fn queue_follower_read(&mut self, read: Read) {
        self.follower_reads.queued.push(read.into());
    }

    /// The leader has answered a question. The answer also holds for all earlier questions.
    pub(crate) fn on_index_told(&mut self, number: u64, index: LogIndex, term: Term) {
        let asked = &mut self.follower_reads.asked;
        let Some(position) = asked.iter().position(|asked| asked.number == number) else { return };
        for asked in asked.range_mut(..=position) {
            asked.entry.get_or_insert((index, term));
        }
    }

    /// At the end of a round: grants the reads that are applied far enough, and asks the leader about the queued reads.
    pub(crate) fn drive_follower_reads(
        &mut self,
        core: &mut Core,
        range: &Range,
        lease: &Lease,
        effects: &mut Vec<Effect>,
    ) {
        let applied = core.apply_state().applied;
        while self.follower_reads.asked.front().and_then(|asked| asked.entry).is_some_and(|(index, _)| index <= applied)
        {
            let asked = self.follower_reads.asked.pop_front().expect("the queue has a front");
            self.confirmed.push(applied, asked.reads);
            self.grant_reads(core, range, effects);
        }
        let FollowerReads { queued, asked } = &mut self.follower_reads;
        // The answer is also the news of a commit. The entry itself may arrive after the answer.
        if lease.follows_fortified_leader(core) {
            let log = &mut core.raft_mut().raft_log;
            for (index, term) in asked.iter().filter_map(|asked| asked.entry) {
                if index.0 <= log.last_index() {
                    log.maybe_commit(index.0, term.0);
                }
            }
        }
        if queued.is_empty() || asked.len() >= core.config().capacities.read_questions {
            return;
        }
        let reads = std::mem::take(queued);
        let (Some(leader), Some(neighbours)) = (lease.fortified_leader(), core.neighbours()) else {
            return send_to_leader(core, lease, reads, effects);
        };
        // A number of the whole process: a late answer to an earlier machine must not count for these reads.
        let number = neighbours.next_number().get();
        core.send_note(leader, Note::AskIndex { number }, effects);
        asked.push_back(IndexQuestion { number, entry: None, ticks: 0, reads });
    }

    /// One tick passed. Reads that have waited for an election timeout are better served by the leader.
    pub(crate) fn tick_follower_reads(&mut self, core: &Core, lease: &Lease, effects: &mut Vec<Effect>) {
        let asked = &mut self.follower_reads.asked;
        asked.iter_mut().for_each(|asked| asked.ticks += 1);
        let late = asked.iter().take_while(|asked| asked.ticks > core.config().election_ticks).count();
        for late in asked.drain(..late) {
            send_to_leader(core, lease, late.reads, effects);
        }
    }
}

/// Refuses reads with "not leader", and asks whether the leader still leads.
fn send_to_leader(core: &Core, lease: &Lease, reads: Vec<WaitingRead>, effects: &mut Vec<Effect>) {
    let error = if core.leads() { core.try_elsewhere() } else { core.not_leader() };
    refuse_reads(reads.into_iter().filter_map(WaitingRead::into_responder), &error, effects);
    lease.ask_leader_store(core, false, effects);
}
