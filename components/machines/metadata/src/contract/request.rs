//! The requests to the coordinator, and the reply types, which guarantee that each request is answered exactly once.
//!
//! The *layout* is the set of a cluster's first regions. An *instance* id is a random number that identifies a store's
//! disk. A cluster's *kind* is raw, transactional, or still *open*. Its *level* is its cluster version, which gates new
//! features. A *barrier* is a service GC safe point.

use std::time::Duration;

use bytes::Bytes;
use placement::{AdminRequest, OperatorId, RegionCommand, RegionReport, Rule, Scheduler};
use proto::coordinator::Repair;
use proto::pdpb::StoreStats;
use types::request::Unanswered;
use types::{
    Bounds, ClusterKind, ClusterRole, InstanceId, Instant, NewRegionIds, RegionDescriptor, RegionId, Responder,
    RoleChange, SafePoints, StandbyFault, StoreId, StoreState, Timestamp,
};

use crate::contract::error::CoordinatorError;
use crate::contract::policy::PolicyRecord;
use crate::contract::repair::RepairChange;
use crate::contract::safe_point::{Barrier, ServiceAnswer, TxnAdvance};
use crate::contract::store_info::StoreDescription;

/// The time of a request, from both clocks. The caller reads them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// The time by the monotonic clock.
    pub now: Instant,
    /// The time by the wall clock, in milliseconds since the Unix epoch. It may stand still, jump and go back.
    pub unix_ms: u64,
}

/// A batch of allocated ids: `last` and the `count - 1` ids before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdBatch {
    /// The largest id of the batch.
    pub last: u64,
    /// The number of ids.
    pub count: u32,
}

/// The answer to a store heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreAnswer {
    /// The store's state. [`StoreState::Offline`] means that the store is being emptied.
    pub state: StoreState,
    /// The oldest version in the cluster.
    pub cluster_version: String,
    /// The upper bounds of all ids and timestamps that were given so far. The store keeps them on disk. If the
    /// coordinator's disk is lost, a new coordinator continues above them.
    pub bounds: Bounds,
    /// The level that the store must write to its disk, which keeps older programs from starting there (C17).
    pub level: u32,
    /// The level that all stores have on their disks. A new feature stays off until this level is high enough for it.
    pub reached_level: u32,
    /// What the store must do for the repair of a damaged store, which may be itself or another store (H5).
    pub repair: Repair,
}

/// The answer to a store that asks for its part of the layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutAnswer {
    /// The store has joined, but others are still missing. The store must ask again.
    Waiting {
        /// How many stores have joined.
        joined: usize,
        /// How many are expected.
        expected: usize,
    },
    /// The store must create these regions, confirm that, and then serve. The list is empty for a store that joined
    /// after the layout was made.
    Ready {
        /// The regions that have a peer on the store, ordered by start key.
        regions: Vec<RegionDescriptor>,
    },
}

/// A request to the coordinator.
#[derive(Debug)]
pub enum Request {
    /// Allocates a batch of timestamps.
    Timestamps {
        /// The number of timestamps, at most [`MAX_TIMESTAMPS`](crate::allocate::timestamp::MAX_TIMESTAMPS).
        count: u32,
        /// Receives the largest timestamp of the batch.
        reply: Reply<Timestamp>,
    },
    /// Like `Timestamps`, for the store that hosts the coordinator. Such a request needs no network message, so
    /// placement does not count it as load on the coordinator (B13).
    OwnTimestamps {
        /// The number of timestamps.
        count: u32,
        /// Receives the largest timestamp of the batch.
        reply: Reply<Timestamp>,
    },
    /// Reads the GC safe points. Like timestamps, they come only from a coordinator that serves, so they are never
    /// stale (T17).
    SafePoints {
        /// Receives the safe points.
        reply: Reply<SafePoints>,
    },
    /// A store's heartbeat.
    StoreHeartbeat {
        /// The store's statistics.
        stats: Box<StoreStats>,
        /// Receives the store's state, and what it must do.
        reply: Reply<StoreAnswer>,
    },
    /// A heartbeat of a region's leader.
    RegionHeartbeat {
        /// The region's state.
        report: Box<RegionReport>,
        /// Receives the next command for the region, if there is one.
        reply: Reply<Option<RegionCommand>>,
    },
    /// Starts an operator that a person has asked for. Its command is sent at once, and again in the answers to the
    /// region's heartbeats.
    Admin {
        /// The region.
        region: RegionId,
        /// What the operator must do.
        admin_request: Box<AdminRequest>,
        /// Receives the id of the operator.
        reply: Reply<OperatorId>,
    },
    /// Cancels a region's operator, at a person's request.
    CancelOperator {
        /// The region.
        region: RegionId,
        /// Answered when the operator has ended.
        reply: Reply<()>,
    },
    /// A request that may need a write.
    Change(Change),
}

impl From<Change> for Request {
    fn from(change: Change) -> Self {
        Self::Change(change)
    }
}

/// A request that may change records. It is then answered only after their write.
#[derive(Debug)]
pub enum Change {
    /// Allocates ids for stores, regions or peers.
    AllocateIds {
        /// The number of ids, at most 100,000.
        count: u32,
        /// Receives the ids.
        reply: Reply<IdBatch>,
    },
    /// Registers a store, at each of its starts. The store's id must come from this coordinator. If the store names any
    /// labels, they replace the known ones.
    PutStore {
        /// The store's description.
        store: Box<StoreDescription>,
        /// The kind that the store has or asks for, or `Open` if it accepts any kind. An open cluster takes this kind,
        /// and a cluster of another kind refuses the store.
        kind: ClusterKind,
        /// Receives the cluster's kind, when the store is registered.
        reply: Reply<ClusterKind>,
    },
    /// Gives an open cluster its kind (T21). Any other cluster keeps its own kind.
    DecideKind {
        /// The wanted kind: raw or transactional. `Open` only reads the present kind.
        wanted: ClusterKind,
        /// Receives the cluster's kind after the request.
        reply: Reply<ClusterKind>,
    },
    /// Removes a store for good. A store that holds regions is emptied first, and is gone when it is empty.
    RemoveStore {
        /// The store.
        store: StoreId,
        /// Receives the store's new state.
        reply: Reply<StoreState>,
    },
    /// Removes a store whose disk is lost for good. The store is gone at once, so its address is free, and its peers
    /// are replaced as soon as other stores can take them. The request is refused for a store that still reports, and
    /// while a region needs the store's vote.
    LoseStore {
        /// The store.
        store: StoreId,
        /// Answered when the store is gone.
        reply: Reply<()>,
    },
    /// Removes a store that an unsafe recovery has banned (U7). The store is gone at once, however few stores stay.
    /// Writes may be lost with it. So in a transactional cluster, the first ban of a store also ends all running
    /// transactions and the cursors of all watches (U12).
    BanStore {
        /// The store.
        store: StoreId,
        /// Answered when the store is gone, also if it was unknown or gone before.
        reply: Reply<()>,
    },
    /// Finishes the removal of a leaving store that looks empty. The store is gone if it is still leaving and empty
    /// when this change is executed.
    BuryStore {
        /// The store.
        store: StoreId,
        /// Receives the store's new state.
        reply: Reply<StoreState>,
    },
    /// Cancels the removal of a store that is leaving and not gone yet.
    RestoreStore {
        /// The store.
        store: StoreId,
        /// Answered when the store is up again.
        reply: Reply<()>,
    },
    /// A person's order to replace a damaged store by a new one on the same server, in a case where the coordinator
    /// would not begin that by itself (H5). The rebuild still waits until each region has a quorum without the store.
    RebuildStore {
        /// The store.
        store: StoreId,
        /// Answered when the order is durable.
        reply: Reply<()>,
    },
    /// Takes the next step in the repair of a damaged store, if that step still applies when the change is executed.
    Repair {
        /// The store.
        store: StoreId,
        /// The step.
        change: RepairChange,
        /// Answered when the step is durable.
        reply: Reply<()>,
    },
    /// Changes settings of placement: all of the given ones, or none.
    Configure {
        /// The names and values, as [`PlacementConfig::set`](placement::PlacementConfig::set) takes them.
        settings: Vec<(String, String)>,
        /// Answered when the settings are in force.
        reply: Reply<()>,
    },
    /// Pauses a scheduler, so that it begins no operator. This replaces an earlier pause of the scheduler.
    PauseScheduler {
        /// The scheduler.
        scheduler: Scheduler,
        /// The duration, from 1 ms to [`MAX_PAUSE`](crate::MAX_PAUSE). `None` pauses the scheduler until it is resumed.
        duration: Option<Duration>,
        /// Answered when the pause is in force.
        reply: Reply<()>,
    },
    /// Ends the pause of a scheduler, if it has one.
    ResumeScheduler {
        /// The scheduler.
        scheduler: Scheduler,
        /// Answered when the scheduler may work again.
        reply: Reply<()>,
    },
    /// Evicts the leaders from a store, and keeps new ones away, for example before maintenance. The request is refused
    /// if no other store could lead.
    EvictStore {
        /// The store.
        store: StoreId,
        /// Answered when the eviction is in force. The leaders move afterwards.
        reply: Reply<()>,
    },
    /// Ends the eviction of a store, if it has one.
    UnevictStore {
        /// The store.
        store: StoreId,
        /// Answered when the store may lead again.
        reply: Reply<()>,
    },
    /// Adds placement rules for key ranges, or replaces those with the same ids (B8). Either all rules are set, or
    /// none.
    SetRules {
        /// The rules.
        rules: Vec<Rule>,
        /// Answered when the rules are in force.
        reply: Reply<()>,
    },
    /// Removes a placement rule. Its keys follow the `replication` settings again.
    RemoveRule {
        /// The rule's id.
        id: String,
        /// Answered when the rule is gone.
        reply: Reply<()>,
    },
    /// Allocates the ids for the split of a region.
    AskSplit {
        /// The region, as its leader knows it.
        region: Box<RegionDescriptor>,
        /// How many new regions the split makes.
        count: u32,
        /// Receives the ids of each new region and its peers.
        reply: Reply<Vec<NewRegionIds>>,
    },
    /// A new store joins with its disk, and asks for its part of the layout. The store repeats the request until the
    /// layout exists. It makes its id and instance durable before it asks, so that it can ask again after a crash.
    GetLayout {
        /// The store, which must be registered.
        store: StoreId,
        /// The instance id of the store's disk.
        instance: InstanceId,
        /// Receives the regions, or the instruction to wait.
        reply: Reply<LayoutAnswer>,
    },
    /// A store confirms that its first regions are durable, before it serves. The store never gets them a second time:
    /// a store that asks again has lost its disk, and with it its raft votes (D14).
    ConfirmBootstrap {
        /// The store.
        store: StoreId,
        /// The instance id of the store's disk.
        instance: InstanceId,
        /// Answered when the store may serve.
        reply: Reply<()>,
    },
    /// Advances the GC safe point, below which old versions may be collected. The transaction safe point advances with
    /// it, and barriers may hold both back. A target below the present safe point changes nothing.
    AdvanceGcSafePoint {
        /// The wanted safe point, which must not lie in the future.
        target: Timestamp,
        /// Receives the GC safe point after the request.
        reply: Reply<Timestamp>,
    },
    /// Advances the transaction safe point: no transaction that began before it may read. Barriers may hold it back. A
    /// target below the present safe point changes nothing, and is an error in a raw cluster.
    AdvanceTxnSafePoint {
        /// The wanted safe point, which must not lie in the future.
        target: Timestamp,
        /// Receives how far the safe point has moved.
        reply: Reply<TxnAdvance>,
    },
    /// Sets or raises the history point, which is the GC safe point of the etcd port's keys (E15). Does nothing before
    /// the cluster has the level for it.
    AdvanceHistory {
        /// The wanted history point.
        target: Timestamp,
        /// Answered when the point is durable.
        reply: Reply<()>,
    },
    /// A compare-and-swap of the cluster's role, which is primary or standby (M8).
    ChangeRole {
        /// The change.
        change: RoleChange,
        /// Receives the role after the request, also if the change had no effect.
        reply: Reply<ClusterRole>,
    },
    /// Takes the next of the two steps that raise the cluster to this program's level, for good (C17). All stores must
    /// be connected and support the level. For the second step, they must have the level on their disks.
    FinishUpgrade {
        /// Answered when the level is durable.
        reply: Reply<()>,
    },
    /// Replaces the *policy* (the users and roles), if the given policy has a newer *stamp*, which is its version (J5).
    /// Two concurrent changes of one policy have the same stamp, so only the first succeeds.
    SetPolicy {
        /// The next policy, or a store's copy of the policy after an unsafe recovery.
        policy: PolicyRecord,
        /// Receives true if the policy was newer and is durable now.
        reply: Reply<bool>,
    },
    /// Sets or moves a barrier. A barrier below the transaction safe point is set at that point, and holds it there.
    SetBarrier {
        /// The barrier's name.
        name: Bytes,
        /// The timestamp that the safe points must not pass.
        at: Timestamp,
        /// The time until the barrier expires.
        ttl: Duration,
        /// Receives the barrier as it was set.
        reply: Reply<Barrier>,
    },
    /// Moves a barrier like `SetBarrier`, but only if it exists. So its owner does not undo a removal (W14).
    RenewBarrier {
        /// The barrier's name.
        name: Bytes,
        /// The timestamp that the safe points must not pass.
        at: Timestamp,
        /// The time until the barrier expires. With zero, the request changes nothing.
        ttl: Duration,
        /// Receives whether the barrier exists.
        reply: Reply<bool>,
    },
    /// Stores in the hold of a standby why that standby is not fit to take over, or that it is fit (M20).
    NoteStandbyFault {
        /// The name of the hold's barrier.
        name: Bytes,
        /// The fault, if there is one.
        fault: Option<StandbyFault>,
        /// Receives whether there is such a hold.
        reply: Reply<bool>,
    },
    /// Removes a barrier.
    DeleteBarrier {
        /// The barrier's name.
        name: Bytes,
        /// Receives the removed barrier, if there was one.
        reply: Reply<Option<Barrier>>,
    },
    /// PD's older request for both setting and removing a barrier: a service needs old versions from a timestamp on,
    /// for some time. A timestamp below the transaction safe point is ignored, so the caller must check the answer.
    UpdateServiceSafePoint {
        /// The service's name.
        service: Bytes,
        /// The seconds until the safe point expires. `i64::MAX` means never, and zero or less removes the safe point.
        ttl_seconds: i64,
        /// The oldest timestamp that the service needs.
        safe_point: Timestamp,
        /// Receives the service that needs the oldest versions.
        reply: Reply<ServiceAnswer>,
    },
    /// Moves a coordinator from its own process into the stores. It gives its records to a new raft group there (the
    /// system region), and never serves again. All stores must be connected, and of a release that can host a
    /// coordinator. [`Effect::Sealed`](crate::Effect::Sealed) soon has the records.
    Seal {
        /// Answered when the decision is durable.
        reply: Reply<()>,
    },
}

/// An answer that is ready to be delivered, once. If it is dropped, the caller gets [`CoordinatorError::Undetermined`].
pub struct Answer(Box<dyn FnOnce() + Send>);

impl Answer {
    pub(crate) fn new(deliver: impl FnOnce() + Send + 'static) -> Self {
        Self(Box::new(deliver))
    }

    /// Delivers the answer to the caller.
    pub fn deliver(self) {
        (self.0)();
    }
}

impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Answer")
    }
}

/// The result that a reply delivers.
struct Outcome<T>(Result<T, CoordinatorError>);

impl<T> Unanswered for Outcome<T> {
    fn unanswered() -> Self {
        Self(Err(CoordinatorError::Undetermined))
    }
}

/// Answers one request, exactly once. If the reply is dropped, the caller gets [`CoordinatorError::Undetermined`].
#[derive(Debug)]
pub struct Reply<T>(Responder<Outcome<T>>);

impl<T: Send + 'static> Reply<T> {
    /// Creates a reply that passes the answer to `deliver`, which must be short and must not block.
    pub fn new(deliver: impl FnOnce(Result<T, CoordinatorError>) + Send + 'static) -> Self {
        Self(Responder::new(move |Outcome(outcome)| deliver(outcome)))
    }

    /// Pairs the reply with its outcome. Nothing is sent before [`Answer::deliver`].
    pub fn answer(self, outcome: Result<T, CoordinatorError>) -> Answer {
        Answer::new(move || self.0.respond(Outcome(outcome)))
    }

    /// Keeps the outcome back until its write has ended. If the write fails, its error replaces the outcome.
    pub(crate) fn hold(self, outcome: Result<T, CoordinatorError>) -> Held {
        Held(Box::new(move |written| self.answer(written.and(outcome))))
    }
}

/// An outcome that is kept back until a write has ended.
pub(crate) struct Held(Box<dyn FnOnce(Result<(), CoordinatorError>) -> Answer + Send>);

impl Held {
    pub(crate) fn release(self, written: Result<(), CoordinatorError>) -> Answer {
        (self.0)(written)
    }
}

impl std::fmt::Debug for Held {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Held")
    }
}

impl Change {
    pub(crate) fn refuse(self, error: CoordinatorError) -> Answer {
        match self {
            Self::AllocateIds { reply, .. } => reply.answer(Err(error)),
            Self::PutStore { reply, .. } | Self::DecideKind { reply, .. } => reply.answer(Err(error)),
            Self::LoseStore { reply, .. }
            | Self::BanStore { reply, .. }
            | Self::RestoreStore { reply, .. }
            | Self::RebuildStore { reply, .. }
            | Self::Repair { reply, .. }
            | Self::Configure { reply, .. }
            | Self::PauseScheduler { reply, .. }
            | Self::ResumeScheduler { reply, .. }
            | Self::EvictStore { reply, .. }
            | Self::UnevictStore { reply, .. }
            | Self::SetRules { reply, .. }
            | Self::RemoveRule { reply, .. }
            | Self::Seal { reply }
            | Self::AdvanceHistory { reply, .. }
            | Self::FinishUpgrade { reply }
            | Self::ConfirmBootstrap { reply, .. } => reply.answer(Err(error)),
            Self::RemoveStore { reply, .. } | Self::BuryStore { reply, .. } => reply.answer(Err(error)),
            Self::SetPolicy { reply, .. } => reply.answer(Err(error)),
            Self::ChangeRole { reply, .. } => reply.answer(Err(error)),
            Self::AskSplit { reply, .. } => reply.answer(Err(error)),
            Self::GetLayout { reply, .. } => reply.answer(Err(error)),
            Self::AdvanceGcSafePoint { reply, .. } => reply.answer(Err(error)),
            Self::AdvanceTxnSafePoint { reply, .. } => reply.answer(Err(error)),
            Self::SetBarrier { reply, .. } => reply.answer(Err(error)),
            Self::RenewBarrier { reply, .. } | Self::NoteStandbyFault { reply, .. } => reply.answer(Err(error)),
            Self::DeleteBarrier { reply, .. } => reply.answer(Err(error)),
            Self::UpdateServiceSafePoint { reply, .. } => reply.answer(Err(error)),
        }
    }
}

impl Request {
    /// Answers the request with an error.
    pub fn refuse(self, error: CoordinatorError) -> Answer {
        match self {
            Self::Timestamps { reply, .. } | Self::OwnTimestamps { reply, .. } => reply.answer(Err(error)),
            Self::SafePoints { reply } => reply.answer(Err(error)),
            Self::StoreHeartbeat { reply, .. } => reply.answer(Err(error)),
            Self::RegionHeartbeat { reply, .. } => reply.answer(Err(error)),
            Self::Admin { reply, .. } => reply.answer(Err(error)),
            Self::CancelOperator { reply, .. } => reply.answer(Err(error)),
            Self::Change(change) => change.refuse(error),
        }
    }
}
