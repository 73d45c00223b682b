//! The member's side of a lease: a peer that gave its word does not help to replace its leader (P4 to P6).
//!
//! Raft has a similar rule of its own. That rule is not enough, because almost any message of a higher term turns it off.
//! So the machine itself drops requests for votes, and stops raft's clock.

use std::sync::Arc;

use lease::{Denial, Neighbours, Promise, PromiseNumber, Question};
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};
use types::limits::INITIAL_LOG_TERM;
use types::{Peer, StoreId, Term, planted};

use crate::effect::{Effect, LeaseEffect};
use crate::machine::Region;
use crate::message::RegionMessage;

/// A peer's word to its leader. The bond belongs to the peer: the driver hands it from one machine to the next (P6).
#[derive(Clone, Debug)]
pub struct Fortification {
    pub(crate) leader: Peer,
    term: Term,
    promise: Arc<Promise>,
}

impl Region {
    /// Lets the machine use its store's promises, and continue with the bond of the peer's previous machine. Without this
    /// call the peer gives no word and counts none.
    pub fn join(&mut self, neighbours: Arc<Neighbours>, fortification: Option<Fortification>) {
        self.sleep.joined_at = Some(neighbours.age());
        self.neighbours = Some(neighbours);
        self.fortification = fortification.filter(|_| !planted!("rebuild-forgets-promise"));
    }

    /// The peer's bond, for its next machine.
    pub fn fortification(&self) -> Option<Fortification> {
        self.fortification.clone()
    }

    /// Whether the peer is bound to the leader of its present term, and knows that leader.
    pub(crate) fn follows_fortified_leader(&self) -> bool {
        let raft = &self.node.raft;
        self.fortification.as_ref().is_some_and(|fortification| {
            (fortification.leader.id.0, fortification.term.0) == (raft.leader_id, raft.term)
        })
    }

    /// For how many ticks a store has been silent, if the store is silent.
    pub(crate) fn silence_of(&self, store: StoreId) -> Option<u32> {
        self.neighbours.as_ref()?.silence(store)
    }

    fn promise_to(&self, store: StoreId) -> Option<Arc<Promise>> {
        self.neighbours.as_ref()?.promise_to(store)
    }

    /// Raft has taken a message. If the sender leads, the peer is bound from now on: before raft's answer can leave (P4).
    pub(crate) fn bind(&mut self, from: Peer) {
        let raft = &self.node.raft;
        if raft.state != StateRole::Follower {
            // Only the leader's TimeoutNow lets a bound peer campaign, and that leader has given up its lease (P7).
            self.fortification = None;
        } else if raft.leader_id == from.id.0 && !self.follows_fortified_leader() {
            // An older bond may go: a later leader was elected, so the older lease is over.
            let term = Term(raft.term);
            self.fortification =
                self.promise_to(from.store_id).map(|promise| Fortification { leader: from, term, promise });
        }
    }

    /// The word that goes with a message, if the message answers the peer's leader in the term of the bond.
    pub(crate) fn word_for(&self, message: &Message, to: Peer) -> Option<PromiseNumber> {
        if !matches!(message.get_msg_type(), MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse) {
            return None;
        }
        if planted!("word-read-late") {
            return self.promise_to(to.store_id).map(|promise| promise.number);
        }
        let fortification = self
            .fortification
            .as_ref()
            .filter(|fortification| (fortification.leader.id, fortification.term.0) == (to.id, message.term))?;
        Some(fortification.promise.number)
    }

    /// Whether a message would break the bond: a pre-vote that waited for the disk while the peer found its leader again.
    pub(crate) fn breaks_fortification(&self, message: &Message) -> bool {
        let kind = message.get_msg_type();
        let is_pre_vote = matches!(kind, MessageType::MsgRequestPreVote | MessageType::MsgRequestPreVoteResponse);
        is_pre_vote && !message.reject && self.fortification.is_some()
    }

    /// Frees the peer if its promise has ended. If the leader's process has a new promise by now, the peer stays with its
    /// leader: a short stall must not cost an election in every region.
    pub(crate) fn review_fortification(&mut self, effects: &mut Vec<Effect>) {
        let Some(fortification) = self.fortification.as_ref().filter(|fortification| fortification.promise.has_ended())
        else {
            return;
        };
        match self.promise_to(fortification.leader.store_id).filter(|promise| promise.to == fortification.promise.to) {
            Some(promise) => {
                self.fortification = Some(Fortification { promise, ..*fortification });
                self.doubt(false, effects);
            }
            None => self.lose_leader(effects),
        }
    }

    /// Ends the bond. The wait for the leader is over already, so the peer votes at once and campaigns soon.
    fn lose_leader(&mut self, effects: &mut Vec<Effect>) {
        let Some(fortification) = self.fortification.take() else { return };
        let raft = &mut self.node.raft;
        let wait = self.timeouts.after_loss(&self.descriptor, fortification.leader.id, fortification.term);
        raft.election_elapsed = self.timeouts.at(Term(raft.term)).saturating_sub(wait);
        raft.leader_id = raft::INVALID_ID;
        self.follow_standing(effects);
    }

    /// Whether the peer may have given a word in the store's previous process that still counts (P6). A word leaves only
    /// after its term is durable (D1), and the first term has no leader.
    pub(crate) fn may_have_forgotten_word(&self) -> bool {
        self.neighbours.as_ref().is_some_and(|neighbours| neighbours.is_young())
            && self.started_in.0 > INITIAL_LOG_TERM
            && !planted!("restarted-voter-votes")
    }

    /// Decides whether raft may see a message, as far as the peer's word is concerned (P5).
    pub(crate) fn admit_candidate(&mut self, message: &RegionMessage, effects: &mut Vec<Effect>) -> bool {
        let request = &message.raft;
        if !message.asks_for_vote() {
            return true;
        }
        // In both cases the leader has given up its lease before.
        let is_transfer = request.context == raft::CAMPAIGN_TRANSFER || planted!("higher-term-frees");
        let frees = |fortification: &Fortification| {
            request.term > fortification.term.0 && (is_transfer || message.from.id == fortification.leader.id)
        };
        if self.fortification.as_ref().is_some_and(frees) {
            self.lose_leader(effects);
        }
        if !is_transfer {
            self.on_leader_missed(message.from, effects);
        }
        // Raft refuses a request of an older term, and so tells the candidate of the newer term.
        request.term < self.node.raft.term || self.fortification.is_none() && !self.may_have_forgotten_word()
    }

    /// Another peer has no leader. A leader shows itself, and a bound peer asks whether its leader is still there (Q3, Q4).
    pub(crate) fn on_leader_missed(&mut self, by: Peer, effects: &mut Vec<Effect>) {
        if self.silence_of(by.store_id).is_none() {
            self.greet();
            self.doubt(false, effects);
        }
    }

    /// Asks the leader's store whether the leader still leads, if the peer is bound (Q4).
    pub(crate) fn doubt(&self, wants_heartbeat: bool, effects: &mut Vec<Effect>) {
        if let Some(Fortification { leader, term, .. }) = self.fortification {
            let question = Question { region: self.descriptor.id, term, asker: self.peer.id, wants_heartbeat };
            effects.push(Effect::Lease(LeaseEffect::Ask(leader.store_id, question)));
        }
    }

    /// A store says that its peer leads no more, or that this peer is no member.
    pub(crate) fn on_denied(&mut self, by: StoreId, denial: Denial, effects: &mut Vec<Effect>) {
        if self
            .fortification
            .as_ref()
            .is_none_or(|fortification| (fortification.leader.store_id, fortification.term) != (by, denial.term))
        {
            return;
        }
        if denial.still_leads {
            self.is_contested = true;
        } else {
            self.lose_leader(effects);
        }
    }
}
