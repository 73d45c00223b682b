//! The phases of a run: the cluster is founded, disturbed, healed, has to serve again, and comes to rest.
//!
//! A phase lets time pass, so it is a function over the whole [`Simulation`]. [`run_all`] has their order.

mod copies;
mod disaster;
mod expiry;
pub(crate) mod founding;
mod jobs;
mod key_leases;
mod lasting;
pub(crate) mod probe;
pub(crate) mod rebalance;
mod reports;
pub(crate) mod rest;
pub(crate) mod settle;
pub(crate) mod sleep;

use std::time::Duration;

use types::KeyRange;

use self::rest::{LOOK_INTERVAL, REST_BOUND};
use crate::chance::Dice;
use crate::clients::workload::Workload;
use crate::faults;
use crate::profiles::static_mode;
use crate::setup::Settings;
use crate::setup::feature::Feature;
use crate::setup::topic::Topic;
use crate::simulation::Simulation;
use crate::world::Wrong;
use crate::world::happening::Happening;

/// How long every region may take to serve after everything is healed. It leaves room for a pause that
/// ends, the longest backlog of a link, an election, and a replay.
pub(crate) const LIVENESS_BOUND: Duration = Duration::from_secs(120);

/// The faults go on during a recovery for at most so many times the events before it.
const DISASTER_FACTOR: u64 = 3;

/// Takes a cluster in which nothing runs yet through all phases.
pub(crate) fn run_all(simulation: &mut Simulation, settings: &Settings) -> Result<(), Wrong> {
    match simulation.world.static_cluster {
        Some(_) => static_mode::found_static(&mut simulation.world),
        None => founding::found(simulation)?,
    }
    simulation.clients.ask(&mut simulation.world, |workload, now, outputs| workload.start(now, outputs));
    simulation.clients.start_transactions(&simulation.world);
    if settings.topic == Some(Topic::SlowDisk) {
        faults::plan_slow_disk(&mut simulation.world);
    }
    let keys_expire = settings.feature == Some(Feature::Expiry);
    if keys_expire {
        faults::expiry::plan(&mut simulation.world, Dice::fork(settings.seed, "expiry", 1));
    }
    disturb(simulation, settings.steps)?;
    if keys_expire {
        (0..simulation.world.shape.stores)
            .try_for_each(|at| faults::expiry::restart_with_setting(&mut simulation.world, at))?;
    }
    if settings.topic == Some(Topic::Growth) && simulation.world.static_cluster.is_some() {
        founding::await_growth(simulation)?;
    }
    if simulation.world.shape.has_disaster {
        disaster::play(simulation, DISASTER_FACTOR * settings.steps)?;
    }
    simulation.world.moves_are_over = true;
    simulation.heal();
    // First, because raw clients may still win the race for an open cluster.
    jobs::rest_transactions(simulation)?;
    rest_clients(simulation)?;
    start_again(simulation)?;
    settle::settle(simulation)?;
    lasting::demand_service(simulation, settings)?;
    if keys_expire {
        expiry::await_expiry(simulation)?;
    }
    copies::compare_copies(simulation)?;
    key_leases::await_expiry(simulation)?;
    rebalance::play_scene(simulation)?;
    jobs::serve_transactions(simulation)?;
    sleep::check_sleep(simulation, settings.profile)?;
    serve_clients(simulation)?;
    read_back(simulation)?;
    copies::compare_copies(simulation)?;
    jobs::read_transactions_back(simulation)?;
    reports::check_reports(simulation)?;
    rest::come_to_rest_settled(simulation)?;
    if keys_expire {
        expiry::check_disks(&simulation.world)?;
    }
    simulation.balance.check_rest(&simulation.world, &simulation.directives)?;
    simulation.finish()
}

/// Lets faults strike for so many events.
pub(crate) fn disturb(simulation: &mut Simulation, steps: u64) -> Result<(), Wrong> {
    // Now and then at once, so that faults meet stores that are only being made.
    let latest = if simulation.world.dice.one_in(2) { 300 } else { 5000 };
    let first = simulation.world.dice.millis(0, latest);
    simulation.world.plan(first, Happening::Fault);
    if let Some(pause) = simulation.moves.pause() {
        simulation.world.plan(first + pause, Happening::Move);
    }
    if let Some(pause) = simulation.directives.pause() {
        simulation.world.plan(pause, Happening::Direct);
    }
    if simulation.world.shape.has_newcomer {
        let after = simulation.world.dice.millis(0, 3000);
        simulation.world.plan(after, Happening::Newcomer);
    }
    for _ in 0..steps {
        simulation.step()?;
    }
    Ok(())
}

/// Every store that is not lost must start, and every region keep a majority of its voters.
pub(crate) fn start_again(simulation: &mut Simulation) -> Result<(), Wrong> {
    let all_joined = |simulation: &mut Simulation| {
        simulation.world.nodes.iter().all(|node| !node.is_expected() || node.running().is_some())
    };
    simulation.until(LIVENESS_BOUND, "every store that is not lost has started", all_joined)?;
    simulation.world.living_regions().map(drop)
}

/// Clients must be able to write to every region, and to read from it.
fn serve_clients(simulation: &mut Simulation) -> Result<(), Wrong> {
    let regions = simulation.world.led_regions();
    let ranges: Vec<KeyRange> = regions.into_iter().map(|region| region.range).collect();
    simulation.clients.ask(&mut simulation.world, |workload, now, outputs| workload.probe(now, &ranges, outputs));
    let deadline = simulation.world.now + LIVENESS_BOUND;
    let mut look_at = simulation.world.now;
    loop {
        simulation.step()?;
        if simulation.world.now < look_at {
            continue;
        }
        look_at = simulation.world.now + LOOK_INTERVAL;
        let silent =
            simulation.clients.workload.as_ref().map(|workload| workload.probe_report().silent).unwrap_or_default();
        if silent.is_empty() {
            return rest_clients(simulation);
        }
        if simulation.world.now > deadline {
            let bound = LIVENESS_BOUND.as_secs();
            return Err(format!("regions do not serve within {bound} simulated seconds of peace: {silent:?}"));
        }
    }
}

/// Lets the clients end what they are at.
fn rest_clients(simulation: &mut Simulation) -> Result<(), Wrong> {
    simulation.clients.ask(&mut simulation.world, |workload, _, _| workload.stop());
    wait_for_clients(simulation, "the clients are done")
}

fn wait_for_clients(simulation: &mut Simulation, what: &str) -> Result<(), Wrong> {
    simulation.until(REST_BOUND, what, |simulation| simulation.clients.workload.as_ref().is_none_or(Workload::is_idle))
}

/// Lets the clients read everything once more: a write that was lost is then missed.
fn read_back(simulation: &mut Simulation) -> Result<(), Wrong> {
    simulation.clients.ask(&mut simulation.world, |workload, now, outputs| workload.read_back(now, outputs));
    wait_for_clients(simulation, "everything was read once more")?;
    rest_clients(simulation)
}
