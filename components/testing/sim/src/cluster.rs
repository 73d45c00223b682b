//! A cluster for the tests of a program that embeds a store.

use std::time::Duration;

use bytes::Bytes;
use types::{ClusterKind, Instant, StoreId};

use crate::chance::Dice;
use crate::faults::moves::Moves;
use crate::faults::{self, Fault, Faults};
use crate::node::guests::{Guests, NoGuests};
use crate::node::member::programs::Members;
use crate::outcome::{Failure, Report, caught};
use crate::phases::{self, LIVENESS_BOUND, founding, probe, rest, settle};
use crate::profiles::static_mode::{self, growth};
use crate::setup::Settings;
use crate::setup::feature::Feature;
use crate::setup::profile::Profile;
use crate::setup::shape::Shape;
use crate::simulation::Simulation;
use crate::world::growth::Growth;

const FIXED: &str = "the stores of this cluster are fixed: give the scenario `replicas`";

/// Runs a scenario on a cluster with guests. When it is over everything is healed, and the store's own checkers judge
/// the whole run.
///
/// `split_keys` are the keys at which the cluster's regions are cut, ascending and without the empty key; the settings'
/// number of regions is not looked at.
///
/// # Errors
/// What the scenario says, or what was wrong with the stores.
pub fn scenario(
    settings: &Settings,
    split_keys: Vec<Bytes>,
    guests: Box<dyn Guests>,
    scenario: impl FnOnce(&mut ScenarioCluster<'_>) -> Result<(), String>,
) -> Result<Report, Box<Failure>> {
    let _guard = runtime::clock::simulate();
    let mut shape = shape(settings, split_keys, guests.kind());
    shape.balances = false;
    caught(settings, prepare(settings, shape, guests), |simulation| {
        simulation.world.admit_guests();
        founding::found(simulation)?;
        let mut cluster = ScenarioCluster { simulation, regions_move: false };
        scenario(&mut cluster)?;
        cluster.simulation.world.dismiss_guests();
        cluster.finish()
    })
}

/// The same on embedded members with `replicas`. The scenario begins when they have their coordinator, and must end its
/// programs.
///
/// # Errors
/// The same.
pub fn scenario_of_members(
    settings: &Settings,
    split_keys: Vec<Bytes>,
    members: Members,
    scenario: impl FnOnce(&mut ScenarioCluster<'_>) -> Result<(), String>,
) -> Result<Report, Box<Failure>> {
    let _guard = runtime::clock::simulate();
    let mut shape = shape(settings, split_keys, members.kind);
    shape.allow_growth(members.replicas, members.spares);
    let mut simulation = prepare(settings, shape, Box::new(NoGuests));
    let growth = Growth::by_hand(settings.stores);
    static_mode::make_static(
        &mut simulation.world,
        Dice::fork(settings.seed, "static", 1),
        Some(growth),
        Some(members),
    );
    caught(settings, simulation, |simulation| {
        static_mode::found_static(&mut simulation.world);
        founding::await_coordinator(simulation, LIVENESS_BOUND)?;
        let mut cluster = ScenarioCluster { simulation, regions_move: false };
        scenario(&mut cluster)?;
        cluster.finish()
    })
}

fn shape(settings: &Settings, split_keys: Vec<Bytes>, kind: ClusterKind) -> Shape {
    let mut shape =
        Shape::with_split_keys(settings.stores, split_keys, false, &mut Dice::fork(settings.seed, "shape", 0));
    // A guest's read must take simulated time. Otherwise a guest that reads in a loop would stop the clock.
    shape.store.reads.max_inline_keys = 0;
    // A scenario cannot end a halt, and its programs would get no split.
    shape.placement.halt_scheduling = false;
    shape.kind = kind;
    shape.feature = settings.feature;
    shape
}

fn prepare(settings: &Settings, shape: Shape, guests: Box<dyn Guests>) -> Simulation {
    let faults = Faults::new(Profile::Calm, Dice::fork(settings.seed, "faults", 0));
    let mut simulation = Simulation::new(settings.seed, shape, faults, None, guests, settings.verbose);
    if settings.feature == Some(Feature::Expiry) {
        faults::expiry::enable(&mut simulation.world);
    }
    simulation
}

/// A running cluster. Time passes in it only while one of these functions runs.
pub struct ScenarioCluster<'a> {
    simulation: &'a mut Simulation,
    /// Whether regions split and move when it is disturbed.
    regions_move: bool,
}

impl ScenarioCluster<'_> {
    /// Heals everything, and lets the checkers judge.
    fn finish(mut self) -> Result<(), String> {
        let settles = self.settles();
        self.heal();
        self.serve()?;
        if settles {
            rest::come_to_rest_settled(self.simulation)?;
        } else {
            rest::come_to_rest(self.simulation)?;
        }
        self.simulation.finish()
    }

    fn has_members(&self) -> bool {
        self.simulation.world.static_cluster.is_some()
    }

    /// Turns a spare machine on. It joins while time passes.
    ///
    /// # Errors
    /// When the members have no `replicas`, or no spare machine is left.
    pub fn join(&mut self) -> Result<StoreId, String> {
        if self.has_members() { growth::join_member(&mut self.simulation.world) } else { Err(FIXED.to_owned()) }
    }

    /// Has a member removed while time passes. Then its machine is turned off.
    ///
    /// # Errors
    /// When the members have no `replicas`, the store is none of them, or too few would stay.
    pub fn remove(&mut self, store: StoreId) -> Result<(), String> {
        if self.has_members() {
            growth::dismiss_member(&mut self.simulation.world, store)
        } else {
            Err(FIXED.to_owned())
        }
    }

    /// The ids of its stores, without those that leave.
    pub fn stores(&self) -> Vec<StoreId> {
        if self.has_members() {
            return growth::staying_members(&self.simulation.world);
        }
        (1..=self.simulation.world.shape.stores as u64).map(StoreId).collect()
    }

    /// The stores that have not lost their disks for good. Faults take a minority of them at most.
    pub fn living(&self) -> Vec<StoreId> {
        self.stores()
            .into_iter()
            .filter(|store| self.simulation.world.nodes[self.node(*store)].loss.is_none())
            .collect()
    }

    /// The simulation's own time, which no store sees.
    pub fn now(&self) -> Instant {
        self.simulation.world.now
    }

    /// Lets time pass.
    ///
    /// # Errors
    /// When something happened that must not.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), String> {
        self.simulation.pass(duration)
    }

    /// Lets time pass until something is so.
    ///
    /// # Errors
    /// When it is not so within `bound` of simulated time, or when something happened that must not.
    pub fn run_until(&mut self, what: &str, bound: Duration, mut is_so: impl FnMut() -> bool) -> Result<(), String> {
        self.simulation.until(bound, what, |_| is_so())
    }

    /// From now on regions split, change their members and come and go whenever the cluster is
    /// [disturbed](Self::disturb), as often as the seed says. The coordinator's schedulers move leaders and replicas
    /// too, also between disturbances.
    pub fn let_regions_move(&mut self) {
        // The coordinator of members moves their regions in any case.
        self.regions_move = !self.has_members();
        self.simulation.world.shape.balances = true;
    }

    /// Lets `steps` events happen while the faults of a profile strike. What they did stays until [`heal`](Self::heal).
    ///
    /// # Errors
    /// When something happened that must not.
    pub fn disturb(&mut self, profile: Profile, steps: u64) -> Result<(), String> {
        let dice = Dice::fork(self.simulation.world.dice.number(), "faults", 1);
        self.simulation.faults = Faults::new(profile, dice);
        self.simulation.world.faults_are_over = false;
        if self.regions_move {
            self.simulation.moves = Moves::new(Dice::fork(self.simulation.world.dice.number(), "moves", 1), None);
            self.simulation.world.moves_are_over = false;
        }
        phases::disturb(self.simulation, steps)?;
        self.simulation.world.faults_are_over = true;
        self.simulation.world.moves_are_over = true;
        Ok(())
    }

    /// Repairs everything that can be repaired; stores that are down are started again.
    pub fn heal(&mut self) {
        self.simulation.heal();
    }

    /// Lets time pass until every region has a leader that serves. The requests of a guest's layer are unknown here, so
    /// a leader is enough then.
    ///
    /// # Errors
    /// When one does not within two simulated minutes, or when something happened that must not.
    pub fn serve(&mut self) -> Result<(), String> {
        if self.settles() {
            phases::start_again(self.simulation)?;
            settle::settle(self.simulation)?;
        }
        probe::serve_again(self.simulation)
    }

    /// Whether regions have moved, and come to an end of it in peace. No store replaces a lost disk here.
    fn settles(&self) -> bool {
        self.has_members() || self.regions_move && self.living().len() == self.simulation.world.shape.stores
    }

    /// Ends a store's process without warning; with its machine, what was not synced may be lost. It is started again
    /// within a few simulated seconds.
    ///
    /// # Errors
    /// When something happened that must not.
    pub fn kill(&mut self, store: StoreId, machine: bool) -> Result<(), String> {
        self.inflict(Fault::Kill { node: self.node(store), machine })
    }

    /// Lets a store's process stand still for a while.
    ///
    /// # Errors
    /// When something happened that must not.
    pub fn pause(&mut self, store: StoreId, lasts: Duration) -> Result<(), String> {
        self.inflict(Fault::Pause { node: self.node(store), lasts })
    }

    /// Cuts a store off from everyone for a while.
    ///
    /// # Errors
    /// When something happened that must not.
    pub fn cut_off(&mut self, store: StoreId, lasts: Duration) -> Result<(), String> {
        self.inflict(Fault::CutOff { node: self.node(store), from_all: true, incoming: true, outgoing: true, lasts })
    }

    fn inflict(&mut self, fault: Fault) -> Result<(), String> {
        faults::carry_out(&mut self.simulation.world, fault)?;
        self.simulation.look()
    }

    /// # Panics
    /// When there is no such store.
    fn node(&self, store: StoreId) -> usize {
        assert!((1..=self.simulation.world.shape.machines as u64).contains(&store.0), "there is no store {store}");
        store.0 as usize - 1
    }
}
