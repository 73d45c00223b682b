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
use raft::eraftpb::{Message, MessageType};
use types::PeerId;

use crate::machine::Region;
use crate::message::RegionMessage;

/// Election timeouts for which a leader waits for members that answer other messages, and not the call. A silent member
/// ends the wait much sooner.
const PATIENCE_TIMEOUTS: u32 = 20;

/// Sets the context of a call apart from the context of a read.
const MARK: &[u8] = b"roll";

/// A leader's newest roll call.
#[derive(Debug, Default)]
pub(crate) struct RollCall {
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
    /// Forgets the answers. The next change of voters makes a new call.
    pub(crate) fn close(&mut self) {
        self.open = None;
    }

    fn context(&self) -> Bytes {
        [MARK, &self.number.to_be_bytes()].concat().into()
    }
}

impl Region {
    /// Calls the members, unless a call is open. Returns whether more answers are worth a wait.
    pub(crate) fn call_roll(&mut self) -> bool {
        let patience = self.config.election_ticks.saturating_mul(PATIENCE_TIMEOUTS);
        let Some(call) = self.leader_mut().map(|leader| &mut leader.roll_call) else { return false };
        if let Some(open) = &call.open {
            return open.ticks <= patience;
        }
        call.number += 1;
        call.open = Some(OpenCall::default());
        self.call_missing();
        true
    }

    /// Whether a member has answered the open call. The leader itself needs no call.
    pub(crate) fn has_answered_roll_call(&self, member: PeerId) -> bool {
        let open = self.leader().and_then(|leader| leader.roll_call.open.as_ref());
        member == self.peer.id || open.is_some_and(|open| open.answered.contains(&member))
    }

    /// Notes a message that answers the open call. Returns whether the answer is news.
    pub(crate) fn note_roll_call_answer(&mut self, message: &RegionMessage) -> bool {
        let (answer, term) = (&message.raft, self.standing.term);
        let Some(call) = self.leader_mut().map(|leader| &mut leader.roll_call) else { return false };
        let fits = call.open.is_some()
            && answer.get_msg_type() == MessageType::MsgHeartbeatResponse
            && answer.term == term.0
            && answer.context == call.context();
        fits && call.open.as_mut().is_some_and(|open| open.answered.insert(message.from.id))
    }

    /// One tick passed. A call or its answer may have got lost.
    pub(crate) fn tick_roll_call(&mut self) {
        let interval = self.config.heartbeat_ticks.max(1);
        let Some(open) = self.leader_mut().and_then(|leader| leader.roll_call.open.as_mut()) else { return };
        open.ticks += 1;
        if open.ticks.is_multiple_of(interval) {
            self.call_missing();
        }
    }

    fn call_missing(&mut self) {
        let Some(context) = self.leader().map(|leader| leader.roll_call.context()) else { return };
        let missing = self.descriptor.peers.iter().filter(|member| !self.has_answered_roll_call(member.id));
        let calls = missing.map(|member| Message {
            msg_type: MessageType::MsgHeartbeat,
            from: self.peer.id.0,
            to: member.id.0,
            term: self.node.raft.term,
            // As in raft's own heartbeats: a member must not commit entries that it may not have.
            commit: self.matched(member.id).0.min(self.node.raft.raft_log.committed),
            context: context.clone(),
            ..Message::default()
        });
        let calls: Vec<Message> = calls.collect();
        self.node.raft.msgs.extend(calls);
    }
}
