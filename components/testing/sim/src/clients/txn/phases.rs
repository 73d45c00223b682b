//! What the transactional clients do in each phase of a run, and what must come about.

use std::time::Duration;

use types::{ClusterKind, StoreId};

use super::mix::Job;
use super::shared::State;
use crate::check::txn::{TxnEvent, garbage};
use crate::observation::Event;
use crate::run::LIVENESS_BOUND;
use crate::simulation::{Simulation, Wrong};

/// So many counters are increased at once without faults, so that their locks close cycles.
const CALM_INCREMENTS: usize = 8;
/// In so many life times all garbage must go. A late request may leave new garbage, and after the oracle's clock was set back its
/// time runs at half speed (T17).
const COLLECTION_LIFE_TIMES: u32 = 16;

impl Simulation {
    /// Whether the cluster is transactional, or may still become so.
    pub(crate) fn is_transactional(&self) -> bool {
        self.with_state(|state| state.decided != Some(ClusterKind::Raw)).unwrap_or(false)
    }

    fn with_state<T>(&self, work: impl FnOnce(&mut State) -> T) -> Option<T> {
        self.transactions.as_ref().map(|transactions| work(&mut transactions.shared.state.lock()))
    }

    fn tell_checkers(&self, event: TxnEvent) {
        self.recorder.observe(StoreId(0), Event::Txn(event));
    }

    /// The faults begin, and so do the clients; in an open cluster only the two that race.
    pub(crate) fn start_transactions(&mut self) {
        let Some(transactions) = &mut self.transactions else { return };
        transactions.shared.state.lock().is_disturbed = true;
        if transactions.raw_clients.is_some() {
            transactions.clients.start_race();
        } else {
            self.let_transactions_run(true);
        }
        self.tell_checkers(TxnEvent::Faults(true));
    }

    /// Lets the clients draw jobs, or only finish the ones that they have.
    pub(crate) fn let_transactions_run(&mut self, is_working: bool) {
        if let Some(transactions) = &mut self.transactions {
            transactions.shared.state.lock().is_working = is_working;
            transactions.clients.start();
        }
    }

    /// Starts the clients of the kind that has won the race.
    pub(super) fn follow_race(&mut self) -> Result<(), Wrong> {
        let Some(transactions) = &mut self.transactions else { return Ok(()) };
        let mut state = transactions.shared.state.lock();
        if let Some(wrong) = state.other_kind.take() {
            return Err(wrong);
        }
        let (kind, is_disturbed) = (state.decided, state.is_disturbed);
        drop(state);
        match kind {
            Some(ClusterKind::Raw) if transactions.raw_clients.is_some() => {
                self.workload = transactions.raw_clients.take();
                self.ask_clients(|workload, now, wishes| workload.start(now, wishes));
            }
            Some(_) if transactions.raw_clients.take().is_some() => self.let_transactions_run(is_disturbed),
            _ => {}
        }
        Ok(())
    }

    /// The faults are healed. The race ends, and every client ends its job.
    pub(crate) fn rest_transactions(&mut self) -> Result<(), Wrong> {
        self.with_state(|state| (state.is_disturbed, state.is_working) = (false, false));
        self.await_jobs("the clients end their transactions")
    }

    /// Runs on a settled cluster. Every workload must commit again, and then all locks and old versions must go.
    pub(crate) fn serve_transactions(&mut self) -> Result<(), Wrong> {
        if !self.is_transactional() {
            return Ok(());
        }
        self.tell_checkers(TxnEvent::Faults(false));
        self.require([Job::Increment; CALM_INCREMENTS].into_iter().chain(Job::WRITERS).chain([Job::Audit]))?;
        self.await_collection()?;
        self.tell_checkers(TxnEvent::Collected);
        // The checker `sleep` brings faults of its own.
        self.tell_checkers(TxnEvent::Faults(true));
        self.look()?;
        self.settle()
    }

    /// Reads all keys once more, so a lost write is missed.
    pub(crate) fn read_transactions_back(&mut self) -> Result<(), Wrong> {
        if self.is_transactional() { self.require([Job::ReadBack]) } else { Ok(()) }
    }

    fn require(&mut self, jobs: impl IntoIterator<Item = Job>) -> Result<(), Wrong> {
        self.with_state(|state| state.required.extend(jobs));
        self.let_transactions_run(false);
        self.await_jobs("every workload succeeds again")
    }

    fn await_jobs(&mut self, what: &str) -> Result<(), Wrong> {
        let deadline = self.now + LIVENESS_BOUND;
        while self.transactions.as_ref().is_some_and(|transactions| !transactions.clients.are_idle()) {
            if self.now > deadline {
                let (bound, failing) = (LIVENESS_BOUND.as_secs(), self.with_state(|state| state.failing.clone()));
                return Err(format!(
                    "liveness: not within {bound} simulated seconds: {what}: {:?}",
                    failing.unwrap_or_default()
                ));
            }
            self.step()?;
        }
        Ok(())
    }

    /// Gives the stores' walks and sweeps their time.
    fn await_collection(&mut self) -> Result<(), Wrong> {
        let Some(transactions) = &self.transactions else { return Ok(()) };
        let life_time = transactions.shared.mix.gc.life_time;
        let deadline = self.now + life_time * COLLECTION_LIFE_TIMES + Duration::from_secs(30);
        while self.now < deadline && garbage::left(self.stores_watch.ledger()).is_some() {
            self.pass(life_time / 4)?;
        }
        Ok(())
    }
}
