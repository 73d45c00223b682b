//! The profile `balance`: stores join a balanced cluster, and the real processes must balance it again.
//!
//! Meanwhile a store may be dead, a disk may be nearly full or full, and all first stores may be slow.

use std::time::Duration;

use metadata::{Change, Reply};

use super::Balance;
use super::model::Model;
use super::steady::Steady;
use crate::chance::Dice;
use crate::clients::workload::Workload;
use crate::faults::Faults;
use crate::node::guests::NoGuests;
use crate::phases::settle::SETTLE_BOUND;
use crate::run::Settings;
use crate::setup::shape::{Shape, draw_workload, split_keys};
use crate::simulation::{Simulation, Wrong};

/// In this time the coordinator hears of a change: of a disk, a new store, or a peer that is down.
const NEWS: Duration = Duration::from_secs(5);

/// For so long a move may pass a wide band while no operator begins. A new coordinator waits 15 s for the regions' loads, and a
/// store that has returned waits for its leaders (B10).
const PATIENCE: Duration = Duration::from_secs(25).saturating_add(placement::RETURN_DELAY);

/// The time between two looks at the bands.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Copies that may be in vain beside a half of the useful ones. With few replicas, each detour counts too much.
const SPARE_COPIES: u64 = 8;

/// What happens while the stores join. Stores are given by their nodes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scene {
    /// A store that is dead for a while, and not yet lost.
    dead: Option<usize>,
    /// A store whose disk other programs fill, and up to how many percent.
    crowded: Option<(usize, u64)>,
    /// Whether all first stores become slow. The stores that join are quick, and must take work from them (B7).
    is_overloaded: bool,
}

impl Scene {
    fn draw(stores: usize, dice: &mut Dice) -> Self {
        let dead = dice.one_in(2).then(|| dice.place(stores));
        // At a ratio of 0.95, a disk at 92 % takes replicas, and a disk at 99 % sheds them.
        let percent = *dice.pick(&[None, Some(92), Some(92), Some(99), Some(100), Some(100)]);
        Self { dead, crowded: percent.map(|percent| (dice.place(stores), percent)), is_overloaded: dice.one_in(3) }
    }

    fn low_space_ratio(self) -> &'static str {
        match self.crowded {
            None => "0.8",
            // A disk that stays full would shed all of its replicas, and have no region left to lead.
            Some((_, 100)) => "1",
            Some(_) => "0.95",
        }
    }
}

/// The cluster of a seed, in which nothing runs yet. It has at least the stores and regions that are asked for.
pub(crate) fn prepare(settings: &Settings) -> Simulation {
    let (seed, dice) = (settings.seed, &mut Dice::fork(settings.seed, "shape", 0));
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
    (clients.clients, clients.registers_per_region, clients.rest) = (4, 2, Duration::from_millis(100));
    let workload = Workload::new(clients, dice.number());
    let model = Model::draw(&shape.split_keys, stores, shape.machines, Dice::fork(seed, "model", 0));
    let scene = Scene::draw(stores, &mut Dice::fork(seed, "scene", 0));
    let faults = Faults::new(settings.profile, Dice::fork(seed, "faults", 0));
    let mut simulation = Simulation::new(seed, shape, faults, Some(workload), Box::new(NoGuests), settings.verbose);
    simulation.balance = Balance { model: Some(model), scene: Some(scene), ..Balance::default() };
    simulation
}

impl Simulation {
    /// Runs on a settled cluster, and leaves the cluster settled. Only the profile `balance` has a scene.
    pub(crate) fn play_scene(&mut self) -> Result<(), Wrong> {
        let Some(scene) = self.balance.scene.take() else { return Ok(()) };
        let (before, copies) = (self.await_balance()?, self.balance.swings.lock().copies);
        self.recorder.tell(0, "scene", format!("{scene:?}"));
        let settings = [("schedule.low-space-ratio", scene.low_space_ratio()), ("schedule.max-store-down-time", "30m")];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        self.tell_operator(|coordinator| coordinator.request(Change::Configure { settings, reply: Reply::new(drop) }))?;
        // The settings must be in force before a disk fills or a store dies.
        self.pass(LOOK_INTERVAL)?;

        self.begin_scene(scene, &before)?;
        while self.spares().next().is_some() {
            self.buy(Duration::ZERO);
        }
        self.pass(NEWS)?;
        if let Some(at) = scene.dead {
            self.nodes[at].is_away = false;
            self.plan_start(Duration::ZERO, at);
        }
        self.start_again()?;

        let moved = self.await_balance()?.replicas().difference(&before.replicas()).count() as u64;
        check_copies(self.balance.swings.lock().copies - copies, moved)?;
        self.check_rest()?;
        self.settle()
    }

    fn begin_scene(&mut self, scene: Scene, cluster: &Steady) -> Result<(), Wrong> {
        let model = self.balance.model.as_mut().expect("a run with a scene has a model");
        if scene.is_overloaded {
            model.slow = self.nodes[..self.shape.stores].iter().map(|node| node.store).collect();
        }
        if let Some((at, percent)) = scene.crowded {
            let (store, reports) = (self.nodes[at].store, cluster.regions.values().map(|region| &region.report));
            let held = reports.filter(|report| report.peer_on(store).is_some()).map(|report| &*report.descriptor);
            model.crowd(store, model.bytes(held), percent);
        }
        if let Some(at) = scene.dead {
            self.nodes[at].is_away = true;
            self.kill(at, true);
        }
        self.pass(NEWS)?;
        match scene.crowded {
            // A store with a really full disk gives its leaders away by itself (D18).
            Some((at, 100)) => self.hand_over(at, |others| others.first().copied()),
            _ => Ok(()),
        }
    }

    /// Steps until the cluster is settled, and no allowed move passes a wide band.
    fn await_balance(&mut self) -> Result<Steady, Wrong> {
        let (deadline, mut busy_at, mut judged) =
            (self.now + SETTLE_BOUND, self.now, self.balance.swings.lock().judged);
        loop {
            let config = self.ask_coordinator(|view| view.placement().config().clone());
            let open = match (self.what_is_open()?, config) {
                (None, Some(config)) => {
                    let cluster = self.steady()?;
                    let Some(step) = cluster.open_move(&config) else { return Ok(cluster) };
                    let newest = self.balance.swings.lock().judged;
                    if std::mem::replace(&mut judged, newest) != newest {
                        busy_at = self.now;
                    }
                    format!("{step} is allowed, and passes the wide band")
                }
                (open, _) => {
                    busy_at = self.now;
                    open.unwrap_or_else(|| "the coordinator does not serve".to_owned())
                }
            };
            if self.now > busy_at + PATIENCE {
                return Err(format!(
                    "rest: no operator has begun for {} simulated seconds, but {open}",
                    PATIENCE.as_secs()
                ));
            }
            if self.now > deadline {
                return Err(format!("rest: after {} simulated seconds of peace {open}", SETTLE_BOUND.as_secs()));
            }
            self.pass(LOOK_INTERVAL)?;
        }
    }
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
    use super::*;

    #[test]
    fn too_many_copies_in_vain_are_seen() {
        assert_eq!(check_copies(60, 40), Ok(()));
        assert!(check_copies(80, 40).is_err_and(|wrong| wrong.starts_with("swings: 80 replicas")));
    }
}
