//! The roll call before a change of voters.
//!
//! The old voters commit a change, so nothing in raft proves that the new voters are a working quorum. What the leader
//! has heard lately proves nothing either: stores may have died since. So the leader calls the members when the step is
//! due, and counts only the answers to this call.
//!
//! The call is a heartbeat with a context of its own. Raft returns the context with the answer, in every release, and
//! ignores an answer whose context belongs to no read.

use std::collections::BTreeSet;

use bytes::Bytes;
use raft::eraftpb::MessageType;
use types::PeerId;

use crate::contract::RegionMessage;
use crate::core::Core;

/// Election timeouts for which a leader waits for members that answer other messages, and not the call. A silent member
/// ends the wait much sooner.
const WAIT_TIMEOUTS: u32 = 20;

/// Sets the context of a call apart from the context of a read.
const MARK: &[u8] = b"roll";

/// A leader's newest roll call.
#[derive(Debug, Default)]
pub(super) struct RollCall {
    /// Counts the calls of one leadership, so that a late answer never counts for a later call.
    number: u64,
    open: Option<OpenCall>,
}

#[derive(Debug, Default)]
struct OpenCall {
    answered: BTreeSet<PeerId>,
    ticks: u32,
}

impl RollCall {
    /// Calls the members, unless a call is open. Returns whether more answers are worth a wait.
    pub(super) fn call(&mut self, core: &mut Core) -> bool {
        if let Some(open) = &self.open {
            return open.ticks <= core.election_timeouts(WAIT_TIMEOUTS);
        }
        self.number += 1;
        self.open = Some(OpenCall::default());
        self.call_missing(core);
        true
    }

    /// Forgets the answers. The next change of voters makes a new call.
    pub(super) fn close(&mut self) {
        self.open = None;
    }

    /// Whether a member has answered the open call. The leader itself needs no call.
    pub(super) fn has_answered(&self, core: &Core, member: PeerId) -> bool {
        member == core.peer().id || self.open.as_ref().is_some_and(|open| open.answered.contains(&member))
    }

    /// Notes a message that answers the open call. Returns whether the answer is news.
    pub(super) fn note_answer(&mut self, core: &Core, message: &RegionMessage) -> bool {
        let answer = &message.raft;
        let fits = self.open.is_some()
            && answer.get_msg_type() == MessageType::MsgHeartbeatResponse
            && answer.term == core.term().0
            && answer.context == self.context();
        let Some(open) = self.open.as_mut().filter(|_| fits) else { return false };
        open.answered.insert(message.from.id)
    }

    /// One tick passed. A call or its answer may have got lost.
    pub(super) fn tick(&mut self, core: &mut Core) {
        let Some(open) = &mut self.open else { return };
        open.ticks += 1;
        if open.ticks.is_multiple_of(core.config().heartbeat_ticks.max(1)) {
            self.call_missing(core);
        }
    }

    fn context(&self) -> Bytes {
        [MARK, &self.number.to_be_bytes()].concat().into()
    }

    fn call_missing(&self, core: &mut Core) {
        let members = core.descriptor().peers.iter().map(|member| member.id);
        let missing: Vec<PeerId> = members.filter(|member| !self.has_answered(core, *member)).collect();
        for member in missing {
            core.send_heartbeat_to(member, self.context());
        }
    }
}
