//! The errors with which the coordinator refuses a request.

use placement::{ConfigError, PlacementError, ReportError, RuleError};
use types::codec::DecodeError;
use types::frozen_words::NOT_LEADER;
use types::{ClusterKind, ErrorCode, InstanceId, RegionId, RequestError, StoreId, Term, Timestamp};

use crate::contract::store_info::DISCONNECTED_AFTER;

/// Why the coordinator did not carry out a request.
///
/// All but [`Undetermined`](Self::Undetermined) and [`Failed`](Self::Failed) promise that nothing changed and nothing
/// will.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoordinatorError {
    /// The coordinator does not lead, or has not loaded its state yet. Clients recognise the words "not leader" in the
    /// text.
    #[error("{NOT_LEADER}: the coordinator does not lead or is still loading, try again or ask another one")]
    NotLeader,
    /// A queue is full.
    #[error("coordinator is busy: {queue} is full; try again later")]
    Busy {
        /// The name of the full queue.
        queue: &'static str,
    },
    /// The change was not written.
    #[error("the change was not written: {0}")]
    NotWritten(RequestError),
    /// The change may or may not have been written.
    #[error("outcome unknown: the coordinator stopped leading before the change was known to be written")]
    Undetermined,
    /// The coordinator's records cannot be read, or are out of date. This error is fatal.
    #[error(
        "the coordinator cannot go on: {cause}; use a newer build, or make it anew from its stores in an empty directory, by \
         --recover-from, and keep this directory until that serves"
    )]
    Failed {
        /// What is wrong.
        cause: String,
    },
    /// A setting is impossible.
    #[error("invalid coordinator configuration: {reason}")]
    Config {
        /// What is wrong, and what would be right.
        reason: String,
    },
    /// A batch of timestamps or ids has an impossible size.
    #[error("{count} {what} were asked for: ask for 1 to {limit}")]
    Count {
        /// What was asked for, such as "timestamps" or "ids".
        what: &'static str,
        /// How many were asked for.
        count: u32,
        /// The most that one request may ask for.
        limit: u32,
    },
    /// The timestamps or the ids are used up.
    #[error("no {what} are left: the cluster must be replaced")]
    Exhausted {
        /// Either "timestamps" or "ids".
        what: &'static str,
    },
    /// No store with this id has registered.
    #[error("invalid store ID {store}, not found: register it first")]
    StoreNotFound {
        /// The store.
        store: StoreId,
    },
    /// The store was removed; its id is never used again.
    #[error("store {store} was removed: move its data directory away, an empty one joins under a new id")]
    StoreTombstone {
        /// The store.
        store: StoreId,
    },
    /// An unsafe recovery, which follows the loss of a quorum, has gone on without the store, and has banned it for
    /// good (U11).
    #[error(
        "store {store} {}: keep its data if they may hold lost writes, and start an empty store",
        types::error::WAS_BANNED
    )]
    StoreBanned {
        /// The store.
        store: StoreId,
    },
    /// Another live store has this address.
    #[error(
        "address {address} belongs to store {holder}: if the disk of that store is lost, free the address with `raftyard ctl \
         store remove {holder} --lost`; otherwise start with its data directory, or use another address"
    )]
    DuplicateAddress {
        /// The address.
        address: String,
        /// The store with this address.
        holder: StoreId,
    },
    /// A new disk has come to the address of a store that still counts as connected (C8).
    #[error(
        "address {address} belongs to store {holder}, which has been silent for less than {} seconds: wait if that store has \
         lost its disk; otherwise start with its data directory, or use another address",
        DISCONNECTED_AFTER.as_secs()
    )]
    AddressInUse {
        /// The address.
        address: String,
        /// The store with this address.
        holder: StoreId,
    },
    /// The system region, which holds the coordinator's records, has no space for a new one (C1).
    #[error("the coordinator's records would have {bytes} bytes, and the limit is {limit}: remove rules or barriers")]
    RecordsFull {
        /// The size of all records, including the new one.
        bytes: usize,
        /// The largest allowed size of all records.
        limit: usize,
    },
    /// The coordinator cannot move from its own process into the stores now.
    #[error("the coordinator cannot move into the stores: {reason}")]
    CannotMoveIn {
        /// What is wrong, and what to do about it.
        reason: String,
    },
    /// The description of a store is wrong.
    #[error("store {store} cannot be registered: {reason}")]
    InvalidStore {
        /// The store.
        store: StoreId,
        /// What is wrong, and what would be right.
        reason: String,
    },
    /// The store is older than the cluster.
    #[error("store {store} runs version {version}, the cluster runs {cluster}: use a newer build")]
    IncompatibleVersion {
        /// The store.
        store: StoreId,
        /// The store's version.
        version: String,
        /// The oldest version in the cluster.
        cluster: String,
    },
    /// The store id belongs to another disk. A random instance id identifies each disk (D14).
    #[error(
        "store {store} has joined with instance {known}, this is instance {instance}: \
         a disk that was emptied must join under a new store id"
    )]
    InstanceMismatch {
        /// The store.
        store: StoreId,
        /// The instance id with which the store has joined.
        known: InstanceId,
        /// The instance id in this request.
        instance: InstanceId,
    },
    /// The store asks for its first regions although it has bootstrapped before. This means that its disk was emptied
    /// (D14).
    #[error("store {store} has bootstrapped before: a disk that was emptied must join under a new store id")]
    StoreBootstrapped {
        /// The store.
        store: StoreId,
    },
    /// Too few stores would be left for the replicas.
    #[error(
        "store {store} cannot leave: the cluster has {up} stores, and each region has {replicas} replicas; stores that are \
         unreachable or reserved for placement rules are not counted; add a store first, or, if its disk is lost, \
         use `raftyard ctl store remove {store} --lost`"
    )]
    TooFewStores {
        /// The store.
        store: StoreId,
        /// How many stores can hold replicas, including this one.
        up: usize,
        /// The number of replicas of each region.
        replicas: usize,
    },
    /// Too few stores would be left for the replicas that a placement rule asks for.
    #[error(
        "store {store} cannot leave: the cluster has {up} stores, and rule {rule:?} asks for {replicas} replicas; add a store \
         or change the rule first, or, if its disk is lost, use `raftyard ctl store remove {store} --lost`"
    )]
    TooFewStoresForRule {
        /// The store.
        store: StoreId,
        /// How many stores can hold replicas, including this one.
        up: usize,
        /// The rule's id.
        rule: String,
        /// The number of replicas of each region under the rule.
        replicas: usize,
    },
    /// No store would be left to lead regions.
    #[error(
        "store {store} is the last store that can lead: all others are evicted, leaving, exclusive or disconnected; unevict \
         or start another store first"
    )]
    NoStoreToLead {
        /// The store that was to be evicted or removed.
        store: StoreId,
    },
    /// No placement rule has this id.
    #[error("there is no rule {id:?}: `raftyard ctl rule show` lists the rules")]
    RuleNotFound {
        /// The id in the request.
        id: String,
    },
    /// A placement rule was refused.
    #[error(transparent)]
    Rule(#[from] RuleError),
    /// A person has declared a store lost, but the store has reported lately.
    #[error(
        "store {store} is not lost: it has been silent for less than {} seconds; stop it and wait, or drain it with `raftyard \
         ctl store remove {store}`",
        DISCONNECTED_AFTER.as_secs()
    )]
    StoreNotSilent {
        /// The store.
        store: StoreId,
    },
    /// A person has declared a store lost, but some regions have no quorum without it.
    #[error(
        "store {store} cannot be given up: {regions} regions, such as region {first}, have no quorum without it and might \
         never serve again; start their other stores first, and keep all data directories"
    )]
    StoreNeeded {
        /// The store.
        store: StoreId,
        /// How many regions need the store.
        regions: usize,
        /// The first of these regions in the order of the keys.
        first: RegionId,
    },
    /// A person has declared a store lost, but some regions have not reported, and may need the store.
    #[error(
        "store {store} cannot be given up yet: some regions have not reported, and may need it; try again when `raftyard ctl \
         region` shows a leader for all keys"
    )]
    RegionsUnheard {
        /// The store.
        store: StoreId,
    },
    /// The cluster has its first regions already.
    #[error("the cluster is bootstrapped already")]
    AlreadyBootstrapped,
    /// The cluster has no regions yet, because too few stores have joined.
    #[error("the cluster is not bootstrapped: {joined} of {expected} stores have joined")]
    NotBootstrapped {
        /// How many stores have joined.
        joined: usize,
        /// How many stores the coordinator waits for.
        expected: usize,
    },
    /// A store has tried to create the cluster's first region itself.
    #[error("this coordinator lays the cluster out itself, once {expected} stores have joined: ask it for the layout")]
    BootstrapByStore {
        /// How many stores the coordinator waits for.
        expected: usize,
    },
    /// A region heartbeat is older than what the coordinator knows.
    #[error(
        "report of region {region} is stale: {what} {reported} is behind {known} of region {holder}; \
         a newer leader has reported"
    )]
    StaleRegion {
        /// The region that was reported.
        region: RegionId,
        /// The region that is newer: the same one, or one that overlaps it.
        holder: RegionId,
        /// The name of the stale number: term, conf_ver or version.
        what: &'static str,
        /// The number in the heartbeat.
        reported: u64,
        /// The number that the coordinator knows.
        known: u64,
    },
    /// Two leaders of one term were reported.
    #[error("region {region} has two leaders in term {term}: one of the stores is damaged, stop both and check them")]
    TwoLeaders {
        /// The region.
        region: RegionId,
        /// The term.
        term: Term,
    },
    /// The description of a region is wrong.
    #[error("report of region {region} is invalid: {reason}")]
    InvalidRegion {
        /// The region.
        region: RegionId,
        /// What is wrong, and what would be right.
        reason: &'static str,
    },
    /// The known regions do not hold every key that was asked for.
    #[error("the known regions do not cover the whole of the key ranges: try again after the next heartbeats")]
    RangeNotCovered,
    /// The request is invalid, for example because of its key ranges or its size.
    #[error("invalid request: {reason}")]
    Invalid {
        /// What is wrong, and what would be right.
        reason: String,
    },
    /// A safe point would go back.
    #[error("safe point {target} is behind {current}: safe points only advance")]
    SafePointBehind {
        /// The requested safe point.
        target: Timestamp,
        /// The present safe point.
        current: Timestamp,
    },
    /// A safe point would lie in the future of the TSO, and so would abort all new transactions (T18).
    #[error("safe point {target} lies in the future, the present is {present}: give a timestamp of this coordinator")]
    SafePointAhead {
        /// The requested safe point.
        target: Timestamp,
        /// The present timestamp.
        present: Timestamp,
    },
    /// A store or a region border does not fit the cluster's kind, which is raw or transactional (T21).
    #[error("the cluster is of kind {kind}; {reason}")]
    WrongKind {
        /// The cluster's kind.
        kind: ClusterKind,
        /// What does not fit, and what would be right.
        reason: String,
    },
    /// A setting was refused.
    #[error(transparent)]
    Setting(#[from] ConfigError),
    /// No region may split, because scheduling is halted.
    #[error("regions do not split while schedule.halt-scheduling is set: clear it")]
    SplitHalted,
    /// An operator was refused.
    #[error(transparent)]
    Placement(#[from] PlacementError),
}

impl CoordinatorError {
    /// Converts the error with which the table of regions has refused a report or descriptor of `region`.
    pub(crate) fn of_report(region: RegionId, error: ReportError) -> Self {
        match error {
            ReportError::Invalid(reason) => Self::InvalidRegion { region, reason },
            ReportError::Stale { holder, what, reported, known } => {
                Self::StaleRegion { region, holder, what, reported, known }
            }
            ReportError::TwoLeaders(term) => Self::TwoLeaders { region, term },
        }
    }

    /// Returns the error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::NotLeader => "RY-COORDINATOR-001",
            Self::Busy { .. } => "RY-COORDINATOR-002",
            Self::NotWritten(_) => "RY-COORDINATOR-003",
            Self::Undetermined => "RY-COORDINATOR-004",
            Self::Failed { .. } => "RY-COORDINATOR-005",
            Self::Config { .. } => "RY-COORDINATOR-006",
            Self::Count { .. } => "RY-COORDINATOR-007",
            Self::Exhausted { .. } => "RY-COORDINATOR-008",
            Self::StoreNotFound { .. } => "RY-COORDINATOR-009",
            Self::StoreTombstone { .. } => "RY-COORDINATOR-010",
            Self::StoreBanned { .. } => "RY-COORDINATOR-041",
            Self::DuplicateAddress { .. } => "RY-COORDINATOR-011",
            Self::InvalidStore { .. } => "RY-COORDINATOR-012",
            Self::IncompatibleVersion { .. } => "RY-COORDINATOR-013",
            Self::InstanceMismatch { .. } => "RY-COORDINATOR-014",
            Self::StoreBootstrapped { .. } => "RY-COORDINATOR-015",
            Self::AlreadyBootstrapped => "RY-COORDINATOR-017",
            Self::NotBootstrapped { .. } => "RY-COORDINATOR-018",
            Self::BootstrapByStore { .. } => "RY-COORDINATOR-019",
            Self::StaleRegion { .. } => "RY-COORDINATOR-020",
            Self::TwoLeaders { .. } => "RY-COORDINATOR-021",
            Self::InvalidRegion { .. } => "RY-COORDINATOR-022",
            Self::RangeNotCovered => "RY-COORDINATOR-023",
            Self::Invalid { .. } => "RY-COORDINATOR-024",
            Self::SafePointBehind { .. } => "RY-COORDINATOR-025",
            Self::TooFewStores { .. } => "RY-COORDINATOR-026",
            Self::Setting(_) => "RY-COORDINATOR-027",
            Self::SplitHalted => "RY-COORDINATOR-028",
            Self::StoreNotSilent { .. } => "RY-COORDINATOR-029",
            Self::StoreNeeded { .. } => "RY-COORDINATOR-030",
            Self::RegionsUnheard { .. } => "RY-COORDINATOR-031",
            Self::NoStoreToLead { .. } => "RY-COORDINATOR-032",
            Self::RuleNotFound { .. } => "RY-COORDINATOR-033",
            Self::Rule(_) => "RY-COORDINATOR-034",
            Self::TooFewStoresForRule { .. } => "RY-COORDINATOR-035",
            Self::WrongKind { .. } => "RY-COORDINATOR-036",
            Self::SafePointAhead { .. } => "RY-COORDINATOR-037",
            Self::AddressInUse { .. } => "RY-COORDINATOR-038",
            Self::RecordsFull { .. } => "RY-COORDINATOR-039",
            Self::CannotMoveIn { .. } => "RY-COORDINATOR-040",
            Self::Placement(error) => return error.code(),
        })
    }

    /// Returns whether the same request may succeed when it is sent again later.
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::NotLeader
            | Self::Busy { .. }
            | Self::NotWritten(_)
            | Self::NotBootstrapped { .. }
            | Self::AddressInUse { .. } => true,
            Self::Placement(error) => error.is_retryable(),
            _ => false,
        }
    }
}

impl From<DecodeError> for CoordinatorError {
    fn from(error: DecodeError) -> Self {
        Self::Failed { cause: error.to_string() }
    }
}

impl From<RequestError> for CoordinatorError {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Undetermined { .. } => Self::Undetermined,
            RequestError::NotLeader { .. } | RequestError::StaleCommand { .. } => Self::NotLeader,
            other => Self::NotWritten(other),
        }
    }
}
