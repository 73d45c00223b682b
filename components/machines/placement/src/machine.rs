//! The machine: what it is told, and the commands that follow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Instant, PeerId, RegionDescriptor, RegionId, StoreId};

use crate::admin::scatter::Scatterer;
use crate::admin::{self, AdminRequest};
use crate::checker::obstacle::Obstacle;
use crate::checker::{self, PeerIds, Verdict};
use crate::config::PlacementConfig;
use crate::evidence;
pub use crate::evidence::PREPARE_TIMEOUT;
use crate::operator::command::RegionCommand;
use crate::operator::controller::{Controller, OperatorRecord, Proposal, Reaction, Totals};
use crate::operator::copies::SnapshotReport;
use crate::operator::error::PlacementError;
use crate::operator::step::Step;
use crate::operator::{Ending, Operator, OperatorId, Priority, Scheduler};
use crate::plan::candidates::{Context, Unfit};
use crate::policy::{Policy, Rules};
use crate::scheduler::{Balancer, Budget, SchedulerState, TICK};
use crate::table::{
    ClusterState, RegionInfo, RegionReport, RegionSet, RegionTable, ReportError, StoreLoad, StoreMerges, StoreState,
};
use crate::unplaced::Unplaced;

/// How many regions that wait are looked at when a store reports.
const PATROL_ON_STORE_HEARTBEAT: usize = 1024;
/// The same for one heartbeat of each store. It bounds the patrols of a large cluster, which has many heartbeats.
const PATROL_ON_ALL_HEARTBEATS: usize = 16 * 1024;
/// A region that needs an operator may need a search of all stores. A patrol ends when it may have searched so many.
const PATROL_STORES: usize = 2048;
/// How many regions that wait are looked at when an operator ends.
const PATROL_ON_END: usize = 16;
/// How many regions that wait are looked at in a tick.
const PATROL_ON_TICK: usize = 64;
/// When all regions are to be looked at, so many begin to wait in each tick.
const LISTED_AT_ONCE: usize = 1024;
/// The time between two sweeps over the traces of old operators.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// The time between two looks at the system region.
const SYSTEM_INTERVAL: Duration = Duration::from_secs(1);
/// A hosted coordinator leads for so long before it hands over, unless its store stops or people ask for it (C6).
pub const LEAST_LEADERSHIP: Duration = Duration::from_secs(10);

/// Placement. See the crate's documentation.
#[derive(Clone, Debug)]
pub struct Placement {
    config: PlacementConfig,
    cluster: ClusterState,
    controller: Controller,
    scatterer: Scatterer,
    balancers: [Balancer; 3],
    policy: Policy,
    merges: StoreMerges,
    /// When it began.
    since: Instant,
    /// Whether enough is known for checkers to act.
    is_prepared: bool,
    /// Whether enough is known for balancers to act.
    may_balance: bool,
    /// When each leaving store was told to leave; at the earliest, when this placement began.
    told_to_leave: BTreeMap<StoreId, Instant>,
    /// When the traces of old operators were swept last.
    expired: Instant,
    /// When the operators under way were checked last for their time and their stores.
    supervised: Option<Instant>,
    /// The regions in `waiting` whose repair waits for a limit.
    delayed: RegionSet,
    /// Regions for which something is to be done that was not possible when they were looked at.
    waiting: RegionSet,
    unplaced: Unplaced,
    /// While all regions are to be looked at: the first one that has not been put into `waiting` yet.
    unlisted: Option<RegionId>,
    /// The region that the next patrol begins behind.
    patrolled: RegionId,
    /// When a tick has looked at the system region last.
    system_checked: Instant,
}

/// Gives ids that no peer ever had; `None` while none is at hand.
pub type TakePeerId<'a> = &'a mut dyn FnMut() -> Option<PeerId>;

impl Placement {
    /// Placement that knows nothing yet.
    pub fn new(config: PlacementConfig, now: Instant) -> Self {
        Self::with_table(config, now, RegionTable::default())
    }

    /// Placement that knows no store yet, and keeps its regions in the given table.
    pub fn with_table(config: PlacementConfig, now: Instant, table: RegionTable) -> Self {
        Self {
            config,
            cluster: ClusterState::new(table),
            controller: Controller::default(),
            scatterer: Scatterer::default(),
            balancers: Balancer::all(),
            policy: Policy::default(),
            merges: StoreMerges::default(),
            since: now,
            is_prepared: false,
            may_balance: false,
            told_to_leave: BTreeMap::new(),
            expired: now,
            supervised: None,
            delayed: RegionSet::default(),
            waiting: RegionSet::default(),
            unplaced: Unplaced::default(),
            unlisted: None,
            patrolled: RegionId(0),
            system_checked: now,
        }
    }

    /// How regions are placed.
    pub fn config(&self) -> &PlacementConfig {
        &self.config
    }

    /// What is known.
    pub fn cluster(&self) -> &ClusterState {
        &self.cluster
    }

    /// The table of regions.
    pub fn table(&self) -> &RegionTable {
        self.cluster.table()
    }

    /// The operators under way, by region.
    pub fn operators(&self) -> impl ExactSizeIterator<Item = &Operator> {
        self.controller.operators()
    }

    pub(crate) fn context(&self, now: Instant) -> Context<'_> {
        let Self { config, cluster, controller, merges, policy, delayed, .. } = self;
        Context { config, now, cluster, controller, merges: *merges, policy, repairs_wait: !delayed.is_empty() }
    }

    pub(crate) fn balancer(&self, scheduler: Scheduler) -> Option<&Balancer> {
        self.balancers.iter().find(|balancer| balancer.scheduler() == scheduler)
    }

    /// Why a scheduler may make no operator.
    pub(crate) fn stopped(&self, scheduler: Scheduler) -> Option<SchedulerState> {
        let is_prepared = self.is_prepared && !self.policy.is_founding && (self.may_balance || scheduler.evicts());
        let states = [
            (self.config.halt_scheduling, SchedulerState::Halted),
            (self.policy.paused.contains(&scheduler), SchedulerState::Paused),
            (!is_prepared, SchedulerState::Unprepared),
        ];
        states.into_iter().find_map(|(is_so, state)| is_so.then_some(state))
    }

    /// Why the checkers do not look at a region.
    pub(crate) fn idle(&self, now: Instant, region: &RegionReport) -> Option<Obstacle> {
        let is_prepared = self.is_prepared || self.context(now).is_urgent(region);
        let obstacles = [(self.config.halt_scheduling, Obstacle::Halted), (!is_prepared, Obstacle::Unprepared)];
        obstacles.into_iter().find_map(|(is_so, obstacle)| is_so.then_some(obstacle))
    }

    /// The settings for a region whose operators have no limits.
    pub(crate) fn lifted_limits(&self, now: Instant, region: &RegionReport) -> Option<PlacementConfig> {
        let is_last_copy = !region.is_system() && !self.policy.is_founding;
        let lifted = || if is_last_copy { self.config.without_rates() } else { self.config.without_limits() };
        self.context(now).is_urgent(region).then(lifted)
    }

    /// The rules for key ranges.
    pub fn rules(&self) -> &Rules {
        &self.policy.rules
    }

    /// The stores that are to lead no region.
    pub fn evicted(&self) -> &BTreeSet<StoreId> {
        &self.policy.evicted
    }

    /// The schedulers that are paused.
    pub fn paused(&self) -> &BTreeSet<Scheduler> {
        &self.policy.paused
    }

    /// A region's operator.
    pub fn operator(&self, region: RegionId) -> Option<&Operator> {
        self.controller.operator(region)
    }

    /// Operators that ended, the newest last; bounded.
    pub fn records(&self) -> impl DoubleEndedIterator<Item = &OperatorRecord> {
        self.controller.records()
    }

    /// Whether checkers act: most regions have reported, or long enough was waited for them.
    pub fn is_prepared(&self) -> bool {
        self.is_prepared
    }

    /// How many regions wait for a limit or a store.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// How many regions need a new peer and find no store for it, by the reason. Waits for limits do not count.
    pub fn unplaced(&self) -> BTreeMap<Obstacle, u64> {
        self.unplaced.iter().map(|(unfit, regions)| (Obstacle::NoStore(unfit), regions.len() as u64)).collect()
    }

    /// How many of the [`unplaced`](Self::unplaced) regions have a rule (B8). A store may have the rule's labels and
    /// still be unfit.
    pub fn unplaced_with_rule(&self) -> u64 {
        let is_unplaced = |region: RegionId| self.unplaced.iter().any(|(_, regions)| regions.contains(region));
        // Only the ranges of rules are read: after the loss of a zone, all regions may be unplaced.
        let rules = self.rules().iter().filter(|_| self.unplaced.iter().next().is_some());
        let regions = rules.flat_map(|rule| self.table().overlapping(&rule.range));
        regions.filter(|info| is_unplaced(info.descriptor().id)).count() as u64
    }

    /// Whether no region has a peer on a store, and no operator adds one. Before its first report, the system region
    /// may have a peer on any store.
    pub fn is_vacant(&self, store: StoreId) -> bool {
        let has_system_peer =
            self.cluster.system().map_or(self.policy.is_hosted, |system| system.peer_on(store).is_some());
        self.cluster.counts(store).regions == 0 && self.controller.influence(store).adding == 0 && !has_system_peer
    }

    /// Whether a store may be buried: it is vacant, and the reports that say so are new enough (C11).
    pub fn is_empty(&self, now: Instant, store: StoreId) -> bool {
        self.is_vacant(store)
            && evidence::proves_empty(self.context(now), store, self.told_to_leave.get(&store).copied())
    }

    /// What happened since the last call, for metrics.
    pub fn drain_totals(&mut self) -> Totals {
        std::mem::take(&mut self.controller.totals)
    }

    /// Changes how regions are placed. All regions are looked at again.
    pub fn set_config(&mut self, config: PlacementConfig) {
        if self.config != config {
            self.cluster.set_levels(&config.location_labels);
            self.config = config;
            self.check_all();
        }
    }

    /// The cluster has a system region. While the cluster is being founded, all repairs go without limits, and no
    /// scheduler works.
    pub fn set_hosted(&mut self, is_founding: bool) {
        (self.policy.is_hosted, self.policy.is_founding) = (true, is_founding);
    }

    /// Changes the rules for key ranges. All regions are looked at again.
    pub fn set_rules(&mut self, rules: Rules) {
        if self.policy.rules != rules {
            self.policy.rules = rules;
            self.check_all();
        }
    }

    /// Changes the stores that are to lead no region.
    pub fn set_evicted(&mut self, evicted: BTreeSet<StoreId>) {
        for store in evicted.symmetric_difference(&self.policy.evicted) {
            self.waiting.extend(self.cluster.regions_on(*store));
        }
        self.policy.evicted = evicted;
    }

    /// Says whether a store is damaged. A damaged store gets no replica, and gives its leaders away (H2).
    pub fn set_damaged(&mut self, now: Instant, store: StoreId, is_damaged: bool) {
        if !is_damaged {
            self.policy.damaged.remove(&store);
        } else if self.policy.damaged.insert(store) {
            self.waiting.extend(self.controller.give_up_target(now, store, "the store it adds a peer to is damaged"));
            let is_damaged = |store| self.policy.damaged.contains(&store);
            let why = "the store that was to lead is damaged";
            self.waiting.extend(self.controller.give_up_transfers(now, why, is_damaged));
        }
    }

    /// Changes the damaged stores whose drain or rebuild is recorded. Their replicas give up no zone or label (H5).
    pub fn set_in_repair(&mut self, stores: BTreeSet<StoreId>) {
        for store in stores.symmetric_difference(&self.policy.in_repair) {
            self.waiting.extend(self.cluster.regions_on(*store));
        }
        self.policy.in_repair = stores;
    }

    /// Changes the schedulers that are paused. Their operators under way go on.
    pub fn set_paused(&mut self, paused: BTreeSet<Scheduler>) {
        self.policy.paused = paused;
    }

    fn check_all(&mut self) {
        self.unlisted = Some(RegionId(0));
        self.list_more();
    }

    /// Lets the next regions wait for a patrol, until all regions have had their turn.
    fn list_more(&mut self) {
        let Some(first) = self.unlisted else { return };
        let mut regions = self.cluster.table().records_from(first);
        let listed = regions.by_ref().take(LISTED_AT_ONCE).filter_map(RegionInfo::reported);
        self.waiting.extend(listed.map(RegionReport::id));
        self.unlisted = regions.next().map(|next| next.descriptor().id);
    }

    /// What the stores say of merges. Regions merge only while every store understands merges.
    pub fn set_merges(&mut self, now: Instant, merges: StoreMerges) {
        self.merges = merges;
        if !merges.are_understood {
            self.waiting.extend(self.controller.give_up_merges(now, "a store does not understand merges"));
        }
    }

    /// A store belongs to the cluster, with these labels; perhaps it was told to leave.
    pub fn set_store(&mut self, now: Instant, store: StoreId, labels: &BTreeMap<String, String>, is_leaving: bool) {
        let known = self.cluster.store(store);
        if known.is_none() {
            self.controller.add_store(now, store);
        }
        let begins_to_leave = is_leaving && known.is_none_or(|known| !known.is_leaving);
        let (heard, load) = known.map_or((self.since, None), |known| (known.heard, known.load));
        let mut state = StoreState::new(store, labels.clone(), &self.config.location_labels, heard);
        (state.is_leaving, state.load) = (is_leaving, load);
        self.cluster.set_store(state);
        if !is_leaving {
            self.told_to_leave.remove(&store);
        }
        if begins_to_leave {
            self.told_to_leave.insert(store, now);
            self.waiting.extend(self.cluster.regions_on(store));
            self.waiting.extend(self.controller.give_up_target(now, store, "the store it adds a peer to leaves"));
        }
    }

    /// A store was removed.
    pub fn forget_store(&mut self, now: Instant, store: StoreId) {
        self.waiting.extend(self.controller.give_up_target(now, store, "the store it adds a peer to is gone"));
        self.waiting.extend(self.cluster.regions_on(store));
        self.cluster.forget_store(store);
        self.controller.forget_store(store);
        self.policy.absences.forget(store);
        self.policy.damaged.remove(&store);
        self.balancers.iter_mut().for_each(|balancer| balancer.forget_store(store));
        self.told_to_leave.remove(&store);
    }

    /// Puts the cluster's first layout into the table, so that clients have routes before the first reports.
    ///
    /// # Panics
    /// When the table has a region already.
    pub fn seed(&mut self, regions: &[RegionDescriptor]) {
        assert_eq!(self.table().counts().known, 0, "only an empty table is seeded");
        regions.iter().for_each(|region| self.cluster.table_mut().seed(region.clone()));
    }

    /// A region is gone, or its keys are in other regions. Its operator goes on when it reports again, or times out.
    pub fn forget_region(&mut self, region: RegionId) {
        self.cluster.table_mut().forget(region);
        self.controller.forget_region(region);
        self.waiting.remove(region);
        self.delayed.remove(region);
        self.unplaced.set(region, None);
    }

    /// The stores that a store does not hear (B10). The caller tells them before the [heartbeat](Self::store_heartbeat)
    /// that has them.
    pub fn hear_neighbours(&mut self, now: Instant, witness: StoreId, silent: &[StoreId]) {
        let is_neighbour = |store: &StoreId| *store != witness && self.cluster.store(*store).is_some();
        let absences = &mut self.policy.absences;
        absences.hear_neighbours(now, witness, silent.iter().copied().filter(is_neighbour).collect());
        if !silent.is_empty() {
            let why = "the store that was to lead is away";
            self.waiting.extend(self.controller.give_up_transfers(now, why, |store| absences.is_away(store)));
        }
    }

    /// A store's snapshots in flight, and the bytes of all snapshots that it has received since its start (B14). The
    /// caller tells them before the [heartbeat](Self::store_heartbeat) that has them.
    pub fn hear_snapshots(&mut self, now: Instant, store: StoreId, received_bytes: u64, snapshots: &[SnapshotReport]) {
        self.controller.hear_snapshots(now, store, received_bytes, snapshots);
    }

    /// A store's report. It also moves the time forward for all operators.
    pub fn store_heartbeat(
        &mut self,
        now: Instant,
        store: StoreId,
        load: StoreLoad,
        ids: TakePeerId<'_>,
        commands: &mut Vec<RegionCommand>,
    ) {
        let is_first = self.cluster.store(store).is_some_and(|known| known.load.is_none());
        let is_stale = self.context(now).has_stale_data(store, &load);
        if let Some(known) = self.cluster.store_mut(store) {
            known.stale_since = is_stale.then(|| known.stale_since.unwrap_or(now));
            if is_first {
                // Without this, repairs would find the new store only with their regions' next reports. The others wait
                // already.
                let idle = self.unplaced.iter().filter(|(unfit, _)| !unfit.passes_soon());
                self.waiting.extend(idle.flat_map(|(_, regions)| regions.iter()));
            }
            known.heard = now;
            known.load = Some(load);
            self.policy.absences.hear(now, store, load.since_restart);
            self.policy.slow.heard(now, &self.cluster, store, load.is_slow);
            let must_hand_over = self.policy.store_bar(now, store).is_some() && self.cluster.counts(store).leaders > 0;
            if must_hand_over {
                // A copy can take minutes, and its region gets no other operator meanwhile.
                self.waiting.extend(self.controller.give_up_copies_from(now, &self.cluster, store));
            }
            let loses_replicas =
                |known| self.context(now).is_shedding(known) || self.context(now).may_drop_stale(known);
            if must_hand_over || self.cluster.store(store).is_some_and(loses_replicas) {
                self.waiting.extend(self.cluster.regions_on(store));
            }
        }
        if self.supervised.is_none_or(|last| now.since(last) >= TICK) {
            self.supervised = Some(now);
            self.waiting.extend(self.controller.expire(&self.config, now));
            self.waiting.extend(self.controller.give_up_silent(now, &self.cluster));
            self.repeat_commands(now, commands);
        }
        if is_first {
            self.check_system(now, ids, commands);
        }
        self.prepare(now);
        let share = PATROL_ON_ALL_HEARTBEATS.div_ceil(self.cluster.stores().len().max(1));
        self.patrol(now, share.min(PATROL_ON_STORE_HEARTBEAT), ids, commands);
    }

    /// The coordinator was asked for timestamps, by a message. That counts as load of its store (B13).
    pub fn count_question(&mut self) {
        self.cluster.questions.count();
    }

    /// Lets the schedulers work. The caller calls it once in each [`TICK`].
    pub fn tick(&mut self, now: Instant, ids: TakePeerId<'_>, commands: &mut Vec<RegionCommand>) {
        if now.since(self.expired) >= EXPIRY_INTERVAL {
            self.expired = now;
            self.controller.expire_recent(&self.config, now);
        }
        if now.since(self.system_checked) >= SYSTEM_INTERVAL {
            self.system_checked = now;
            self.check_system(now, ids, commands);
        }
        self.cluster.questions.tick(now);
        self.list_more();
        // The patrol comes before the balancers, so that repairs get the free places first (B6).
        self.patrol(now, PATROL_ON_TICK, ids, commands);
        self.may_balance =
            self.may_balance || evidence::suffices_for_balancers(&self.cluster, now, now.since(self.since));
        for at in 0..self.balancers.len() {
            if self.stopped(self.balancers[at].scheduler()).is_some() {
                self.balancers[at].stop();
                continue;
            }
            let mut budget = Budget::default();
            loop {
                let Self { config, cluster, controller, merges, policy, delayed, balancers, .. } = self;
                let repairs_wait = !delayed.is_empty();
                let context = Context { config, now, cluster, controller, merges: *merges, policy, repairs_wait };
                let Some((region, proposal)) = balancers[at].next(context, &mut budget, ids) else { break };
                let region = self.cluster.region(region).expect("the balancer has found it in the table").clone();
                commands.extend(self.begin(now, &region, proposal).1);
            }
        }
    }

    /// A region's leader reports. Returns the command for this region. Commands for other regions, which waited for the
    /// end of its operator, are pushed.
    ///
    /// # Errors
    /// [`ReportError`]; nothing has changed then.
    pub fn region_heartbeat(
        &mut self,
        now: Instant,
        report: RegionReport,
        ids: TakePeerId<'_>,
        commands: &mut Vec<RegionCommand>,
    ) -> Result<Option<RegionCommand>, ReportError> {
        if report.is_system() && !self.policy.is_hosted {
            return Err(ReportError::Invalid("its range must hold a key"));
        }
        let id = report.id();
        let last_leader = self.cluster.region(id).map(|known| known.leader.id);
        // The replaced regions go first: a merge is finished only when its source is gone.
        for replaced in self.cluster.table_mut().report(report, now)? {
            self.forget_region(replaced);
        }
        let region = self.cluster.region(id).expect("its leader has just reported").clone();
        if last_leader.is_some_and(|last| last != region.leader.id) {
            self.controller.leader_changed(now, id);
        }
        let merged = self.controller.heard_target(now, &self.cluster, &region);
        self.waiting.extend(merged);
        let has_ended = match self.advance(now, &region) {
            Reaction::UnderWay(command) => return Ok(command),
            Reaction::Idle => merged.is_some(),
            Reaction::Ended => true,
        };
        let command = self.consider(now, &region, ids);
        if has_ended {
            self.prepare(now);
            self.patrol(now, PATROL_ON_END, ids, commands);
        }
        Ok(command)
    }

    /// People want something done. Pushes the first command.
    ///
    /// # Errors
    /// [`PlacementError`].
    pub fn admin_request(
        &mut self,
        now: Instant,
        region: RegionId,
        admin_request: &AdminRequest,
        ids: TakePeerId<'_>,
        commands: &mut Vec<RegionCommand>,
    ) -> Result<OperatorId, PlacementError> {
        let state = self.cluster.region(region).cloned().ok_or(PlacementError::RegionUnknown { region })?;
        admin::check_system(&state, admin_request)?;
        let priority = match admin_request {
            AdminRequest::Scatter { .. } => Priority::Medium,
            _ => Priority::Urgent,
        };
        self.controller.check_may_begin(region, priority)?;
        let Self { config, cluster, controller, merges, policy, scatterer, .. } = self;
        let context = Context { config, now, cluster, controller, merges: *merges, policy, repairs_wait: false };
        let proposal = match admin_request {
            AdminRequest::Scatter { group } => scatterer.propose(context, &state, group, ids),
            _ => admin::propose(context, &state, admin_request, ids),
        }?;
        let (operator, command) = self.begin(now, &state, proposal);
        commands.extend(command);
        Ok(operator)
    }

    /// People want a region's operator to end.
    ///
    /// # Errors
    /// `NoOperator`.
    pub fn cancel(&mut self, now: Instant, region: RegionId) -> Result<(), PlacementError> {
        match self.controller.end(now, region, Ending::Cancelled("people cancelled it".to_owned())) {
            true => Ok(()),
            false => Err(PlacementError::NoOperator { region }),
        }
    }

    /// Looks at the system region, which has no place in the indexes and does not wait for its turn in a patrol (C4).
    fn check_system(&mut self, now: Instant, ids: TakePeerId<'_>, commands: &mut Vec<RegionCommand>) {
        let system = self.cluster.system().filter(|system| self.controller.operator(system.id()).is_none());
        if let Some(system) = system.cloned() {
            commands.extend(self.consider(now, &system, ids));
        }
    }

    /// Looks at regions that wait, beginning behind the one that was looked at last.
    fn patrol(&mut self, now: Instant, most: usize, ids: TakePeerId<'_>, commands: &mut Vec<RegionCommand>) {
        let next: Vec<RegionId> = self.waiting.behind(self.patrolled).take(most).collect();
        let mut searches = PATROL_STORES.div_ceil(self.cluster.stores().len().max(1));
        for region in next {
            if searches == 0 {
                break;
            }
            self.patrolled = region;
            match self.cluster.region(region).cloned() {
                Some(state) if self.controller.operator(region).is_none() => {
                    let command = self.consider(now, &state, ids);
                    searches -= usize::from(command.is_some() || self.waiting.contains(region));
                    commands.extend(command);
                }
                _ => {
                    self.waiting.remove(region);
                    self.delayed.remove(region);
                }
            }
        }
    }

    /// Gives commands again that may have been lost on their way, by what the regions reported last. Stale ones do no
    /// harm.
    fn repeat_commands(&mut self, now: Instant, commands: &mut Vec<RegionCommand>) {
        for region in self.controller.commanded_long_ago(now) {
            let Some(state) = self.cluster.region(region).cloned() else { continue };
            match self.advance(now, &state) {
                Reaction::UnderWay(command) => commands.extend(command),
                Reaction::Ended => drop(self.waiting.insert(region)),
                Reaction::Idle => {}
            }
        }
    }

    /// Lets checkers look at a region without an operator. Gives the first command of what they make of it.
    fn consider(&mut self, now: Instant, region: &RegionReport, ids: PeerIds<'_>) -> Option<RegionCommand> {
        let id = region.id();
        self.delayed.remove(id);
        if self.idle(now, region).is_some() {
            self.unplaced.set(id, None);
            return None;
        }
        let lifted = self.lifted_limits(now, region);
        let context = Context { config: lifted.as_ref().unwrap_or(&self.config), ..self.context(now) };
        let repair = checker::repair(context, region, ids);
        // A leader moves also while a repair waits.
        let next = match repair {
            Verdict::Act(_) => Verdict::Fine,
            Verdict::Waits(_) => checker::leader::check(context, region),
            Verdict::Fine => match checker::leader::check(context, region) {
                // A leader without a successor may stay for long. Its store's heartbeats bring the region here again.
                Verdict::Fine | Verdict::Waits(Obstacle::NoSuccessor) => checker::merge::check(context, region, ids),
                verdict => verdict,
            },
        };
        let unplaced = match repair {
            Verdict::Waits(Obstacle::NoStore(unfit)) if unfit <= Unfit::Disconnected => Some(unfit),
            _ => None,
        };
        self.unplaced.set(id, unplaced);
        if matches!(repair, Verdict::Waits(obstacle) if obstacle.is_limit()) {
            self.delayed.insert(id);
        }
        let passes_soon = |verdict: &Verdict| matches!(verdict, Verdict::Waits(obstacle) if obstacle.passes_soon());
        if passes_soon(&repair) || passes_soon(&next) {
            self.controller.totals.limited += 1;
            self.waiting.insert(id);
        } else {
            self.waiting.remove(id);
        }
        let ((Verdict::Act(proposal), _) | (_, Verdict::Act(proposal))) = (repair, next) else { return None };
        let hands_over = || proposal.plan.iter().any(|planned| matches!(planned.step, Step::TransferLeader { .. }));
        if region.is_system() && now.since(self.since) < LEAST_LEADERSHIP && hands_over() {
            return None;
        }
        // A neighbour that merges into the region makes way for what is more urgent.
        self.controller.check_may_begin(id, proposal.priority).ok()?;
        self.begin(now, region, proposal).1
    }

    /// Shows a region's operator the report that the table has.
    fn advance(&mut self, now: Instant, region: &RegionReport) -> Reaction {
        let rates = self.table().rates(region.id()).unwrap_or_default();
        self.controller.heard(&self.config, now, region, rates)
    }

    fn begin(
        &mut self,
        now: Instant,
        region: &RegionReport,
        proposal: Proposal,
    ) -> (OperatorId, Option<RegionCommand>) {
        let lifted = self.lifted_limits(now, region);
        let id = self.controller.begin(lifted.as_ref().unwrap_or(&self.config), now, region, proposal);
        match self.advance(now, region) {
            Reaction::UnderWay(command) => (id, command),
            Reaction::Idle | Reaction::Ended => (id, None),
        }
    }

    fn prepare(&mut self, now: Instant) {
        if !self.is_prepared && evidence::suffices_for_checkers(&self.cluster, now, now.since(self.since)) {
            self.is_prepared = true;
            self.check_all();
        }
    }
}
