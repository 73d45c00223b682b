//! Which operators are under way, and what became of the others.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use types::{Instant, Peer, RegionId, StoreId};

use crate::config::PlacementConfig;
use crate::operator::command::RegionCommand;
use crate::operator::copies::{Copies, SnapshotReport};
use crate::operator::error::PlacementError;
use crate::operator::influence::{Influence, Influences, Running};
use crate::operator::limits::{Charge, StoreLimits};
use crate::operator::recent::Recent;
use crate::operator::step::{PlannedStep, Step, StepProgress, target_progress};
use crate::operator::{Advance, Ending, Operator, OperatorId, Origin, Priority, Scheduler};
use crate::table::{ClusterState, Rates, RegionReport};

/// Most operators under way, people's included.
pub const MAX_OPERATORS: usize = 4096;

/// How many operators that have ended are remembered.
pub const MAX_RECORDS: usize = 1000;

/// A command without a reaction is repeated after this time, even if its region sends no report.
const REPEAT_AFTER: Duration = Duration::from_secs(8);

/// An operator that is about to be made.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    pub(crate) name: &'static str,
    pub(crate) origin: Origin,
    pub(crate) priority: Priority,
    pub(crate) plan: Vec<PlannedStep>,
}

/// An operator that has ended.
#[derive(Clone, Debug)]
pub struct OperatorRecord {
    /// The operator, as it was at its end.
    pub operator: Operator,
    /// When it ended.
    pub ended: Instant,
    /// How.
    pub ending: Ending,
}

/// What happened, counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Operators made.
    pub created: u64,
    /// Operators that ended as planned.
    pub finished: u64,
    /// Operators that took too long.
    pub timed_out: u64,
    /// Operators that became impossible or were cancelled.
    pub cancelled: u64,
    /// Operators that made way for more urgent ones.
    pub replaced: u64,
    /// Commands given, repetitions included.
    pub commands: u64,
    /// How often a limit kept a checker from making an operator.
    pub limited: u64,
    /// How long the operators took that ended as planned.
    pub lasted: Vec<Duration>,
    /// Operators made by each scheduler, in the order of [`Scheduler::ALL`].
    pub scheduled: [u64; Scheduler::ALL.len()],
}

/// Operators by region.
#[derive(Clone, Debug, Default)]
pub(crate) struct Controller {
    running: BTreeMap<RegionId, Operator>,
    /// Regions that a neighbour merges into, and that neighbour. They have no operator of their own.
    merging: BTreeMap<RegionId, RegionId>,
    records: VecDeque<OperatorRecord>,
    influence: Influences,
    copies: Copies,
    recent: Recent,
    /// The operators of each scheduler so far.
    begun: [u64; Scheduler::ALL.len()],
    limits: StoreLimits,
    last: OperatorId,
    pub(crate) totals: Totals,
}

/// What a heartbeat did to its region's operator.
pub(crate) enum Reaction {
    /// There is none.
    Idle,
    /// It goes on; perhaps with a command.
    UnderWay(Option<RegionCommand>),
    /// It ended just now.
    Ended,
}

impl Controller {
    pub(crate) fn operator(&self, region: RegionId) -> Option<&Operator> {
        self.running.get(&region)
    }

    /// The operator that a region takes part in: its own, or that of a neighbour that merges into it.
    pub(crate) fn occupant(&self, region: RegionId) -> Option<&Operator> {
        self.running.get(self.merging.get(&region).unwrap_or(&region))
    }

    pub(crate) fn operators(&self) -> impl ExactSizeIterator<Item = &Operator> {
        self.running.values()
    }

    /// The newest last.
    pub(crate) fn records(&self) -> impl DoubleEndedIterator<Item = &OperatorRecord> {
        self.records.iter()
    }

    pub(crate) fn influence(&self, store: StoreId) -> Influence {
        self.influence.on(store)
    }

    pub(crate) fn running(&self) -> Running {
        self.influence.running
    }

    pub(crate) fn begun(&self, scheduler: Scheduler) -> u64 {
        self.begun[scheduler as usize]
    }

    pub(crate) fn recent(&self) -> &Recent {
        &self.recent
    }

    pub(crate) fn copies(&self) -> &Copies {
        &self.copies
    }

    /// A store tells how far its snapshots are. Each operator whose own snapshot has made progress gets its time anew.
    pub(crate) fn hear_snapshots(
        &mut self,
        now: Instant,
        store: StoreId,
        received_bytes: u64,
        snapshots: &[SnapshotReport],
    ) {
        for (region, to) in self.copies.hear(now, store, received_bytes, snapshots) {
            let adds = |operator: &&mut Operator| operator.adding().is_some_and(|peer| peer.store_id == to);
            if let Some(operator) = self.running.get_mut(&region).filter(adds) {
                operator.advanced = now;
            }
        }
    }

    /// A region has reported another leader.
    pub(crate) fn leader_changed(&mut self, now: Instant, region: RegionId) {
        if !self.running.contains_key(&region) {
            self.recent.leader_changed(now, region);
        }
    }

    /// Forgets the traces of old operators.
    pub(crate) fn expire_recent(&mut self, config: &PlacementConfig, now: Instant) {
        self.recent.expire(config, now);
    }

    /// Tells for each store whether it may get a peer of that many bytes.
    pub(crate) fn add_limit(&self, config: &PlacementConfig, now: Instant, bytes: u64) -> impl Fn(StoreId) -> bool {
        self.limits.limit(now, Charge::Add, config.store_limit, bytes)
    }

    pub(crate) fn allows_remove(&self, config: &PlacementConfig, now: Instant, store: StoreId, bytes: u64) -> bool {
        self.limits.allows(now, store, Charge::Remove, config.store_limit, bytes)
    }

    /// Whether a checker or a balancer may make one more operator.
    pub(crate) fn has_capacity(&self, config: &PlacementConfig, only_moves_leader: bool) -> bool {
        let (running, limit) = match only_moves_leader {
            true => (self.running().transfers, config.leader_schedule_limit),
            false => (self.running().changes, config.replica_schedule_limit),
        };
        self.running.len() < MAX_OPERATORS && running < limit as u64
    }

    /// Whether a checker may have one more region merge.
    pub(crate) fn has_capacity_to_merge(&self, config: &PlacementConfig) -> bool {
        self.running.len() < MAX_OPERATORS && self.merging.len() < config.merge_schedule_limit
    }

    /// Whether an operator of this urgency may begin for a region.
    ///
    /// # Errors
    /// `Occupied` and `TooMany`.
    pub(crate) fn check_may_begin(&self, region: RegionId, priority: Priority) -> Result<(), PlacementError> {
        match self.occupant(region) {
            Some(operator) if operator.priority >= priority => {
                Err(PlacementError::Occupied { region, operator: operator.id, name: operator.name })
            }
            None if self.running.len() >= MAX_OPERATORS => Err(PlacementError::TooMany { limit: MAX_OPERATORS }),
            _ => Ok(()),
        }
    }

    /// Begins an operator, in the place of a less urgent one that the region takes part in.
    pub(crate) fn begin(
        &mut self,
        config: &PlacementConfig,
        now: Instant,
        region: &RegionReport,
        proposal: Proposal,
    ) -> OperatorId {
        let Proposal { name, origin, priority, plan } = proposal;
        let id = OperatorId(self.last.0 + 1);
        self.last = id;
        if let Some(replaced) = self.occupant(region.id()).map(|operator| operator.region) {
            self.end(now, replaced, Ending::Replaced(id));
        }
        let bytes = region.bytes();
        let operator = Operator {
            id,
            region: region.id(),
            name,
            origin,
            priority,
            plan,
            current: 0,
            created: now,
            advanced: now,
            commanded: now,
            epoch: region.descriptor.epoch,
            approximate_bytes: bytes,
            source: region.leader.store_id,
            shifts: Vec::new(),
        };
        for step in operator.steps() {
            match step {
                Step::AddLearner { peer } => {
                    self.limits.take(now, peer.store_id, Charge::Add, config.store_limit, bytes)
                }
                Step::RemovePeer { peer } => {
                    self.limits.take(now, peer.store_id, Charge::Remove, config.store_limit, bytes);
                }
                _ => {}
            }
        }
        self.totals.created += 1;
        if let Origin::Scheduler(scheduler) = origin {
            self.totals.scheduled[scheduler as usize] += 1;
            self.begun[scheduler as usize] += 1;
        }
        self.influence.add(&operator);
        if let Some((source, target)) = operator.merge() {
            self.merging.insert(target.id, source.id);
        }
        self.running.insert(operator.region, operator);
        id
    }

    /// Takes what a region reports.
    pub(crate) fn heard(
        &mut self,
        config: &PlacementConfig,
        now: Instant,
        region: &RegionReport,
        rates: Rates,
    ) -> Reaction {
        let Some(operator) = self.running.get_mut(&region.id()) else {
            self.copies.follow(config, now, region, None);
            return Reaction::Idle;
        };
        self.influence.remove(operator);
        let advance = operator.advance(config, now, region);
        operator.count_shifts(region, rates);
        self.influence.add(operator);
        self.copies.follow(config, now, region, operator.adding());
        match advance {
            Advance::UnderWay(command) => {
                if command.is_some() {
                    operator.commanded = now;
                    self.totals.commands += 1;
                }
                Reaction::UnderWay(command)
            }
            Advance::Ended(ending) => {
                self.end(now, region.id(), ending);
                Reaction::Ended
            }
        }
    }

    /// Takes what a region reports that a neighbour merges into. Gives the neighbour when that ended its operator.
    pub(crate) fn heard_target(
        &mut self,
        now: Instant,
        cluster: &ClusterState,
        region: &RegionReport,
    ) -> Option<RegionId> {
        let source = *self.merging.get(&region.id())?;
        let (before, target) = self.running.get(&source)?.merge()?;
        let ending = match target_progress(before, target, &region.descriptor, cluster.region(source).is_none()) {
            StepProgress::UnderWay { .. } => return None,
            StepProgress::Finished => Ending::Finished,
            StepProgress::Impossible(why) => Ending::Cancelled(why.to_owned()),
        };
        self.end(now, source, ending);
        Some(source)
    }

    /// Ends a region's operator. Says whether there was one.
    pub(crate) fn end(&mut self, now: Instant, region: RegionId, ending: Ending) -> bool {
        let Some(operator) = self.running.remove(&region) else { return false };
        self.merging.retain(|_, source| *source != region);
        self.influence.remove(&operator);
        self.copies.operator_ended(region);
        self.recent.ended(now, &operator, &ending);
        let counter = match ending {
            Ending::Finished => &mut self.totals.finished,
            Ending::TimedOut(_) => &mut self.totals.timed_out,
            Ending::Cancelled(_) => &mut self.totals.cancelled,
            Ending::Replaced(_) => &mut self.totals.replaced,
        };
        *counter += 1;
        if ending == Ending::Finished {
            self.totals.lasted.push(now.since(operator.created));
        }
        if self.records.len() == MAX_RECORDS {
            self.records.pop_front();
        }
        self.records.push_back(OperatorRecord { operator, ended: now, ending });
        true
    }

    /// Ends the operators that have used up their time, and gives their regions.
    pub(crate) fn expire(&mut self, config: &PlacementConfig, now: Instant) -> Vec<RegionId> {
        self.copies.review(config, now);
        let overdue = |operator: &Operator| Some((operator.region, operator.overdue(config, now)?));
        let late: Vec<_> = self.running.values().filter_map(overdue).collect();
        self.end_each(now, late)
    }

    /// Ends the operators whose present step needs stores that have fallen silent, and gives their regions.
    pub(crate) fn give_up_silent(&mut self, now: Instant, cluster: &ClusterState) -> Vec<RegionId> {
        let is_there = |peer: &Peer| cluster.store(peer.store_id).is_some_and(|store| store.is_connected(now));
        let lacks = |operator: &Operator| {
            let planned = operator.plan.get(operator.current)?;
            // A copy of a balancer or of the system region does not wait for its target to return: it would keep
            // repairs from the region.
            let is_system = cluster.system().is_some_and(|system| system.id() == operator.region);
            let is_in_vain = (is_system || matches!(operator.origin, Origin::Scheduler(_)))
                && matches!(&planned.step, Step::AddLearner { peer } if !is_there(peer));
            let why =
                planned.lacks_stores(is_there).or(is_in_vain.then_some("the store it adds a peer to is silent"))?;
            Some((operator.region, Ending::Cancelled(why.to_owned())))
        };
        let stuck = self.running.values().filter_map(lacks).collect();
        self.end_each(now, stuck)
    }

    /// The regions of operators whose command was given some time ago. It may have been lost.
    pub(crate) fn commanded_long_ago(&self, now: Instant) -> Vec<RegionId> {
        let is_old = |operator: &&Operator| now.since(operator.commanded) > REPEAT_AFTER;
        self.running.values().filter(is_old).map(|operator| operator.region).collect()
    }

    /// Ends the operators that would still add a peer to a store, and gives their regions.
    pub(crate) fn give_up_target(&mut self, now: Instant, store: StoreId, why: &str) -> Vec<RegionId> {
        let adds = |step: &Step| matches!(step, Step::AddLearner { peer } if peer.store_id == store);
        self.give_up(now, why, |operator| operator.remaining().any(adds))
    }

    /// Ends the balancers' operators that still copy a region which a store leads, and gives their regions.
    pub(crate) fn give_up_copies_from(
        &mut self,
        now: Instant,
        cluster: &ClusterState,
        store: StoreId,
    ) -> Vec<RegionId> {
        self.give_up(now, "the leader has to leave its store first", |operator| {
            matches!(operator.origin, Origin::Scheduler(_))
                && matches!(operator.remaining().next(), Some(Step::AddLearner { .. }))
                && cluster.region(operator.region).is_some_and(|region| region.leader.store_id == store)
        })
    }

    /// Ends the schedulers' operators that wait to give a leadership to unfit stores, and gives their regions.
    pub(crate) fn give_up_transfers(
        &mut self,
        now: Instant,
        why: &str,
        is_unfit: impl Fn(StoreId) -> bool,
    ) -> Vec<RegionId> {
        self.give_up(now, why, |operator| {
            matches!(operator.origin, Origin::Scheduler(_))
                && matches!(operator.remaining().next(), Some(Step::TransferLeader { to }) if to.iter().all(|peer| is_unfit(peer.store_id)))
        })
    }

    /// Ends the operators that merge regions, in the order of their targets, and gives those regions.
    pub(crate) fn give_up_merges(&mut self, now: Instant, why: &str) -> Vec<RegionId> {
        let affected = self.merging.values().map(|source| (*source, Ending::Cancelled(why.to_owned())));
        self.end_each(now, affected.collect())
    }

    fn give_up(&mut self, now: Instant, why: &str, is_affected: impl Fn(&Operator) -> bool) -> Vec<RegionId> {
        let affected = self.running.values().filter(|operator| is_affected(operator));
        self.end_each(now, affected.map(|operator| (operator.region, Ending::Cancelled(why.to_owned()))).collect())
    }

    /// Ends the operators of these regions in this order, and gives the regions.
    fn end_each(&mut self, now: Instant, endings: Vec<(RegionId, Ending)>) -> Vec<RegionId> {
        let regions = endings.iter().map(|(region, _)| *region).collect();
        for (region, ending) in endings {
            self.end(now, region, ending);
        }
        regions
    }

    pub(crate) fn add_store(&mut self, now: Instant, store: StoreId) {
        self.copies.add_store(now, store);
    }

    pub(crate) fn forget_store(&mut self, store: StoreId) {
        self.limits.forget(store);
        self.recent.forget_store(store);
    }

    /// The table has lost a region. Its operator goes on, but has no counts left to change.
    pub(crate) fn forget_region(&mut self, region: RegionId) {
        self.copies.forget_region(region);
        if let Some(operator) = self.running.get_mut(&region) {
            self.influence.remove(operator);
            operator.shifts.clear();
            self.influence.add(operator);
        }
    }
}
