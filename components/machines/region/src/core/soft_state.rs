//! The peer's role, term and leader, as the machine has adopted them from raft.

use raft::StateRole;
use slog::{debug, info};
use types::{Peer, PeerId, RequestError, Term};

use super::Core;
use crate::contract::{Effect, MembersEffect, Role, RoleChange};

/// Role, term and leader at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SoftState {
    pub(crate) role: Role,
    pub(crate) term: Term,
    pub(crate) leader: Option<PeerId>,
}

impl SoftState {
    /// Whether both states belong to one leadership of this peer.
    pub(crate) fn is_same_leadership(self, other: Self) -> bool {
        self.role == Role::Leader && other.role == Role::Leader && self.term == other.term
    }
}

impl Core {
    pub(crate) fn role(&self) -> Role {
        self.soft_state.role
    }

    pub(crate) fn leads(&self) -> bool {
        self.soft_state.role == Role::Leader
    }

    pub(crate) fn term(&self) -> Term {
        self.soft_state.term
    }

    /// The leader of the present term. It may be missing from the descriptor.
    pub(crate) fn leader_id(&self) -> Option<PeerId> {
        self.soft_state.leader
    }

    /// The leader of the present term, if it is a known member.
    pub(crate) fn known_leader(&self) -> Option<Peer> {
        self.soft_state.leader.and_then(|id| self.descriptor.peer(id)).copied()
    }

    /// Names no leader in answers from now on, because the store stops.
    pub(crate) fn forget_leader(&mut self) {
        self.soft_state.leader = None;
    }

    /// Whether raft transfers the leadership. Raft drops proposals meanwhile.
    pub(crate) fn has_transferee(&self) -> bool {
        self.node.raft.lead_transferee.is_some()
    }

    /// Whether raft's role, term or leader is not adopted yet.
    #[inline]
    pub(crate) fn has_new_soft_state(&self) -> bool {
        self.raft_soft_state() != self.soft_state
    }

    /// Adopts raft's role, term and leader. Returns the old and the new state.
    pub(crate) fn adopt_soft_state(&mut self) -> (SoftState, SoftState) {
        let now = self.raft_soft_state();
        let before = std::mem::replace(&mut self.soft_state, now);
        assert!(now.term >= before.term, "the term fell from {} to {}", before.term, now.term);
        (before, now)
    }

    #[inline]
    fn raft_soft_state(&self) -> SoftState {
        let raft = &self.node.raft;
        let role = match raft.state {
            StateRole::Follower => Role::Follower,
            StateRole::PreCandidate => Role::PreCandidate,
            StateRole::Candidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        };
        let leader = (raft.leader_id != raft::INVALID_ID).then_some(PeerId(raft.leader_id));
        SoftState { role, term: Term(raft.term), leader }
    }

    /// Tells the driver the peer's role, term and leader.
    pub(crate) fn report_role(&self, effects: &mut Vec<Effect>) {
        let region = self.descriptor.id;
        let SoftState { role, term, .. } = self.soft_state;
        let change = RoleChange { region, role, term, leader: self.known_leader() };
        effects.push(Effect::Members(MembersEffect::RoleChanged(change)));
    }

    /// The answer to a request that only the leader serves. A client follows the hint at once, without a pause. So the
    /// hint must never name this peer itself, and only a peer that does not lead gives this answer.
    pub(crate) fn not_leader(&self) -> RequestError {
        RequestError::NotLeader { region: self.descriptor.id, leader: self.known_leader() }
    }

    /// "Not leader" without a hint. The client waits a moment, and looks the region up again.
    pub(crate) fn try_elsewhere(&self) -> RequestError {
        RequestError::NotLeader { region: self.descriptor.id, leader: None }
    }

    pub(crate) fn log_soft_state(&self, before: SoftState, now: SoftState) {
        let leader = now.leader.map_or(0, PeerId::get);
        if before.role == now.role && before.leader == now.leader {
            debug!(self.logger, "term changed"; "term" => now.term.0, "before" => before.term.0);
        } else if before.role == now.role {
            info!(self.logger, "leader changed"; "leader" => leader, "role" => ?now.role, "term" => now.term.0);
        } else {
            info!(
                self.logger, "role changed";
                "role" => ?now.role, "before" => ?before.role, "term" => now.term.0, "leader" => leader,
            );
        }
    }
}
