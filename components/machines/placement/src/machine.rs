//! The machine: what it is told, and the commands that follow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Instant, PeerId, RegionDescriptor, RegionId, StoreId};

use crate::admin::scatter::Scatterer;
use crate::admin::{self, AdminRequest};
use crate::checker::obstacle::Obstacle;
use crate::checker::{self, PeerIds, Verdict};
use crate::config::PlacementConfig;
use crate::operator::command::RegionCommand;
use crate::operator::controller::{Controller, OperatorRecord, Proposal, Reaction, Totals};
use crate::operator::error::PlacementError;
use crate::operator::{Ending, Operator, OperatorId, Priority};
use crate::plan::candidates::{Context, Unfit};
use crate::table::{Cluster, RegionReport, RegionTable, ReportError, StoreLoad, StoreMerges, StoreState};

/// Checkers act after that time even when not all regions have reported.
pub const PREPARE_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// How many regions that wait are looked at when a store reports.
const PATROL_ON_STORE_HEARTBEAT: usize = 1024;

/// How many regions that wait are looked at when an operator ends.
const PATROL_ON_END: usize = 16;

/// Placement. See the crate's documentation.
#[derive(Clone, Debug)]
pub struct Placement {
    config: PlacementConfig,
    cluster: Cluster,
    controller: Controller,
    scatterer: Scatterer,
    merges: StoreMerges,
    /// When it began.
    since: Instant,
    /// Whether enough is known for checkers to act.
    is_prepared: bool,
    /// Regions for which something is to be done that was not possible when they were looked at.
    waiting: BTreeSet<RegionId>,
    /// Regions that need a new peer and found no store for it when they were looked at last, with the reason.
    unplaced: BTreeMap<RegionId, Unfit>,
    /// The region that the next patrol begins behind.
    patrolled: RegionId,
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
            cluster: Cluster::new(table),
            controller: Controller::default(),
            scatterer: Scatterer::default(),
            merges: StoreMerges::default(),
            since: now,
            is_prepared: false,
            waiting: BTreeSet::new(),
            unplaced: BTreeMap::new(),
            patrolled: RegionId(0),
        }
    }

    /// How regions are placed.
    pub fn config(&self) -> &PlacementConfig {
        &self.config
    }

    /// What is known.
    pub fn cluster(&self) -> &Cluster {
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
        let Self { config, cluster, controller, merges, .. } = self;
        Context { config, now, cluster, controller, merges: *merges }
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
        let mut regions = BTreeMap::new();
        self.unplaced.values().for_each(|unfit| *regions.entry(Obstacle::NoStore(*unfit)).or_default() += 1);
        regions
    }

    /// How many of the [`unplaced`](Self::unplaced) regions have a rule (B8). A store may have the rule's labels and still be unfit.
    pub fn unplaced_with_rule(&self) -> u64 {
        let regions = self.unplaced.keys().filter_map(|region| self.table().region(*region));
        regions.filter(|info| self.rules().of(&info.descriptor().range).is_some()).count() as u64
    }

    /// Whether no region has a peer on a store, and no operator adds one.
    pub fn is_vacant(&self, store: StoreId) -> bool {
        self.cluster.counts(store).regions == 0 && self.controller.influence(store).adding == 0
    }

    /// What happened since the last call, for metrics.
    pub fn drain_totals(&mut self) -> Totals {
        std::mem::take(&mut self.controller.totals)
    }

    /// Changes how regions are placed. All regions are looked at again.
    pub fn set_config(&mut self, config: PlacementConfig) {
        if self.config != config {
            self.config = config;
            let all: Vec<RegionId> = self.cluster.regions().map(|region| region.id()).collect();
            self.waiting.extend(all);
        }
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
        let begins_to_leave = is_leaving && known.is_none_or(|known| !known.is_leaving);
        let (heard, load) = known.map_or((self.since, None), |known| (known.heard, known.load));
        self.cluster.set_store(StoreState { id: store, labels: labels.clone(), is_leaving, heard, load });
        if begins_to_leave {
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
        self.waiting.remove(&region);
        self.unplaced.remove(&region);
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
        if let Some(known) = self.cluster.store_mut(store) {
            if known.load.is_none() {
                // Without this, repairs would find the new store only with their regions' next reports.
                self.waiting.extend(self.unplaced.keys());
            }
            known.heard = now;
            known.load = Some(load);
        }
        self.waiting.extend(self.controller.expire(&self.config, now));
        self.waiting.extend(self.controller.give_up_silent(now, &self.cluster));
        self.repeat_commands(now, commands);
        self.patrol(now, PATROL_ON_STORE_HEARTBEAT, ids, commands);
    }

    /// A region's leader reports. Returns the command for this region. Commands for other regions, which waited for the end of
    /// its operator, are pushed.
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
        let id = report.id();
        // The replaced regions go first: a merge is finished only when its source is gone.
        for replaced in self.cluster.table_mut().report(report, now)? {
            self.forget_region(replaced);
        }
        let region = self.cluster.region(id).expect("its leader has just reported").clone();
        let merged = self.controller.heard_target(now, &self.cluster, &region);
        self.waiting.extend(merged);
        let has_ended = match self.controller.heard(&self.config, now, &region) {
            Reaction::UnderWay(command) => return Ok(command),
            Reaction::Idle => merged.is_some(),
            Reaction::Ended => true,
        };
        let command = self.consider(now, &region, ids);
        if has_ended {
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
        let priority = match admin_request {
            AdminRequest::Scatter { .. } => Priority::Medium,
            _ => Priority::Urgent,
        };
        self.controller.check_may_begin(region, priority)?;
        let Self { config, cluster, controller, merges, scatterer, .. } = self;
        let context = Context { config, now, cluster, controller, merges: *merges };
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

    /// Looks at regions that wait, beginning behind the one that was looked at last.
    fn patrol(&mut self, now: Instant, most: usize, ids: TakePeerId<'_>, commands: &mut Vec<RegionCommand>) {
        self.prepare(now);
        let behind = (std::ops::Bound::Excluded(self.patrolled), std::ops::Bound::Unbounded);
        let next = self.waiting.range(behind).chain(self.waiting.range(..=self.patrolled)).copied();
        let next: Vec<RegionId> = next.take(most).collect();
        for region in next {
            self.patrolled = region;
            match self.cluster.region(region).cloned() {
                Some(state) if self.controller.operator(region).is_none() => {
                    commands.extend(self.consider(now, &state, ids));
                }
                _ => drop(self.waiting.remove(&region)),
            }
        }
    }

    /// Gives commands again that may have been lost on their way, by what the regions reported last. Stale ones do no harm.
    fn repeat_commands(&mut self, now: Instant, commands: &mut Vec<RegionCommand>) {
        for region in self.controller.commanded_long_ago(now) {
            let Some(state) = self.cluster.region(region).cloned() else { continue };
            match self.controller.heard(&self.config, now, &state) {
                Reaction::UnderWay(command) => commands.extend(command),
                Reaction::Ended => drop(self.waiting.insert(region)),
                Reaction::Idle => {}
            }
        }
    }

    /// Lets checkers look at a region without an operator. Gives the first command of what they make of it.
    fn consider(&mut self, now: Instant, region: &RegionReport, ids: PeerIds<'_>) -> Option<RegionCommand> {
        self.unplaced.remove(&region.id());
        if self.config.halt_scheduling || !self.is_prepared {
            return None;
        }
        let context = self.context(now);
        let verdict = checker::check(context, region, ids);
        if let Verdict::Waits(Obstacle::NoStore(unfit)) = verdict
            && unfit <= Unfit::Disconnected
            // A merge that finds no store is no repair.
            && !matches!(checker::mend(context, region, &mut || None), Verdict::Fine)
        {
            self.unplaced.insert(region.id(), unfit);
        }
        match verdict {
            Verdict::Waits(obstacle) if obstacle.passes_soon() => {
                self.controller.totals.limited += 1;
                self.waiting.insert(region.id())
            }
            Verdict::Fine | Verdict::Act(_) | Verdict::Waits(_) => self.waiting.remove(&region.id()),
        };
        match verdict {
            // A neighbour that merges into the region makes way for what is more urgent.
            Verdict::Act(proposal) if self.controller.check_may_begin(region.id(), proposal.priority).is_ok() => {
                self.begin(now, region, proposal).1
            }
            _ => None,
        }
    }

    fn begin(
        &mut self,
        now: Instant,
        region: &RegionReport,
        proposal: Proposal,
    ) -> (OperatorId, Option<RegionCommand>) {
        let id = self.controller.begin(&self.config, now, region, proposal);
        match self.controller.heard(&self.config, now, region) {
            Reaction::UnderWay(command) => (id, command),
            Reaction::Idle | Reaction::Ended => (id, None),
        }
    }

    /// Checkers act once most of what stores hold has reported: else a store whose regions are late looks empty.
    fn prepare(&mut self, now: Instant) {
        if self.is_prepared {
            return;
        }
        let has_reported = |store: &StoreState| match store.load {
            Some(load) => self.cluster.counts(store.id).regions * 10 >= load.region_count.saturating_mul(9),
            None => !store.is_connected(now),
        };
        self.is_prepared = now.since(self.since) > PREPARE_TIMEOUT || self.cluster.stores().all(has_reported);
        if self.is_prepared {
            let all: Vec<RegionId> = self.cluster.regions().map(|region| region.id()).collect();
            self.waiting.extend(all);
        }
    }
}
