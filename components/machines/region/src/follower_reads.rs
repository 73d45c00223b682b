//! Linearizable reads at a follower (V6).
//!
//! The follower asks its leader for an index, once for all reads of a round. The leader treats the question like a read of
//! its own, and answers with its applied index at the moment when it would read. The follower applies up to that index,
//! and then reads its own data. No member is ahead of its leader (D17), so a later read at the leader sees no older data.

use std::collections::VecDeque;

use types::{Instant, LogIndex, Peer, Term, planted};

use crate::effect::{Answer, Effect};
use crate::input::{GrantResponder, Read};
use crate::machine::Region;
use crate::message::Note;
use crate::reads::WaitingRead;

/// Reads that share one question.
#[derive(Debug)]
struct Asked {
    number: u64,
    /// The leader's answer: a committed entry.
    entry: Option<(LogIndex, Term)>,
    ticks: u32,
    reads: Vec<WaitingRead>,
}

/// A follower's reads that wait for the leader's answer, or for apply.
#[derive(Debug, Default)]
pub(crate) struct FollowerReads {
    queued: Vec<WaitingRead>,
    asked: VecDeque<Asked>,
}

impl FollowerReads {
    /// How many reads wait here.
    pub(crate) fn count(&self) -> usize {
        self.queued.len() + self.asked.iter().map(|asked| asked.reads.len()).sum::<usize>()
    }

    /// All clients, oldest first.
    pub(crate) fn into_responders(self) -> impl Iterator<Item = GrantResponder> {
        self.asked.into_iter().flat_map(|asked| asked.reads).chain(self.queued).filter_map(WaitingRead::into_responder)
    }
}

impl Region {
    /// Queues a read that any member may serve, or refuses it.
    pub(crate) fn on_replica_read(&mut self, read: Read, effects: &mut Vec<Effect>) {
        // Only a store that sends beats understands the question.
        if !self.follows_fortified_leader() || !self.is_sound_member() || self.consistency.is_quarantined() {
            return self.on_read(read, effects);
        }
        match self.check_address(&read.header).and_then(|()| self.check_room()) {
            Ok(()) => self.follower_reads.queued.push(read.into()),
            Err(error) => effects.push(Effect::Answer(Answer::Read(read.responder, Err(error)))),
        }
    }

    /// A member asks for an index. The question arrived at the store at the moment `at`.
    pub(crate) fn on_index_asked(&mut self, from: Peer, number: u64, at: Instant, effects: &mut Vec<Effect>) {
        if self.descriptor.peer(from.id).is_none() || self.check_room().is_err() {
            return;
        }
        let log = &self.node.raft.raft_log;
        // Readers see an entry as soon as apply has written it. The machine hears of that later.
        let visible = if planted!("index-told-late") { log.applied } else { log.committed };
        let Some(leader) = self.leader_mut() else { return };
        let read = WaitingRead::Member { peer: from, number };
        if leader.lease.holds(at) {
            self.confirmed.push(LogIndex(visible), vec![read]);
            self.grant_reads(effects);
        } else {
            leader.reads.queue(read);
        }
    }

    /// The leader has answered a question. The answer also holds for all earlier questions.
    pub(crate) fn on_index_told(&mut self, number: u64, index: LogIndex, term: Term) {
        let asked = &mut self.follower_reads.asked;
        let Some(place) = asked.iter().position(|asked| asked.number == number) else { return };
        for asked in asked.range_mut(..=place) {
            asked.entry.get_or_insert((index, term));
        }
    }

    /// Moves the reads on, at the end of a round.
    pub(crate) fn drive_follower_reads(&mut self, effects: &mut Vec<Effect>) {
        let applied = self.node.store().apply_state().applied;
        while self.follower_reads.asked.front().and_then(|asked| asked.entry).is_some_and(|(index, _)| index <= applied)
            && let Some(asked) = self.follower_reads.asked.pop_front()
        {
            self.confirmed.push(applied, asked.reads);
            self.grant_reads(effects);
        }
        // The answer is also the news of a commit. The entry itself may arrive after the answer.
        if self.follows_fortified_leader() {
            let log = &mut self.node.raft.raft_log;
            for (index, term) in self.follower_reads.asked.iter().filter_map(|asked| asked.entry) {
                if index.0 <= log.last_index() {
                    log.maybe_commit(index.0, term.0);
                }
            }
        }
        if self.follower_reads.queued.is_empty()
            || self.follower_reads.asked.len() >= self.config.capacities.read_questions
        {
            return;
        }
        let reads = std::mem::take(&mut self.follower_reads.queued);
        let (Some(fortification), Some(neighbours)) = (&self.fortification, &self.neighbours) else {
            return self.send_to_leader(reads, effects);
        };
        // A number of the whole process: a late answer to an earlier machine must not count for these reads.
        let number = neighbours.next_number().get();
        self.send_note(fortification.leader, Note::AskIndex { number }, effects);
        self.follower_reads.asked.push_back(Asked { number, entry: None, ticks: 0, reads });
    }

    /// One tick passed. Reads that have waited for an election timeout are better served by the leader.
    pub(crate) fn tick_follower_reads(&mut self, effects: &mut Vec<Effect>) {
        self.follower_reads.asked.iter_mut().for_each(|asked| asked.ticks += 1);
        while self.follower_reads.asked.front().is_some_and(|asked| asked.ticks > self.config.election_ticks)
            && let Some(asked) = self.follower_reads.asked.pop_front()
        {
            self.send_to_leader(asked.reads, effects);
        }
    }

    fn send_to_leader(&self, reads: Vec<WaitingRead>, effects: &mut Vec<Effect>) {
        let error = if self.leader().is_some() { self.elsewhere() } else { self.not_leader() };
        let clients = reads.into_iter().filter_map(WaitingRead::into_responder);
        effects.extend(clients.map(|client| Effect::Answer(Answer::Read(client, Err(error.clone())))));
        self.doubt(false, effects);
    }
}
