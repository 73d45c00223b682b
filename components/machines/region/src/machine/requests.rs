//! Writes and reads: the checks in their order, and the way into the queues.

use std::sync::Arc;

use lease::{Accounts, Turn};
use raft::ReadState;
use types::{Instant, Peer, RequestError, Uptime};

use super::Region;
use crate::contract::{Answer, Effect, Proposal, Read, RegionError};
use crate::health::Booking;
use crate::requests::{check_header, check_write};

/// Election timeouts for which a write waits for room: five seconds by default. A flush brings room each second.
const UNBOOKED_TIMEOUTS: u32 = 10;

const NO_ROOM: RequestError =
    RequestError::ServerIsBusy { reason: "a disk has little space left, so writes wait for its flushes" };

impl Region {
    /// Lets the peer book the space of its writes and entries in these accounts (D18). [`join`](Self::join) does so
    /// too.
    pub fn book_in(&mut self, accounts: Arc<Accounts>) {
        self.core.set_accounts(accounts);
    }

    /// Gathers a client's write, lets it wait for room, or refuses it.
    pub(super) fn on_propose(&mut self, proposal: Box<Proposal>, effects: &mut Vec<Effect>) {
        self.note_demand(effects);
        let is_first = !self.has_unbooked_writes();
        // A write that must wait gets its region's turn in the next tick.
        match (self.check_and_book(&proposal, is_first, &mut Turn::default()), &mut self.leader) {
            (Ok((Booking::Made, bytes)), Some(leader)) => leader.requests.gather(proposal, bytes),
            (Ok((Booking::Waits, bytes)), Some(leader)) => leader.requests.unbooked.push(proposal, bytes),
            (Ok(_), None) => unreachable!("only a leader accepts a write"),
            (Err(error), _) => effects.push(Effect::Answer(Answer::Write(proposal.responder, error))),
        }
    }

    /// One tick passed. The writes that wait for room pass all their checks again, the oldest first (D18).
    pub(super) fn tick_unbooked(&mut self, effects: &mut Vec<Effect>) {
        let Some(leader) = &mut self.leader else { return };
        let mut turn = leader.requests.unbooked.tick();
        let most_ticks = self.core.election_timeouts(UNBOOKED_TIMEOUTS);
        while let Some(write) = self.leader.as_mut().and_then(|leader| leader.requests.unbooked.pop()) {
            let checked = self.check_and_book(&write.proposal, true, &mut turn);
            let requests = &mut self.leader.as_mut().expect("a check ends no leadership").requests;
            let error = match checked {
                Ok((Booking::Made, bytes)) => {
                    requests.gather(write.proposal, bytes);
                    turn = Turn::default();
                    continue;
                }
                Ok((Booking::Waits, _)) if requests.unbooked.age_of(&write) < most_ticks => {
                    return requests.unbooked.put_back(write, turn);
                }
                Ok((Booking::Waits, _)) => NO_ROOM,
                Err(error) => error,
            };
            effects.push(Effect::Answer(Answer::Write(write.proposal.responder, error)));
        }
    }

    /// Whether writes wait for room.
    pub fn has_unbooked_writes(&self) -> bool {
        self.leader.as_ref().is_some_and(|leader| !leader.requests.unbooked.is_empty())
    }

    /// Refuses the waiting writes whose deadlines lie before a time. A client that got no answer could not know that
    /// its write has had no effect.
    pub(super) fn refuse_late_writes(&mut self, before: Instant, effects: &mut Vec<Effect>) {
        let late = self.leader.iter_mut().flat_map(|leader| leader.requests.unbooked.take_late(before));
        effects.extend(late.map(|write| Effect::Answer(Answer::Write(write.proposal.responder, NO_ROOM))));
    }

    /// Also returns the bytes that the write takes in an entry. A client with a stale route hears that first. The
    /// booking comes last, because nothing may refuse a write after it.
    fn check_and_book(
        &self,
        proposal: &Proposal,
        is_first: bool,
        turn: &mut Turn,
    ) -> Result<(Booking, u64), RequestError> {
        let Some(leader) = &self.leader else { return Err(self.core.not_leader()) };
        check_header(&self.core, &self.range, &proposal.header)?;
        let bytes = check_write(&self.core, proposal)?;
        self.check_capacity()?;
        leader.requests.check_uncommitted(&self.core, bytes)?;
        Ok((leader.health.book(&self.core, proposal, bytes, is_first, turn)?, bytes))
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
