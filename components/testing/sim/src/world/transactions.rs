//! The layers, the oracle and the checkers of a transactional cluster.

use std::sync::Arc;

use types::{ClusterKind, StoreId};

use super::{World, Wrong};
use crate::chance::Dice;
use crate::check::txn::TxnEvent;
use crate::check::{self, Checker};
use crate::ledger::Ledger;
use crate::node::cell::Life;
use crate::node::txn::oracle::OwnOracle;
use crate::node::txn::server::Unattached;
use crate::node::txn::shared::{State, TxnRun};
use crate::observation::key_leases::LeaseEvent;
use crate::observation::{Event, Observation};

/// The part of the world that only a run with transactions has.
pub(crate) struct Transactions {
    pub(crate) shared: Arc<TxnRun>,

    /// They watch the stores, unless the cluster has become raw.
    checkers: Vec<Box<dyn Checker>>,

    pub(crate) oracle: OwnOracle,
    pub(crate) dice: Dice,
}

impl Transactions {
    pub(crate) fn new(shared: Arc<TxnRun>, dice: Dice) -> Self {
        Self { shared, checkers: check::txn::all(), oracle: OwnOracle::default(), dice }
    }

    /// The layer for a new process of a store.
    pub(crate) fn layer(&mut self, life: &Life) -> Unattached {
        Unattached::new(&self.shared, life, Dice::fork(self.dice.number(), "server", 0))
    }

    /// Shows the checkers what has happened among stores and clients.
    pub(crate) fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Wrong> {
        if self.shared.state.lock().decided == Some(ClusterKind::Raw) {
            self.checkers.clear();
        }
        let verdict = self.checkers.iter_mut().try_for_each(|checker| checker.observe(observation, ledger));
        verdict.map_err(|violation| violation.to_string())
    }

    /// Lets the checkers judge the whole run.
    pub(crate) fn finish(&mut self, ledger: &Ledger) -> Result<(), Wrong> {
        self.checkers
            .iter_mut()
            .try_for_each(|checker| checker.finish(ledger))
            .map_err(|violation| violation.to_string())
    }

    /// How many transactions with writes were acknowledged.
    pub(crate) fn commits(&self) -> u64 {
        self.shared.state.lock().commits
    }
}

/// From now on no checker judges the transactions. The next transfer founds the bank again.
pub(crate) fn excuse_transactions(world: &mut World) {
    if let Some(transactions) = &mut world.transactions {
        transactions.checkers.clear();
        let mut state = transactions.shared.state.lock();
        (state.has_bank, state.is_bank_broken) = (false, true);
        state.watchers.misses_recoveries = world.static_cluster.is_some();
    }
}

/// Whether the cluster is transactional, or may still become so.
pub(crate) fn is_transactional(world: &World) -> bool {
    with_state(world, |state| state.decided != Some(ClusterKind::Raw)).unwrap_or(false)
}

pub(crate) fn with_state<T>(world: &World, work: impl FnOnce(&mut State) -> T) -> Option<T> {
    world.transactions.as_ref().map(|transactions| work(&mut transactions.shared.state.lock()))
}

/// The reapers of key leases count by their stores' clocks.
pub(crate) fn tell_of_clock(world: &World, event: LeaseEvent) {
    if with_state(world, |state| state.has_reapers) == Some(true) {
        tell_checkers(world, TxnEvent::Lease(event));
    }
}

pub(crate) fn tell_checkers(world: &World, event: TxnEvent) {
    world.recorder.observe(StoreId(0), Event::Txn(event));
}
