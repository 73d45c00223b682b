//! The member's side of a lease: a peer that has fortified a leader does not help to replace that leader (P4 to P6).
//! [`LeaderLease`] is the leader's side.
//!
//! Raft has a similar rule of its own. That rule is not enough, because almost any message of a higher term turns it
//! off. So the machine itself drops requests for votes, and stops raft's clock.

mod leader;

use std::sync::Arc;

use ::lease::{Denial, Promise, PromiseNumber, Question};
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use types::limits::INITIAL_LOG_TERM;
use types::{Peer, PeerId, StoreId, Term, planted};

pub(crate) use self::leader::LeaderLease;
use crate::contract::{Effect, LeaseEffect, RegionMessage};
use crate::core::Core;

/// A peer's commitment to its leader of one term, for as long as its store's promise lasts. It belongs to the peer: the
/// driver hands it from one machine to the next (P6).
#[derive(Clone, Debug)]
pub struct Fortification {
    leader: Peer,
    term: Term,
    promise: Arc<Promise>,
}

/// Which leader a peer has fortified.
#[derive(Debug)]
pub(crate) struct Lease {
    fortification: Option<Fortification>,
    /// The term that the peer had when this machine started.
    started_in: Term,
}

fn promise_to(core: &Core, store: StoreId) -> Option<Arc<Promise>> {
    core.neighbours()?.promise_to(store)
}

impl Lease {
    pub(crate) fn new(core: &Core) -> Self {
        Self { fortification: None, started_in: core.term() }
    }

    /// Continues with the fortification of the peer's previous machine (P6).
    pub(crate) fn inherit(&mut self, fortification: Option<Fortification>) {
        planted!("rebuild-forgets-promise", fortification = None);
        self.fortification = fortification;
    }

    pub(crate) fn fortification(&self) -> Option<&Fortification> {
        self.fortification.as_ref()
    }

    /// The leader that the peer has fortified. Raft may be in a later term.
    pub(crate) fn fortified_leader(&self) -> Option<Peer> {
        self.fortification.as_ref().map(|fortification| fortification.leader)
    }

    /// Whether the peer has fortified the leader of its present term, and knows that leader.
    pub(crate) fn follows_fortified_leader(&self, core: &Core) -> bool {
        let raft = core.raft();
        self.fortification
            .as_ref()
            .is_some_and(|given| (given.leader.id.0, given.term.0) == (raft.leader_id, raft.term))
    }

    /// Raft has taken a message. If the sender leads, the peer fortifies it.
    pub(crate) fn fortify(&mut self, core: &Core, from: Peer) {
        let raft = core.raft();
        if raft.state != StateRole::Follower {
            // Only its leader's TimeoutNow lets a fortifying peer campaign, and that leader has given up its lease
            // (P7).
            self.fortification = None;
        } else if raft.leader_id == from.id.0 && !self.follows_fortified_leader(core) {
            // An older fortification may end: a later leader was elected, so the older lease is over (P5).
            let term = Term(raft.term);
            self.fortification =
                promise_to(core, from.store_id).map(|promise| Fortification { leader: from, term, promise });
        }
    }

    /// The number that goes with a message, if the message answers the fortified leader in the term of the
    /// fortification (P4).
    pub(crate) fn number_for(&self, core: &Core, message: &Message, to: Peer) -> Option<PromiseNumber> {
        if !matches!(message.get_msg_type(), MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse) {
            return None;
        }
        if planted!("word-read-late") {
            return promise_to(core, to.store_id).map(|promise| promise.number);
        }
        let given =
            self.fortification.as_ref().filter(|given| (given.leader.id, given.term.0) == (to.id, message.term))?;
        Some(given.promise.number)
    }

    /// Whether a message would break the fortification: a pre-vote that waited for the disk while the peer found its
    /// leader again.
    pub(crate) fn forbids(&self, message: &Message) -> bool {
        let kind = message.get_msg_type();
        let is_pre_vote = matches!(kind, MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse);
        is_pre_vote && !message.reject && self.fortification.is_some()
    }

    /// Moves the fortification to a new promise of the leader's process, if the old promise has ended: a short stall
    /// must not cost an election in every region. Returns false if there is no new promise, so that the fortification
    /// must [end](Self::end).
    pub(crate) fn renew(&mut self, core: &Core, effects: &mut Vec<Effect>) -> bool {
        let Some(given) = self.fortification.as_mut().filter(|given| given.promise.has_ended()) else { return true };
        let renewed = promise_to(core, given.leader.store_id).filter(|promise| promise.to == given.promise.to);
        let Some(promise) = renewed else { return false };
        assert_ne!(promise.number, given.promise.number, "an ended promise came back (P2)");
        given.promise = promise;
        self.ask_leader_store(core, false, effects);
        true
    }

    /// Ends the fortification. Returns its leader and term.
    pub(crate) fn end(&mut self) -> Option<(PeerId, Term)> {
        self.fortification.take().map(|given| (given.leader.id, given.term))
    }

    /// Whether the peer may have given a fortification in the store's previous process that still counts (P6). A
    /// fortification leaves only after its term is durable (D1), and the first term has no leader.
    pub(crate) fn may_have_forgotten(&self, core: &Core) -> bool {
        if planted!("restarted-voter-votes") {
            return false;
        }
        core.neighbours().is_some_and(|neighbours| neighbours.is_young()) && self.started_in.0 > INITIAL_LOG_TERM
    }

    /// Whether a request for a vote shows that the fortified leader has given up its lease: the request follows a
    /// TimeoutNow, or comes from that leader itself (P5).
    pub(crate) fn is_freed_by(&self, request: &RegionMessage, is_transfer: bool) -> bool {
        let frees = |given: &Fortification| {
            request.raft.term > given.term.0 && (is_transfer || request.from.id == given.leader.id)
        };
        self.fortification.as_ref().is_some_and(frees)
    }

    /// Whether the peer may vote (P5, P6).
    pub(crate) fn allows_vote(&self, core: &Core) -> bool {
        self.fortification.is_none() && !self.may_have_forgotten(core)
    }

    /// Asks the fortified leader's store whether the leader still leads (Q4).
    pub(crate) fn ask_leader_store(&self, core: &Core, wants_heartbeat: bool, effects: &mut Vec<Effect>) {
        if let Some(Fortification { leader, term, .. }) = self.fortification {
            let question = Question { region: core.region(), term, asker: core.peer().id, wants_heartbeat };
            effects.push(Effect::Lease(LeaseEffect::Ask(leader.store_id, question)));
        }
    }

    /// Whether a store's denial is about the present fortification, and not about an earlier one (Q4).
    pub(crate) fn is_denied_by(&self, store: StoreId, denial: &Denial) -> bool {
        self.fortification.as_ref().is_some_and(|given| (given.leader.store_id, given.term) == (store, denial.term))
    }
}
