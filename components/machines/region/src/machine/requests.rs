//! Writes and reads: the checks in their order, and the way into the queues.

use raft::ReadState;
use types::{Peer, RequestError, Uptime};

use super::Region;
use crate::contract::{Answer, Effect, Proposal, Read, RegionError};
use crate::requests::{check_header, check_write};

impl Region {
    /// Gathers a client's write, or refuses it.
    pub(super) fn on_propose(&mut self, proposal: Box<Proposal>, effects: &mut Vec<Effect>) {
        self.note_demand(effects);
        match (self.check_proposal(&proposal), &mut self.leader) {
            (Ok(bytes), Some(leader)) => leader.requests.gather(proposal, bytes),
            (Ok(_), None) => unreachable!("only a leader accepts a write"),
            (Err(error), _) => effects.push(Effect::Answer(Answer::Write(proposal.responder, error))),
        }
    }

    /// Returns the bytes that the write takes in an entry. A client with a stale route hears that first, and "busy"
    /// last.
    fn check_proposal(&self, proposal: &Proposal) -> Result<u64, RequestError> {
        let Some(leader) = &self.leader else { return Err(self.core.not_leader()) };
        check_header(&self.core, &self.range, &proposal.header)?;
        let bytes = check_write(&self.core, proposal)?;
        leader.health.check_growth(&self.core, &proposal.command, proposal.growth)?;
        self.check_capacity()?;
        leader.requests.check_uncommitted(&self.core, bytes)?;
        Ok(bytes)
    }

    fn check_capacity(&self) -> Result<(), RequestError> {
        self.requests.check_capacity(&self.core, self.leader.as_ref().map(|leader| &leader.requests))
    }

    /// Whether gathered writes wait for the log engine. Later writes then share their entry (D19).
    pub fn holds_writes(&self) -> bool {
        !self.log.can_persist() && self.leader.as_ref().is_some_and(|leader| leader.requests.has_writes())
    }

    /// Makes entries of the gathered writes, unless they must wait for a change of the range.
    pub(super) fn propose_gathered(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(leader) = &mut self.leader else { return Ok(()) };
        if !leader.requests.has_writes() || leader.range.parks_writes(&self.range) {
            return Ok(());
        }
        self.requests.propose(&mut self.core, &mut leader.requests, effects)
    }

    /// The version has changed, so apply would refuse the writes that have waited for the change. Refuses them at once.
    pub(super) fn refuse_parked(&mut self, effects: &mut Vec<Effect>) {
        if let Some(leader) = &mut self.leader {
            leader.requests.refuse_writes(&self.range.epoch_not_match(&self.core), effects);
        }
    }

    /// Queues a read at the leader, or refuses it.
    pub(super) fn on_read(&mut self, read: Read, effects: &mut Vec<Effect>) {
        self.note_demand(effects);
        let checked = if self.leader.is_some() { self.check_read(&read) } else { Err(self.core.not_leader()) };
        if let Err(error) = checked {
            effects.push(Effect::Answer(Answer::Read(read.responder, Err(error))));
        } else if let Some(leader) = &mut self.leader {
            leader.requests.queue_read(read);
        }
    }

    /// Queues a read that any member may serve, or refuses it.
    pub(super) fn on_replica_read(&mut self, read: Read, effects: &mut Vec<Effect>) {
        // Only a store that sends liveness heartbeats understands the question.
        if !self.lease.follows_fortified_leader(&self.core)
            || !self.is_sound_member()
            || self.consistency.is_quarantined()
            || self.recovery.is_stranded()
        {
            return self.on_read(read, effects);
        }
        match self.check_read(&read) {
            Ok(()) => self.requests.queue_follower_read(read),
            Err(error) => effects.push(Effect::Answer(Answer::Read(read.responder, Err(error)))),
        }
    }

    fn check_read(&self, read: &Read) -> Result<(), RequestError> {
        check_header(&self.core, &self.range, &read.header)?;
        self.check_capacity()
    }

    /// A member asks for an index. The question arrived at the store at the moment `at` (V6).
    pub(super) fn on_index_asked(&mut self, from: Peer, number: u64, at: Uptime, effects: &mut Vec<Effect>) {
        if self.core.is_member(from.id)
            && self.check_capacity().is_ok()
            && let Some(leader) = &mut self.leader
        {
            let is_confirmed =
                self.requests.take_index_question(&self.core, &mut leader.requests, &leader.lease, from, number, at);
            if is_confirmed {
                self.requests.grant_reads(&self.core, &self.range, effects);
            }
        }
    }

    /// Takes the questions that a quorum has answered, and grants the reads that are due.
    pub(super) fn confirm_reads(&mut self, states: Vec<ReadState>, effects: &mut Vec<Effect>) {
        match &mut self.leader {
            Some(leader) => self.requests.confirm_reads(&mut leader.requests, states),
            // The reads of these questions were refused at the end of the leadership.
            None if !states.is_empty() => return,
            None => {}
        }
        self.requests.grant_reads(&self.core, &self.range, effects);
    }
}
