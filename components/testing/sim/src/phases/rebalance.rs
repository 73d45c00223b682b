//! The profile `balance`: stores join a balanced cluster, and the real processes must balance it again.
//!
//! Meanwhile a store may be dead, a disk may be nearly full or full, and all first stores may be slow.

use std::collections::BTreeSet;
use std::time::Duration;

use metadata::{Change, Reply};
use types::{RegionId, StoreId};

use super::settle::{self, SETTLE_BOUND};
use crate::chance::Dice;
use crate::clients::draw_workload;
use crate::clients::workload::Workload;
use crate::faults::{self, Faults, losses};
use crate::node::guests::NoGuests;
use crate::phases;
use crate::profiles::balance::model::Model;
use crate::profiles::balance::scene::Scene;
use crate::profiles::balance::steady::Steady;
use crate::setup::Settings;
use crate::setup::feature::Feature;
use crate::setup::shape::{Shape, split_keys};
use crate::simulation::Simulation;
use crate::world::Wrong;

/// In this time the coordinator hears of a change: of a disk, a new store, or a peer that is down.
const NEWS: Duration = Duration::from_secs(5);

/// For so long a move may pass a wide band while no operator begins. A new coordinator waits 15 s for the regions'
/// loads, and a store that has returned waits for its leaders (B10).
const IDLE_BOUND: Duration = Duration::from_secs(25).saturating_add(placement::RETURN_DELAY);

/// The time between two looks at the bands.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Copies that may be in vain beside a half of the useful ones. With few replicas, each detour counts too much.
const SPARE_COPIES: u64 = 8;

/// The cluster of a seed, in which nothing runs yet. It has at least the stores and regions that are asked for.
pub(crate) fn prepare(settings: &Settings) -> Simulation {
    let seed = settings.seed;
    let dice = &mut Dice::fork(settings.seed, "shape", 0);
    let stores = settings.stores.max(dice.within(4, 5) as usize);
    let regions = settings.regions.max(dice.within(24, 48) as usize);
    let mut shape =
        Shape::with_split_keys(stores, split_keys(regions), false, dice).with_kind(settings.api.kind(settings.profile));
    (shape.machines, shape.replicas) = (stores + dice.within(1, 3) as usize, 3);
    // Few ticks and sleeping regions make a simulated minute cheap.
    (shape.store.tick, shape.store.region.sleep, shape.old_store) = (Duration::from_millis(100), true, None);
    shape.store.split = shape.store.split.never();
    (shape.store_interval, shape.max_peer_down) = (dice.millis(500, 2000), dice.millis(1500, 2500));
    shape.placement.leader_rest_time = dice.millis(200, 2000);
    shape.placement.replica_rest_time = dice.millis(500, 4000);
    (shape.placement.halt_scheduling, shape.placement.replica_schedule_limit) = (false, 64);

    let mut clients = draw_workload(&shape, dice);
    clients.has_ttls = settings.feature == Some(Feature::Expiry);
    (clients.clients, clients.registers_per_region, clients.rest) = (4, 2, Duration::from_millis(100));
    let workload = Workload::new(clients, dice.number());
    let model = Model::draw(&shape.split_keys, stores, shape.machines, Dice::fork(seed, "model", 0));
    let scene = Scene::draw(stores, &mut Dice::fork(seed, "scene", 0));
    let faults = Faults::new(settings.profile, Dice::fork(seed, "faults", 0));
    let mut simulation = Simulation::new(seed, shape, faults, Some(workload), Box::new(NoGuests), settings.verbose);
    *simulation.balance.model.lock() = Some(model);
    simulation.balance.scene = Some(scene);
    simulation
}

/// Runs on a settled cluster, and leaves the cluster settled. Only the profile `balance` has a scene.
pub(super) fn play_scene(simulation: &mut Simulation) -> Result<(), Wrong> {
    let Some(scene) = simulation.balance.scene.take() else { return Ok(()) };
    let before = await_balance(simulation)?;
    let copies = simulation.balance.swings.lock().copies;
    simulation.world.recorder.tell(0, "scene", format!("{scene:?}"));
    let settings = [("schedule.low-space-ratio", scene.low_space_ratio()), ("schedule.max-store-down-time", "30m")];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    simulation
        .world
        .tell_operator(|coordinator| coordinator.request(Change::Configure { settings, reply: Reply::new(drop) }))?;
    // The settings must be in force before a disk fills or a store dies.
    simulation.pass(LOOK_INTERVAL)?;

    begin_scene(simulation, scene, &before)?;
    while simulation.world.spares().next().is_some() {
        losses::buy(&mut simulation.world, Duration::ZERO);
    }
    simulation.pass(NEWS)?;
    let mut stages = vec![before.replicas()];
    if let Some(at) = scene.dead {
        // So far the balancers have worked for a cluster without this store. Its return may rightly undo those moves.
        let regions = simulation.world.led_regions();
        let replicas = regions.iter().flat_map(|region| region.peers.iter().map(|peer| (region.id, peer.store_id)));
        stages.push(replicas.collect());
        simulation.world.nodes[at].is_away = false;
        simulation.world.plan_start(Duration::ZERO, at);
    }
    phases::start_again(simulation)?;

    stages.push(await_balance(simulation)?.replicas());
    check_copies(simulation.balance.swings.lock().copies - copies, moved(&stages))?;
    simulation.balance.check_rest(&simulation.world, &simulation.directives)?;
    settle::settle(simulation)
}

fn begin_scene(simulation: &mut Simulation, scene: Scene, cluster: &Steady) -> Result<(), Wrong> {
    let mut guard = simulation.balance.model.lock();
    let model = guard.as_mut().expect("a run with a scene has a model");
    if scene.is_overloaded {
        model.slow = simulation.world.nodes[..simulation.world.shape.stores].iter().map(|node| node.store).collect();
    }
    if let Some((at, percent)) = scene.crowded {
        let store = simulation.world.nodes[at].store;
        let reports = cluster.regions.values().map(|region| &region.report);
        let held = reports.filter(|report| report.peer_on(store).is_some()).map(|report| &*report.descriptor);
        model.crowd(store, model.bytes(held), percent);
    }
    // Heartbeats lock the model too.
    drop(guard);
    if let Some(at) = scene.dead {
        simulation.world.nodes[at].is_away = true;
        simulation.world.kill(at, true);
    }
    simulation.pass(NEWS)?;
    match scene.crowded {
        // A store with a really full disk gives its leaders away by itself (D18).
        Some((at, 100)) => faults::hand_over(&mut simulation.world, at, |others| others.first().copied()),
        _ => Ok(()),
    }
}

/// Steps until the cluster is settled, and no allowed move passes a wide band.
fn await_balance(simulation: &mut Simulation) -> Result<Steady, Wrong> {
    let deadline = simulation.world.now + SETTLE_BOUND;
    let mut busy_at = simulation.world.now;
    let mut judged = simulation.balance.swings.lock().judged;
    loop {
        let config = simulation.world.ask_coordinator(|view| view.placement().config().clone());
        let open = match (settle::what_is_open(simulation)?, config) {
            (None, Some(config)) => {
                let cluster = simulation.balance.steady(&simulation.world, &simulation.directives)?;
                let Some(step) = cluster.open_move(&config) else { return Ok(cluster) };
                let newest = simulation.balance.swings.lock().judged;
                if judged != newest {
                    judged = newest;
                    busy_at = simulation.world.now;
                }
                format!("{step} is allowed, and passes the wide band")
            }
            (open, _) => {
                busy_at = simulation.world.now;
                open.unwrap_or_else(|| "the coordinator does not serve".to_owned())
            }
        };
        if simulation.world.now > busy_at + IDLE_BOUND {
            return Err(format!(
                "rest: no operator has begun for {} simulated seconds, but {open}",
                IDLE_BOUND.as_secs()
            ));
        }
        if simulation.world.now > deadline {
            return Err(format!("rest: after {} simulated seconds of peace {open}", SETTLE_BOUND.as_secs()));
        }
        simulation.pass(LOOK_INTERVAL)?;
    }
}

/// The replicas that are on another store than in the stage before. A stage lacks the regions without a leader.
fn moved(stages: &[BTreeSet<(RegionId, StoreId)>]) -> u64 {
    let arrivals = stages.windows(2).flat_map(|pair| {
        pair[1].difference(&pair[0]).filter(|(region, _)| pair[0].iter().any(|(known, _)| known == region))
    });
    arrivals.count() as u64
}

/// The copies stay below 1.5 times the replicas that end on another store.
fn check_copies(copies: u64, moved: u64) -> Result<(), Wrong> {
    if copies <= moved + moved / 2 + SPARE_COPIES {
        return Ok(());
    }
    Err(format!("swings: {copies} replicas were copied, and only {moved} have ended on another store"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::calm;

    #[test]
    fn too_many_copies_in_vain_are_seen() {
        assert_eq!(check_copies(60, 40), Ok(()));
        assert!(check_copies(80, 40).is_err_and(|wrong| wrong.starts_with("swings: 80 replicas")));
    }

    #[test]
    fn a_move_that_the_return_of_a_store_undoes_is_not_in_vain() {
        let on = |store| BTreeSet::from([(RegionId(1), StoreId(store))]);
        assert_eq!(moved(&[on(1), on(2), on(1)]), 2);
        assert_eq!(moved(&[on(1), on(1), on(1)]), 0);
        assert_eq!(moved(&[on(1), BTreeSet::new(), on(1)]), 0);
    }

    /// A balanced cluster, whose first store has lost its leaders and is back.
    fn returned() -> Simulation {
        let mut shape = calm::shape(18);
        shape.store_interval = Duration::from_secs(1);
        shape.placement.leader_rest_time = Duration::from_secs(1);
        let mut simulation = calm::settled(shape, crate::WayIn::Single);
        await_balance(&mut simulation).unwrap();
        simulation.world.nodes[0].is_away = true;
        simulation.world.kill(0, true);
        simulation.pass(2 * NEWS).unwrap();
        simulation.world.nodes[0].is_away = false;
        simulation.world.plan_start(Duration::ZERO, 0);
        phases::start_again(&mut simulation).unwrap();
        simulation
    }

    #[test]
    fn a_returned_store_may_wait_for_its_leaders() {
        let _guard = runtime::clock::simulate();
        let mut simulation = returned();
        let start = simulation.world.now;
        await_balance(&mut simulation).unwrap();
        assert!(simulation.world.now.since(start) + NEWS > placement::RETURN_DELAY, "the checker did not have to wait");
    }

    #[test]
    fn a_returned_store_that_gets_no_leaders_is_seen() {
        let _guard = runtime::clock::simulate();
        let mut simulation = returned();
        settle::configure(&mut simulation.world, &[("schedule.halt-scheduling", "true")]).unwrap();
        calm::assert_fails(await_balance(&mut simulation), "rest: no operator has begun");
    }
}
