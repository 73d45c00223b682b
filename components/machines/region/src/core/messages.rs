//! Messages that leave the peer, and messages that the peer drops.

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use slog::{debug, warn};
use types::{Peer, PeerId, RangeChanges, planted};

use super::Core;
use crate::contract::{DropReason, Dropped, Effect, Note, RegionMessage};

impl Core {
    /// A message from this peer.
    #[inline]
    pub(crate) fn message_to(&self, to: Peer, raft: Message, note: Option<Note>) -> Box<RegionMessage> {
        // The memory comes first, so that the message is built there, and not copied from the stack.
        Box::write(
            Box::new_uninit(),
            RegionMessage {
                region: self.descriptor.id,
                from: self.peer,
                to,
                epoch: self.descriptor.epoch,
                raft,
                note,
                range: None,
                range_changes: RangeChanges::default(),
                is_disk_full: self.is_disk_full(),
                is_disk_spent: self.disk_usage() == engine::DiskUsage::Spent,
                is_damaged: self.is_damaged(),
                fortification: None,
            },
        )
    }

    /// Sends a note at once.
    pub(crate) fn send_note(&self, to: Peer, note: Note, effects: &mut Vec<Effect>) {
        assert!(!matches!(note, Note::Gc), "an order to go needs the region's range changes (D9)");
        effects.push(Effect::Send(self.message_to(to, Message::default(), Some(note))));
    }

    /// Sends a member a heartbeat with the next ready. Raft returns the context with the answer, in every release.
    pub(crate) fn send_heartbeat_to(&mut self, member: PeerId, context: Bytes) {
        let heartbeat = Message {
            msg_type: MessageType::MsgHeartbeat,
            from: self.peer.id.0,
            to: member.0,
            term: self.raft().term,
            // As in raft's own heartbeats: a member must not commit entries that it may not have.
            commit: self.matched(member).min(self.committed()).0,
            context,
            ..Message::default()
        };
        self.raft_mut().msgs.push(heartbeat);
    }

    /// Lowers a message's commit index to the last entry that this peer has applied (D17). So no member shows an entry,
    /// creates a child or counts other members before the region's leader does.
    pub(crate) fn lower_commit(&self, message: &mut Message) {
        let applied = self.node.raft.raft_log.applied;
        if planted!("commit-told-early") {
            return;
        }
        if message.commit <= applied {
            return;
        }
        match message.get_msg_type() {
            MessageType::MsgAppend | MessageType::MsgHeartbeat => message.commit = applied,
            // In messages about votes, the commit index comes with the term of its entry. Both are left out if the
            // entry is not applied.
            MessageType::MsgRequestVote
            | MessageType::MsgRequestPreVote
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse => (message.commit, message.commit_term) = (0, 0),
            // All other messages answer a leader, which knows the commit index.
            _ => {}
        }
    }

    /// Counts and logs a message that raft must not see.
    pub(crate) fn drop_message(&mut self, message: &RegionMessage, reason: DropReason) {
        let count = self.dropped.add(reason);
        let from = message.from.id.0;
        let kind = message.raft.get_msg_type();
        // Answers of a member that was just removed may still arrive for a while.
        let is_ordinary = reason == DropReason::Restrained || reason == DropReason::UnknownSender && is_answer(kind);
        // A sender may repeat the message with every heartbeat. So only the 1st, 2nd, 4th, 8th and so on are warnings.
        if count.is_power_of_two() && !is_ordinary {
            warn!(
                self.logger, "message dropped";
                "reason" => reason.label(), "from_peer" => from, "type" => ?kind, "count" => count,
            );
        } else {
            debug!(self.logger, "message dropped"; "reason" => reason.label(), "from_peer" => from, "type" => ?kind);
        }
    }

    pub(crate) fn dropped(&self) -> &Dropped {
        &self.dropped
    }
}

/// Whether messages of this type only answer others.
fn is_answer(kind: MessageType) -> bool {
    matches!(
        kind,
        MessageType::MsgAppendResponse
            | MessageType::MsgHeartbeatResponse
            | MessageType::MsgRequestVoteResponse
            | MessageType::MsgRequestPreVoteResponse
    )
}
