//! The pre-transfer: a leader waits until the target of a transfer has caught up (B7).
//!
//! From the start of a transfer the region takes no writes, and the TimeoutNow ends the lease (P7). If the target is
//! dead, has just started, or has a backlog, both last for an election timeout. So the leader asks first, and serves as
//! usual meanwhile.
//!
//! The question is a heartbeat whose context names an index that the leader has applied lately. Raft returns the
//! context with the answer. A peer that has not applied so far, or would not obey a TimeoutNow, removes the context
//! first. A peer of a release without this rule always returns the context. Its answer shows that the peer lives, and
//! the leader checks the peer's log.

use raft::eraftpb::MessageType;
use types::{LogIndex, PeerId, RequestError};

use crate::contract::{Answer, Effect, RegionMessage, TransferResponder};
use crate::core::Core;

/// Election timeouts for which the leader asks. The caller's reason for the transfer gets old meanwhile.
const WAIT_TIMEOUTS: u32 = 4;

/// The least number of questions about one index. The first question may only tell the target of the commit.
const LEAST_QUESTIONS: u32 = 3;

/// A transfer that waits for its target.
#[derive(Debug)]
pub(crate) struct PreTransfer {
    to: PeerId,
    responder: TransferResponder,
    /// The target must have applied the log up to here.
    index: LogIndex,
    ticks: u32,
}

impl PreTransfer {
    /// Asks the target for the first time.
    pub(crate) fn begin(core: &mut Core, to: PeerId, responder: TransferResponder) -> Self {
        let pre_transfer = Self { to, responder, index: core.apply_state().applied, ticks: 0 };
        pre_transfer.ask(core);
        pre_transfer
    }

    pub(crate) fn target(&self) -> PeerId {
        self.to
    }

    /// One tick passed. Asks again, or gives up.
    pub(crate) fn tick(&mut self, core: &mut Core) -> Result<(), RequestError> {
        self.ticks += 1;
        if self.ticks > core.election_timeouts(WAIT_TIMEOUTS) {
            return Err(RequestError::ServerIsBusy { reason: "the target does not answer, or has not caught up" });
        }
        // Under load the target is always a little behind. It may be as far behind as it would keep a TimeoutNow.
        if self.ticks.is_multiple_of((core.config().election_ticks / 2).max(LEAST_QUESTIONS)) {
            self.index = core.apply_state().applied;
        }
        self.ask(core);
        Ok(())
    }

    /// Whether a message shows that the target has caught up.
    pub(crate) fn is_answered_by(&self, core: &Core, message: &RegionMessage) -> bool {
        message.from.id == self.to
            && message.raft.get_msg_type() == MessageType::MsgHeartbeatResponse
            && message.raft.term == core.term().0
            && message.pre_transfer_index().is_some_and(|index| core.matched(self.to) >= index)
    }

    /// Ends the wait. The transfer answers the caller.
    pub(crate) fn into_responder(self) -> TransferResponder {
        self.responder
    }

    /// Ends the wait without a transfer.
    pub(crate) fn abandon(self, error: RequestError, effects: &mut Vec<Effect>) {
        effects.push(Effect::Answer(Answer::Transfer(self.responder, Err(error))));
    }

    /// Asks the target, if it is still a member: a heartbeat to a removed member could create its peer again.
    pub(crate) fn ask(&self, core: &mut Core) {
        if core.is_member(self.to) {
            core.send_heartbeat_to(self.to, RegionMessage::pre_transfer_context(self.index));
        }
    }
}
