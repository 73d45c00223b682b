//! The coordinator's tick, on which its schedulers run (B1 to B10).

use std::collections::BTreeSet;

use metadata::View;
use placement::{Ending, OperatorId, Origin, Scheduler, Slowness, TICK};
use types::{StoreId, Term};

use crate::faults::directives::Directives;
use crate::faults::drains::Drains;
use crate::node::due::Due;
use crate::profiles::balance::Balance;
use crate::world::{World, Wrong};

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

impl Scheduling {
    /// One tick of the single coordinator's process.
    pub(crate) fn tick_coordinator(
        &mut self,
        world: &mut World,
        drains: &mut Drains,
        directives: &mut Directives,
        balance: &Balance,
        life: u64,
    ) -> Result<(), Wrong> {
        world.plan_by_own_clock(TICK, world.home(), life, Due::Schedule);
        if world.coordinator_node() != world.home() {
            return Ok(());
        }
        if world.shape.balances {
            world.tell_operator(coordinator::Coordinator::tick)?;
            world.ask_coordinator(balance.judge(None));
        }
        self.look_at_coordinator(world, drains, directives, balance)
    }

    /// The checkers and the person with the directives look at the coordinator, whose process is at work.
    pub(super) fn look_at_coordinator(
        &mut self,
        world: &mut World,
        drains: &mut Drains,
        directives: &mut Directives,
        balance: &Balance,
    ) -> Result<(), Wrong> {
        balance.verdict()?;
        self.look_at_schedulers(world, drains, directives);
        if let Some((store, has_left)) = directives.hear_answer(world) {
            drains.end_drain(world, directives, store, has_left);
        }
        directives.follow(world)
    }

    fn look_at_schedulers(&mut self, world: &mut World, drains: &mut Drains, directives: &mut Directives) {
        let counted = self.counted;
        let Some(look) = world.ask_coordinator(|view| Look::of(view, counted)) else { return };

        if let Some((newest, _)) = look.ended.first() {
            self.counted = Some((look.term, *newest));
        }
        for scheduler in look.ended.iter().filter_map(|(_, scheduler)| *scheduler) {
            self.finished[scheduler as usize] += u64::from(!world.faults_are_over);
        }
        let distrusted = look.slowness.iter().filter(|(_, slowness)| *slowness != Slowness::Normal);
        self.distrusted = distrusted.map(|(store, _)| *store).collect();
        self.slow_stores.extend(&self.distrusted);
        let is_gone = |store: &StoreId| look.slowness.iter().all(|(known, _)| known != store);
        if let Some(store) = world.draining.filter(|store| is_gone(store) && directives.open().is_none()) {
            // The answer says that the store is buried.
            drains.restore(world, directives, store);
        }
    }
}

/// An operator that is under way, in words.
pub(crate) fn open_operator(world: &World) -> Option<String> {
    world.ask_coordinator(|view| {
        let operator = view.placement().operators().next()?;
        Some(format!("region {} has the operator {}", operator.region(), operator.name()))
    })?
}
