//! What readers see of a coordinator that leads: pure functions of its state at one moment.

use std::collections::BTreeMap;

use bytes::Bytes;
use placement::{Drain, Placement, RegionCounts, RegionInfo, RegionTable, Route, Scheduler, StoreCounts};
use types::{ClusterId, ClusterKind, Instant, KeyRange, RegionId, SafePoints, StoreId, Term, Timestamp};

use crate::contract::config::CoordinatorConfig;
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

/// Most ids and keys that one query may ask for.
pub const MAX_QUERIES: usize = 64 << 10;

/// The answer to many look-ups at once.
#[derive(Debug, Default)]
pub struct RegionAnswers<'a> {
    /// For each key asked for, the region that holds it.
    pub by_key: Vec<Option<RegionId>>,
    /// For each key asked for, the region right before the one that holds it.
    pub by_previous_key: Vec<Option<RegionId>>,
    /// Every region that was found, by any way.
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

    /// The cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.leader.meta.cluster.id
    }

    /// What the cluster stores.
    pub fn kind(&self) -> ClusterKind {
        self.leader.meta.cluster.kind
    }

    /// The term of the leadership.
    pub fn term(&self) -> Term {
        self.leader.term
    }

    /// For how long the coordinator has led.
    pub fn led_for(&self) -> std::time::Duration {
        self.at.now.since(self.leader.since)
    }

    /// Whether the coordinator lives in the stores.
    pub fn is_hosted(&self) -> bool {
        self.leader.admission.is_some()
    }

    /// The system region, once it has reported in this term.
    pub fn system_region(&self) -> Option<&'a RegionInfo> {
        self.placement().table().system()
    }

    /// The stores with a voter of the [system region](Self::system_region).
    pub fn voters(&self) -> Vec<StoreId> {
        self.system_region().iter().flat_map(|info| info.report.voters()).map(|peer| peer.store_id).collect()
    }

    /// How many voters the system region should have (C4).
    pub fn wanted_voters(&self) -> usize {
        self.placement().system_voters()
    }

    /// Whether clients get routes. A founded cluster gives none until all of its regions have had their voters.
    pub fn is_ready(&self) -> bool {
        !self.leader.meta.is_founding
    }

    /// What a cluster that is not [ready](Self::is_ready) waits for, in words for people.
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

    /// The size of the records, as the bound of the system region counts it (C1).
    pub fn record_bytes(&self) -> usize {
        self.leader.meta.record_bytes()
    }

    /// The table that routes clients. Without a route a client cannot write, so no write rests on the founder's disk
    /// alone.
    fn routes(&self) -> &'a RegionTable {
        if self.is_ready() { self.placement().table() } else { &self.leader.no_routes }
    }

    /// How many replicas a region has.
    pub fn replicas(&self) -> u32 {
        self.placement().config().max_replicas as u32
    }

    /// Operators, their history, and how regions are placed.
    pub fn placement(&self) -> &'a Placement {
        &self.leader.placement
    }

    /// How long a scheduler stays paused; `None` if it is not paused.
    pub fn pause(&self, scheduler: Scheduler) -> Option<Pause> {
        self.leader.meta.scheduling.pauses.get(&scheduler).map(|pause| pause.remaining(self.at.now))
    }

    /// The paused schedulers, and how long each stays paused.
    pub fn pauses(&self) -> impl Iterator<Item = (Scheduler, Pause)> + use<'a> {
        let now = self.at.now;
        self.leader.meta.scheduling.pauses.iter().map(move |(scheduler, pause)| (*scheduler, pause.remaining(now)))
    }

    /// What lies on a store, by what regions report.
    pub fn store_counts(&self, store: StoreId) -> StoreCounts {
        self.placement().cluster().counts(store)
    }

    /// How the emptying of a store stands; `None` for one that was not told to leave, or is gone.
    pub fn drain(&self, store: &StoreView<'_>) -> Option<Drain> {
        store.record.is_leaving().then(|| self.placement().drain(self.at.now, store.record.description.id))
    }

    /// How the repair of a damaged store stands, or how it has lately ended (H5).
    pub fn repair(&self, store: StoreId) -> Option<RepairStatus> {
        let Leader { meta, placement, repairs, .. } = self.leader;
        repairs.status(Facts { at: self.at, meta, placement, is_hosted: self.is_hosted() }, store)
    }

    /// The moment that is looked at.
    pub fn now(&self) -> Instant {
        self.at.now
    }

    /// The oldest version that a store runs; `None` before the first store.
    pub fn cluster_version(&self) -> Option<Version> {
        self.leader.meta.version()
    }

    /// Whether the cluster has a layout.
    pub fn is_bootstrapped(&self) -> bool {
        self.leader.meta.layout.is_some()
    }

    /// The answer to requests that make sense only in a cluster that has a layout.
    ///
    /// # Errors
    /// `NotBootstrapped`.
    pub fn check_bootstrapped(&self) -> Result<(), CoordinatorError> {
        self.leader.meta.check_bootstrapped(self.config)
    }

    /// The answer to a store that brings a first region of its own.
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

    /// A store, removed ones included.
    ///
    /// # Errors
    /// `StoreNotFound`.
    pub fn store(&self, store: StoreId) -> Result<StoreView<'a>, CoordinatorError> {
        let record = self.leader.meta.stores.get(&store).ok_or(CoordinatorError::StoreNotFound { store })?;
        Ok(self.store_view(record))
    }

    /// All stores by id, with or without those that were removed.
    pub fn stores(&self, exclude_tombstones: bool) -> impl Iterator<Item = StoreView<'a>> {
        let records = self.leader.meta.stores.values();
        let view = *self;
        records.filter(move |record| !exclude_tombstones || record.is_live()).map(move |record| view.store_view(record))
    }

    /// A region by its id, also the system region.
    pub fn region(&self, region: RegionId) -> Option<&'a RegionInfo> {
        self.placement().table().region(region)
    }

    /// The region that holds a key.
    pub fn region_at(&self, key: &[u8]) -> Option<&'a RegionInfo> {
        self.placement().table().region_at(key)
    }

    /// The route for a key: the region that holds the key. If no region reports the key at the moment, the last region
    /// that did, with the rest of its range; its store knows the present one. `None` if no region ever had the key.
    pub fn route_at(&self, key: &[u8]) -> Option<&'a RegionInfo> {
        self.routes().route_at(key).map(Route::info)
    }

    /// Where a client is sent with the keys right before those of [`route_at`](Self::route_at).
    pub fn route_before(&self, key: &[u8]) -> Option<&'a RegionInfo> {
        self.routes().route_before(key).map(Route::info)
    }

    /// How many regions are known.
    pub fn region_counts(&self) -> RegionCounts {
        self.placement().table().counts()
    }

    /// All regions, ordered by start key.
    pub fn regions(&self) -> impl Iterator<Item = &'a RegionInfo> {
        self.placement().table().regions()
    }

    /// The regions that share a key with a range, ordered by start key, at most `limit` (0 for as many as allowed).
    pub fn scan_regions(&self, range: &KeyRange, limit: usize) -> Vec<&'a RegionInfo> {
        self.placement().table().overlapping(range).take(clamp_limit(limit)).collect()
    }

    /// Where a client is sent with the keys of a range, ordered by start key, at most `limit` (0 for as many as
    /// allowed).
    pub fn scan_routes(&self, range: &KeyRange, limit: usize) -> Vec<&'a RegionInfo> {
        self.routes().routes(range).take(clamp_limit(limit)).collect()
    }

    /// Where a client is sent with the keys of several ascending ranges, each once, at most `limit` (0 for as many as
    /// allowed). With `contain_all`, keys that were never in a region are an error.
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

    /// Many look-ups at once, all of one moment.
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
            // An answer has one place for each region. Where several parts of it are asked for, as it was it had them
            // all.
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

    /// The cluster's level (C17).
    pub fn level(&self) -> u32 {
        self.leader.meta.level.reached
    }

    /// The level that the stores are told to write into their directories (C17).
    pub fn demanded_level(&self) -> u32 {
        self.leader.meta.level.demanded
    }

    /// The users and roles (J5); the default without a record.
    pub fn policy(&self) -> PolicyRecord {
        self.leader.meta.policy.clone()
    }

    /// The cluster's safe points.
    pub fn safe_points(&self) -> SafePoints {
        self.leader.meta.safe_points
    }

    /// How far the timestamps are ahead of the coordinator's clock (T17).
    pub fn timestamp_lead(&self) -> std::time::Duration {
        self.leader.oracle.lead(self.at)
    }

    /// The barriers that have not expired, by name.
    pub fn barriers(&self) -> impl Iterator<Item = (&'a Bytes, &'a Barrier)> + use<'a> {
        self.leader.meta.live_barriers(self.leader.meta.barrier_time_ms(self.at.unix_ms, self.present()))
    }

    /// The holds of log backups, also the expired ones (K17).
    pub fn log_backups(&self) -> impl Iterator<Item = (&'a Bytes, &'a Barrier)> + use<'a> {
        self.leader.meta.barriers.iter().filter(|(name, _)| is_log_backup(name))
    }

    /// The holds of the standbys of a primary, also the expired ones (M15).
    pub fn standbys(&self) -> impl Iterator<Item = (&'a Bytes, &'a Barrier)> + use<'a> {
        let is_primary = !self.safe_points().role.is_standby();
        self.leader.meta.barriers.iter().filter(move |(name, _)| is_primary && is_standby(name))
    }

    /// The cluster's birth (W21), or zero.
    pub fn birth(&self) -> Timestamp {
        self.leader.meta.barriers.get(BIRTH).map_or(Timestamp::ZERO, |birth| birth.at)
    }

    /// The time by the oracle, for the ages of timestamps. It is not given away: another caller may get the same.
    pub fn present(&self) -> Timestamp {
        self.leader.oracle.present(self.at)
    }
}
