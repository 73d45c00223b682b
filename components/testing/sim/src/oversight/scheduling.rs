//! The coordinator's tick, on which its schedulers run, and the store that joins to give them work (B1 to B10).

use std::collections::BTreeSet;
use std::time::Duration;

use metadata::View;
use placement::{Ending, OperatorId, Origin, Scheduler, Slowness, TICK};
use types::{StoreId, Term};

use crate::chance::Dice;
use crate::faults::Fault;
use crate::faults::races::Topic;
use crate::node::Loss;
use crate::setup::shape::Shape;
use crate::simulation::{Due, Happening, Simulation, Wrong};

/// How soon a store tries again to join.
const JOIN_INTERVAL: Duration = Duration::from_millis(300);

/// What the ticks have seen of the schedulers.
#[derive(Debug, Default)]
pub(crate) struct Scheduling {
    /// Operators that finished during the faults, by their schedulers.
    pub(crate) finished: [u64; Scheduler::ALL.len()],
    /// The stores that the coordinator has ever found slow.
    pub(crate) slow_stores: BTreeSet<StoreId>,
    /// The stores that are slow, or not trusted again yet (B7).
    pub(crate) distrusted: BTreeSet<StoreId>,
    /// The newest operator whose end is counted, and the term of the coordinator that ran the operator.
    counted: Option<(Term, OperatorId)>,
}

/// One look at the coordinator.
struct Look {
    term: Term,
    /// The operators that have ended since the last look, the newest first; with the scheduler of each that finished.
    ended: Vec<(OperatorId, Option<Scheduler>)>,
    slowness: Vec<(StoreId, Slowness)>,
}

impl Look {
    fn of(view: View<'_>, counted: Option<(Term, OperatorId)>) -> Self {
        let term = view.term();
        let counted = counted.filter(|(of, _)| *of == term).map(|(_, operator)| operator);
        let placement = view.placement();
        let records = placement.records().rev().take_while(|record| Some(record.operator.id()) != counted);
        let ended = records.map(|record| match (record.operator.origin(), &record.ending) {
            (Origin::Scheduler(scheduler), Ending::Finished) => (record.operator.id(), Some(scheduler)),
            _ => (record.operator.id(), None),
        });
        let slowness = placement.cluster().stores().map(|store| (store.id, placement.slowness(view.now(), store.id)));
        Self { term, ended: ended.collect(), slowness: slowness.collect() }
    }
}

impl Shape {
    /// The same cluster with schedulers that act within a run. In a third of the runs without a topic, one more store joins.
    pub(crate) fn with_schedulers(mut self, topic: Option<Topic>, dice: &mut Dice) -> Self {
        self.placement.leader_rest_time = dice.millis(200, 4000);
        self.placement.replica_rest_time = dice.millis(500, 10_000);
        if dice.one_in(2) {
            self.placement.load_floor = dice.within(100, 1000);
        }
        // A new coordinator schedules only after it has heard all stores (C11).
        if dice.one_in(2) || topic == Some(Topic::Burial) {
            self.store_interval = dice.millis(1000, 3000);
        }
        self.has_newcomer = topic.map_or_else(|| dice.one_in(3), |topic| topic == Topic::Burial);
        if self.has_newcomer {
            self.machines += 1;
            // The race needs a store that no operator fills.
            self.placement.replica_schedule_limit = if topic.is_some() { 0 } else { 64 };
        }
        self
    }

    /// The machine that joins during the faults, and is no spare.
    pub(crate) fn newcomer(&self) -> Option<usize> {
        self.has_newcomer.then(|| self.machines - 1)
    }
}

impl Simulation {
    /// Reads the coordinator's state without an event. `None` while the coordinator does not serve.
    pub(crate) fn ask_coordinator<T>(&self, read: impl FnOnce(View<'_>) -> T) -> Option<T> {
        self.coordinator()?.peek(|view| view.ok().map(read))
    }

    /// One tick of the single coordinator's process.
    pub(crate) fn tick_coordinator(&mut self, life: u64) -> Result<(), Wrong> {
        self.plan_by_own_clock(TICK, self.home(), life, Due::Schedule);
        if self.coordinator_node() != self.home() {
            return Ok(());
        }
        if self.shape.balances {
            self.tell_operator(coordinator::Coordinator::tick)?;
            self.ask_coordinator(self.balance.judge(None));
        }
        self.look_at_coordinator()
    }

    /// The checkers and the person with the directives look at the coordinator, whose process is at work.
    pub(crate) fn look_at_coordinator(&mut self) -> Result<(), Wrong> {
        self.balance.verdict()?;
        self.look_at_schedulers();
        self.follow_directives()
    }

    fn look_at_schedulers(&mut self) {
        let counted = self.scheduling.counted;
        let Some(look) = self.ask_coordinator(|view| Look::of(view, counted)) else { return };
        let scheduling = &mut self.scheduling;
        if let Some((newest, _)) = look.ended.first() {
            scheduling.counted = Some((look.term, *newest));
        }
        for scheduler in look.ended.iter().filter_map(|(_, scheduler)| *scheduler) {
            scheduling.finished[scheduler as usize] += u64::from(!self.faults.are_over);
        }
        let distrusted = look.slowness.iter().filter(|(_, slowness)| *slowness != Slowness::Normal);
        scheduling.distrusted = distrusted.map(|(store, _)| *store).collect();
        scheduling.slow_stores.extend(&scheduling.distrusted);
        let is_gone = |store: &StoreId| look.slowness.iter().all(|(known, _)| known != store);
        if let Some(store) = self.draining.filter(|store| is_gone(store) && self.directives.open().is_none()) {
            // The answer says that the store is buried.
            self.restore(store);
        }
    }

    /// Turns the newcomer on as soon as it may join, unless the faults end before.
    pub(crate) fn add_newcomer(&mut self) {
        let Some(at) = self.shape.newcomer().filter(|_| !self.faults.are_over) else { return };
        // A store that has never met a disk cannot refuse its emptied successor (D14).
        let may_be_emptied = self.nodes.iter().any(|node| node.is_away || node.loss == Some(Loss::Wiped));
        if !self.is_born() || may_be_emptied {
            return self.plan(JOIN_INTERVAL, Happening::Newcomer);
        }
        self.recorder.tell(at as u64 + 1, "newcomer", String::new());
        self.nodes[at].is_in_service = true;
        self.plan_start(Duration::ZERO, at);
        // Without a limit for copies no checker fills the store, as the race needs it.
        if self.shape.placement.replica_schedule_limit == 0 || self.dice.one_in(6) {
            self.begin_burial_race(at);
        } else if self.dice.one_in(2) {
            let after = self.dice.millis(100, 3000);
            self.plan(after, Happening::Retire);
        }
    }

    /// In a run about a slow disk, one store becomes slow early.
    pub(crate) fn plan_slow_disk(&mut self) {
        let (node, by) = (Some(self.dice.place(self.shape.stores)), self.dice.millis(260, 500));
        let (after, lasts) = (self.dice.millis(1000, 3000), self.dice.millis(7000, 20_000));
        self.plan(after, Happening::Inflict(Fault::SlowSyncs { node, by, lasts }));
    }

    /// Whether all first regions exist.
    pub(crate) fn is_born(&self) -> bool {
        self.regions_seen() >= self.shape.regions
    }

    /// An operator that is under way, in words.
    pub(crate) fn open_operator(&self) -> Option<String> {
        self.ask_coordinator(|view| {
            let operator = view.placement().operators().next()?;
            Some(format!("region {} has the operator {}", operator.region(), operator.name()))
        })?
    }
}
