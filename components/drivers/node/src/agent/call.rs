//! Calls to the coordinator, and their answers.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::metapb;
use proto::pdpb::{ErrorType, SplitReason, StoreHeartbeatResponse, StoreReport, StoreStats};
use types::{ClusterId, ClusterKind, InstanceId, NewRegionIds, RegionDescriptor, RegionId, StoreId};

/// A call to the coordinator. The driver finds the coordinator's leader, may repeat the call, and gives exactly one
/// [`Outcome`] within a bounded time.
#[derive(Clone, Debug)]
pub enum Call {
    /// Takes an id. Gives [`Answer::Id`].
    AllocId,
    /// Registers a store. Gives [`Answer::Kind`], or [`Answer::Done`] if the coordinator knows no kinds.
    PutStore {
        /// The store.
        store: Box<metapb::Store>,
        /// A shorter time than the driver's own, after which the coordinator counts as unreachable.
        timeout: Option<Duration>,
    },
    /// Offers the cluster its first region. Gives [`Answer::Done`].
    Bootstrap {
        /// The store.
        store: Box<metapb::Store>,
        /// The region, whose only member is on this store.
        region: RegionDescriptor,
    },
    /// Asks for the first regions of a new store. Gives [`Answer::Layout`] or [`Answer::TooFewStores`].
    GetLayout(StoreId, InstanceId),
    /// Says that the first regions of a store are durable. Gives [`Answer::Done`].
    ConfirmBootstrap(StoreId, InstanceId),
    /// Gives an open cluster this kind; open only asks (T21). Gives [`Answer::Kind`].
    DecideKind(ClusterKind),
    /// Reports the store. Gives [`Answer::StoreHeartbeat`].
    StoreHeartbeat {
        /// The store's figures.
        stats: Box<StoreStats>,
        /// The answer to a recovery plan of pd-server.
        recovery: Option<StoreReport>,
    },
    /// Asks for the region that holds a key. Gives [`Answer::Region`].
    GetRegion(Bytes),
    /// Asks for a region. Gives [`Answer::Region`].
    GetRegionById(RegionId),
    /// Asks for the stores that are not tombstones. Gives [`Answer::Stores`].
    GetStores,
    /// Takes the ids for a split. Gives [`Answer::SplitIds`].
    AskSplit {
        /// The region that splits.
        region: RegionDescriptor,
        /// The number of new regions.
        count: u32,
        /// Why the region splits.
        reason: SplitReason,
    },
    /// Ends the operator of a region. Gives [`Answer::Done`].
    CancelOperator(RegionId),
}

/// How a call has ended.
pub type Outcome = Result<Answer, CallError>;

/// The answer to a [`Call`]. Each call names its answers; the machines panic when a driver gives another one.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The call has succeeded.
    Done,
    /// A new id.
    Id(u64),
    /// The kind of the cluster.
    Kind(ClusterKind),
    /// The regions that have a peer on the new store; none for a store that joins later.
    Layout(Vec<RegionDescriptor>),
    /// There is no layout yet. Both numbers are 0 when the coordinator does not tell them.
    TooFewStores {
        /// How many stores have joined.
        joined: u32,
        /// How many are needed.
        needed: u32,
    },
    /// The coordinator's view of the store.
    StoreHeartbeat(Box<StoreHeartbeatResponse>),
    /// A region, if the coordinator knows it.
    Region(Option<RegionDescriptor>),
    /// The stores of the cluster.
    Stores(Vec<StoreId>),
    /// The ids of each new region.
    SplitIds(Vec<NewRegionIds>),
}

impl Answer {
    /// Stops at a driver that breaks the contract of a call.
    #[track_caller]
    pub(super) fn unexpected(&self) -> ! {
        panic!("the agent's driver gave the answer of another call: {self:?}")
    }
}

/// Why a call has failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{cause}")]
pub struct CallError {
    /// What the machines decide by.
    pub kind: CallErrorKind,
    /// The driver's own error, for logs and for the driver.
    pub cause: Arc<dyn Error + Send + Sync>,
}

impl CallError {
    /// An error with its cause, which may be a text.
    pub fn new(kind: CallErrorKind, cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self { kind, cause: Arc::from(cause.into()) }
    }
}

/// The kinds of [`CallError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallErrorKind {
    /// No coordinator has answered in time. The call may have taken effect.
    Unreachable,
    /// The coordinator has refused, with this type in the header of its answer.
    Refused(ErrorType),
    /// The coordinator does not know the call: it is pd-server.
    Unimplemented,
    /// The coordinator serves this other cluster.
    OtherCluster(ClusterId),
    /// The call has failed, and would fail again.
    Failed,
}

/// Connects an [`Outcome`] with its call. No two open calls have the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallId(pub(super) Caller);

/// The part of the agent that waits for a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caller {
    Registration,
    Kind,
    StoreReports,
    Orphans(RegionId),
    Operators(RegionId),
    SplitIds(u64),
}
