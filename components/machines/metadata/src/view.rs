//! Read-only queries of a coordinator that leads: pure functions of its state at one moment.
//!
//! A *route* is a region with its leader, to which a client sends the requests for some keys. The *system region* holds
//! the records of a coordinator that is *hosted* inside the stores. The *layout* is the set of a cluster's first
//! regions. A *barrier* is a service GC safe point, and a *hold* is a barrier with a name that a consumer has chosen.

use std::collections::BTreeMap;

use bytes::Bytes;
use placement::{Drain, Placement, RegionCounts, RegionInfo, RegionTable, Route, Scheduler, StoreCounts};
use types::{ClusterId, ClusterKind, Instant, KeyRange, RegionId, SafePoints, StoreId, Term, Timestamp};

use crate::contract::config::{Admission, CoordinatorConfig};
use crate::contract::error::CoordinatorError;
use crate::contract::pause::Pause;
use crate::contract::policy::PolicyRecord;
use crate::contract::repair::RepairStatus;
use crate::contract::request::Moment;
use crate::contract::safe_point::{BIRTH, Barrier, is_log_backup, is_standby};
use crate::contract::store_info::{StoreHealth, StoreRecord, StoreView};
use crate::contract::version::Version;
use crate::leader::Leader;
use crate::repair::Facts;
use crate::routing::{clamp_limit, scan_ranges};

/// The most ids and keys that one query may ask for.
pub const MAX_QUERIES: usize = 64 << 10;

/// The answer to many look-ups at once.
#[derive(Debug, Default)]
pub struct RegionAnswers<'a> {
    /// For each key asked for, the region that holds it.
    pub by_key: Vec<Option<RegionId>>,
    /// For each of the query's `previous_keys`, the region right before the one that holds the key.
    pub by_previous_key: Vec<Option<RegionId>>,
    /// All regions that were found, by id or by key.
    pub regions: BTreeMap<RegionId, &'a RegionInfo>,
}

/// The coordinator's state at one moment.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    leader: &'a Leader,
    config: &'a CoordinatorConfig,
    at: Moment,
}

impl<'a> View<'a> {
    pub(crate) fn new(leader: &'a Leader, config: &'a CoordinatorConfig, at: Moment) -> Self {
        Self { leader, config, at }
    }

    /// Returns the cluster's id.
    pub fn cluster_id(&self) -> ClusterId {
        self.leader.meta.cluster.id
    }

    /// Returns the cluster's kind: whether it stores raw or transactional keys, or is still undecided.
    pub fn kind(&self) -> ClusterKind {
        self.leader.meta.cluster.kind
    }

    /// Returns the term of the leadership.
    pub fn term(&self) -> Term {
        self.leader.term
    }

    /// Returns how long the coordinator has led.
    pub fn led_for(&self) -> std::time::Duration {
        self.at.now.since(self.leader.since)
    }

    /// Returns whether the coordinator runs inside a store, and not as a process of its own.
    pub fn is_hosted(&self) -> bool {
        self.leader.admission.is_some()
    }

    /// Returns whether the cluster is one server with `--single`, which admits no other.
    pub fn is_single(&self) -> bool {
        self.leader.admission == Some(Admission::Closed)
    }

    /// Returns the system region, once it has reported in this term.
    pub fn system_region(&self) -> Option<&'a RegionInfo> {
        self.placement().table().system()
    }

    /// Returns the stores with a voter of the [system region](Self::system_region).
    pub fn voters(&self) -> Vec<StoreId> {
        self.system_region().iter().flat_map(|info| info.report.voters()).map(|peer| peer.store_id).collect()
    }

    /// Returns how many voters the system region should have (C4).
    pub fn wanted_voters(&self) -> usize {
        self.placement().system_voters()
    }

    /// Returns whether clients get routes. A cluster that was founded on one store gives none until each region has had
    /// all its voters.
    pub fn is_ready(&self) -> bool {
        !self.leader.meta.is_founding
    }

    /// Returns what a cluster that is not [ready](Self::is_ready) waits for, as a text for people.
    pub fn missing(&self) -> Option<String> {
        if self.is_ready() {
            return None;
        }
        let stores = self.stores(true).count();
        let replicas = self.replicas() as usize;
        if stores < replicas {
            return Some(format!("{stores} of {replicas} stores have joined: start the others with --join"));
        }
        let is_halted = self.placement().config().halt_scheduling.then_some(placement::Obstacle::Halted);
        Some(match is_halted.or(self.placement().unplaced().into_keys().next_back()) {
            Some(obstacle) => format!("regions cannot get their {replicas} replicas: {}", obstacle.why()),
            None => format!("the regions are being copied to {replicas} stores"),
        })
    }

    /// Returns the size of the records, as counted against the size limit of the system region (C1).
    pub fn record_bytes(&self) -> usize {
        self.leader.meta.record_bytes()
    }

    /// Returns the table that routes clients, which is empty until the cluster is ready. Without a route a client
    /// cannot write, so no write depends on the disk of the founding store alone.
    fn routes(&self) -> &'a RegionTable {
        if self.is_ready() { self.placement().table() } else { &self.leader.no_routes }
    }

    /// Returns the configured number of replicas of a region.
    pub fn replicas(&self) -> u32 {
        self.placement().config().max_replicas as u32
    }

    /// Returns the state of placement: its settings, the operators and their history.
    pub fn placement(&self) -> &'a Placement {
        &self.leader.placement
    }

    /// Returns how long a scheduler stays paused, or `None` if it is not paused.
    pub fn pause(&self, scheduler: Scheduler) -> Option<Pause> {
        self.leader.meta.scheduling.pauses.get(&scheduler).map(|pause| pause.remaining(self.at.now))
    }

    /// Returns the paused schedulers, and how long each stays paused.
    pub fn pauses(&self) -> impl Iterator<Item = (Scheduler, Pause)> + use<'a> {
        let now = self.at.now;
        self.leader.meta.scheduling.pauses.iter().map(move |(scheduler, pause)| (*scheduler, pause.remaining(now)))
    }

    /// Returns the counts of what a store holds, according to the regions' heartbeats.
    pub fn store_counts(&self, store: StoreId) -> StoreCounts {
        self.placement().cluster().counts(store)
    }

    /// Returns the progress of moving a leaving store's replicas away. `None` if the store was not told to leave, or is
    /// gone.
    pub fn drain(&self, store: &StoreView<'_>) -> Option<Drain> {
        store.record.is_leaving().then(|| self.placement().drain(self.at.now, store.record.description.id))
    }

    /// Returns the state of a damaged store's repair, or the outcome of a repair that has lately ended (H5).
    pub fn repair(&self, store: StoreId) -> Option<RepairStatus> {
        let Leader { meta, placement, repairs, .. } = self.leader;
        repairs.status(Facts { at: self.at, meta, placement, admission: self.leader.admission }, store)
    }

    /// Returns the time of this view, by the monotonic clock.
    pub fn now(&self) -> Instant {
        self.at.now
    }

    /// Returns the oldest version that a store runs, or `None` before the first store has registered.
    pub fn cluster_version(&self) -> Option<Version> {
        self.leader.meta.version()
    }

    /// Returns whether the cluster has a layout.
    pub fn is_bootstrapped(&self) -> bool {
        self.leader.meta.layout.is_some()
    }

    /// Refuses a request that needs a layout, if the cluster has none yet.
    ///
    /// # Errors
    /// `NotBootstrapped`.
    pub fn check_bootstrapped(&self) -> Result<(), CoordinatorError> {
        self.leader.meta.check_bootstrapped(self.config)
    }

    /// Returns the error for a store that tries to bootstrap the cluster with a first region of its own.
    pub fn refuse_bootstrap(&self) -> CoordinatorError {
        if self.is_bootstrapped() {
            CoordinatorError::AlreadyBootstrapped
        } else {
            CoordinatorError::BootstrapByStore { expected: self.leader.meta.expected_stores(self.config) }
        }
    }

    fn store_view(&self, record: &'a StoreRecord) -> StoreView<'a> {
        let heard = self.leader.heard.get(&record.description.id);
        let last = heard.map_or(self.leader.since, |heard| heard.now);
        StoreView {
            record,
            stats: heard.map(|heard| &heard.stats),
            last_heartbeat_unix_ms: heard.map_or(0, |heard| heard.unix_ms),
            health: StoreHealth::of_silence(self.at.now.since(last)),
        }
    }

    /// Returns a store, even a removed one.
    ///
    /// # Errors
    /// `StoreNotFound`.
    pub fn store(&self, store: StoreId) -> Result<StoreView<'a>, CoordinatorError> {
        let record = self.leader.meta.stores.get(&store).ok_or(CoordinatorError::StoreNotFound { store })?;
        Ok(self.store_view(record))
    }

    /// Returns all stores in the order of their ids, with or without the removed ones.
    pub fn stores(&self, exclude_tombstones: bool) -> impl Iterator<Item = StoreView<'a>> {
        let records = self.leader.meta.stores.values();
        let view = *self;
        records.filter(move |record| !exclude_tombstones || record.is_live()).map(move |record| view.store_view(record))
    }

    /// Returns a region by its id. This also finds the system region.
    pub fn region(&self, region: RegionId) -> Option<&'a RegionInfo> {
        self.placement().table().region(region)
    }

    /// Returns the region that holds a key.
    pub fn region_at(&self, key: &[u8]) -> Option<&'a RegionInfo> {
        self.placement().table().region_at(key)
    }

    /// Returns the route for a key: the region that holds the key. If no region reports the key at the moment, returns
    /// a *stale route*: the last region that did, cut to the keys that no newer region has taken. That region's store
    /// knows the present owner. Returns `None` if no region ever had the key.
    pub fn route_at(&self, key: &[u8]) -> Option<&'a RegionInfo> {
        self.routes().route_at(key).map(Route::info)
    }

    /// Returns the route for the keys right before the range that [`route_at`](Self::route_at) returns.
    pub fn route_before(&self, key: &[u8]) -> Option<&'a RegionInfo> {
        self.routes().route_before(key).map(Route::info)
    }

    /// Returns how many regions are known.
    pub fn region_counts(&self) -> RegionCounts {
        self.placement().table().counts()
    }

    /// Returns all regions, ordered by start key.
    pub fn regions(&self) -> impl Iterator<Item = &'a RegionInfo> {
        self.placement().table().regions()
    }

    /// Returns the regions that overlap a range, ordered by start key. Returns at most `limit` regions, or the largest
    /// allowed number if `limit` is 0.
    pub fn scan_regions(&self, range: &KeyRange, limit: usize) -> Vec<&'a RegionInfo> {
        self.placement().table().overlapping(range).take(clamp_limit(limit)).collect()
    }

    /// Returns the routes for the keys of a range, ordered by start key. Returns at most `limit` routes, or the largest
    /// allowed number if `limit` is 0.
    pub fn scan_routes(&self, range: &KeyRange, limit: usize) -> Vec<&'a RegionInfo> {
        self.routes().routes(range).take(clamp_limit(limit)).collect()
    }

    /// Returns the routes for the keys of several ascending ranges, each route once. Returns at most `limit` routes, or
    /// the largest allowed number if `limit` is 0. With `contain_all`, a key that was never in a region is an error.
    ///
    /// # Errors
    /// `Invalid` or `RangeNotCovered`.
    pub fn batch_scan_routes(
        &self,
        ranges: &[KeyRange],
        limit: usize,
        contain_all: bool,
    ) -> Result<Vec<&'a RegionInfo>, CoordinatorError> {
        scan_ranges(self.routes(), ranges, limit, contain_all)
    }

    /// Looks up many ids and keys in the same state.
    ///
    /// # Errors
    /// `Invalid` when there are more than [`MAX_QUERIES`].
    pub fn query_regions(
        &self,
        ids: &[RegionId],
        keys: &[Bytes],
        previous_keys: &[Bytes],
    ) -> Result<RegionAnswers<'a>, CoordinatorError> {
        let asked = ids.len() + keys.len() + previous_keys.len();
        if asked > MAX_QUERIES {
            let reason = format!("{asked} look-ups are more than {MAX_QUERIES}: ask in parts");
            return Err(CoordinatorError::Invalid { reason });
        }
        let mut regions = BTreeMap::new();
        let mut stale_routes = Vec::new();
        let table = self.routes();
        let by_id = ids.iter().filter_map(|id| Some((*id, table.region(*id)?)));
        regions.extend(by_id.filter(|(_, info)| !info.descriptor().is_system()));
        let mut note = |route: Option<Route<'a>>| {
            let info = route?.info();
            match route? {
                Route::Region(info) => drop(regions.insert(info.descriptor().id, info)),
                Route::Stale(stale_route) => stale_routes.push(stale_route),
            }
            Some(info.descriptor().id)
        };
        let by_key = keys.iter().map(|key| note(table.route_at(key))).collect();
        let by_previous_key = previous_keys.iter().map(|key| note(table.route_before(key))).collect();
        for stale_route in stale_routes {
            // An answer has one entry for each region id, but a stale route may be cut into several parts. If the query
            // hits more than one part, return the region's whole former range, which contains them all.
            regions
                .entry(stale_route.part.descriptor().id)
                .and_modify(|known| {
                    if known.start() != stale_route.part.start() {
                        *known = &stale_route.whole;
                    }
                })
                .or_insert(&stale_route.part);
        }
        Ok(RegionAnswers { by_key, by_previous_key, regions })
    }

    /// Returns the level that the cluster has reached: its cluster version, which gates new features (C17).
    pub fn level(&self) -> u32 {
        self.leader.meta.level.reached
    }

    /// Returns the level that the stores are told to write into their directories (C17).
    pub fn demanded_level(&self) -> u32 {
        self.leader.meta.level.demanded
    }

    /// Returns the users and roles (J5), or the default value if they have no record.
    pub fn policy(&self) -> PolicyRecord {
        self.leader.meta.policy.clone()
    }

    /// Returns the cluster's GC safe points.
    pub fn safe_points(&self) -> SafePoints {
        self.leader.meta.safe_points
    }

    /// Returns how far the timestamps are ahead of the coordinator's wall clock (T17).
    pub fn timestamp_lead(&self) -> std::time::Duration {
        self.leader.oracle.lead(self.at)
    }

    /// Returns the barriers that have not expired, ordered by name.
    pub fn barriers(&self) -> impl Iterator<Item = (&'a Bytes, &'a Barrier)> + use<'a> {
        self.leader.meta.live_barriers(self.leader.meta.barrier_time_ms(self.at.unix_ms, self.present()))
    }

    /// Returns the holds of log backups, including the expired ones (K17).
    pub fn log_backups(&self) -> impl Iterator<Item = (&'a Bytes, &'a Barrier)> + use<'a> {
        self.leader.meta.barriers.iter().filter(|(name, _)| is_log_backup(name))
    }

    /// Returns the holds of this cluster's standby clusters, including the expired ones, which still show how far a
    /// standby lags (M15).
    pub fn standbys(&self) -> impl Iterator<Item = (&'a Bytes, &'a Barrier)> + use<'a> {
        self.leader.meta.barriers.iter().filter(|(name, _)| is_standby(name))
    }

    /// Returns the cluster's *birth*, or zero if it has none. The birth is a timestamp just below the cluster's first
    /// one, and tells clusters with the same id apart (W21).
    pub fn birth(&self) -> Timestamp {
        self.leader.meta.barriers.get(BIRTH).map_or(Timestamp::ZERO, |birth| birth.at)
    }

    /// Returns the present time of the TSO, to compute the ages of timestamps. The result is not allocated, so another
    /// caller may get the same value.
    pub fn present(&self) -> Timestamp {
        self.leader.oracle.present(self.at)
    }
}
