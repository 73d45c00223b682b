//! The steps of a pre-transfer, at the leader and at the target. `election/pre_transfer.rs` explains the protocol.

use types::{PeerId, RequestError};

use super::Region;
use crate::contract::{Answer, Effect, RegionError, RegionMessage, TransferResponder};
use crate::election::{AfterTransfer, PreTransfer};

impl Region {
    /// Begins to wait for the target of a transfer, or refuses the transfer.
    pub(super) fn on_transfer_when_caught_up(
        &mut self,
        to: PeerId,
        responder: TransferResponder,
        effects: &mut Vec<Effect>,
    ) {
        let result = match (&mut self.leader, self.election.check_target(&self.core, to)) {
            (None, _) => Err(self.core.not_leader()),
            (Some(_), _) if to == self.core.peer().id => Ok(()),
            (Some(_), Err(error)) => Err(error),
            (Some(leader), Ok(())) if leader.pre_transfer.is_some() => {
                Err(RequestError::ServerIsBusy { reason: "another leader transfer waits for its target" })
            }
            (Some(leader), Ok(())) => {
                leader.pre_transfer = Some(PreTransfer::begin(&mut self.core, to, responder));
                return;
            }
        };
        effects.push(Effect::Answer(Answer::Transfer(responder, result)));
    }

    /// One tick passed.
    pub(super) fn tick_pre_transfer(&mut self, effects: &mut Vec<Effect>) {
        let Some(leader) = &mut self.leader else { return };
        let Some(mut pre_transfer) = leader.pre_transfer.take() else { return };
        // Before the question: a heartbeat to a removed member could create its peer again.
        let checked = self.election.check_target(&self.core, pre_transfer.target());
        match checked.and_then(|()| pre_transfer.tick(&mut self.core)) {
            Ok(()) => leader.pre_transfer = Some(pre_transfer),
            Err(error) => pre_transfer.abandon(error, effects),
        }
    }

    /// One tick passed. A damaged leader makes way for a whole voter (H1). It asks the voter first, because a transfer
    /// that fails would stop the writes again and again.
    pub(super) fn tick_damage(&mut self, effects: &mut Vec<Effect>) {
        let leader = self.leader.as_ref().filter(|leader| leader.pre_transfer.is_none());
        if let Some(successor) = leader.and_then(|leader| leader.health.whole_successor(&self.core))
            && !self.election.is_transferring()
        {
            self.on_transfer_when_caught_up(successor, TransferResponder::new(drop), effects);
        }
    }

    /// At the target: makes a plain heartbeat of the leader's question, unless this peer could serve at once.
    pub(super) fn screen_pre_transfer(&self, message: &mut RegionMessage) {
        let is_applied = |index| self.core.apply_state().applied >= index;
        if message.is_pre_transfer()
            && !(self.obeys_timeout_now()
                && !self.core.is_damaged()
                && message.pre_transfer_index().is_some_and(is_applied))
        {
            message.raft.context.clear();
        }
    }

    /// At the leader: whether a message shows that the target has caught up.
    pub(super) fn answers_pre_transfer(&self, message: &RegionMessage) -> bool {
        let pre_transfer = self.leader.as_ref().and_then(|leader| leader.pre_transfer.as_ref());
        pre_transfer.is_some_and(|pre_transfer| pre_transfer.is_answered_by(&self.core, message))
    }

    /// The target has caught up. Begins the transfer, if the region allows one now.
    pub(super) fn end_pre_transfer(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let waiting = self.leader.as_ref().and_then(|leader| leader.pre_transfer.as_ref());
        if waiting.is_none_or(|waiting| self.election.check_transfer(&self.core, waiting.target()).is_err()) {
            return Ok(());
        }
        self.begin_handover(effects);
        // The target is asked again after the handover.
        let leader = self.leader.as_mut().filter(|leader| !leader.awaits_handover());
        let Some(pre_transfer) = leader.and_then(|leader| leader.pre_transfer.take()) else { return Ok(()) };
        let to = pre_transfer.target();
        self.begin_transfer(to, AfterTransfer::Answer(pre_transfer.into_responder()), effects)
    }
}
