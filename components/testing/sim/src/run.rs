//! One run: its cluster is drawn from the seed, and goes through the phases.

use std::time::Duration;

use crate::chance::Dice;
use crate::clients::draw_workload;
use crate::clients::workload::Workload;
use crate::faults::directives::Directives;
use crate::faults::moves::Moves;
use crate::faults::{Faults, expiry};
use crate::node::guests::NoGuests;
use crate::outcome::{Failure, Report, caught};
use crate::phases::{self, founding};
use crate::profiles::disaster::Disaster;
use crate::profiles::static_mode;
use crate::scenes::Scene;
use crate::setup::Settings;
use crate::setup::api::Api;
use crate::setup::feature::Feature;
use crate::setup::profile::Profile;
use crate::setup::shape::{Shape, draw_splits};
use crate::simulation::Simulation;
use crate::world::growth::Growth;

/// The profile `idle` has so many times the regions that are asked for.
const IDLE_REGIONS: usize = 15;

/// Runs a seed.
///
/// # Errors
/// When something happened that must not, or did not happen that must.
///
/// # Panics
/// When the settings name a scene that does not exist.
pub fn run(settings: &Settings) -> Result<Report, Box<Failure>> {
    let _guard = runtime::clock::simulate();
    let _bug = types::planted::plant(settings.planted);
    match settings.scene {
        Some(name) => Scene::of(name).unwrap_or_else(|| panic!("there is no scene {name:?}")).play(settings),
        None => caught(settings, prepare(settings), |simulation| phases::run_all(simulation, settings)),
    }
}

/// The cluster of a seed, in which nothing runs yet.
pub(crate) fn prepare(settings: &Settings) -> Simulation {
    let is_balance = settings.profile == Profile::Balance;
    let mut simulation = if is_balance { phases::rebalance::prepare(settings) } else { prepare_cluster(settings) };
    simulation.world.shape.feature = settings.feature;
    if settings.feature == Some(Feature::Expiry) {
        expiry::enable_some(&mut simulation.world, Dice::fork(settings.seed, "expiry", 0));
    }
    if simulation.world.static_cluster.is_none() {
        founding::choose_way(&mut simulation, settings.coordinator, settings.seed);
    }
    if settings.api != Api::Raw {
        simulation.clients.add_transactions(&mut simulation.world, settings);
    }
    simulation
}

fn prepare_cluster(settings: &Settings) -> Simulation {
    let seed = settings.seed;
    let is_disaster = settings.profile == Profile::Disaster;
    let mut fate = Dice::fork(seed, "disaster", 0);
    // A disaster loses writes that a copy has shown.
    let has_copies = settings.feature == Some(Feature::Notices) && !is_disaster && settings.profile != Profile::Idle;
    let is_static = settings.profile == Profile::Static || has_copies || is_disaster && fate.one_in(4);
    // With more stores than replicas, some regions keep their quorum, and others lose all replicas.
    let stores = if is_disaster { settings.stores.max(3) + 2 * fate.place(2) } else { settings.stores };
    let is_idle = settings.profile == Profile::Idle;
    let regions = if is_idle { (settings.regions * IDLE_REGIONS).min(1000) } else { settings.regions };
    let mut shape = Shape::draw(stores, regions, &mut Dice::fork(seed, "shape", 0));
    if settings.feature == Some(Feature::Etcd) {
        shape = shape.with_etcd_borders(&mut Dice::fork(seed, "borders", 0));
    }
    let mut shape = shape.with_kind(settings.api.kind(settings.profile));
    shape.preempts_apply = settings.profile == Profile::Clock;
    shape.store.split = draw_splits(&mut Dice::fork(seed, "splitting", 0));
    if is_idle {
        shape.store.region.sleep = true;
    } else {
        shape = shape.with_small_disks(settings.topic, &mut Dice::fork(seed, "small disks", 0));
    }
    let shape = shape.with_long_absences(settings.topic);
    let shape = shape.with_small_capacities(settings.topic, &mut Dice::fork(seed, "capacities", 0));
    let faults = Faults::new(settings.profile, Dice::fork(seed, "faults", 0));
    let mut dice = Dice::fork(seed, "clients", 0);
    let mut clients = draw_workload(&shape, &mut dice);
    clients.has_ttls = settings.feature == Some(Feature::Expiry);
    if is_idle {
        (clients.clients, clients.registers_per_region, clients.rest) = (4, 2, Duration::from_millis(300));
    }
    let workload = Workload::new(clients, dice.number());
    let mut shape = if is_static {
        shape.with_static_members(&mut Dice::fork(seed, "static", 0))
    } else {
        shape.with_spares().with_schedulers(settings.topic, &mut Dice::fork(seed, "schedulers", 0))
    };
    let growth = if is_disaster {
        let has_replicas = is_static && fate.one_in(2);
        has_replicas.then(|| Growth::by_hand(stores)).inspect(|_| shape.allow_growth(3, 0))
    } else {
        is_static.then(|| Growth::draw(&mut shape, settings.topic, &mut Dice::fork(seed, "growth", 0))).flatten()
    };
    let shape = if is_disaster { shape.with_disaster(is_static) } else { shape };
    let mut simulation = Simulation::new(seed, shape, faults, Some(workload), Box::new(NoGuests), settings.verbose);
    if is_static {
        static_mode::make_static(&mut simulation.world, Dice::fork(seed, "static", 1), growth, None);
    } else {
        simulation.moves = Moves::new(Dice::fork(seed, "moves", 0), settings.topic);
        simulation.world.moves_are_over = false;
        if settings.topic.is_none() && !is_disaster {
            simulation.directives = Directives::new(Dice::fork(seed, "directives", 0));
        }
    }
    if is_disaster {
        simulation.disaster = Disaster::new(fate);
    }
    simulation
}
