//! The durable part of the coordinator's state, as it is in memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use placement::config::SETTINGS;
use placement::{Placement, PlacementConfig};
use types::{ClusterKind, InstanceId, Instant, RegionDescriptor, SafePoints, StoreId, StoreState, Term, Timestamp};

use crate::contract::config::CoordinatorConfig;
use crate::contract::error::CoordinatorError;
use crate::contract::pause::RunningPause;
use crate::contract::policy::PolicyRecord;
use crate::contract::repair::{RebuildRecord, RebuildStage};
use crate::contract::safe_point::Barrier;
use crate::contract::store_info::StoreRecord;
use crate::contract::version::Version;
use crate::records::layout::Layout;
use crate::records::record::{ClusterRecord, Level, RawRecord, Record};
use crate::records::scheduling::Scheduling;

/// Space for the records of which there are only a few: cluster, claim, bounds, empty layout, safe points and pauses.
const FIXED_RECORDS_BYTES: usize = 1 << 10;

/// Everything durable. Cheap to clone: an update works on a copy, which takes the original's place once it is
/// written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) cluster: ClusterRecord,
    pub(crate) level: Level,
    pub(crate) policy: PolicyRecord,
    pub(crate) timestamp_bound_ms: u64,
    pub(crate) id_bound: u64,
    pub(crate) stores: BTreeMap<StoreId, Arc<StoreRecord>>,
    pub(crate) layout: Option<Arc<Layout>>,
    pub(crate) safe_points: SafePoints,
    /// By name, expired ones included. Shared, because each write copies the state.
    pub(crate) barriers: Arc<BTreeMap<Bytes, Barrier>>,
    /// Settings of placement that people changed, by name.
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) scheduling: Scheduling,
    /// By the damaged store.
    pub(crate) rebuilds: BTreeMap<StoreId, RebuildRecord>,
    /// See [`Record::Founding`].
    pub(crate) is_founding: bool,
    /// See [`Record::Sealed`].
    pub(crate) sealed: Option<RegionDescriptor>,
}

/// What the region held when it was loaded.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    /// The last claim.
    pub(crate) claim: Option<Term>,
    /// The state; `None` when the cluster is fresh.
    pub(crate) meta: Option<Meta>,
}

impl Meta {
    /// The size of the records in a system region, or a little more (C1).
    pub(crate) fn record_bytes(&self) -> usize {
        let stores = self.stores.values().map(|store| Record::Store((**store).clone()));
        let settings = self.settings.iter().map(|(name, value)| Record::Setting(name.clone(), value.clone()));
        let evictions = self.scheduling.evicted.iter().copied().map(Record::Eviction);
        let rules = self.scheduling.rules.values().cloned().map(Record::Rule);
        let rebuilds = self.rebuilds.values().cloned().map(Record::Rebuild);
        let others: usize =
            stores.chain(settings).chain(evictions).chain(rules).chain(rebuilds).map(|record| record.bytes()).sum();
        // Barriers may be many, so they are not encoded. Each has its name in key and value.
        let nameless = Record::Barrier(Bytes::new(), Barrier { at: Timestamp::ZERO, expires_unix_ms: 0 }).bytes();
        let barriers: usize = self.barriers.keys().map(|name| nameless + 2 * name.len()).sum();
        FIXED_RECORDS_BYTES + others + barriers + self.policy.bytes.len()
    }

    /// A store that was not removed.
    ///
    /// # Errors
    /// `StoreNotFound` or `StoreTombstone`.
    pub(crate) fn live_store(&self, store: StoreId) -> Result<&Arc<StoreRecord>, CoordinatorError> {
        let record = self.stores.get(&store).ok_or(CoordinatorError::StoreNotFound { store })?;
        if record.is_live() { Ok(record) } else { Err(CoordinatorError::StoreTombstone { store }) }
    }

    /// Stores that were not removed, by id.
    pub(crate) fn live_stores(&self) -> impl Iterator<Item = &Arc<StoreRecord>> {
        self.stores.values().filter(|record| record.is_live())
    }

    /// Checks that the other stores can take the replicas and the leaders of a store that is up.
    pub(crate) fn check_others_suffice(
        &self,
        placement: &Placement,
        now: Instant,
        store: StoreId,
    ) -> Result<(), CoordinatorError> {
        let cluster = placement.cluster();
        let is_exclusive = cluster.store(store).is_some_and(|known| known.is_exclusive());
        // Only a rule with constraints puts replicas on exclusive stores.
        let places = |has_constraints: bool| {
            let others = self.others_up(store).filter_map(|other| cluster.store(other));
            let others = others.filter(|other| is_exclusive || has_constraints || !other.is_exclusive());
            1 + others.filter(|other| other.is_connected(now)).count()
        };
        let replicas = placement.config().max_replicas;
        if places(false) <= replicas {
            return Err(CoordinatorError::TooFewStores { store, up: places(false), replicas });
        }
        for rule in self.scheduling.rules.values() {
            let up = places(!rule.constraints.is_empty());
            if up <= rule.replicas {
                let (rule, replicas) = (rule.id.clone(), rule.replicas);
                return Err(CoordinatorError::TooFewStoresForRule { store, up, rule, replicas });
            }
        }
        if self.others_up(store).all(|other| self.scheduling.evicted.contains(&other)) {
            return Err(CoordinatorError::NoStoreToLead { store });
        }
        Ok(())
    }

    /// The other stores that were not told to leave.
    pub(crate) fn others_up(&self, store: StoreId) -> impl Iterator<Item = StoreId> {
        let up = self.live_stores().filter(|record| record.state == StoreState::Up);
        up.map(|record| record.description.id).filter(move |other| *other != store)
    }

    /// The rebuild that has the cluster's permit (H5).
    pub(crate) fn permit(&self) -> Option<&RebuildRecord> {
        self.rebuilds.values().find(|rebuild| rebuild.stage == RebuildStage::Permitted)
    }

    /// Whether a store has the permit.
    pub(crate) fn is_permitted(&self, store: StoreId) -> bool {
        self.rebuilds.get(&store).is_some_and(|rebuild| rebuild.stage == RebuildStage::Permitted)
    }

    /// The rebuild that has made a store.
    pub(crate) fn origin_of(&self, store: StoreId) -> Option<&RebuildRecord> {
        self.rebuilds.values().find(|rebuild| rebuild.successor == Some(store))
    }

    /// Whether a recovery has banned any store (U11).
    pub(crate) fn has_bans(&self) -> bool {
        self.stores.values().any(|record| record.is_banned())
    }

    /// The disks that have asked for the layout.
    pub(crate) fn joined(&self) -> BTreeMap<StoreId, InstanceId> {
        self.live_stores().filter_map(|record| Some((record.description.id, record.instance?))).collect()
    }

    /// How many disks must have asked before the layout is made: the configuration may have changed since the number of
    /// replicas was written down.
    pub(crate) fn expected_stores(&self, config: &CoordinatorConfig) -> usize {
        config.expected_stores.max(self.cluster.replicas as usize)
    }

    /// Refuses a request that needs a layout, while there is none.
    pub(crate) fn check_bootstrapped(&self, config: &CoordinatorConfig) -> Result<(), CoordinatorError> {
        if self.layout.is_some() {
            return Ok(());
        }
        Err(CoordinatorError::NotBootstrapped { joined: self.joined().len(), expected: self.expected_stores(config) })
    }

    /// How regions are placed: as configured, but with the replicas that the cluster was made with, and with what
    /// people changed since.
    ///
    /// # Errors
    /// `Failed` when a change was written by a build that knows more.
    pub(crate) fn placement(&self, config: &CoordinatorConfig) -> Result<PlacementConfig, CoordinatorError> {
        let mut placement =
            PlacementConfig { max_replicas: self.cluster.replicas as usize, ..config.placement.clone() };
        // In the order of the list: a level of isolation comes after the labels.
        for name in SETTINGS {
            if let Some(value) = self.settings.get(name) {
                placement.set(name, value).map_err(|error| CoordinatorError::Failed { cause: error.to_string() })?;
            }
        }
        match self.settings.keys().find(|name| !SETTINGS.contains(&name.as_str())) {
            Some(name) => Err(CoordinatorError::Failed { cause: format!("it holds an unknown setting {name:?}") }),
            None => Ok(placement),
        }
    }

    /// The time by which barriers expire. By a wall clock that is set back, a store's barrier would stop all collection
    /// for as long. So only raw clusters, whose safe points need not be timestamps, go by the wall clock.
    pub(crate) fn barrier_time_ms(&self, unix_ms: u64, present: Timestamp) -> u64 {
        if self.cluster.kind == ClusterKind::Raw { unix_ms } else { present.physical_ms() }
    }

    /// The barriers that have not expired, by name.
    pub(crate) fn live_barriers(&self, unix_ms: u64) -> impl Iterator<Item = (&Bytes, &Barrier)> {
        self.barriers.iter().filter(move |(_, barrier)| !barrier.is_expired(unix_ms))
    }

    /// The one of them with the smallest timestamp.
    pub(crate) fn oldest_barrier(&self, unix_ms: u64) -> Option<(&Bytes, &Barrier)> {
        self.live_barriers(unix_ms).min_by_key(|(_, barrier)| barrier.at)
    }

    /// The oldest version that a store of the cluster runs.
    pub(crate) fn version(&self) -> Option<Version> {
        self.live_stores().filter_map(|record| record.description.version.parse().ok()).min()
    }
}

/// Reads everything that the region holds. Pauses go on from `now`.
///
/// # Errors
/// `Failed` when a record is damaged or unknown, or records contradict each other.
pub(crate) fn load(records: &[RawRecord], now: Instant) -> Result<Loaded, CoordinatorError> {
    let mut loaded = Loaded::default();
    let mut cluster = None;
    let mut meta = Meta::default();
    let mut layout_head = None;
    let mut layout_regions = Vec::new();
    for (key, value) in records {
        match Record::decode(key, value)? {
            Record::Cluster(record) => cluster = Some(record),
            Record::Claim(term) => loaded.claim = Some(term),
            Record::TimestampBound(bound) => meta.timestamp_bound_ms = bound,
            Record::IdBound(bound) => meta.id_bound = bound,
            Record::Store(store) => drop(meta.stores.insert(store.description.id, Arc::new(store))),
            Record::Layout { members, regions } => layout_head = Some((members, regions)),
            Record::LayoutRegion(region) => layout_regions.push(region),
            Record::SafePoints(points) => meta.safe_points = points,
            Record::Barrier(name, barrier) => _ = Arc::make_mut(&mut meta.barriers).insert(name, barrier),
            Record::Setting(name, value) => drop(meta.settings.insert(name, value)),
            Record::Pause(scheduler, pause) => {
                meta.scheduling.pauses.insert(scheduler, RunningPause::begin(now, pause));
            }
            Record::Eviction(store) => {
                meta.scheduling.evicted.insert(store);
            }
            Record::Level(level) => meta.level = level,
            Record::Policy(policy) => meta.policy = policy,
            Record::Rebuild(rebuild) => drop(meta.rebuilds.insert(rebuild.store, rebuild)),
            Record::Founding => meta.is_founding = true,
            Record::Sealed(system) => meta.sealed = Some(system),
            Record::Rule(rule) => drop(Arc::make_mut(&mut meta.scheduling.rules).insert(rule.id.clone(), rule)),
        }
    }
    meta.scheduling.checked_rules()?;
    meta.layout = join_layout(layout_head, layout_regions)?.map(Arc::new);
    match cluster {
        Some(cluster) => loaded.meta = Some(Meta { cluster, ..meta }),
        None if records.len() > usize::from(loaded.claim.is_some()) => {
            let cause = "its records do not say which cluster they belong to".to_owned();
            return Err(CoordinatorError::Failed { cause });
        }
        None => {}
    }
    Ok(loaded)
}

/// The layout's records were written together: all of them are there, or none.
fn join_layout(
    head: Option<(BTreeMap<StoreId, InstanceId>, u32)>,
    mut regions: Vec<RegionDescriptor>,
) -> Result<Option<Layout>, CoordinatorError> {
    regions.sort_by(|left, right| left.range.start.cmp(&right.range.start));
    let expected = head.as_ref().map_or(0, |(_, expected)| *expected as usize);
    if regions.len() != expected {
        let cause = format!("its layout has {} regions of {expected}", regions.len());
        return Err(CoordinatorError::Failed { cause });
    }
    Ok(head.map(|(members, _)| Layout { members, regions }))
}
