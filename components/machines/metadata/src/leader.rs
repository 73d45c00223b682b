//! The state that exists only while the coordinator leads: the loaded records, the reports of heartbeats, and the
//! waiting callers.
//!
//! Timestamps and ids are served from memory, up to durable *bounds*. A request that changes records waits in a queue.
//! `plan_write` turns the queue into one write, and `adopt` makes the result visible once that write is durable.
//!
//! A *hosted* coordinator runs inside a store, and keeps its records in the *system region*. The *single* coordinator
//! is a process of its own. A cluster is being *founded* while its first regions still lack voters. A cluster is *open*
//! until it is decided whether it holds raw or transactional keys.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use placement::{
    AdminRequest, CopyPhase, CopyPosition, OperatorId, Placement, RegionCommand, RegionLoad, RegionReport, RegionTable,
    Slowness, SnapshotReport, SplitPolicy, StoreLoad, StoreMerges,
};
use proto::coordinator::{Merges, Repair, SnapshotProgress, Soundness, snapshot_progress};
use proto::pdpb::StoreStats;
use types::recovery_fence::RECOVERY_FENCE_STEP;
use types::{Bounds, ClusterKind, Instant, PeerId, RegionId, StoreId, Term, Timestamp, planted};

use crate::allocate::ids::{self, IdAllocator};
use crate::allocate::timestamp::{FAR_AHEAD, MAX_TIMESTAMPS, TimestampOracle, believed};
use crate::contract::config::{Admission, CoordinatorConfig};
use crate::contract::error::CoordinatorError;
use crate::contract::kind::check_borders;
use crate::contract::notice::Notice;
use crate::contract::request::{Answer, Change, Held, IdBatch, Moment, Reply, Request, StoreAnswer};
use crate::contract::store_info::{DISCONNECTED_AFTER, Heard, StoreRecord, instance};
use crate::contract::totals::Totals;
use crate::meta_update::{MetaUpdate, check_id_count};
use crate::records::meta::Meta;
use crate::records::record::{ClusterRecord, Level, Record, RecordWrite};
use crate::records::scheduling::Scheduling;
use crate::repair::{Facts, Repairs};

/// The most timestamp requests that may wait for a higher bound.
const MAX_WAITING_TIMESTAMPS: usize = 16 << 10;

/// The least time between two log messages that a leaving store cannot be emptied, or that regions find no store for a
/// new replica.
const STALL_TOLD_EVERY: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct WaitingTimestamps {
    at: Moment,
    count: u32,
    reply: Reply<Timestamp>,
}

/// A prepared write: the records to write, the state after the write, and the answers that wait for it.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) writes: Vec<RecordWrite>,
    pub(crate) meta: Meta,
    pub(crate) held: Vec<Held>,
}

/// The state of the coordinator during one leadership.
#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) term: Term,
    /// Which new stores a hosted coordinator admits. `None` for the single coordinator.
    pub(crate) admission: Option<Admission>,
    pub(crate) meta: Meta,
    /// An empty table, which serves as the routes of a cluster that is being founded.
    pub(crate) no_routes: RegionTable,
    /// Whether the last tick found that all regions have their voters, so that the founding can end.
    is_founded: bool,
    pub(crate) heard: BTreeMap<StoreId, Heard>,
    /// When this leadership began. A store that has not reported since counts as last heard at this time.
    pub(crate) since: Instant,
    /// The ids and timestamps that were given since the driver last took these counters for its metrics.
    pub(crate) totals: Totals,
    pub(crate) placement: Placement,
    pub(crate) repairs: Repairs,
    /// Commands for regions that are sent at once, and not as the answer to a heartbeat.
    pub(crate) commands: Vec<RegionCommand>,
    /// When the log last warned of regions that find no store for a new replica.
    unplaced_told: Option<Instant>,
    /// The log messages of the present step.
    pub(crate) notices: Vec<Notice>,
    /// The last logged state of each store that is slow, or was slow so lately that placement does not trust it yet.
    slowness_told: BTreeMap<StoreId, Slowness>,
    /// The empty stores that the write under way removes. Placement treats them as leaving, so they get no new peer.
    closed: Vec<StoreId>,
    /// Set when a store knows higher bounds than this coordinator. The records are then out of date, and the machine
    /// must stop, or it would give ids twice.
    pub(crate) outdated: Option<CoordinatorError>,
    /// The settings for region merges that follow from the stores' heartbeats.
    merges: StoreMerges,
    /// For each leaving store, when the log last warned that it cannot be emptied.
    stall_told: BTreeMap<StoreId, Instant>,
    pub(crate) oracle: TimestampOracle,
    /// Whether the timestamps were far ahead of the clock at the last tick.
    is_far_ahead: bool,
    ids: IdAllocator,
    changes: VecDeque<(Moment, Change)>,
    most_changes: usize,
    waiting: VecDeque<WaitingTimestamps>,
}

impl Leader {
    /// Continues from the loaded records, or begins a new cluster. Returns the write that must be durable before the
    /// coordinator serves: the bound for timestamps and, for a new cluster, its identity. The same write gives an open
    /// cluster the configured kind.
    ///
    /// # Errors
    /// `Failed` if the stored settings cannot be read, or if a hosted coordinator finds no record of a cluster (C3).
    pub(crate) fn open(
        config: &CoordinatorConfig,
        admission: Option<Admission>,
        loaded: Option<Meta>,
        term: Term,
        at: Moment,
    ) -> Result<(Self, Plan), CoordinatorError> {
        let is_fresh = loaded.is_none();
        if is_fresh && admission.is_some() {
            return Err(CoordinatorError::Failed { cause: "the system region has no record of a cluster".to_owned() });
        }
        let replicas = config.replicas as u32;
        let cluster = ClusterRecord { id: config.cluster_id, replicas, created_unix_ms: at.unix_ms, kind: config.kind };
        let meta = loaded.unwrap_or(Meta { cluster, level: Level::whole(config.level), ..Meta::default() });
        let table = RegionTable::with_stale_routes(config.capacities.stale_routes);
        let mut leader = Self {
            term,
            admission,
            no_routes: RegionTable::default(),
            is_founded: false,
            heard: BTreeMap::new(),
            since: at.now,
            totals: Totals::default(),
            placement: Placement::with_table(meta.placement(config)?, at.now, table),
            repairs: Repairs::default(),
            commands: Vec::new(),
            unplaced_told: None,
            notices: Vec::new(),
            slowness_told: BTreeMap::new(),
            closed: Vec::new(),
            outdated: None,
            merges: StoreMerges::default(),
            stall_told: BTreeMap::new(),
            oracle: TimestampOracle::resume(meta.timestamp_bound_ms),
            is_far_ahead: false,
            ids: IdAllocator::resume(meta.id_bound),
            changes: VecDeque::new(),
            most_changes: config.capacities.coordinator_queue,
            waiting: VecDeque::new(),
            meta,
        };
        let kind = leader.meta.cluster.kind;
        leader.follow_clock(at);
        if !kind.fits(config.kind) {
            leader.notices.push(Notice::KindKept { kind, configured: config.kind });
        }
        if admission.is_some() {
            leader.placement.set_hosted(leader.meta.is_founding);
        }
        if let Some(layout) = &leader.meta.layout {
            leader.placement.seed(&layout.regions);
        }
        for store in leader.meta.live_stores() {
            leader.placement.set_store(at.now, store.description.id, &store.description.labels, store.is_leaving());
        }
        leader.placement.set_in_repair(leader.meta.stores_in_repair());
        leader.meta.scheduling.put_into_force(&Scheduling::default(), &mut leader.placement, &mut leader.notices);
        let nothing = Plan { writes: Vec::new(), meta: leader.meta.clone(), held: Vec::new() };
        let mut plan = leader.plan_write(config, at).unwrap_or(nothing);
        // The two `planted!` branches are bugs that tests switch on. They are off in production.
        if planted!("ids-given-again") {
            leader.ids = IdAllocator::resume(leader.meta.id_bound.saturating_sub(crate::allocate::ids::RESERVE_STEP));
        }
        if planted!("timestamps-from-clock") {
            leader.oracle = TimestampOracle::resume(0);
        }
        if is_fresh || (kind == ClusterKind::Open && config.kind != kind) {
            plan.meta.cluster.kind = config.kind;
            plan.writes.push(Record::Cluster(plan.meta.cluster).put());
        }
        if is_fresh && config.level > 0 {
            plan.writes.push(Record::Level(plan.meta.level).put());
        }
        Ok((leader, plan))
    }

    /// Takes a request: answers it at once, or lets it wait for [`plan_write`](Self::plan_write).
    pub(crate) fn take(&mut self, config: &CoordinatorConfig, at: Moment, request: Request) -> Option<Answer> {
        match request {
            Request::Timestamps { count, reply } => {
                self.placement.count_question();
                self.take_timestamps(at, count, reply)
            }
            Request::OwnTimestamps { count, reply } => self.take_timestamps(at, count, reply),
            Request::SafePoints { reply } => Some(reply.answer(Ok(self.meta.safe_points))),
            Request::StoreHeartbeat { stats, reply } => Some(reply.answer(self.store_heartbeat(at, *stats))),
            Request::RegionHeartbeat { report, reply } => {
                Some(reply.answer(self.region_heartbeat(config, at, *report)))
            }
            Request::Admin { region, admin_request, reply } => {
                Some(reply.answer(self.admin_request(config, at, region, &admin_request)))
            }
            Request::CancelOperator { region, reply } => {
                Some(reply.answer(self.placement.cancel(at.now, region).map_err(CoordinatorError::from)))
            }
            Request::Change(Change::AllocateIds { count, reply })
                if check_id_count(count).is_ok() && self.ids.fits(count.into(), self.meta.id_bound) =>
            {
                self.totals.ids += u64::from(count);
                let last = self.ids.take(u64::from(count));
                Some(reply.answer(last.map(|last| IdBatch { last, count })))
            }
            Request::Change(Change::DecideKind { wanted, reply })
                if wanted == ClusterKind::Open || self.meta.cluster.kind != ClusterKind::Open =>
            {
                Some(reply.answer(Ok(self.meta.cluster.kind)))
            }
            Request::Change(change) if self.changes.len() >= self.most_changes => {
                Some(change.refuse(CoordinatorError::Busy { queue: "the queue of changes" }))
            }
            Request::Change(change) => {
                self.changes.push_back((at, change));
                None
            }
        }
    }

    /// Lets the schedulers work. Pauses end in [`plan_write`](Self::plan_write).
    pub(crate) fn tick(&mut self, now: Instant) {
        let mut take = || self.ids.take_reserved(self.meta.id_bound).map(PeerId);
        self.placement.tick(now, &mut take, &mut self.commands);
        self.is_founded = self.meta.is_founding && self.placement.is_replicated();
        let distrusted: Vec<StoreId> = self.slowness_told.keys().copied().collect();
        for store in distrusted {
            self.follow_slowness(now, store);
        }
    }

    /// Keeps the timestamps advancing while the wall clock is behind, and logs when they have come far ahead of that
    /// clock (T17).
    pub(crate) fn follow_clock(&mut self, at: Moment) {
        if self.meta.cluster.kind != ClusterKind::Raw {
            self.oracle.keep_pace(at);
        }
        let lead = self.oracle.lead(at);
        if lead > FAR_AHEAD && !self.is_far_ahead {
            self.notices.push(Notice::TimestampsAhead(lead));
        }
        self.is_far_ahead = lead > FAR_AHEAD;
    }

    /// Logs when a store has become slow, or has recovered (B7).
    fn follow_slowness(&mut self, now: Instant, store: StoreId) {
        let slowness = self.placement.slowness(now, store);
        let told = match slowness {
            Slowness::Normal => self.slowness_told.remove(&store),
            _ => self.slowness_told.insert(store, slowness),
        };
        if told.unwrap_or(Slowness::Normal) != slowness {
            self.notices.push(Notice::Slowness(store, slowness));
        }
    }

    /// Answers a request for timestamps, or queues it. Waiting requests are served first, so timestamps follow the
    /// order of the requests.
    fn take_timestamps(&mut self, at: Moment, count: u32, reply: Reply<Timestamp>) -> Option<Answer> {
        if !(1..=MAX_TIMESTAMPS).contains(&count) {
            let error = CoordinatorError::Count { what: "timestamps", count, limit: MAX_TIMESTAMPS };
            return Some(reply.answer(Err(error)));
        }
        if self.waiting.is_empty()
            && let Some(outcome) = self.next_timestamps(count, at)
        {
            return Some(reply.answer(outcome));
        }
        if self.waiting.len() >= MAX_WAITING_TIMESTAMPS {
            return Some(reply.answer(Err(CoordinatorError::Busy { queue: "the queue of timestamp requests" })));
        }
        self.waiting.push_back(WaitingTimestamps { at, count, reply });
        None
    }

    /// Takes a batch of timestamps. Returns `None` if the batch must wait for a higher bound.
    fn next_timestamps(&mut self, count: u32, at: Moment) -> Option<Result<Timestamp, CoordinatorError>> {
        let outcome =
            self.oracle.take(count, at, self.meta.timestamp_bound_ms, self.meta.safe_points.role.band).transpose()?;
        if outcome.is_ok() {
            self.totals.timestamps += u64::from(count);
        }
        Some(outcome)
    }

    fn store_heartbeat(&mut self, at: Moment, mut stats: StoreStats) -> Result<StoreAnswer, CoordinatorError> {
        let store = StoreId(stats.store_id);
        let load = load(&stats);
        // Only members of the cluster send heartbeats. So after an unsafe recovery, a store without a record is one
        // that was lost. Under a hosted coordinator, the stores' membership lists stop such a store. The single
        // coordinator must do that here (U11).
        let is_lost = || self.admission.is_none() && self.meta.has_bans();
        if self.meta.stores.get(&store).map_or_else(is_lost, |record| record.is_banned()) {
            return Err(CoordinatorError::StoreBanned { store });
        }
        let StoreRecord { state, instance: known, .. } = **self.meta.live_store(store)?;
        if let (Some(_), Some(known), Some(instance)) = (self.admission, known, instance(stats.instance))
            && known != instance
        {
            return Err(CoordinatorError::InstanceMismatch { store, known, instance });
        }
        let bounds = Bounds { ids: self.meta.id_bound, timestamps_ms: self.meta.timestamp_bound_ms };
        let Level { demanded: level, reached: reached_level } = self.meta.level;
        let soundness = stats.soundness.take().unwrap_or_default();
        let is_shut = soundness.server.as_ref().is_some_and(|server| server.is_shut);
        let repair = self.follow_repairs(at, &stats, soundness);
        // A damaged store that has shut its storage engines only asks for its *rebuild*: its replacement by a new store
        // on the same server. It votes no more, so it must not count as connected. It has not counted its peers either,
        // so it must not count as empty (C11).
        if is_shut {
            return Ok(StoreAnswer { state, cluster_version: String::new(), bounds, level, reached_level, repair });
        }
        let higher = stats.known_bounds.map(Bounds::from).filter(|known| known.max(bounds) != bounds);
        if let Some(known) = higher.filter(|known| self.is_successor() && known.ids <= bounds.ids) {
            // An unsafe recovery has made this coordinator, and its lost predecessor gave later timestamps than that
            // recovery knew of. Continue above them (U7).
            self.oracle.pass(Timestamp::from_parts(believed(known.timestamps_ms), 0));
        } else if let Some(known) = higher {
            let cause = format!(
                "store {store} was told of ids up to {}, this coordinator has given none above {}: its directory is an old \
                 copy, or the cluster has a newer coordinator",
                known.ids, bounds.ids
            );
            self.outdated = Some(CoordinatorError::Failed { cause });
        }
        let silent: Vec<StoreId> = stats.silent_stores.iter().copied().map(StoreId).collect();
        self.placement.hear_neighbours(at.now, store, &silent);
        if let Some(snapshots) = &stats.snapshots {
            let reports: Vec<SnapshotReport> = snapshots.in_flight.iter().map(snapshot_report).collect();
            self.placement.hear_snapshots(at.now, store, snapshots.received_bytes, &reports);
        }
        self.heard.insert(store, Heard { now: at.now, unix_ms: at.unix_ms, stats });
        self.follow_merges(at.now);
        let mut take = || self.ids.take_reserved(self.meta.id_bound).map(PeerId);
        self.placement.store_heartbeat(at.now, store, load, &mut take, &mut self.commands);
        self.follow_slowness(at.now, store);
        self.bury(at);
        self.look_for_stalls(at.now);
        self.look_for_unplaced(at.now);
        let cluster_version = self.meta.version().map(|version| version.to_string()).unwrap_or_default();
        Ok(StoreAnswer { state, cluster_version, bounds, level, reached_level, repair })
    }

    /// Handles what a heartbeat says about damaged files, and returns that part of the answer (H2, H5).
    fn follow_repairs(&mut self, at: Moment, stats: &StoreStats, soundness: Soundness) -> Repair {
        let store = StoreId(stats.store_id);
        let address = &self.meta.stores[&store].description.address;
        let is_elsewhere = soundness.server.as_ref().is_some_and(|server| server.is_shut && server.address != *address);
        if is_elsewhere && self.placement.cluster().store(store).is_some_and(|known| known.is_connected(at.now)) {
            let detail = format!("it has lately run at {address}, so this directory may be a copy");
            return Repair { detail, ..Repair::default() };
        }
        let facts = Facts { at, meta: &self.meta, placement: &self.placement, admission: self.admission };
        let mut changes = Vec::new();
        let repair = self.repairs.hear(facts, self.term, (stats, soundness), &mut changes);
        // Changes that do not fit into the queue are dropped. The next heartbeat produces them again.
        for (store, change) in changes.into_iter().take(self.most_changes.saturating_sub(self.changes.len())) {
            self.changes.push_back((at, Change::Repair { store, change, reply: Reply::new(drop) }));
        }
        self.placement.set_damaged(at.now, store, self.repairs.is_damaged(store));
        repair
    }

    /// Returns whether an unsafe recovery has made this system region (U7). Such a recovery raises the version in the
    /// region's epoch to at least `RECOVERY_FENCE_STEP`, and the region's raft terms begin at that version.
    fn is_successor(&self) -> bool {
        self.admission.is_some() && self.term.0 >= RECOVERY_FENCE_STEP
    }

    /// Updates the settings for merges. Regions merge only while every store of the cluster has said that it supports
    /// merges.
    fn follow_merges(&mut self, now: Instant) {
        let said =
            |record: &Arc<StoreRecord>| self.heard.get(&record.description.id).and_then(|heard| heard.stats.merges);
        let said: Option<Vec<Merges>> = self.meta.live_stores().map(said).collect();
        let smallest = |size: fn(&Merges) -> u64| {
            said.iter().flatten().map(size).filter(|size| *size > 0).min().unwrap_or_default()
        };
        let merges = StoreMerges {
            are_understood: said.is_some(),
            max_region_bytes: smallest(|said| said.max_region_bytes),
            max_region_keys: smallest(|said| said.max_region_keys),
            busy: RegionLoad {
                requests_per_second: smallest(|said| said.busy_requests_per_second),
                bytes_per_second: smallest(|said| said.busy_bytes_per_second),
            },
        };
        if self.merges != merges {
            self.merges = merges;
            self.placement.set_merges(now, merges);
        }
    }

    /// Returns a bound of the ids that every connected store has on disk. Stores of older releases keep no bound and do
    /// not count. If only such stores are connected, returns `u64::MAX`, so the coordinator waits for none. If no store
    /// is connected, returns 0.
    fn known_ids(&self, now: Instant) -> u64 {
        let is_connected = |heard: &&Heard| now.since(heard.now) <= DISCONNECTED_AFTER;
        let mut connected = self.heard.values().filter(is_connected).map(|heard| heard.stats.known_bounds).peekable();
        if connected.peek().is_none() {
            return 0;
        }
        connected.flatten().map(|known| known.ids).min().unwrap_or(u64::MAX)
    }

    fn region_heartbeat(
        &mut self,
        config: &CoordinatorConfig,
        at: Moment,
        report: RegionReport,
    ) -> Result<Option<RegionCommand>, CoordinatorError> {
        self.meta.check_bootstrapped(config)?;
        self.meta.live_store(report.leader.store_id)?;
        let region = report.id();
        // Refuse a late report from an earlier leader of the system region. It may lack a voter, whose store would then
        // look empty (C11).
        if report.is_system() && self.admission.is_some() && report.term < self.term {
            let reported = report.term.0;
            let known = self.term.0;
            return Err(CoordinatorError::StaleRegion { region, holder: region, what: "term", reported, known });
        }
        let mut take = || self.ids.take_reserved(self.meta.id_bound).map(PeerId);
        let command = self.placement.region_heartbeat(at.now, report, &mut take, &mut self.commands);
        command.map_err(|error| CoordinatorError::of_report(region, error))
    }

    fn admin_request(
        &mut self,
        config: &CoordinatorConfig,
        at: Moment,
        region: RegionId,
        admin_request: &AdminRequest,
    ) -> Result<OperatorId, CoordinatorError> {
        self.meta.check_bootstrapped(config)?;
        if let AdminRequest::Split { policy: SplitPolicy::Keys(keys) } = admin_request {
            check_borders(self.meta.cluster.kind, keys)?;
        }
        let mut take = || self.ids.take_reserved(self.meta.id_bound).map(PeerId);
        Ok(self.placement.admin_request(at.now, region, admin_request, &mut take, &mut self.commands)?)
    }

    /// Queues the final removal of each leaving store that has become empty (C11).
    fn bury(&mut self, at: Moment) {
        let leaving = self.meta.live_stores().filter(|record| record.is_leaving());
        let leaving: Vec<StoreId> = leaving.map(|record| record.description.id).collect();
        for store in leaving {
            if self.placement.is_empty(at.now, store)
                && !self.is_being_buried(store)
                && self.changes.len() < self.most_changes
            {
                self.changes.push_back((at, Change::BuryStore { store, reply: Reply::new(drop) }));
            }
        }
    }

    /// Logs the leaving stores that cannot be emptied, each at most once in `STALL_TOLD_EVERY`.
    fn look_for_stalls(&mut self, now: Instant) {
        let meta = &self.meta;
        self.stall_told.retain(|store, _| meta.stores.get(store).is_some_and(|known| known.is_leaving()));
        for store in meta.live_stores().filter(|record| record.is_leaving()).map(|record| record.description.id) {
            let told = self.stall_told.get(&store);
            if told.is_some_and(|told| now.since(*told) < STALL_TOLD_EVERY) {
                continue;
            }
            let drain = self.placement.drain(now, store);
            if drain.is_stalled() {
                self.stall_told.insert(store, now);
                self.notices.push(Notice::Stalled(store, drain));
            }
        }
    }

    /// Logs the regions that need a new replica and find no store for it, at most once in `STALL_TOLD_EVERY`.
    fn look_for_unplaced(&mut self, now: Instant) {
        // Do not warn in a new cluster, whose other stores are about to join.
        let is_early = self.meta.is_founding && now.since(self.since) < STALL_TOLD_EVERY;
        if !is_early && self.unplaced_told.is_none_or(|told| now.since(told) >= STALL_TOLD_EVERY) {
            let unplaced = self.placement.unplaced();
            self.unplaced_told = (!unplaced.is_empty()).then_some(now);
            self.notices.extend(unplaced.into_iter().map(|(obstacle, regions)| Notice::Unplaced(regions, obstacle)));
        }
    }

    fn is_being_buried(&self, id: StoreId) -> bool {
        let asks = |change: &Change| matches!(change, Change::BuryStore { store, .. } if *store == id);
        self.changes.iter().any(|(_, change)| asks(change))
    }

    /// Prepares the next write. Returns `None` unless a request waits for a write, a bound is nearly reached, the
    /// founding can end, or the end or the remaining time of a scheduler's pause must be written.
    pub(crate) fn plan_write(&mut self, config: &CoordinatorConfig, latest: Moment) -> Option<Plan> {
        let bound_ms = self.meta.timestamp_bound_ms;
        let needs_bound = !self.waiting.is_empty() || self.oracle.bound_is_low(latest, bound_ms);
        let is_first_bound = needs_bound && self.oracle.has_resumed_at(bound_ms);
        let id_ceiling = ids::ceiling(self.meta.id_bound, self.known_ids(latest.now));
        let can_reserve = self.ids.bound_ahead().min(id_ceiling) > self.meta.id_bound;
        let needs_ids = self.meta.layout.is_some() && self.ids.is_low(self.meta.id_bound) && can_reserve;
        let ends_founding = self.is_founded && self.meta.is_founding;
        self.is_founded = false;
        let is_due = needs_bound || needs_ids || ends_founding || self.meta.scheduling.is_due(latest.now);
        if self.changes.is_empty() && !is_due {
            return None;
        }
        let bounds = self.waiting.iter().map(|waiting| self.oracle.bound_ahead(waiting.at));
        let bound = bounds.fold(self.oracle.bound_ahead(latest), u64::max);
        let mut meta_update = MetaUpdate {
            config,
            admission: self.admission,
            is_successor: self.is_successor(),
            heard: &self.heard,
            ids: &mut self.ids,
            id_ceiling,
            oracle: &mut self.oracle,
            placement: &self.placement,
            repairs: &self.repairs,
            meta: self.meta.clone(),
            writes: Vec::new(),
            totals: Totals::default(),
        };
        if bound_ms == 0 && self.meta.cluster.kind != ClusterKind::Raw {
            meta_update.note_birth(latest);
        }
        if is_first_bound {
            meta_update.extend_holds(latest);
        }
        if needs_bound {
            meta_update.set_timestamp_bound(bound);
        }
        if needs_ids {
            meta_update.reserve_ids();
        }
        if ends_founding {
            meta_update.end_founding();
        }
        meta_update.meta.scheduling.count_down(latest.now, &mut meta_update.writes);
        // `Change::Seal` moves the single coordinator into the stores, and must be the last change of its write. A
        // later change could remove a store that the seal has made a voter of the system region.
        let batch = self.changes.len().min(config.capacities.coordinator_batch);
        let seal = self.changes.iter().take(batch).position(|(_, change)| matches!(change, Change::Seal { .. }));
        let count = seal.map_or(batch, |seal| seal + 1);
        let held = self.changes.drain(..count).map(|(at, change)| meta_update.execute(at, change)).collect();
        let MetaUpdate { meta, writes, totals, .. } = meta_update;
        self.totals.ids += totals.ids;
        self.close_removed(latest.now, &meta);
        Some(Plan { writes, meta, held })
    }

    /// Keeps new peers off the empty stores that the planned write removes (C11). Such a store goes from up to removed
    /// in one write, and is never in the state of leaving. As it is empty, the schedulers would choose it first while
    /// the write is under way.
    fn close_removed(&mut self, now: Instant, after: &Meta) {
        for record in self.meta.live_stores().filter(|record| !record.is_leaving()) {
            let store = record.description.id;
            if after.live_store(store).is_err() && self.placement.is_empty(now, store) {
                self.placement.set_store(now, store, &record.description.labels, true);
                self.closed.push(store);
            }
        }
    }

    /// Undoes `close_removed` after the planned write was refused: those stores may get peers again.
    pub(crate) fn abandon_plan(&mut self, now: Instant) {
        for store in self.closed.drain(..) {
            self.placement.set_store(now, store, &self.meta.stores[&store].description.labels, false);
        }
    }

    /// Makes the state of a successful write visible, and serves the timestamp requests that waited for the write.
    pub(crate) fn adopt(&mut self, config: &CoordinatorConfig, now: Instant, meta: Meta, answers: &mut Vec<Answer>) {
        assert!(meta.timestamp_bound_ms >= self.meta.timestamp_bound_ms, "the bound of the timestamps only grows");
        assert!(meta.id_bound >= self.meta.id_bound, "the bound of the ids only grows");
        if let (None, Some(layout)) = (&self.meta.layout, &meta.layout) {
            self.placement.seed(&layout.regions);
        }
        self.totals.timestamp_windows += u64::from(meta.timestamp_bound_ms > self.meta.timestamp_bound_ms);
        if meta.cluster.kind != self.meta.cluster.kind {
            self.notices.push(Notice::KindDecided(meta.cluster.kind));
        }
        if self.meta.is_founding && !meta.is_founding {
            self.placement.set_hosted(false);
            self.notices.push(Notice::Founded);
        }
        let changed = meta.rebuilds.values().filter(|rebuild| self.meta.rebuilds.get(&rebuild.store) != Some(rebuild));
        self.notices.extend(changed.cloned().map(Notice::Rebuild));
        self.tell_placement(config, now, &meta);
        self.meta = meta;
        self.closed.clear();
        while let Some(first) = self.waiting.front() {
            let Some(outcome) = self.next_timestamps(first.count, first.at) else { break };
            let first = self.waiting.pop_front().expect("it was just looked at");
            answers.push(first.reply.answer(outcome));
        }
    }

    /// Tells placement of the stores, repairs, settings, pauses, evictions and rules that changed.
    fn tell_placement(&mut self, config: &CoordinatorConfig, now: Instant, meta: &Meta) {
        if meta.settings != self.meta.settings {
            let changed = meta.placement(config).expect("settings are checked before they are written");
            self.placement.set_config(changed);
        }
        let before = &self.meta.stores;
        let is_changed = |store: StoreId, record: &Arc<StoreRecord>| {
            !before.get(&store).is_some_and(|known| Arc::ptr_eq(known, record))
        };
        for (store, record) in meta.stores.iter().filter(|(store, record)| is_changed(**store, record)) {
            if record.is_live() {
                self.placement.set_store(now, *store, &record.description.labels, record.is_leaving());
            } else {
                self.placement.forget_store(now, *store);
                self.slowness_told.remove(store);
            }
        }
        self.placement.set_in_repair(meta.stores_in_repair());
        meta.scheduling.put_into_force(&self.meta.scheduling, &mut self.placement, &mut self.notices);
    }

    /// Refuses all callers that wait for a write.
    pub(crate) fn refuse_waiting(&mut self, error: &CoordinatorError, answers: &mut Vec<Answer>) {
        answers.extend(self.waiting.drain(..).map(|waiting| waiting.reply.answer(Err(error.clone()))));
        answers.extend(self.changes.drain(..).map(|(_, change)| change.refuse(error.clone())));
    }
}

/// Converts a store's statistics into the form that placement takes.
fn load(stats: &StoreStats) -> StoreLoad {
    StoreLoad {
        capacity_bytes: stats.capacity,
        available_bytes: stats.available,
        data_bytes: stats.used_size,
        region_count: u64::from(stats.region_count),
        sending_snapshots: u64::from(stats.sending_snap_count),
        receiving_snapshots: u64::from(stats.receiving_snap_count) + u64::from(stats.applying_snap_count),
        is_busy: stats.is_busy,
        is_stopping: stats.is_stopping,
        is_slow: stats.is_slow,
        since_restart: stats.since_restart_ms.map(Duration::from_millis),
    }
}

fn snapshot_report(progress: &SnapshotProgress) -> SnapshotReport {
    let phase = match progress.phase() {
        snapshot_progress::Phase::Build => CopyPhase::Build,
        snapshot_progress::Phase::Transfer => CopyPhase::Transfer,
        snapshot_progress::Phase::Verify => CopyPhase::Verify,
        snapshot_progress::Phase::Install => CopyPhase::Install,
    };
    let position = CopyPosition { phase, done_bytes: progress.done_bytes, total_bytes: progress.total_bytes };
    SnapshotReport { region: RegionId(progress.region_id), to: StoreId(progress.to_store_id), position }
}
