//! Checks which messages may reach the raft crate.
//!
//! A message can be well formed and still make raft panic, or tell raft something that no correct member would say.
//! Such a message comes from damaged memory, from another cluster, or from an attacker. It is dropped, and the reason
//! is counted. Two reasons may also show a disk that has gone back: see `histories`.

use raft::StateRole;
use raft::eraftpb::{Entry, Message, MessageType};
use types::{LogIndex, PeerId, Term};

use super::Region;
use crate::contract::{DropReason, RegionMessage};
use crate::core::MAX_NUMBER;
use crate::log::install;

type Verdict = Result<(), DropReason>;

fn require(holds: bool, reason: DropReason) -> Verdict {
    if holds { Ok(()) } else { Err(reason) }
}

impl Region {
    /// Decides whether raft may see a message.
    pub(super) fn check_message(&self, message: &RegionMessage) -> Verdict {
        self.check_addresses(message)?;
        let raft = &message.raft;
        check_numbers(raft)?;
        match raft.get_msg_type() {
            MessageType::MsgAppend => self.check_append(raft),
            MessageType::MsgHeartbeat => self.check_heartbeat(raft),
            MessageType::MsgAppendResponse => self.check_append_response(raft),
            MessageType::MsgHeartbeatResponse => Ok(()),
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => self.check_vote_request(raft),
            MessageType::MsgRequestVoteResponse => self.check_vote(),
            MessageType::MsgRequestPreVoteResponse => Ok(()),
            MessageType::MsgTimeoutNow => self.check_timeout_now(raft),
            MessageType::MsgSnapshot => self.check_snapshot(message),
            // Proposals and reads are not forwarded, and the rest never leaves a peer.
            _ => Err(DropReason::UnexpectedType),
        }
    }

    /// Accepts messages from members, and from two other kinds of peers. First, a sender with a newer configuration
    /// than this peer's: all members that this peer knows may be gone, and then only a new member can bring it up to
    /// date or ask for its vote. Second, the leader of the present term: its last message, after it has left the
    /// members, may be a transfer of the leadership. A removed peer has an older configuration, so its campaigns end
    /// here, before they can raise a term.
    fn check_addresses(&self, message: &RegionMessage) -> Verdict {
        let here = message.region == self.core.region() && message.to.id == self.core.peer().id;
        require(here && message.raft.to == self.core.peer().id.0, DropReason::OtherPeer)?;
        let from = message.from.id;
        require(from != self.core.peer().id && message.raft.from == from.0, DropReason::UnknownSender)?;
        let newer = message.epoch.conf_ver > self.core.descriptor().epoch.conf_ver && may_come_from_new_member(message);
        let leads = self.core.leader_id() == Some(from) && Term(message.raft.term) == self.core.term();
        require(newer || leads || self.core.is_member(from), DropReason::UnknownSender)
    }

    fn check_append(&self, message: &Message) -> Verdict {
        self.check_leader(message)?;
        check_entries(message)?;
        // Raft takes term 0 for "matches" wherever it has no entry, and would then append after a gap.
        require((message.log_term == 0) == (message.index == 0), DropReason::BadTerm)?;
        require(message.log_term <= message.term, DropReason::BadTerm)?;
        // Every region's log begins after entry 5, so a peer without a log needs a snapshot.
        require(message.index > 0 || self.core.is_initialized(), DropReason::BadIndex)?;
        // Raft acknowledges an append that begins below the commit index without a look at its entries.
        let log = &self.core.raft().raft_log;
        let continues = message.index > log.committed
            || message.index == log.committed && log.match_term(message.index, message.log_term);
        if continues { Ok(()) } else { self.check_history(message) }
    }

    /// A leader of an older term is only told of the newer term.
    fn check_history(&self, message: &Message) -> Verdict {
        let obeyed = Term(message.term) >= self.core.term();
        require(!obeyed || self.find_conflict(message).is_none(), DropReason::ConflictsWithCommitted)
    }

    fn check_snapshot(&self, RegionMessage { raft: message, range_changes, .. }: &RegionMessage) -> Verdict {
        self.check_leader(message)?;
        let metadata = message.get_snapshot().get_metadata();
        let sane = metadata.index > 0 && metadata.index < MAX_NUMBER && metadata.term > 0;
        require(sane && metadata.term <= message.term, DropReason::BadSnapshot)?;
        let (index, term) = range_changes.newest().unwrap_or_default();
        require(index.0 <= metadata.index && term.0 <= metadata.term, DropReason::BadSnapshot)?;
        let fits = !self.core.is_removed() && install::descriptor_of(&self.core, message.get_snapshot()).is_some();
        require(fits, DropReason::BadSnapshot)?;
        // An older one would make raft acknowledge what is lost.
        let has_asked = self.is_fenced() || self.core.raft().pending_request_snapshot != raft::INVALID_INDEX;
        require(!has_asked || metadata.index >= self.core.last_index().0, DropReason::BadSnapshot)?;
        self.check_history(message)
    }

    fn check_heartbeat(&self, message: &Message) -> Verdict {
        self.check_leader(message)?;
        // A leader tells of commits up to what this peer acknowledged as durable, and no further. One of an older term
        // is only told of the newer.
        let obeyed = Term(message.term) >= self.core.term();
        require(!obeyed || message.commit <= self.core.last_index().0, DropReason::BeyondLog)
    }

    /// A term has one leader.
    fn check_leader(&self, message: &Message) -> Verdict {
        let other = self.core.leader_id().is_some_and(|leader| leader.0 != message.from);
        require(Term(message.term) != self.core.term() || !other, DropReason::SecondLeader)
    }

    fn check_append_response(&self, message: &Message) -> Verdict {
        // What a member lost was committed, so the leader has it.
        require(message.request_snapshot == 0 || message.reject, DropReason::UnexpectedType)?;
        let ours = Term(message.term) == self.core.term() && self.core.raft().state == StateRole::Leader;
        let newest = LogIndex(message.index.max(message.request_snapshot));
        require(!ours || newest <= self.core.last_index(), DropReason::BeyondLog)
    }

    fn check_vote_request(&self, message: &Message) -> Verdict {
        require(!self.election.is_silent(), DropReason::Restrained)?;
        require(message.log_term <= message.term && message.commit_term <= message.term, DropReason::BadTerm)
    }

    /// Raft asserts that everything was durable before it asked for votes (D1), so none can come before that.
    fn check_vote(&self) -> Verdict {
        let asked = !self.log.has_barrier() && self.core.is_log_durable();
        require(self.core.raft().state != StateRole::Candidate || asked, DropReason::UnaskedVote)
    }

    /// Whether the peer may campaign when its leader says so.
    pub(super) fn obeys_timeout_now(&self) -> bool {
        !self.election.is_replaying(&self.core) && !self.election.is_silent() && self.may_campaign()
    }

    fn check_timeout_now(&self, message: &Message) -> Verdict {
        require(self.obeys_timeout_now(), DropReason::Restrained)?;
        // The leader sends it to a member that has all of its log, so that member knows the leader and its term.
        let from_leader = self.core.leader_id() == Some(PeerId(message.from));
        require(Term(message.term) == self.core.term() && from_leader, DropReason::SecondLeader)
    }
}

/// Whether a peer may send this message to a receiver that does not know it yet: messages of leaders and candidates.
fn may_come_from_new_member(message: &RegionMessage) -> bool {
    matches!(
        message.raft.get_msg_type(),
        MessageType::MsgAppend
            | MessageType::MsgHeartbeat
            | MessageType::MsgSnapshot
            | MessageType::MsgRequestVote
            | MessageType::MsgRequestPreVote
            | MessageType::MsgTimeoutNow
    )
}

fn check_numbers(message: &Message) -> Verdict {
    let terms = [message.term, message.log_term, message.commit_term];
    let indexes = [message.index, message.commit, message.reject_hint, message.request_snapshot];
    // Term 0 stands for a peer's message to itself.
    require(message.term > 0 && terms.iter().all(|term| *term < MAX_NUMBER), DropReason::BadTerm)?;
    require(indexes.iter().all(|index| *index < MAX_NUMBER), DropReason::BadIndex)
}

fn check_entries(message: &Message) -> Verdict {
    let mut before = (message.index, message.log_term);
    for Entry { index, term, .. } in message.entries.iter() {
        let follows = *index == before.0 + 1 && *term >= before.1 && *term <= message.term;
        require(follows, DropReason::BrokenEntries)?;
        before = (*index, *term);
    }
    Ok(())
}
