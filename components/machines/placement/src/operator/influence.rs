//! The operators under way, summed up by store and by limit. So no decision has to walk over them.

use types::StoreId;

use super::origin::{Origin, Scheduler};
use super::step::Step;
use super::{Operator, Shift};
use crate::table::StoreMap;

/// The effect of the operators under way on one store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Influence {
    /// Peers on their way there.
    pub(crate) adding: u64,
    /// About how many bytes those bring.
    pub(crate) adding_bytes: u64,
    /// Peers on their way out.
    pub(crate) removing: u64,
    /// About how many bytes those take along.
    pub(crate) removing_bytes: u64,
    /// Peers that it sends a snapshot to.
    pub(crate) sending: u64,
    /// The change of its counts until the operators have finished (B4).
    pub(crate) shift: Shift,
}

/// How many operators count against each limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Running {
    /// Operators of checkers and balancers that only move a leadership.
    pub(crate) transfers: u64,
    /// Their other operators, but for plain merges.
    pub(crate) changes: u64,
    /// The balancers' part of `changes`.
    pub(crate) balancing_changes: u64,
    scheduled: [u64; Scheduler::ALL.len()],
}

impl Running {
    pub(crate) fn of(&self, scheduler: Scheduler) -> u64 {
        self.scheduled[scheduler as usize]
    }
}

/// The sums. An operator is taken out before it changes, and added again afterwards.
#[derive(Clone, Debug, Default)]
pub(super) struct Influences {
    stores: StoreMap<Influence>,
    pub(super) running: Running,
}

impl Influences {
    pub(super) fn on(&self, store: StoreId) -> Influence {
        self.stores.get(&store).copied().unwrap_or_default()
    }

    pub(super) fn add(&mut self, operator: &Operator) {
        self.count(operator, 1);
    }

    pub(super) fn remove(&mut self, operator: &Operator) {
        self.count(operator, -1);
    }

    fn count(&mut self, operator: &Operator, sign: i64) {
        let add = |sum: &mut u64, amount: u64| {
            *sum = sum.checked_add_signed(sign * amount.cast_signed()).expect("only an added operator is removed");
        };
        let bytes = operator.approximate_bytes;
        for step in operator.remaining() {
            let Step::AddLearner { peer } = step else { continue };
            self.change(peer.store_id, |target| {
                add(&mut target.adding, 1);
                add(&mut target.adding_bytes, bytes);
            });
            self.change(operator.source, |source| add(&mut source.sending, 1));
        }
        for store in operator.removes_from() {
            self.change(store, |source| {
                add(&mut source.removing, 1);
                add(&mut source.removing_bytes, bytes);
            });
        }
        for (store, shift) in &operator.shifts {
            self.change(*store, |influence| influence.shift.add(*shift, sign));
        }

        let running = &mut self.running;
        if let Origin::Scheduler(scheduler) = operator.origin {
            add(&mut running.scheduled[scheduler as usize], 1);
        }
        match operator.origin {
            Origin::People => {}
            Origin::Scheduler(scheduler) if scheduler.evicts() => {}
            _ if operator.only_merges() => {}
            _ if operator.only_moves_leader() => add(&mut running.transfers, 1),
            origin => {
                add(&mut running.changes, 1);
                add(&mut running.balancing_changes, u64::from(origin != Origin::Checker));
            }
        }
    }

    fn change(&mut self, store: StoreId, change: impl FnOnce(&mut Influence)) {
        let influence = self.stores.entry(store).or_default();
        change(influence);
        if *influence == Influence::default() {
            self.stores.remove(&store);
        }
    }
}
