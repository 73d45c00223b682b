//! A peer with many unapplied entries does not become leader.
//!
//! Raft looks only at the log: a member with the whole log may win an election, however much it has applied. Such a
//! leader could serve no request before it has applied its whole backlog. So a peer with a backlog lets others
//! campaign. If a leader transfers the leadership to it, it waits until the backlog is short, or until the transfer is
//! too old.

use raft::StateRole;
use raft::eraftpb::MessageType;
use types::Term;

use crate::machine::Region;
use crate::message::RegionMessage;

/// A leader's word to take over (`TimeoutNow`) that waits for apply.
#[derive(Debug)]
pub(crate) struct PendingTransfer {
    message: RegionMessage,
    /// Ticks until the leader no longer waits.
    ticks_left: u32,
}

impl Region {
    /// Whether more is committed than apply has room for. Otherwise the unapplied entries are those on their way through
    /// apply, and `max_apply_bytes` bounds them.
    pub(crate) fn has_backlog(&self) -> bool {
        !self.applies.has_room() && self.handed_out().0 < self.node.raft.raft_log.committed
    }

    /// Raft's clock goes on for a peer with a backlog, and stops short of a campaign: a clock that stood still would also
    /// refuse votes to the others, on the word of a leader that may be long gone.
    pub(crate) fn hold_back_campaign(&mut self) {
        if self.has_backlog() && self.node.raft.state != StateRole::Leader {
            // The next tick adds one. Timeouts are longer than the time for which a leader's word counts, so votes are free.
            let latest = self.timeouts.at(Term(self.node.raft.term)) - 2;
            self.node.raft.election_elapsed = self.node.raft.election_elapsed.min(latest);
        }
    }

    /// Keeps a word to take over for later if this peer has something to apply; gives the message back otherwise. What comes first
    /// may be a change of members, and raft campaigns under no configuration that has passed.
    pub(crate) fn defer_transfer(&mut self, message: RegionMessage) -> Option<RegionMessage> {
        if message.raft.get_msg_type() != MessageType::MsgTimeoutNow || !self.is_behind_its_log() {
            return Some(message);
        }
        // The leader waits for one election timeout, and began to wait before its word left.
        self.pending_transfer = Some(Box::new(PendingTransfer { message, ticks_left: self.config.election_ticks / 2 }));
        None
    }

    /// Obeys a word to take over that had to wait, if the word still holds.
    pub(crate) fn resume_transfer(&mut self) {
        if self.is_behind_its_log() {
            return;
        }
        let Some(message) = self.pending_transfer.take().map(|pending_transfer| pending_transfer.message) else {
            return;
        };
        if self.check_message(&message).is_ok() {
            self.step_raft(message.from, message.raft);
        }
    }

    /// One tick passed.
    pub(crate) fn tick_pending_transfer(&mut self) {
        if let Some(pending_transfer) = &mut self.pending_transfer {
            pending_transfer.ticks_left = pending_transfer.ticks_left.saturating_sub(1);
        }
        self.pending_transfer.take_if(|pending_transfer| pending_transfer.ticks_left == 0);
    }
}
