//! Requests of callers, and their answers.

use proto::log::Command;
use types::{
    Freeze, Growth, Instant, KeyRange, MemberChange, PeerId, RegionDescriptor, RegionEpoch, RequestError,
    RequestHeader, Responder, SplitPlan, WriteResponder,
};

use super::read_lease::{ReadGrant, Tenure};
use super::status::RegionStatus;

/// A request that gets exactly one [`Answer`], unless it is a write that goes to apply.
#[derive(Debug)]
pub enum Request {
    /// A write.
    Write(Box<Proposal>),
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
    /// Transfer the leadership as soon as the target has shown that it has caught up (B7). The region serves until
    /// then.
    TransferWhenCaughtUp {
        /// The next leader.
        to: PeerId,
        /// Gets the result.
        responder: TransferResponder,
    },
    /// Split the region.
    Split(Box<SplitRequest>),
    /// Merge the region into its neighbour.
    Merge(Box<MergeRequest>),
    /// Change the members.
    ChangeMembers(MembersRequest),
}

impl Request {
    /// The answer that refuses this request.
    pub fn refuse(self, error: RequestError) -> Answer {
        match self {
            Self::Write(proposal) => Answer::Write(proposal.responder, error),
            Self::Read(read) | Self::ReplicaRead(read) => Answer::Read(read.responder, Err(error)),
            Self::TransferLeader { responder, .. } | Self::TransferWhenCaughtUp { responder, .. } => {
                Answer::Transfer(responder, Err(error))
            }
            Self::Split(request) => Answer::Split(request.responder, Err(error)),
            Self::Merge(request) => Answer::Merge(request.responder, Err(error)),
            Self::ChangeMembers(request) => Answer::Members(request.responder, Err(error)),
        }
    }
}

/// A caller, and what the caller is to hear.
#[derive(Debug)]
pub enum Answer {
    /// The write will not happen, or its outcome is unknown. Apply answers all other writes.
    Write(WriteResponder, RequestError),
    /// The read is confirmed, or cannot be served. The caller reads on another thread (V5).
    Read(GrantResponder, Result<ReadGrant, RequestError>),
    /// The result of a leader transfer.
    Transfer(TransferResponder, Result<(), RequestError>),
    /// The result of a split. Report a success after the children have started, so that the caller finds them.
    Split(SplitResponder, Result<Vec<RegionDescriptor>, RequestError>),
    /// The region is frozen for a merge, or why it is not.
    Merge(MergeResponder, Result<Freeze, RequestError>),
    /// The result of a change of members.
    Members(MembersResponder, Result<RegionDescriptor, RequestError>),
    /// The region's status.
    Status(Inspector, Box<RegionStatus>),
}

impl Answer {
    /// Calls the responder.
    pub fn deliver(self) {
        match self {
            Self::Write(responder, error) => responder.respond(Err(error)),
            Self::Read(responder, result) => responder.respond(result),
            Self::Transfer(responder, result) => responder.respond(result),
            Self::Split(responder, result) => responder.respond(result),
            Self::Merge(responder, result) => responder.respond(result),
            Self::Members(responder, result) => responder.respond(result),
            Self::Status(inspector, status) => inspector.respond(Some(*status)),
        }
    }
}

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
    /// The tenure in which a layer has evaluated the write. The write enters the log in no other one (T2).
    pub tenure: Option<Tenure>,
    /// Whether the write passes while disks are full (T8).
    pub growth: Growth,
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

/// A request to change the region's members.
///
/// The changes describe the wanted result, and changes that are already true count as done. The leader chooses the
/// steps itself: it adds a new voter first as a learner and promotes it after it has caught up, makes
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
