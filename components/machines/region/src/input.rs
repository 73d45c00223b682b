//! The inputs of a region's machine.

use std::sync::Arc;

use engine::{ApplyState, Change, DiskUsage, EngineError, Entry};
use lease::Denial;
use proto::log::Command;
use types::{
    EndedRegion, Freeze, Generation, Instant, KeyRange, LogIndex, MemberChange, Peer, PeerId, RangeChanges,
    ReadyNumber, RegionDescriptor, RegionEpoch, RegionId, RequestError, RequestHeader, Responder, SplitPlan, StoreId,
    Term, WriteResponder,
};

use crate::effect::{Answer, ReadGrant, Role};
use crate::message::{Evidence, RegionMessage};

/// Gets the permission for a read, or the reason for a refusal.
pub type GrantResponder = Responder<Result<ReadGrant, RequestError>>;
/// Gets the result of a leader transfer.
pub type TransferResponder = Responder<Result<(), RequestError>>;
/// Gets all regions after a split, the parent included, in the order of their keys.
pub type SplitResponder = Responder<Result<Vec<RegionDescriptor>, RequestError>>;
/// Gets the freeze of a region for a merge, or the reason for a refusal.
pub type MergeResponder = Responder<Result<Freeze, RequestError>>;
/// Gets the region after a change of members.
pub type MembersResponder = Responder<Result<RegionDescriptor, RequestError>>;
/// Gets a region's status; `None` if the region is not on this store.
pub type Inspector = Responder<Option<RegionStatus>>;

/// A client's write.
#[derive(Debug)]
pub struct Proposal {
    /// What the client knows of the region.
    pub header: RequestHeader,
    /// The command, already checked against the limits.
    pub command: Command,
    /// The smallest range with all keys of the command. It must lie in the region.
    pub keys: KeyRange,
    /// When the client stops waiting; `None` if unknown. The store drops a write after its deadline, because the client
    /// may have repeated it by then.
    pub deadline: Option<Instant>,
    /// Gets the result after the command is applied, an error if it will certainly never be applied, or *unknown*.
    pub responder: WriteResponder,
}

/// A client's linearizable read.
#[derive(Debug)]
pub struct Read {
    /// What the client knows of the region.
    pub header: RequestHeader,
    /// Gets the permission when the state engine certainly holds every write that was acknowledged before the request.
    pub responder: GrantResponder,
}

/// A request to split the region.
#[derive(Debug)]
pub struct SplitRequest {
    /// The epoch for which the keys and ids were chosen. It must be the region's epoch.
    pub epoch: RegionEpoch,
    /// The split keys, and the ids of the new regions and peers.
    pub plan: SplitPlan,
    /// Gets the result.
    pub responder: SplitResponder,
}

/// A request to merge the region into its neighbour.
#[derive(Debug)]
pub struct MergeRequest {
    /// The region's epoch for which the neighbour was chosen.
    pub epoch: RegionEpoch,
    /// The neighbour, as its peer on this store knows it now.
    pub target: RegionDescriptor,
    /// Gets the freeze, or the reason for a refusal.
    pub responder: MergeResponder,
}

/// A frozen region's request to its neighbour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbsorbRequest {
    /// The region after its freeze.
    pub source: RegionDescriptor,
    /// The freeze.
    pub freeze: Freeze,
    /// Whether the region has waited so long that a follower of the neighbour must pass the request on to its leader.
    pub is_overdue: bool,
}

/// A request to change the region's members.
///
/// The changes describe the wanted result, and changes that are already true count as done. The leader chooses the
/// steps (see `membership`): it adds a new voter first as a learner and promotes it after it has caught up, makes
/// several changes of voters one joint change, ends the joint configuration, and may turn a voter into a learner before
/// it removes it. An empty list only ends a joint configuration, which also happens automatically.
#[derive(Debug)]
pub struct MembersRequest {
    /// The epoch for which the changes were chosen. Its conf_ver must be the region's.
    pub epoch: RegionEpoch,
    /// The changes, at most one for each member.
    pub changes: Vec<MemberChange>,
    /// Gets the result. `NotLeader` names a new leader if this peer may no longer vote: send the request there.
    /// *Unknown* means that a part may be done: look at the region and ask again.
    pub responder: MembersResponder,
}

/// A finished snapshot for a member. All of it comes from one snapshot of the state engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltSnapshot {
    /// The region at that moment.
    pub descriptor: RegionDescriptor,
    /// The newest applied index in the snapshot.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The last changes of the region's range.
    pub range_changes: RangeChanges,
}

/// A region's status.
#[derive(Clone, Debug, PartialEq)]
pub struct RegionStatus {
    /// Its descriptor.
    pub descriptor: RegionDescriptor,
    /// This store's peer.
    pub peer: Peer,
    /// The peer's role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader of that term, if known.
    pub leader: Option<Peer>,
    /// The newest index known to be committed.
    pub committed: LogIndex,
    /// How far the log is applied and compacted. For a fenced peer, the values of the lost snapshot.
    pub apply_state: ApplyState,
    /// The newest index of the log.
    pub last_index: LogIndex,
    /// Whether the peer's state is missing. Such a peer only waits for a snapshot (D10).
    pub fenced: bool,
    /// Whether the peer's data differ from most voters' data. Such a peer does not lead.
    pub quarantined: bool,
    /// The freeze, while the region waits to end in its neighbour and serves no requests.
    pub freeze: Option<Freeze>,
    /// The approximate size of the log since the last compaction.
    pub log_bytes: u64,
    /// On a leader: each member's newest matched index, and whether it answered within the last election timeout.
    pub members: Vec<MemberStatus>,
}

/// What a leader knows about a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    /// The member.
    pub peer: Peer,
    /// Its newest index that is known to equal the leader's.
    pub matched: LogIndex,
    /// Whether it answered within the last election timeout.
    pub active: bool,
    /// Ticks since its last answer in this leadership; `None` if it has not answered yet.
    pub silent_ticks: Option<u32>,
}

/// The inputs of a region's machine. The driver gives them in the order of their arrival, and then ends the round.
#[derive(Debug)]
pub enum Input {
    /// A message from another peer. A snapshot's message comes after its data are verified and synced (D10).
    Message(Box<RegionMessage>),
    /// A caller waits for an [`Effect::Answer`](crate::Effect::Answer).
    Request(Request),
    /// The result of an effect, after its work is done. The machine drops a result for another generation (D11).
    Completed(Generation, Completion),
    /// One tick of the store's clock passed. [`Region::pace`](crate::Region::pace) says when the peer needs ticks (Q1).
    Tick,
    /// An election timeout or more passed since the peer asked for this input by [`Pace::Idle`](crate::Pace::Idle).
    SlowTick,
    /// A fact about the store's disk or network.
    Store(StoreInput),
    /// A question or an answer about the leadership.
    Lease(LeaseInput),
    /// A step of a split, a merge or a consistency check.
    Range(RangeInput),
    /// The region's members, from the coordinator, after a [`MembersEffect::LeaderMissing`](crate::MembersEffect::LeaderMissing).
    Members {
        /// The epoch with these members.
        epoch: RegionEpoch,
        /// The members.
        members: Vec<Peer>,
    },
    /// Asks for the region's [`RegionStatus`]. A peer that does not run drops the input, which answers `None`.
    Inspect(Inspector),
}

/// A request that gets exactly one [`Answer`], unless it is a write that goes to apply.
#[derive(Debug)]
pub enum Request {
    /// A write.
    Write(Proposal),
    /// A read at the leader.
    Read(Read),
    /// A read that any member may serve (V6).
    ReplicaRead(Read),
    /// Transfer the leadership.
    TransferLeader {
        /// The next leader.
        to: PeerId,
        /// Gets the result.
        responder: TransferResponder,
    },
    /// Split the region.
    Split(SplitRequest),
    /// Merge the region into its neighbour.
    Merge(MergeRequest),
    /// Change the members.
    ChangeMembers(MembersRequest),
}

impl Request {
    /// The answer that refuses this request.
    pub fn refuse(self, error: RequestError) -> Answer {
        match self {
            Self::Write(proposal) => Answer::Write(proposal.responder, error),
            Self::Read(read) | Self::ReplicaRead(read) => Answer::Read(read.responder, Err(error)),
            Self::TransferLeader { responder, .. } => Answer::Transfer(responder, Err(error)),
            Self::Split(request) => Answer::Split(request.responder, Err(error)),
            Self::Merge(request) => Answer::Merge(request.responder, Err(error)),
            Self::ChangeMembers(request) => Answer::Members(request.responder, Err(error)),
        }
    }
}

/// The result of an effect. The driver reports failures too, because the machine waits for each result.
#[derive(Debug)]
pub enum Completion {
    /// All [`Persist`](crate::Persist)s up to this one are durable in the log engine.
    Persisted {
        /// The newest durable ready.
        ready: ReadyNumber,
    },
    /// Entries of an [`Apply`](crate::Apply) are applied, and visible in the state engine.
    Applied {
        /// The state after the entries.
        apply_state: ApplyState,
        /// Their changes to the region itself.
        changes: Vec<Change>,
    },
    /// The result of a [`ReadLog`](crate::ReadLog).
    LogRead {
        /// The term of the effect.
        term: Term,
        /// The first requested index.
        low: LogIndex,
        /// The entries. Empty if the log is compacted there, or if no worker had time.
        entries: Result<Vec<Entry>, EngineError>,
    },
    /// The result of a [`BuildSnapshot`](crate::BuildSnapshot).
    SnapshotBuilt {
        /// The member that needs the snapshot.
        to: PeerId,
        /// The snapshot; `None` if it could not be built.
        built: Option<BuiltSnapshot>,
    },
    /// The result of a [`SendSnapshot`](crate::SendSnapshot).
    SnapshotSent {
        /// The receiving member.
        to: PeerId,
        /// Whether the snapshot arrived with all of its data.
        delivered: bool,
    },
    /// The result of a [`ConsistencyEffect::Hash`](crate::ConsistencyEffect::Hash).
    HashComputed {
        /// The index of the hashed state.
        index: LogIndex,
        /// The hash.
        hash: u64,
    },
}

/// A fact about the store's disk or network.
#[derive(Debug)]
pub enum StoreInput {
    /// The level of the store's disk usage has changed (D18). A machine begins with [`DiskUsage::Ample`].
    DiskUsage(DiskUsage),
    /// The approximate free space on the store's disk.
    FreeDisk {
        /// A large number if the free space is unknown.
        bytes: u64,
    },
    /// The approximate size of the region's data.
    Measured {
        /// The size on disk.
        bytes: u64,
    },
    /// The transport could not deliver to a member.
    Unreachable {
        /// The member.
        peer: PeerId,
    },
}

/// A question or an answer about the leadership.
#[derive(Debug)]
pub enum LeaseInput {
    /// A [`Note::AskIndex`](crate::Note::AskIndex) arrived. The driver adds the time, which decides about the lease (V6).
    IndexAsked {
        /// The asking member.
        from: Peer,
        /// The number of the question.
        number: u64,
        /// The store's clock after the arrival.
        at: Instant,
    },
    /// A client at this store did not find the leader that this peer knows.
    LeaderMissed,
    /// A member wants a heartbeat from its leader (Q4).
    HeartbeatWanted,
    /// A store's answer no to a [`LeaseEffect::Ask`](crate::LeaseEffect::Ask).
    Denied(StoreId, Denial),
}

/// A step of a split, a merge or a consistency check. Most steps come from another region's peer on this store.
#[derive(Debug)]
pub enum RangeInput {
    /// For a split's child on the store of the parent's leader: campaign now, without waiting for a timeout. Ignored
    /// after the region has had a vote or a leader.
    Campaign,
    /// A frozen neighbour's request to end in this region.
    Absorb(AbsorbRequest),
    /// The neighbour has not absorbed this region on this store. With a proof the region may serve again.
    Decline {
        /// The index of the freeze.
        freeze: LogIndex,
        /// What the store knows.
        evidence: Evidence,
    },
    /// The answer to a [`RangeEffect::Ended`](crate::RangeEffect::Ended): no peer on this store will need this one. The
    /// peer applies the rest of its own log, and ends with a [`Destroy`](crate::Destroy).
    Dismiss,
    /// The region has ended in another one. The peer applies the rest of its own log, and ends with a
    /// [`Yielded`](crate::Yielded).
    Yield {
        /// How this region ended, from the other region's records.
        ended: EndedRegion,
        /// The other region.
        to: RegionId,
        /// The other region with the keys, if clients should be redirected there.
        merged: Option<Arc<RegionDescriptor>>,
    },
    /// A neighbour's peer on this store has ended, and all its writes are in the state engine.
    Drained {
        /// The neighbour.
        source: RegionId,
        /// Whether the neighbour's data differ from most others'.
        is_quarantined: bool,
    },
    /// This peer of another region claims this peer's keys for that region.
    Contested(Peer),
    /// Compare the replicas. Ignored if the peer does not lead; ask again later.
    CheckConsistency,
    /// The peer has keys whose data on this store were found to differ from most others'.
    Quarantine,
}
