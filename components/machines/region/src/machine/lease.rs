//! What a fortification does to elections, and how a leader gets its lease back (P5 to P7, Q3, Q4).

use std::sync::Arc;

use ::lease::{Denial, Neighbours};
use raft::eraftpb::{Message, MessageType};
use slog::info;
use types::{Peer, PeerRole, StoreId, planted};

use super::Region;
use crate::contract::{Effect, RegionMessage};
use crate::lease::Fortification;

impl Region {
    /// Lets the machine use its store's promises, and continue with the fortification of the peer's previous machine.
    /// Without this call the peer gives no fortification and counts none.
    pub fn join(&mut self, neighbours: Arc<Neighbours>, fortification: Option<Fortification>) {
        self.sleep.join(neighbours.age());
        self.book_in(Arc::clone(neighbours.accounts()));
        self.core.join(neighbours);
        self.lease.inherit(fortification);
    }

    /// The peer's fortification, for its next machine.
    pub fn fortification(&self) -> Option<Fortification> {
        self.lease.fortification().cloned()
    }

    /// Frees the peer if its store's promise to the leader has ended.
    pub(super) fn review_fortification(&mut self, effects: &mut Vec<Effect>) {
        if !self.lease.renew(&self.core, effects) {
            self.lose_leader(effects);
        }
    }

    fn lose_leader(&mut self, effects: &mut Vec<Effect>) {
        let Some((leader, term)) = self.lease.end() else { return };
        self.election.lose_leader(&mut self.core, leader, term);
        self.follow_raft(effects);
    }

    /// Decides whether raft may see a message, as far as the fortification is concerned (P5).
    pub(super) fn admit_candidate(&mut self, message: &RegionMessage, effects: &mut Vec<Effect>) -> bool {
        if !message.asks_for_vote() {
            return true;
        }
        let is_transfer = message.raft.context == raft::CAMPAIGN_TRANSFER;
        planted!("higher-term-frees", is_transfer = true);
        // Before the decision: the request itself may prove that the lease is over.
        if self.lease.is_freed_by(message, is_transfer) {
            self.lose_leader(effects);
        }
        if !is_transfer {
            self.on_leader_missed(message.from, effects);
        }
        // Raft refuses a request of an older term, and so tells the candidate of the newer term.
        message.raft.term < self.core.raft().term || self.lease.allows_vote(&self.core)
    }

    /// Another peer has no leader. A leader shows itself, and a follower asks whether its leader still leads (Q3, Q4).
    pub(super) fn on_leader_missed(&mut self, by: Peer, effects: &mut Vec<Effect>) {
        if self.core.silence_of(by.store_id).is_none() {
            self.sleep.send_heartbeat(&mut self.core);
            self.lease.ask_leader_store(&self.core, false, effects);
        }
    }

    /// A client needs the region's leader (Q4, Q5).
    pub(super) fn note_demand(&mut self, effects: &mut Vec<Effect>) {
        self.sleep.note_demand(&self.core);
        self.lease.ask_leader_store(&self.core, false, effects);
    }

    /// A store says that its peer leads no more, or that this peer is no member.
    pub(super) fn on_denied(&mut self, by: StoreId, denial: Denial, effects: &mut Vec<Effect>) {
        if !self.lease.is_denied_by(by, &denial) {
            return;
        }
        if denial.still_leads {
            // The lease may still count this peer, so the fortification stays (P5).
            self.members.contest();
        } else {
            self.lose_leader(effects);
        }
    }

    /// After a failed transfer the leader hands the leadership to itself, because only a new term can have a lease
    /// (P7). The leader waits for a moment in which the election interrupts nothing.
    pub(super) fn renew_term(&mut self) {
        let Some(leader) = self.leader.as_ref().filter(|leader| leader.lease.is_forfeited()) else { return };
        let core = &mut self.core;
        let is_free = !leader.is_changing()
            && !self.election.is_transferring()
            && !core.raft().has_pending_conf()
            && !self.log.has_backlog(core);
        let may_win =
            leader.lease.is_fortified(core) && core.peer().role == PeerRole::Voter && self.log.allows_campaign(core);
        if is_free && may_win && core.neighbours().is_some() {
            info!(core.logger(), "the transfer has failed: the leader begins a new term for its lease");
            let peer = core.peer();
            let term = core.raft().term;
            // Raft obeys a TimeoutNow only as a follower.
            core.raft_mut().become_follower(term, raft::INVALID_ID);
            self.step_raft(peer, Message { msg_type: MessageType::MsgTimeoutNow, term, ..Message::default() });
        }
    }
}
