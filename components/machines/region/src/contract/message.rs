//! Messages between two peers of a region.

use bytes::Bytes;
use lease::PromiseNumber;
use protobuf::Message as _;
use raft::eraftpb::Message;
pub use raft::eraftpb::MessageType;
use types::{FrozenRegion, KeyRange, LogIndex, Peer, RangeChanges, RegionEpoch, RegionId, Term};

/// Sets the context of a pre-transfer apart from the contexts of a read and of a roll call.
const PRE_TRANSFER_MARK: &[u8] = b"lead";

/// What peers say to each other beside raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Note {
    /// You are no member any more, and the members can do without you: be destroyed (D9). Only a leader says so.
    Gc,
    /// Who are my members? Asked by a peer that has no leader.
    WhoAreMembers,
    /// These are the members that I know of, as of the message's epoch.
    Members(Vec<Peer>),
    /// My data at this index has this hash. Said to the leader that asked all members to hash theirs.
    Hash {
        /// The index.
        index: LogIndex,
        /// The hash.
        hash: u64,
    },
    /// The data of most voters at this index has this hash, and yours has not. Only a leader says so.
    Differs {
        /// The index.
        index: LogIndex,
        /// The hash of most voters.
        hash: u64,
    },
    /// How far must I apply before I read? A follower asks its leader.
    AskIndex {
        /// The number of the question.
        number: u64,
    },
    /// Apply up to this committed entry, then read.
    Index {
        /// The number of the question.
        number: u64,
        /// The entry's index.
        index: LogIndex,
        /// The entry's term.
        term: Term,
    },
    /// This neighbour is frozen for our region under the message's epoch. A follower says so to its leader (D13).
    Absorb(Box<FrozenRegion>),
    /// The neighbour has not absorbed our frozen region, as far as my store can tell. A follower says so to its leader
    /// (D13).
    Declined {
        /// The entry that froze the region.
        freeze: LogIndex,
        /// What the store knows.
        evidence: Evidence,
    },
    /// [`Gc`](Self::Gc) from a store that knows the target in which the region has ended. The message's list has the
    /// region.
    Ended {
        /// The neighbour that absorbed the region.
        target: RegionId,
    },
}

/// What a store knows against a merge, while the frozen region's peer lives there (D13).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// The target's peer has passed the epoch of the freeze, or has gone, and has not absorbed the region on this
    /// store. But the peer may have skipped the merge. Only the same statement from the stores of all voters is a
    /// proof.
    Local,
    /// The target's log has changed the epoch in another way, so the merge will never happen.
    Proof,
}

/// A raft message with the addresses that a store routes by.
#[derive(Clone, Debug, PartialEq)]
pub struct RegionMessage {
    /// The region.
    pub region: RegionId,
    /// The sender.
    pub from: Peer,
    /// The peer that it is meant for.
    pub to: Peer,
    /// The sender's epoch.
    pub epoch: RegionEpoch,
    /// What raft has to say; empty beside a note.
    pub raft: Message,
    /// What is said beside raft.
    pub note: Option<Note>,
    /// Where the region lies, in a message by which its receiver [may be made](Self::may_make_a_peer): a store that
    /// still has another region there waits for that one to split, or to go.
    pub range: Option<KeyRange>,
    /// The last changes of the region's range, with a snapshot and with [`Note::Gc`]: what the receiver must apply
    /// first, if its own log holds them (D9, D10). They also come with a leader's heartbeat that may make a peer, for
    /// the regions that have ended in this one. Empty in other messages, and from older builds.
    pub range_changes: RangeChanges,
    /// Whether the disk of the sender's store is full, so that it wants nothing that it is not needed for.
    pub is_disk_full: bool,
    /// Whether more than half of that disk's reserve is gone too (T8). False from older builds.
    pub is_disk_spent: bool,
    /// Whether the sender cannot read all of its replica, so that it should not lead (H1). False from older builds.
    pub is_damaged: bool,
    /// With an answer to the leader: "I follow you in this term, under my store's promise with this number" (P4).
    pub fortification: Option<PromiseNumber>,
}

impl RegionMessage {
    /// Whether a store that has no peer for the message may make one: a request for a vote, or a heartbeat of a leader
    /// that does not know that anything of the region is there. Everything else speaks to a peer that was there before.
    pub fn may_make_a_peer(&self) -> bool {
        let is_first_heartbeat = self.raft.get_msg_type() == MessageType::MsgHeartbeat && self.raft.commit == 0;
        self.note.is_none() && (self.asks_for_vote() || is_first_heartbeat)
    }

    /// Whether the message decides who leads: a heartbeat, a request for a vote, or an answer to these. Such a message
    /// is small, and needs no earlier message: a heartbeat tells no commit beyond what its receiver has acknowledged.
    /// So it may overtake appends.
    pub fn is_urgent(&self) -> bool {
        self.note.is_none()
            && matches!(
                self.raft.get_msg_type(),
                MessageType::MsgHeartbeat
                    | MessageType::MsgHeartbeatResponse
                    | MessageType::MsgRequestVote
                    | MessageType::MsgRequestVoteResponse
                    | MessageType::MsgRequestPreVote
                    | MessageType::MsgRequestPreVoteResponse
            )
    }

    /// Whether the message is a request for a vote or a pre-vote.
    pub(crate) fn asks_for_vote(&self) -> bool {
        matches!(self.raft.get_msg_type(), MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
    }

    /// Whether the message is a leader's question before a transfer: has the receiver caught up (B7)?
    pub fn is_pre_transfer(&self) -> bool {
        self.raft.get_msg_type() == MessageType::MsgHeartbeat && self.pre_transfer_index().is_some()
    }

    /// The index that the question of a pre-transfer names, or the answer to it.
    pub(crate) fn pre_transfer_index(&self) -> Option<LogIndex> {
        let index = self.raft.context.strip_prefix(PRE_TRANSFER_MARK)?;
        Some(LogIndex(u64::from_be_bytes(index.try_into().ok()?)))
    }

    /// The context of a heartbeat that asks whether its receiver has applied the log up to an index.
    pub(crate) fn pre_transfer_context(index: LogIndex) -> Bytes {
        [PRE_TRANSFER_MARK, &index.0.to_be_bytes()].concat().into()
    }

    /// Whether the message says that its own region has ended in another one. A store says so for a peer that was
    /// there.
    pub fn tells_of_end(&self) -> bool {
        matches!(self.note, Some(Note::Gc | Note::Ended { .. })) && self.range_changes.names(self.region)
    }

    /// Raft's part as bytes, to travel opaquely inside our own messages.
    pub fn raft_bytes(&self) -> Vec<u8> {
        self.raft.write_to_bytes().expect("a raft message has no required field that could be missing")
    }

    /// Raft's part from bytes that came from outside; `None` when they are not a raft message.
    pub fn parse_raft(bytes: &[u8]) -> Option<Message> {
        Message::parse_from_bytes(bytes).ok()
    }
}

/// Whether a raft message brings a snapshot.
pub(crate) fn is_snapshot(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgSnapshot
}
