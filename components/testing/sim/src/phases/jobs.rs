//! What the transactional clients do in each phase of a run, and what must come about.

use std::time::Duration;

use super::{LIVENESS_BOUND, settle};
use crate::check::txn::{TxnEvent, garbage};
use crate::clients::txn::follower::BARRIER_TIME;
use crate::node::txn::mix::Job;
use crate::setup::feature::Feature;
use crate::simulation::Simulation;
use crate::world::{Wrong, transactions};

/// So many counters are increased at once without faults, so that their locks close cycles.
const CALM_INCREMENTS: usize = 8;

/// In so many life times all garbage must go. A late request may leave new garbage, and after the oracle's clock was
/// set back its time runs at half speed (T17).
const COLLECTION_LIFE_TIMES: u32 = 16;

/// The faults are healed. The race ends, and every client ends its job.
pub(super) fn rest_transactions(simulation: &mut Simulation) -> Result<(), Wrong> {
    transactions::with_state(&simulation.world, |state| (state.is_disturbed, state.is_working) = (false, false));
    await_jobs(simulation, "the clients end their transactions")
}

/// Runs on a settled cluster. Every workload must commit again, and then all locks and old versions must go.
pub(super) fn serve_transactions(simulation: &mut Simulation) -> Result<(), Wrong> {
    if !transactions::is_transactional(&simulation.world) {
        return Ok(());
    }
    transactions::tell_checkers(&simulation.world, TxnEvent::Faults(false));
    require(simulation, [Job::Increment; CALM_INCREMENTS].into_iter().chain(Job::WRITERS).chain([Job::Audit]))?;
    await_collection(simulation)?;
    transactions::tell_checkers(&simulation.world, TxnEvent::Collected);
    // The checker `sleep` brings faults of its own.
    transactions::tell_checkers(&simulation.world, TxnEvent::Faults(true));
    simulation.look()?;
    settle::settle(simulation)
}

/// Each workload commits, and each watcher reaches the present.
pub(super) fn commit_each_workload(simulation: &mut Simulation) -> Result<(), Wrong> {
    if transactions::is_transactional(&simulation.world) { require(simulation, Job::WRITERS) } else { Ok(()) }
}

/// Reads all keys once more, so a lost write is missed.
pub(super) fn read_transactions_back(simulation: &mut Simulation) -> Result<(), Wrong> {
    if transactions::is_transactional(&simulation.world) { require(simulation, [Job::ReadBack]) } else { Ok(()) }
}

fn require(simulation: &mut Simulation, jobs: impl IntoIterator<Item = Job>) -> Result<(), Wrong> {
    transactions::with_state(&simulation.world, |state| state.required.extend(jobs));
    simulation.clients.let_transactions_run(&simulation.world, false);
    await_jobs(simulation, "every workload succeeds again")
}

fn await_jobs(simulation: &mut Simulation, what: &str) -> Result<(), Wrong> {
    let deadline = simulation.world.now + LIVENESS_BOUND;
    while let Some(clients) = simulation.clients.transactional.as_ref().filter(|clients| !clients.are_idle()) {
        if simulation.world.now > deadline {
            let bound = LIVENESS_BOUND.as_secs();
            let watcher = transactions::with_state(&simulation.world, |state| state.watchers.failing.clone()).flatten();
            let stuck = Vec::from_iter([clients.describe_busy()].into_iter().chain(watcher)).join(". ");
            return Err(format!("liveness: not within {bound} simulated seconds: {what}: {stuck}"));
        }
        simulation.step()?;
    }
    Ok(())
}

/// Gives the stores' resolve-locks and GC passes their time.
fn await_collection(simulation: &mut Simulation) -> Result<(), Wrong> {
    let Some(transactions) = &simulation.world.transactions else { return Ok(()) };
    let life_time = transactions.shared.mix.gc.life_time;
    let barrier = if simulation.world.shape.feature == Some(Feature::Backups) { BARRIER_TIME } else { Duration::ZERO };
    let deadline = simulation.world.now + barrier + life_time * COLLECTION_LIFE_TIMES + Duration::from_secs(30);
    while simulation.world.now < deadline && garbage::left(simulation.world.stores_watch.ledger()).is_some() {
        if simulation.world.shape.feature == Some(Feature::Etcd) {
            require(simulation, [Job::EndHistory])?;
        }
        simulation.pass(life_time / 4)?;
    }
    Ok(())
}
