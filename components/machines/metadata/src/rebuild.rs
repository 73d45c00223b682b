//! Makes a new coordinator from what the stores know, after the coordinator's disk was lost.
//!
//! The result is the same kind of records as every coordinator has. The new coordinator loads them, and heartbeats
//! report the regions. Data that the stores do not have are lost: barriers (service GC safe points), changed settings,
//! pauses of schedulers, evictions of leaders, and placement rules. The number of replicas is the one that most regions
//! have. But these regions may have been under a lost rule with fewer replicas. So if any region has more voters, the
//! new coordinator begins with `schedule.halt-scheduling`, and removes none of them.
//!
//! An id that is given twice destroys data. So the new ids begin above every id that the lost coordinator can have
//! given. A coordinator gives ids and timestamps only up to durable *bounds*, and ids come in *blocks* of a million.
//! - Each store has the last bounds on disk that it was told. The last given ids are at most one block above the bound
//!   of any store that was connected at that time (see `allocate::ids`). So the new ids begin two blocks above the
//!   largest bound.
//! - A store of an earlier release has no bound, and the bound of a store that does not answer is unknown. In these
//!   cases the new ids begin a thousand blocks above the largest id that any store has seen or was told.
//!
//! New timestamps begin above the clock, above the time at which most stores started, and above every known bound, with
//! a margin that is longer than the interval between two heartbeats.
//!
//! The cluster's kind (raw or transactional) is the one that any store has learned. Unless the cluster is raw, the
//! transaction safe point begins at the new timestamps: a lost store may have run GC further than any other store knows
//! (T18).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use engine::HeartbeatAnswer;
use placement::{Members, RegionTable};
use types::range::HexKey;
use types::{
    Bounds, ClusterId, ClusterKind, ErrorCode, InstanceId, RegionDescriptor, RegionEpoch, RegionId, SafePoints,
    StoreId, Timestamp,
};

use crate::allocate::ids::{LAST_BOUND, blocks_behind};
use crate::allocate::timestamp::{believed, bound_behind};
use crate::contract::config::MAX_INITIAL_REGIONS;
use crate::contract::store_info::{StoreDescription, StoreRecord};
use crate::records::record::{ClusterRecord, RawRecord, Record};

/// The number of blocks that the new ids skip, if every store reports the last bound that it was told.
const BLOCKS_BEHIND_TOLD: u64 = 2;

/// The number of blocks that the new ids skip, if the bound of some store is unknown.
const BLOCKS_BEHIND_MET: u64 = 1000;

/// How far the new timestamps begin ahead of the clock and of every known bound, in milliseconds.
const TIMESTAMPS_AHEAD_MS: u64 = 60_000;

/// A clock that is more than this behind a known timestamp counts as never set.
const UNSET_CLOCK_MS: u64 = 24 * 3_600_000;

/// Returns the latest time that a majority of the clocks have reached, or 0 without a clock. `known_ms` is a bound of
/// earlier timestamps. Clocks far behind that bound are ignored, unless they are the majority.
pub fn agreed_time_ms(clocks_ms: impl Iterator<Item = u64>, known_ms: u64) -> u64 {
    let mut times: Vec<u64> = clocks_ms.collect();
    times.sort_unstable();
    let unset = times.partition_point(|time| *time < known_ms.saturating_sub(UNSET_CLOCK_MS));
    // If most clocks look unset, they may be right, and the timestamps may be ahead. Then all clocks count.
    let times = if 2 * unset > times.len() { &times[..] } else { &times[unset..] };
    times.get(times.len().saturating_sub(1) / 2).copied().unwrap_or(0)
}

/// Returns the bound at which timestamps continue after the loss of a coordinator: well above the bound `known_ms`, and
/// above the wall clock.
pub fn timestamp_bound_after_loss(known_ms: u64, unix_ms: u64) -> u64 {
    bound_behind(known_ms.max(believed(unix_ms)), TIMESTAMPS_AHEAD_MS)
}

/// Returns the records of the identity, the bounds and the safe points for a coordinator that follows a lost one.
/// `safe_points` are those of the lost coordinator, if they are known.
pub fn records_after_loss(cluster: ClusterRecord, bounds: Bounds, mut safe_points: Option<SafePoints>) -> Vec<Record> {
    if cluster.kind != ClusterKind::Raw {
        // A lost store may have run GC beyond any recorded safe point, so no earlier transaction may continue (T18).
        safe_points = Some(safe_points.unwrap_or_default().after_loss(Timestamp::from_parts(bounds.timestamps_ms, 0)));
    }
    let records = [Record::Cluster(cluster), Record::TimestampBound(bounds.timestamps_ms), Record::IdBound(bounds.ids)];
    records.into_iter().chain(safe_points.map(Record::SafePoints)).collect()
}

/// What one store reports for the rebuild of the coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreSurvey {
    /// The cluster that the store belongs to.
    pub cluster: ClusterId,
    /// The kind of that cluster, as far as the store knows.
    pub kind: ClusterKind,
    /// The store's description, as in its registration.
    pub description: StoreDescription,
    /// The random id that identifies the store's disk. `None` for a release that does not report it.
    pub instance: Option<InstanceId>,
    /// The last heartbeat answer that the store got from the lost coordinator, if that is known.
    pub told: Option<HeartbeatAnswer>,
    /// The largest id of a store, a region or a peer that the store has ever seen.
    pub largest_id: u64,
    /// The regions that have a peer on the store.
    pub regions: Vec<RegionDescriptor>,
    /// The other stores, as the lost coordinator described them to this store. Stores that an unsafe recovery has
    /// banned have the instance `InstanceId::BANNED`.
    pub others: Vec<StoreDescription>,
}

/// The records of a rebuilt coordinator, with a summary for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebuilt {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// All records for the coordinator's region.
    pub records: Vec<RawRecord>,
    /// Which stores were found, and which were not.
    pub roll: Roll,
    /// The bounds above which ids and timestamps continue.
    pub bounds: Bounds,
    /// Whether the records set `schedule.halt-scheduling`, because some regions have more voters than most.
    pub is_halted: bool,
}

/// The stores of a cluster that answered, and those that did not. Each map gives the address by the store's id. The
/// address is empty if no store knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roll {
    /// The stores that answered.
    pub found: BTreeMap<StoreId, String>,
    /// The stores that did not answer, although the regions of the other stores have peers there.
    pub missing: BTreeMap<StoreId, String>,
}

impl fmt::Display for Roll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |stores: &BTreeMap<StoreId, String>| {
            let shown =
                |address: &str| if address.is_empty() { "address unknown".to_owned() } else { address.to_owned() };
            let stores = stores.iter().map(|(store, address)| format!("{store} ({})", shown(address)));
            Some(stores.collect::<Vec<_>>().join(", ")).filter(|list| !list.is_empty()).unwrap_or("none".to_owned())
        };
        write!(f, "found stores: {}; missing stores: {}", list(&self.found), list(&self.missing))
    }
}

/// Why no coordinator can be made of what the stores say.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RebuildError {
    /// No store that answered holds a region.
    #[error("no store that answered holds a region: give the addresses of the cluster's stores")]
    Nothing,
    /// The stores belong to different clusters.
    #[error(
        "the store at {address} is of cluster {cluster}, the one at {other_address} of cluster {other}: \
         give the addresses of one cluster's stores"
    )]
    OtherCluster {
        /// The address of one store.
        address: String,
        /// That store's cluster.
        cluster: ClusterId,
        /// The address of another store.
        other_address: String,
        /// The other store's cluster.
        other: ClusterId,
    },
    /// The stores are of different kinds.
    #[error(
        "the store at {address} is of kind {kind}, the one at {other_address} of kind {other}: end the one that does not \
         belong to the cluster, for good"
    )]
    TwoKinds {
        /// The address of one store.
        address: String,
        /// That store's kind.
        kind: String,
        /// The address of another store.
        other_address: String,
        /// The other store's kind.
        other: String,
    },
    /// Two stores have the same id.
    #[error(
        "two stores say that they are store {store}, at {address} and at {other_address}: end the one that runs on a copy \
         of the other's directory, for good"
    )]
    TwoDisks {
        /// The id.
        store: StoreId,
        /// The address of one store.
        address: String,
        /// The address of the other store.
        other_address: String,
    },
    /// Too many stores are missing.
    #[error(
        "too little of the cluster was found to know what was given away: {roll}; {lack}. Start the missing stores and give \
         their addresses, or, when they are lost for good, add --recover-incomplete"
    )]
    Incomplete {
        /// Which stores were found, and which were not.
        roll: Roll,
        /// A text that says which regions or keys are not known without the missing stores.
        lack: String,
    },
}

impl RebuildError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::Nothing => "RY-RECOVERY-001",
            Self::OtherCluster { .. } => "RY-RECOVERY-002",
            Self::TwoDisks { .. } => "RY-RECOVERY-003",
            Self::Incomplete { .. } => "RY-RECOVERY-004",
            Self::TwoKinds { .. } => "RY-RECOVERY-005",
        })
    }
}

/// Makes a coordinator's records from the stores' reports. `unix_ms` is the present time of the wall clock.
///
/// Some stores may be missing, if a majority of each region's replicas was found. With `incomplete`, any number may be
/// missing.
///
/// `own_address` is where clients reach the new coordinator. It replaces the unknown addresses of missing stores.
/// Clients give up on a region whose store has no address, and they would try to resolve an invented name again and
/// again.
///
/// # Errors
/// See [`RebuildError`].
pub fn rebuild(
    surveys: Vec<StoreSurvey>,
    own_address: &str,
    unix_ms: u64,
    incomplete: bool,
) -> Result<Rebuilt, RebuildError> {
    let mut surveys = by_store(surveys)?;
    let others = surveys.values().flat_map(|survey| &survey.others);
    let banned: BTreeSet<StoreId> =
        others.filter(|other| other.instance == Some(InstanceId::BANNED)).map(|other| other.id).collect();
    surveys.retain(|store, _| !banned.contains(store));
    let regions = newest(surveys.values().flat_map(|survey| &survey.regions));
    if regions.counts().known == 0 {
        return Err(RebuildError::Nothing);
    }
    let first = surveys.values().next().ok_or(RebuildError::Nothing)?;
    let cluster = first.cluster;
    let kind = kind(&surveys)?;
    let mut missing = missing(&surveys, &regions);
    let address = |description: &StoreDescription| (description.id, description.address.clone());
    let roll = Roll {
        found: surveys.values().map(|survey| address(&survey.description)).collect(),
        missing: missing.iter().map(address).collect(),
    };
    if !incomplete && let Some(lack) = lack(&roll, &regions) {
        return Err(RebuildError::Incomplete { roll, lack });
    }
    let bounds = bounds(&surveys, missing.is_empty(), unix_ms);
    let found = surveys.into_values().map(|survey| StoreRecord {
        state: survey.told.unwrap_or_default().state,
        instance: survey.instance,
        description: survey.description,
        bootstrapped: true,
    });
    missing.retain(|store| !banned.contains(&store.id));
    let banned = banned.into_iter().map(|id| StoreRecord::unknown(id).banned());
    for unknown in missing.iter_mut().filter(|store| store.address.is_empty()) {
        own_address.clone_into(&mut unknown.address);
    }
    // Missing stores count as bootstrapped too, so that an emptied disk cannot bootstrap under one of their ids.
    let missing = missing.into_iter().map(|description| StoreRecord {
        description,
        bootstrapped: true,
        ..StoreRecord::default()
    });
    let layout = layout(&regions);
    let replicas = replicas(&regions);
    let is_halted = regions.regions().any(|info| voters(info.descriptor()) > replicas);
    let mut records =
        records_after_loss(ClusterRecord { id: cluster, replicas, created_unix_ms: unix_ms, kind }, bounds, None);
    records.push(Record::Layout { members: BTreeMap::new(), regions: layout.len() as u32 });
    records.extend(is_halted.then(|| Record::Setting("schedule.halt-scheduling".to_owned(), "true".to_owned())));
    records.extend(found.chain(missing).chain(banned).map(Record::Store));
    records.extend(layout.into_iter().map(Record::LayoutRegion));
    let records = records.iter().map(Record::raw).collect();
    Ok(Rebuilt { cluster, records, roll, bounds, is_halted })
}

/// Indexes the reports by store id. A store that was asked at two addresses gives the same report twice, which is no
/// error.
fn by_store(surveys: Vec<StoreSurvey>) -> Result<BTreeMap<StoreId, StoreSurvey>, RebuildError> {
    let mut stores: BTreeMap<StoreId, StoreSurvey> = BTreeMap::new();
    for survey in surveys {
        let address = survey.description.address.clone();
        if let Some(other) = stores.values().next().filter(|other| other.cluster != survey.cluster) {
            let other_address = other.description.address.clone();
            let other = other.cluster;
            return Err(RebuildError::OtherCluster { address, cluster: survey.cluster, other_address, other });
        }
        let store = survey.description.id;
        if let Some(known) = stores.get(&store) {
            let other_address = known.description.address.clone();
            if known.instance != survey.instance || other_address != address {
                return Err(RebuildError::TwoDisks { store, address, other_address });
            }
        }
        stores.insert(store, survey);
    }
    Ok(stores)
}

/// Returns the kind that the stores have learned, or `Open` if no store has learned one.
fn kind(surveys: &BTreeMap<StoreId, StoreSurvey>) -> Result<ClusterKind, RebuildError> {
    let mut decided = surveys.values().filter(|survey| survey.kind != ClusterKind::Open);
    let Some(first) = decided.next() else { return Ok(ClusterKind::Open) };
    match decided.find(|other| other.kind != first.kind) {
        Some(other) => Err(RebuildError::TwoKinds {
            address: first.description.address.clone(),
            kind: first.kind.to_string(),
            other_address: other.description.address.clone(),
            other: other.kind.to_string(),
        }),
        None => Ok(first.kind),
    }
}

/// Builds a table of regions from the newest descriptor of each region.
fn newest<'a>(regions: impl Iterator<Item = &'a RegionDescriptor>) -> RegionTable {
    let age = |region: &RegionDescriptor| (region.epoch.version, region.epoch.conf_ver);
    let mut newest: BTreeMap<RegionId, &RegionDescriptor> = BTreeMap::new();
    for region in regions {
        let known = newest.entry(region.id).or_insert(region);
        if age(region) > age(known) {
            *known = region;
        }
    }
    let mut newest: Vec<&RegionDescriptor> = newest.into_values().collect();
    newest.sort_by_key(|region| (Reverse(age(region)), region.id));
    let mut table = RegionTable::default();
    for region in newest {
        // Skip a descriptor that overlaps a newer one. It comes from a replica that has not applied a split yet.
        if table.overlapping(&region.range).next().is_none() {
            table.seed(region.clone());
        }
    }
    table
}

/// Returns the stores that have peers of the regions but did not answer, as the other stores describe them. The address
/// is empty if no other store knows it.
fn missing(surveys: &BTreeMap<StoreId, StoreSurvey>, regions: &RegionTable) -> Vec<StoreDescription> {
    let named = regions.regions().flat_map(|info| info.descriptor().peers.iter().map(|peer| peer.store_id));
    let missing: BTreeSet<StoreId> = named.filter(|store| !surveys.contains_key(store)).collect();
    let describe = |store: StoreId| {
        let told = surveys.values().flat_map(|survey| &survey.others).filter(|other| other.id == store);
        let newest = told.max_by_key(|other| other.start_timestamp).cloned();
        newest.unwrap_or_else(|| StoreDescription {
            id: store,
            version: surveys.values().next().map(|found| found.description.version.clone()).unwrap_or_default(),
            ..StoreDescription::default()
        })
    };
    missing.into_iter().map(describe).collect()
}

/// Returns a text that says what is unknown because stores are missing. Returns `None` if each key has a region, and a
/// majority of each region's replicas was found.
fn lack(roll: &Roll, regions: &RegionTable) -> Option<String> {
    let is_found = |store: StoreId| roll.found.contains_key(&store);
    let is_lost = |region: &RegionDescriptor| !Members::of(region).has_quorum(|peer| is_found(peer.store_id));
    let lost: Vec<RegionId> =
        regions.regions().filter(|info| is_lost(info.descriptor())).map(|info| info.descriptor().id).collect();
    if let Some(first) = lost.first() {
        return Some(format!("they hold no majority of {} regions, such as region {first}", lost.len()));
    }
    let mut covered = Some(Bytes::new());
    for info in regions.regions() {
        let range = &info.descriptor().range;
        let from = covered.filter(|covered| *covered == range.start);
        if from.is_none() {
            return Some(format!("no region was found right before key {}", HexKey(&range.start)));
        }
        covered = Some(range.end.clone()).filter(|end| !end.is_empty());
    }
    covered.map(|covered| format!("no region was found from key {} on", HexKey(&covered)))
}

fn bounds(surveys: &BTreeMap<StoreId, StoreSurvey>, is_complete: bool, unix_ms: u64) -> Bounds {
    let told = surveys.values().filter_map(|survey| survey.told).map(|told| told.bounds);
    let told = told.fold(Bounds::default(), Bounds::max);
    let met = surveys.values().map(|survey| survey.largest_id).max().unwrap_or(0);
    let all_told = is_complete && surveys.values().all(|survey| survey.told.is_some());
    let blocks = if all_told { BLOCKS_BEHIND_TOLD } else { BLOCKS_BEHIND_MET };
    // Use the stores' start times too. This machine's clock may be behind, and a store that has restarted may have
    // missed all later bounds.
    let starts = surveys.values().map(|survey| u64::try_from(survey.description.start_timestamp).unwrap_or(0));
    // `agreed_time_ms` ignores times that lie far before `known_ms`, as those of clocks that were never set. But a
    // store may really have started long ago. So pass 0 as `known_ms`, and each start counts.
    let started_ms = agreed_time_ms(starts.map(|seconds| seconds.saturating_mul(1000)), 0);
    Bounds {
        ids: blocks_behind(told.ids.max(met), blocks).min(LAST_BOUND),
        timestamps_ms: timestamp_bound_after_loss(told.timestamps_ms.max(believed(started_ms)), unix_ms),
    }
}

/// Returns the number of voters that most regions have.
fn replicas(regions: &RegionTable) -> u32 {
    let mut counts = BTreeMap::new();
    for info in regions.regions() {
        *counts.entry(voters(info.descriptor()).max(1)).or_insert(0) += 1;
    }
    counts.into_iter().max_by_key(|(_, regions): &(u32, u32)| *regions).map_or(1, |(voters, _)| voters)
}

/// Returns how many voters a region has once its change of members is over.
pub fn voters(region: &RegionDescriptor) -> u32 {
    region.peers.iter().filter(|peer| peer.role.votes_afterwards()).count() as u32
}

/// Returns the regions that route clients until the leaders send heartbeats. They have the same form as a cluster's
/// *layout* (its first regions): together they have every key, and any heartbeat is newer. The layout names no member,
/// so no store ever bootstraps a part of it.
fn layout(regions: &RegionTable) -> Vec<RegionDescriptor> {
    let every = regions.counts().known.div_ceil(MAX_INITIAL_REGIONS).max(1);
    let mut layout: Vec<RegionDescriptor> =
        regions.regions().step_by(every).map(|info| info.descriptor().clone()).collect();
    let mut end = Bytes::new();
    for region in layout.iter_mut().rev() {
        region.epoch = RegionEpoch::INITIAL;
        region.range.end = std::mem::replace(&mut end, region.range.start.clone());
    }
    if let Some(first) = layout.first_mut() {
        first.range.start = Bytes::new();
    }
    layout
}
