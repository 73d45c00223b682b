//! The durable part of the coordinator's state, in the form that it has in memory.
//!
//! The *layout* is the set of a cluster's first regions. A *barrier* is a service GC safe point. The *system region*
//! holds the records of a coordinator that runs inside the stores. A *rebuild* replaces a damaged store by a new one on
//! the same server, and needs the cluster's only *permit*.

use std::collections::{BTreeMap, BTreeSet};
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

/// An allowance for the size of the few small records: cluster, claim, bounds, empty layout, safe points and pauses.
const FIXED_RECORDS_BYTES: usize = 1 << 10;

/// The whole durable state. It is cheap to clone: an update works on a copy, which replaces the original once it is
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
    /// The barriers by name, including expired ones. The map is shared, because each write clones the state.
    pub(crate) barriers: Arc<BTreeMap<Bytes, Barrier>>,
    /// The settings of placement that people have changed, by name.
    pub(crate) settings: BTreeMap<String, String>,
    pub(crate) scheduling: Scheduling,
    /// The records of rebuilds and *drains*, by the id of the damaged store. A drain moves that store's replicas to
    /// other stores.
    pub(crate) rebuilds: BTreeMap<StoreId, RebuildRecord>,
    /// See [`Record::Founding`].
    pub(crate) is_founding: bool,
    /// See [`Record::Sealed`].
    pub(crate) sealed: Option<RegionDescriptor>,
}

/// The decoded records of the coordinator's region.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    /// The term in the claim record, which each new leader writes before it loads the records.
    pub(crate) claim: Option<Term>,
    /// The state, or `None` if the region has no record of a cluster yet.
    pub(crate) meta: Option<Meta>,
}

impl Meta {
    /// Returns the size that the records have in a system region, or a little more (C1).
    pub(crate) fn record_bytes(&self) -> usize {
        let stores = self.stores.values().map(|store| Record::Store((**store).clone()));
        let settings = self.settings.iter().map(|(name, value)| Record::Setting(name.clone(), value.clone()));
        let evictions = self.scheduling.evicted.iter().copied().map(Record::Eviction);
        let rules = self.scheduling.rules.values().cloned().map(Record::Rule);
        let rebuilds = self.rebuilds.values().cloned().map(Record::Rebuild);
        let others: usize =
            stores.chain(settings).chain(evictions).chain(rules).chain(rebuilds).map(|record| record.bytes()).sum();
        // There may be many barriers, so compute their size without encoding them. Each has its name in its key and in
        // its value.
        let nameless = Record::Barrier(Bytes::new(), Barrier::expired(Timestamp::ZERO)).bytes();
        let barriers: usize = self.barriers.keys().map(|name| nameless + 2 * name.len()).sum();
        FIXED_RECORDS_BYTES + others + barriers + self.policy.bytes.len()
    }

    /// Returns the record of a store that is not removed.
    ///
    /// # Errors
    /// `StoreNotFound` or `StoreTombstone`.
    pub(crate) fn live_store(&self, store: StoreId) -> Result<&Arc<StoreRecord>, CoordinatorError> {
        let record = self.stores.get(&store).ok_or(CoordinatorError::StoreNotFound { store })?;
        if record.is_live() { Ok(record) } else { Err(CoordinatorError::StoreTombstone { store }) }
    }

    /// Returns the stores that are not removed, in the order of their ids.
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
        // An exclusive store is reserved by a label. Only a placement rule with label constraints puts replicas there.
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

    /// Returns all stores except `store` that are neither leaving nor removed.
    pub(crate) fn others_up(&self, store: StoreId) -> impl Iterator<Item = StoreId> {
        let up = self.live_stores().filter(|record| record.state == StoreState::Up);
        up.map(|record| record.description.id).filter(move |other| *other != store)
    }

    /// Returns the rebuild that has the cluster's permit (H5).
    pub(crate) fn permit(&self) -> Option<&RebuildRecord> {
        self.rebuilds.values().find(|rebuild| rebuild.stage == RebuildStage::Permitted)
    }

    /// Returns the damaged stores whose drain or rebuild has not ended.
    pub(crate) fn stores_in_repair(&self) -> BTreeSet<StoreId> {
        let open = self.rebuilds.values().filter(|rebuild| rebuild.stage != RebuildStage::Ended);
        open.map(|rebuild| rebuild.store).collect()
    }

    /// Returns whether a store has the permit for its rebuild.
    pub(crate) fn is_permitted(&self, store: StoreId) -> bool {
        self.rebuilds.get(&store).is_some_and(|rebuild| rebuild.stage == RebuildStage::Permitted)
    }

    /// Returns the rebuild in which `store` has replaced a damaged store.
    pub(crate) fn origin_of(&self, store: StoreId) -> Option<&RebuildRecord> {
        self.rebuilds.values().find(|rebuild| rebuild.successor == Some(store))
    }

    /// Returns whether an unsafe recovery has banned any store (U11).
    pub(crate) fn has_bans(&self) -> bool {
        self.stores.values().any(|record| record.is_banned())
    }

    /// Returns the stores that have asked for the layout, with the instance ids of their disks.
    pub(crate) fn joined(&self) -> BTreeMap<StoreId, InstanceId> {
        self.live_stores().filter_map(|record| Some((record.description.id, record.instance?))).collect()
    }

    /// Returns how many stores must have asked before the layout is made. The result is at least the recorded number of
    /// replicas, because the configuration may have changed since that was recorded.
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

    /// Returns the settings of placement: the configured ones, but with the number of replicas with which the cluster
    /// was made, and with all that people have changed since.
    ///
    /// # Errors
    /// `Failed` if a newer build has written a setting that this build does not know or allow.
    pub(crate) fn placement(&self, config: &CoordinatorConfig) -> Result<PlacementConfig, CoordinatorError> {
        let mut placement =
            PlacementConfig { max_replicas: self.cluster.replicas as usize, ..config.placement.clone() };
        // Apply the settings in the order of `SETTINGS`, because `replication.isolation-level` must name one of the
        // location labels, which must therefore be set first.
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

    /// Returns the time by which barriers expire: that of the TSO, which never goes back. If the wall clock counted and
    /// were set back by an hour, a barrier would expire an hour late, and would stop all GC until then. Only a raw
    /// cluster uses the wall clock, because its safe points need not be timestamps.
    pub(crate) fn barrier_time_ms(&self, unix_ms: u64, present: Timestamp) -> u64 {
        if self.cluster.kind == ClusterKind::Raw { unix_ms } else { present.physical_ms() }
    }

    /// Returns the barriers that have not expired, ordered by name.
    pub(crate) fn live_barriers(&self, unix_ms: u64) -> impl Iterator<Item = (&Bytes, &Barrier)> {
        self.barriers.iter().filter(move |(_, barrier)| !barrier.is_expired(unix_ms))
    }

    /// Returns the barrier with the smallest timestamp among those that have not expired.
    pub(crate) fn oldest_barrier(&self, unix_ms: u64) -> Option<(&Bytes, &Barrier)> {
        self.live_barriers(unix_ms).min_by_key(|(_, barrier)| barrier.at)
    }

    /// Returns the oldest version that a store of the cluster runs.
    pub(crate) fn version(&self) -> Option<Version> {
        self.live_stores().filter_map(|record| record.description.version.parse().ok()).min()
    }
}

/// Decodes all records of the coordinator's region. The remaining time of each scheduler's pause counts from `now`.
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

/// Builds the layout from its records. They were written in one batch, so either all of them exist or none.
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
