//! Leader transfers: from this peer, and to this peer.

use raft::StateRole;
use types::{PeerId, PeerRole, RequestError};

use super::Election;
use crate::contract::{Answer, Effect, MembersResponder, RegionMessage, TransferResponder};
use crate::core::Core;

/// A transfer of the leadership. It continues after this peer has lost the leadership, because the result depends on
/// the next leader.
#[derive(Debug)]
pub(super) struct Transfer {
    to: PeerId,
    after: AfterTransfer,
    /// Ticks until it counts as failed. Raft itself gives up after one election timeout while it still leads.
    ticks_left: u32,
}

/// What follows a transfer.
#[derive(Debug)]
pub(crate) enum AfterTransfer {
    /// Answer the request for the transfer.
    Answer(TransferResponder),
    /// Redirect a request for other members to the new leader, because this peer will no longer vote.
    AskSuccessor(MembersResponder),
    /// Nothing: the leader began the transfer by itself.
    Nothing,
}

impl Transfer {
    /// Reports the result.
    fn end(self, result: Result<(), RequestError>, successor: RequestError, effects: &mut Vec<Effect>) {
        match self.after {
            AfterTransfer::Answer(responder) => effects.push(Effect::Answer(Answer::Transfer(responder, result))),
            AfterTransfer::AskSuccessor(responder) => {
                let error = result.err().unwrap_or(successor);
                effects.push(Effect::Answer(Answer::Members(responder, Err(error))));
            }
            AfterTransfer::Nothing => {}
        }
    }
}

/// A leader's TimeoutNow that waits for apply.
#[derive(Debug)]
pub(super) struct PendingTransfer {
    message: RegionMessage,
    /// Ticks until the leader no longer waits.
    ticks_left: u32,
}

impl Election {
    /// Whether a transfer from this peer is on its way.
    pub(crate) fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    /// Checks that this peer leads, that the target is a voter, and that no transfer is on its way.
    pub(crate) fn check_target(&self, core: &Core, to: PeerId) -> Result<(), RequestError> {
        if !core.leads() {
            return Err(core.not_leader());
        }
        let invalid = |what: &str| RequestError::Invalid { reason: format!("peer {to} {what}") };
        let member =
            core.descriptor().peer(to).ok_or_else(|| invalid("is not a member of the region: name a member"))?;
        if matches!(member.role, PeerRole::Learner | PeerRole::DemotingVoter) {
            return Err(invalid("does not vote, so it cannot lead: name a voter"));
        }
        if self.transfer.is_some() {
            return Err(RequestError::ServerIsBusy { reason: "another leader transfer is on its way" });
        }
        Ok(())
    }

    /// Checks that a transfer to a member may begin.
    pub(crate) fn check_transfer(&self, core: &Core, to: PeerId) -> Result<(), RequestError> {
        self.check_target(core, to)?;
        if !core.may_succeed(to) {
            return Err(RequestError::ServerIsBusy { reason: "the target's log is too far behind the leader's" });
        }
        Ok(())
    }

    /// Lets raft transfer the leadership.
    pub(crate) fn begin_transfer(&mut self, core: &mut Core, to: PeerId, after: AfterTransfer) {
        assert!(self.transfer.is_none(), "a transfer to peer {to} begins while another one is on its way");
        core.node_mut().transfer_leader(to.0);
        self.transfer = Some(Transfer { to, after, ticks_left: core.election_timeouts(2) });
    }

    /// Answers the transfer once its result is known: another member leads, or raft has given up.
    pub(crate) fn settle_transfer(&mut self, core: &Core, effects: &mut Vec<Effect>) {
        let Some(transfer) = self.transfer.take() else { return };
        let raft = core.raft();
        let result = match core.leader_id() {
            Some(leader) if leader == transfer.to => Ok(()),
            Some(leader) if leader != core.peer().id => Err(core.not_leader()),
            _ if raft.state == StateRole::Leader && raft.lead_transferee != Some(transfer.to.0) => {
                Err(RequestError::ServerIsBusy { reason: "the target did not take over within an election timeout" })
            }
            _ if transfer.ticks_left == 0 => Err(core.not_leader()),
            _ => {
                self.transfer = Some(transfer);
                return;
            }
        };
        let leader = core.descriptor().peer(transfer.to).copied();
        transfer.end(result, RequestError::NotLeader { region: core.region(), leader }, effects);
    }

    /// The machine ends, and the transfer fails with this error.
    pub(crate) fn abandon_transfer(&mut self, error: RequestError, effects: &mut Vec<Effect>) {
        if let Some(transfer) = self.transfer.take() {
            transfer.end(Err(error.clone()), error, effects);
        }
    }

    /// Keeps a leader's TimeoutNow until apply has caught up.
    pub(crate) fn defer_transfer(&mut self, core: &Core, message: RegionMessage) {
        // The leader waits for one election timeout, and began to wait before the message left.
        let ticks_left = core.config().election_ticks / 2;
        self.pending_transfer = Some(Box::new(PendingTransfer { message, ticks_left }));
    }

    /// The TimeoutNow that waits, if any.
    pub(crate) fn take_pending_transfer(&mut self) -> Option<RegionMessage> {
        self.pending_transfer.take().map(|pending| pending.message)
    }

    /// One tick passed.
    pub(crate) fn tick_transfers(&mut self, core: &Core, effects: &mut Vec<Effect>) {
        if let Some(transfer) = &mut self.transfer {
            transfer.ticks_left = transfer.ticks_left.saturating_sub(1);
            self.settle_transfer(core, effects);
        }
        if let Some(pending) = &mut self.pending_transfer {
            pending.ticks_left = pending.ticks_left.saturating_sub(1);
        }
        self.pending_transfer.take_if(|pending| pending.ticks_left == 0);
    }
}
