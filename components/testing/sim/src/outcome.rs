//! How a run ends: with a report, or with a failure and its trace.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use placement::Scheduler;
use types::Instant;

use crate::node::txn::kept::LockCounts;
use crate::node::txn::watchers::WatchCounts;
use crate::setup::Settings;
use crate::simulation::Simulation;
use crate::world::Wrong;
use crate::world::transactions::{Transactions, with_state};

/// What a run was.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// A number that stands for everything that happened, in its order.
    pub hash: u64,
    /// How many events there were.
    pub steps: u64,
    /// How long it lasted, by the simulation's clock.
    pub simulated: Duration,
    /// How many regions ended in others.
    pub merges: u64,
    /// How many operators of each scheduler finished during the faults, in the order of [`Scheduler::ALL`].
    pub scheduled: [u64; Scheduler::ALL.len()],
    /// How many stores the coordinator has found slow.
    pub slow_stores: u64,
    /// How many stores have left the cluster.
    pub burials: u64,
    /// How many successors recoveries have made.
    pub successors: u64,
    /// How many operations of clients were answered.
    pub operations: u64,
    /// How many transactions with writes were acknowledged.
    pub transactions: u64,
    /// How many commands with tickets the etcd fronts have sent (X16).
    pub tickets: u64,
    /// How many seals they have sent (X17).
    pub seals: u64,
    /// What became of the pessimistic locks in the leaders' memory.
    pub locks: LockCounts,
    /// What the simulator's own watchers have got.
    pub watches: WatchCounts,
    /// How many attempts of clients were refused because disks were full.
    pub full_disks: u64,
    /// How many registers have no verdict, because the search for an order met its bound.
    pub undecided_registers: u64,
}

/// A run went wrong.
#[derive(Clone, Debug)]
pub struct Failure {
    /// What was run.
    pub settings: Settings,
    /// What was wrong, in one line.
    pub what: String,
    /// When, by the simulation's clock.
    pub at: Instant,
    /// What happened before it, for a reader.
    pub trace: String,
}

/// Carries a run through, and makes a failure of each error or panic.
pub(crate) fn caught(
    settings: &Settings,
    mut simulation: Simulation,
    work: impl FnOnce(&mut Simulation) -> Result<(), Wrong>,
) -> Result<Report, Box<Failure>> {
    // What a panic leaves behind is read for its trace, and never runs again.
    let outcome = catch_unwind(AssertUnwindSafe(|| work(&mut simulation)));
    let what = match outcome {
        Ok(Ok(())) => {
            let ledger = simulation.world.stores_watch.ledger();
            return Ok(Report {
                hash: simulation.world.recorder.digest(),
                steps: simulation.steps,
                simulated: simulation.world.now.since(Instant::ORIGIN),
                merges: ledger.regions().filter(|(_, region)| region.has_ended).count() as u64,
                scheduled: simulation.scheduling.finished,
                slow_stores: simulation.scheduling.slow_stores.len() as u64,
                burials: simulation.world.nodes.iter().filter(|node| node.has_left).count() as u64,
                successors: ledger.regions().filter(|(_, region)| region.is_successor).count() as u64,
                operations: simulation.clients.workload.as_ref().map_or(0, |workload| workload.tally().served()),
                transactions: simulation.world.transactions.as_ref().map_or(0, Transactions::commits),
                tickets: with_state(&simulation.world, |state| state.tickets).unwrap_or_default(),
                seals: with_state(&simulation.world, |state| state.seals).unwrap_or_default(),
                locks: with_state(&simulation.world, |state| state.lock_counts()).unwrap_or_default(),
                watches: with_state(&simulation.world, |state| state.watchers.counts).unwrap_or_default(),
                full_disks: simulation.clients.workload.as_ref().map_or(0, |workload| workload.tally().full_disks),
                undecided_registers: simulation.clients.judged.map_or(0, |judged| judged.tally.undecided_registers),
            });
        }
        Ok(Err(wrong)) => wrong,
        Err(payload) => format!("panic: {}", words(&*payload)),
    };
    let events = simulation.world.recorder.read();
    let peers = simulation.world.stores_watch.ledger().describe_peers();
    let trace = format!("{settings:?}\n{:#?}\n{events}{peers}{what}\n", simulation.world.shape);
    let failure = Failure { settings: *settings, what, at: simulation.world.now, trace };
    // Its parts may be half changed by a panic: nothing of it is dropped, so that no destructor runs into that.
    std::mem::forget(simulation);
    Err(Box::new(failure))
}

fn words(payload: &(dyn std::any::Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_else(|| "without a word".to_owned())
}
