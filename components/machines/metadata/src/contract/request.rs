//! What can be asked of the coordinator, and the promise that each request is answered exactly once.

use std::time::Duration;

use bytes::Bytes;
use placement::{AdminRequest, OperatorId, RegionCommand, RegionReport, Rule, Scheduler};
use proto::coordinator::Repair;
use proto::pdpb::StoreStats;
use types::request::Unanswered;
use types::{
    Bounds, ClusterKind, ClusterRole, InstanceId, Instant, NewRegionIds, RegionDescriptor, RegionId, Responder,
    RoleChange, SafePoints, StoreId, StoreState, Timestamp,
};

use crate::contract::error::CoordinatorError;
use crate::contract::policy::PolicyRecord;
use crate::contract::repair::RepairChange;
use crate::contract::safe_point::{Barrier, ServiceAnswer, TxnAdvance};
use crate::contract::store_info::StoreDescription;

/// The time of a request, from both clocks. The caller reads them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// By the monotonic clock.
    pub now: Instant,
    /// By the wall clock, in milliseconds since the Unix epoch. May stand still, jump and go back.
    pub unix_ms: u64,
}

/// Ids that were given away: `last` and the `count - 1` before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdBatch {
    /// The largest.
    pub last: u64,
    /// How many.
    pub count: u32,
}

/// What a store is told when it reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreAnswer {
    /// Where it is in its life; [`StoreState::Offline`] means that it is being emptied.
    pub state: StoreState,
    /// The oldest version in the cluster.
    pub cluster_version: String,
    /// What the coordinator gave away so far lies within these. To be kept on disk, for the day on which its own is
    /// lost.
    pub bounds: Bounds,
    /// The cluster's level, to be kept on disk too (C17).
    pub level: u32,
    /// The level that all stores have on their disks. Features wait for this one.
    pub reached_level: u32,
    /// What it does for a repair (H5).
    pub repair: Repair,
}

/// What a store that asks for its part of the layout is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutAnswer {
    /// The store has joined; others are still missing. Ask again.
    Waiting {
        /// How many stores have joined.
        joined: usize,
        /// How many are expected.
        expected: usize,
    },
    /// Bootstrap with these regions, confirm it, then serve. Empty for a store that joined later.
    Ready {
        /// The regions that have a peer on the store, ordered by start key.
        regions: Vec<RegionDescriptor>,
    },
}

/// Something that is asked of the coordinator.
#[derive(Debug)]
pub enum Request {
    /// Give a batch of timestamps; the answer is the largest.
    Timestamps {
        /// How many, up to [`MAX_TIMESTAMPS`](crate::allocate::timestamp::MAX_TIMESTAMPS).
        count: u32,
        /// Told the largest.
        reply: Reply<Timestamp>,
    },
    /// The same for the store that hosts the coordinator. Such a question needs no message, and is no load (B13).
    OwnTimestamps {
        /// How many.
        count: u32,
        /// Told the largest.
        reply: Reply<Timestamp>,
    },
    /// Give the safe points. Like timestamps, they come only from a coordinator that serves (T17).
    SafePoints {
        /// Told them.
        reply: Reply<SafePoints>,
    },
    /// A store reports.
    StoreHeartbeat {
        /// The store's figures.
        stats: Box<StoreStats>,
        /// Told what to do.
        reply: Reply<StoreAnswer>,
    },
    /// A region's leader reports.
    RegionHeartbeat {
        /// The region's state.
        report: Box<RegionReport>,
        /// Told what to do once it is taken over.
        reply: Reply<Option<RegionCommand>>,
    },
    /// People want something done to a region. The command goes out at once, and again with the region's heartbeats.
    Admin {
        /// The region.
        region: RegionId,
        /// What.
        admin_request: Box<AdminRequest>,
        /// Told the operator that does it.
        reply: Reply<OperatorId>,
    },
    /// People want a region's operator to end.
    CancelOperator {
        /// The region.
        region: RegionId,
        /// Told when it has ended.
        reply: Reply<()>,
    },
    /// Something that may have to be written.
    Change(Change),
}

impl From<Change> for Request {
    fn from(change: Change) -> Self {
        Self::Change(change)
    }
}

/// A request that may have to be written before it is answered.
#[derive(Debug)]
pub enum Change {
    /// Give ids for stores, regions or peers.
    AllocateIds {
        /// How many, at most 100,000.
        count: u32,
        /// Told which.
        reply: Reply<IdBatch>,
    },
    /// A store registers, at each of its starts. Its id was allocated here; its labels replace the known ones, if it
    /// names any.
    PutStore {
        /// The store's description.
        store: Box<StoreDescription>,
        /// The kind that it has or asks for; open for any. An open cluster takes it, and a cluster of another kind
        /// refuses.
        kind: ClusterKind,
        /// Told the kind of the cluster, when the store is registered.
        reply: Reply<ClusterKind>,
    },
    /// An open cluster takes a kind (T21). Any other cluster keeps its own.
    DecideKind {
        /// Raw or txn; open only asks.
        wish: ClusterKind,
        /// Told the kind of the cluster afterwards.
        reply: Reply<ClusterKind>,
    },
    /// A store leaves for ever. One that holds regions is emptied first, and is gone when it is empty.
    RemoveStore {
        /// The store.
        store: StoreId,
        /// Told where it is in its life now.
        reply: Reply<StoreState>,
    },
    /// A store's disk is lost for good. The store is gone at once, so its address is free, and its peers are replaced
    /// as soon as other stores can take them. Refused for a store that reports, and while a region needs the store's
    /// vote.
    LoseStore {
        /// The store.
        store: StoreId,
        /// Told when it is gone.
        reply: Reply<()>,
    },
    /// A recovery has banned a store (U7). The store is gone at once, however few stores stay. In a transactional
    /// cluster the first ban of a store also ends all cursors and transactions (U12).
    BanStore {
        /// The store.
        store: StoreId,
        /// Told when it is gone, also if it was unknown or gone before.
        reply: Reply<()>,
    },
    /// A store that leaves looks empty: it is gone, if it still leaves and is empty when this is carried out.
    BuryStore {
        /// The store.
        store: StoreId,
        /// Told where it is in its life now.
        reply: Reply<StoreState>,
    },
    /// A store that leaves and is not gone yet stays.
    RestoreStore {
        /// The store.
        store: StoreId,
        /// Told when it stays.
        reply: Reply<()>,
    },
    /// A person lets a damaged store be rebuilt, although the coordinator would not begin that by itself (H5). The
    /// permit still needs its quorums.
    RebuildStore {
        /// The store.
        store: StoreId,
        /// Told when the order is durable.
        reply: Reply<()>,
    },
    /// The repair of a damaged store goes on, if that still fits when this is carried out.
    Repair {
        /// The store.
        store: StoreId,
        /// How.
        change: RepairChange,
        /// Told when it is durable.
        reply: Reply<()>,
    },
    /// Change how regions are placed. All of it is taken over, or nothing.
    Configure {
        /// Names and texts, as [`PlacementConfig::set`](placement::PlacementConfig::set) takes them.
        settings: Vec<(String, String)>,
        /// Told when it is in force.
        reply: Reply<()>,
    },
    /// A scheduler begins no operator for some time. This replaces an earlier pause of the scheduler.
    PauseScheduler {
        /// The scheduler.
        scheduler: Scheduler,
        /// For how long, from 1 ms to [`MAX_PAUSE`](crate::MAX_PAUSE); `None` until it is resumed.
        duration: Option<Duration>,
        /// Told when the pause is in force.
        reply: Reply<()>,
    },
    /// The pause of a scheduler ends, if it has one.
    ResumeScheduler {
        /// The scheduler.
        scheduler: Scheduler,
        /// Told when the scheduler may work.
        reply: Reply<()>,
    },
    /// A store gives its leaders away and gets none, as before maintenance. Refused if no other store could lead.
    EvictStore {
        /// The store.
        store: StoreId,
        /// Told when the eviction is in force. The leaders move afterwards.
        reply: Reply<()>,
    },
    /// The eviction of a store ends, if it has one.
    UnevictStore {
        /// The store.
        store: StoreId,
        /// Told when the store may lead.
        reply: Reply<()>,
    },
    /// Adds rules for key ranges, or replaces those with the same ids (B8). All of them are taken over, or none.
    SetRules {
        /// The rules.
        rules: Vec<Rule>,
        /// Told when they are in force.
        reply: Reply<()>,
    },
    /// The keys of a rule follow the `replication` settings again.
    RemoveRule {
        /// The rule's id.
        id: String,
        /// Told when the rule is gone.
        reply: Reply<()>,
    },
    /// A region is about to split.
    AskSplit {
        /// The region, as its leader knows it.
        region: Box<RegionDescriptor>,
        /// How many new regions it makes.
        count: u32,
        /// Told the ids of each.
        reply: Reply<Vec<NewRegionIds>>,
    },
    /// A fresh store joins with its disk and asks for its part of the layout; to be asked until it is there. The
    /// store writes its id and instance down before it asks, so that it can ask again after a crash.
    GetLayout {
        /// The store, registered before.
        store: StoreId,
        /// Its disk.
        instance: InstanceId,
        /// Told the regions, or to wait.
        reply: Reply<LayoutAnswer>,
    },
    /// A store's bootstrap is durable; it is about to serve (D14).
    ConfirmBootstrap {
        /// The store.
        store: StoreId,
        /// Its disk.
        instance: InstanceId,
        /// Told when it may serve.
        reply: Reply<()>,
    },
    /// Old versions before this timestamp may be collected. The transaction safe point comes along, and barriers may
    /// hold both back. A target behind the safe point changes nothing.
    AdvanceGcSafePoint {
        /// The timestamp; not in the future.
        target: Timestamp,
        /// Told the safe point.
        reply: Reply<Timestamp>,
    },
    /// No transaction that began before this timestamp may read; barriers may hold it back. A target behind the safe
    /// point changes nothing, and is an error in a raw cluster.
    AdvanceTxnSafePoint {
        /// The timestamp; not in the future.
        target: Timestamp,
        /// Told how far it came.
        reply: Reply<TxnAdvance>,
    },
    /// Sets the history point, or raises it (E15). Does nothing before the cluster has the level for it.
    AdvanceHistory {
        /// The timestamp.
        target: Timestamp,
        /// Told when that is durable.
        reply: Reply<()>,
    },
    /// A compare-and-swap of the cluster's role (M8).
    ChangeRole {
        /// The change.
        change: RoleChange,
        /// Told the role afterwards, also if the change had no effect.
        reply: Reply<ClusterRole>,
    },
    /// The next of two steps that raise the cluster to this program's level, for good (C17). All stores must be
    /// connected and know the level. For the second step they must have it on their disks.
    FinishUpgrade {
        /// Told when the level is durable.
        reply: Reply<()>,
    },
    /// Replaces an older policy (J5). Of two changes of one policy, only the first is newer.
    SetPolicy {
        /// The next policy, or a store's copy after a recovery.
        policy: PolicyRecord,
        /// Told whether it was newer, and is durable.
        reply: Reply<bool>,
    },
    /// Sets or moves a barrier. One behind the transaction safe point is set at that point, and holds it there.
    SetBarrier {
        /// Its name.
        name: Bytes,
        /// The timestamp that the safe points must not pass.
        at: Timestamp,
        /// For how long.
        ttl: Duration,
        /// Told the barrier as it was set.
        reply: Reply<Barrier>,
    },
    /// Removes a barrier.
    DeleteBarrier {
        /// Its name.
        name: Bytes,
        /// Told the barrier, if there was one.
        reply: Reply<Option<Barrier>>,
    },
    /// The older form of both: a service needs old versions from a timestamp on, for some time. One behind the
    /// transaction safe point is not taken: compare the answer.
    UpdateServiceSafePoint {
        /// The service.
        service: Bytes,
        /// For how long; `i64::MAX` for ever, zero or less to give up.
        ttl_seconds: i64,
        /// From which timestamp on.
        safe_point: Timestamp,
        /// Told who needs the oldest.
        reply: Reply<ServiceAnswer>,
    },
    /// The single coordinator gives its records to a new system region, and never serves again. All stores must be
    /// connected, and of a release that can host a coordinator. [`Effect::Sealed`](crate::Effect::Sealed) soon has the
    /// records.
    Seal {
        /// Told when the seal is durable.
        reply: Reply<()>,
    },
}

/// An answer on its way; delivered once. Dropped, it becomes [`CoordinatorError::Undetermined`].
pub struct Answer(Box<dyn FnOnce() + Send>);

impl Answer {
    pub(crate) fn new(deliver: impl FnOnce() + Send + 'static) -> Self {
        Self(Box::new(deliver))
    }

    /// Gives the answer.
    pub fn deliver(self) {
        (self.0)();
    }
}

impl std::fmt::Debug for Answer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Answer")
    }
}

/// What a reply is given.
struct Outcome<T>(Result<T, CoordinatorError>);

impl<T> Unanswered for Outcome<T> {
    fn unanswered() -> Self {
        Self(Err(CoordinatorError::Undetermined))
    }
}

/// Answers one request, exactly once: when it is dropped, as [`CoordinatorError::Undetermined`].
#[derive(Debug)]
pub struct Reply<T>(Responder<Outcome<T>>);

impl<T: Send + 'static> Reply<T> {
    /// A reply that hands the answer to `deliver`, which must be short and must not block.
    pub fn new(deliver: impl FnOnce(Result<T, CoordinatorError>) + Send + 'static) -> Self {
        Self(Responder::new(move |Outcome(outcome)| deliver(outcome)))
    }

    /// Pairs the reply with its outcome. Nothing is sent before [`Answer::deliver`].
    pub fn answer(self, outcome: Result<T, CoordinatorError>) -> Answer {
        Answer::new(move || self.0.respond(Outcome(outcome)))
    }

    /// Keeps the outcome back until its write has ended.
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
