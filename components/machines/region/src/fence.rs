//! A fenced peer: a peer whose state is missing (D10).
//!
//! A snapshot replaces the peer's log and state. A crash may interrupt the installation, and the restart may then find
//! the snapshot's files damaged. By then the log is deleted and the state is partly cleared. But the peer has
//! acknowledged entries, and the cluster relies on these acknowledgements. If the peer started as an empty one, it
//! could vote for a candidate that lacks committed entries, for instance for a member that was removed while it was
//! away.
//!
//! So the peer is fenced. Raft sees a log that ends at the snapshot's index, and the peer does nothing that relies on
//! its state: it does not vote, campaign, acknowledge entries or leaders, or serve requests. It answers every message
//! of a leader with a request for a snapshot that is at least as new as the lost one. Such a snapshot ends the fence. A
//! leader that does not have the peer as a member ends the peer.
//!
//! The leader builds and sends the snapshot, and does not count the member among the healthy ones when it checks for a
//! quorum.

use raft::eraftpb::MessageType;
use types::{LogIndex, PeerId};

use crate::effect::Role;
use crate::machine::Region;
use crate::message::RegionMessage;

impl Region {
    /// Whether the peer's state is missing. Such a peer only asks for a snapshot.
    pub fn is_fenced(&self) -> bool {
        self.restraint.is_fenced()
    }

    /// From now on raft answers every message of a leader with a request for a snapshot that is at least as new as the
    /// lost one. [`RawNode::request_snapshot`](raft::RawNode::request_snapshot) does so only in the term of the lost
    /// snapshot.
    pub(crate) fn fence(&mut self) {
        self.restraint.fence();
        self.node.raft.pending_request_snapshot = self.last_index().0;
    }

    /// The lowest index of a snapshot that the member accepts; a fenced member asks for one.
    pub(crate) fn requested_by(&self, member: PeerId) -> LogIndex {
        let progress = self.node.raft.prs().get(member.0);
        LogIndex(progress.map_or(raft::INVALID_INDEX, |progress| progress.pending_request_snapshot))
    }

    /// Notes a member's answer. A fenced member sends only requests for a snapshot. So any other answer shows that an
    /// earlier request is settled, or arrived late.
    pub(crate) fn note_answer(&mut self, message: &RegionMessage) {
        let member = message.from.id;
        let kind = message.raft.get_msg_type();
        let answers = matches!(kind, MessageType::MsgAppendResponse | MessageType::MsgHeartbeatResponse);
        if !answers || self.standing.role != Role::Leader || message.raft.term != self.standing.term.0 {
            return;
        }
        // Before `note_heard`: a fenced member must not count for a quorum (D10).
        if message.raft.request_snapshot != raft::INVALID_INDEX {
            self.note_word(message.from, None);
            return self.forget_heard(member);
        }
        self.note_word(message.from, message.fortification);
        self.note_heard(member);
        if let Some(progress) = self.node.raft.mut_prs().get_mut(member.0) {
            progress.pending_request_snapshot = raft::INVALID_INDEX;
        }
    }
}
