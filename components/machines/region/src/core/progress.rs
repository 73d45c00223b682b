//! Raft's view of each member's log, on a leader.

use raft::eraftpb::{Message, MessageType};
use raft::{Progress, ProgressState, StateRole};
use types::{LogIndex, PeerId};

use super::Core;

/// A probe carries at most this part of the bytes of an append: 4 KiB by default.
pub(crate) const PROBE_PARTS: u64 = 256;

impl Core {
    pub(crate) fn progress(&self, member: PeerId) -> Option<&Progress> {
        self.node.raft.prs().get(member.0)
    }

    pub(crate) fn progress_mut(&mut self, member: PeerId) -> Option<&mut Progress> {
        self.node.raft.mut_prs().get_mut(member.0)
    }

    /// The lowest index of a snapshot that the member accepts; a fenced member asks for one.
    pub(crate) fn requested_by(&self, member: PeerId) -> LogIndex {
        let progress = self.node.raft.prs().get(member.0);
        LogIndex(progress.map_or(raft::INVALID_INDEX, |progress| progress.pending_request_snapshot))
    }

    /// Whether a member's log is close enough to the leader's for a transfer. A new leader does not know the members'
    /// logs yet; then the length of its own log decides.
    pub(crate) fn may_succeed(&self, member: PeerId) -> bool {
        let near = self.matched(member).0.saturating_add(self.config.capacities.transfer_lag) >= self.last_index().0;
        near && !self.waits_for_snapshot(member)
    }

    /// The newest index of a member that is known to equal the leader's.
    pub(crate) fn matched(&self, member: PeerId) -> LogIndex {
        self.node.raft.prs().get(member.0).map_or(LogIndex(0), |progress| LogIndex(progress.matched))
    }

    /// Whether the next entry that a member needs is compacted.
    pub(crate) fn needs_snapshot(&self, member: PeerId) -> bool {
        self.matched(member) < self.node.store().apply_state().truncated
    }

    /// Whether raft has nothing but a snapshot to send to a member.
    pub(crate) fn waits_for_snapshot(&self, member: PeerId) -> bool {
        let truncated = self.node.store().apply_state().truncated;
        self.node.raft.prs().get(member.0).is_some_and(|progress| {
            LogIndex(progress.next_idx) <= truncated || progress.pending_request_snapshot != raft::INVALID_INDEX
        })
    }

    /// Continues after the entries that a member has acknowledged, even if an old refusal has made raft go back.
    ///
    /// While it probes a member, raft 0.7 takes a refusal that was delayed or doubled for a new one, and goes back to
    /// before what the member has acknowledged since. That part of the log may be compacted, and then raft would wait
    /// for a snapshot for ever.
    pub(crate) fn continue_after_matched(&mut self, member: PeerId) {
        if let Some(progress) = self.node.raft.mut_prs().get_mut(member.0) {
            progress.next_idx = progress.next_idx.max(progress.matched + 1);
        }
    }

    /// Lets an append name the entry before its first entry. False if that is no longer possible, and the append must
    /// be dropped.
    ///
    /// Raft 0.7 adds entries to a waiting append without entries, and does not look at its index. After a refusal in
    /// the same round, these entries begin earlier. A member drops such an append, because raft would acknowledge
    /// entries that the member lacks.
    pub(crate) fn align_append(&self, message: &mut Message) -> bool {
        let before = message.entries.first().map_or(message.index, |first| first.index.saturating_sub(1));
        if message.get_msg_type() != MessageType::MsgAppend || before == message.index {
            return true;
        }
        let raft = &self.node.raft;
        // In a later term, the log may have another entry at this index.
        let Some(term) = raft.raft_log.term(before).ok().filter(|term| *term > 0 && raft.term == message.term) else {
            return false;
        };
        message.index = before;
        message.log_term = term;
        true
    }

    /// Takes the entries out of a large probe: an append to a member of which raft does not know where its log ends.
    ///
    /// Raft repeats a probe at each answer to a heartbeat, and heartbeats overtake appends. On a slow network the
    /// copies of a large probe would fill the queue before the first one has arrived.
    pub(crate) fn lighten_probe(&self, message: &mut Message) {
        let is_probe =
            |progress: &Progress| progress.state == ProgressState::Probe && progress.next_idx == message.index + 1;
        if message.get_msg_type() == MessageType::MsgAppend
            && self.node.raft.prs().get(message.to).is_some_and(is_probe)
        {
            let bytes: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
            if bytes as u64 > self.config.max_message_bytes / PROBE_PARTS {
                message.clear_entries();
            }
        }
    }

    /// A member has acknowledged the leader's log up to an index in this term. If that answers a probe without entries,
    /// sends the entries: raft ends its probing only for an index that is news.
    pub(crate) fn end_probe(&mut self, member: PeerId, index: LogIndex) {
        let raft = &mut self.node.raft;
        if raft.state != StateRole::Leader || index.0 >= raft.raft_log.last_index() {
            return;
        }
        if let Some(progress) = raft.mut_prs().get_mut(member.0)
            && progress.state == ProgressState::Probe
            && (progress.matched, progress.next_idx) == (index.0, index.0 + 1)
        {
            progress.become_replicate();
            raft.send_append(member.0);
        }
    }
}
