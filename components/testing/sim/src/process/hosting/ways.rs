//! How a cluster gets its coordinator, and what the administrator does for that.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use coordinator::api::convert;
use coordinator::discovery::{Decision, Founding, HostedError, deliver};
use engine::StoreIdent;
use metadata::{Change, FirstRecords, Reply};
use parking_lot::Mutex;
use placement::TICK;

use super::Hosting;
use crate::chance::Dice;
use crate::node::Process;
use crate::run::LIVENESS_BOUND;
use crate::simulation::{Happening, Simulation, Wrong};

/// Most addresses in `--join`.
const MOST_SEEDS: usize = 3;

/// Where a cluster of servers has its coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WayIn {
    /// In a process of its own.
    Single,
    /// In the stores, from `ctl init` on.
    Init,
    /// In a process of its own, until it moves into the stores during the faults.
    MoveIn,
}

impl WayIn {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Single, Self::Init, Self::MoveIn];

    /// The choice of a seed. Half of all seeds take `init`, which is the ordinary way.
    pub fn of_seed(seed: u64) -> Self {
        *Dice::fork(seed, "way in", 0).pick(&[Self::Single, Self::Init, Self::Init, Self::MoveIn])
    }
}

impl fmt::Display for WayIn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Single => "single",
            Self::Init => "init",
            Self::MoveIn => "move-in",
        })
    }
}

impl FromStr for WayIn {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let way = Self::ALL.into_iter().find(|way| way.to_string() == name);
        way.ok_or_else(|| format!("there is no way in {name:?}; there are single, init and move-in"))
    }
}

/// The answer to an init, once there is one.
pub(crate) type Init = Arc<Mutex<Option<Result<StoreIdent, HostedError>>>>;

impl Simulation {
    /// Chooses the way in, before anything has happened.
    pub(crate) fn choose_way(&mut self, way: WayIn, seed: u64) {
        self.hosting = Hosting::new(way, seed, self.shape.stores);
        let home = self.home();
        match way {
            WayIn::Single => return,
            WayIn::Init => {
                self.hosting.seeds = self.first_addresses();
                self.nodes[home].is_in_service = false;
                // A halted coordinator would not copy the first regions, and clients would get no route.
                self.shape.placement.halt_scheduling = false;
            }
            WayIn::MoveIn => self.hosting.seeds = vec![self.nodes[home].address.clone()],
        }
        self.faults.add_hosting();
        self.plan(TICK, Happening::Oversee);
    }

    fn first_addresses(&self) -> Vec<String> {
        self.nodes[..self.shape.stores.min(MOST_SEEDS)].iter().map(|node| node.address.clone()).collect()
    }

    /// Founds the cluster at one of its seeds. In some runs two people try at once, and in some the faults meet the first copies.
    pub(crate) fn found_by_init(&mut self) -> Result<(), Wrong> {
        self.start_seeds()?;
        let (seeds, deadline) = (self.hosting.seeds.len(), self.now + LIVENESS_BOUND);
        loop {
            let dice = &mut self.hosting.dice;
            let (first, second) = (dice.place(seeds), dice.one_in(2).then(|| dice.place(seeds)));
            let inits = [first].into_iter().chain(second).map(|at| self.init(at)).collect::<Result<Vec<_>, _>>()?;
            let answers = self.await_inits(&inits)?;
            if answers.iter().any(Result::is_ok) {
                break;
            }
            if self.now > deadline {
                return Err(format!("system: no init founds the cluster: {answers:?}"));
            }
        }
        if self.hosting.dice.one_in(3) { Ok(()) } else { self.await_routes() }
    }

    /// Starts the first stores, and waits until all of them listen.
    pub(crate) fn start_seeds(&mut self) -> Result<(), Wrong> {
        self.plan_first_starts();
        self.until(LIVENESS_BOUND, "the first stores have started", |simulation| {
            simulation.nodes[..simulation.shape.stores].iter().all(|node| !node.is_down())
        })
    }

    /// `ctl init` reaches a store that is not open yet.
    pub(crate) fn init(&mut self, at: usize) -> Result<Init, Wrong> {
        self.recorder.tell(at as u64 + 1, "init", String::new());
        let (store, answer) = (convert::store_description(self.description(at)), Init::default());
        let Process::Joining(joining) = &self.nodes[at].process else {
            return Err(format!("system: store {} is open before an init has founded the cluster", store.id));
        };
        let (engines, instance) = (joining.engines.clone(), joining.ident.instance);
        let (replicas, kind) = (self.shape.replicas, self.shape.kind);
        let (founding, slot) =
            (Founding { engines, instance, store, replicas, kind, asks_seeds: true }, answer.clone());
        self.with_hosted(at, |hosted, tasks| {
            let founded = hosted.found(founding);
            tasks.spawn(async move {
                let outcome = founded.await;
                *slot.lock() = Some(outcome);
            });
        })?;
        Ok(answer)
    }

    /// Waits for the answers to inits.
    pub(crate) fn await_inits(&mut self, inits: &[Init]) -> Result<Vec<Result<StoreIdent, HostedError>>, Wrong> {
        self.until(LIVENESS_BOUND, "each init is answered", |_| inits.iter().all(|init| init.lock().is_some()))?;
        Ok(inits.iter().filter_map(|init| init.lock().take()).collect())
    }

    /// Waits until the hosted coordinator lets routes out, as `ctl init` does.
    pub(crate) fn await_routes(&mut self) -> Result<(), Wrong> {
        self.until(LIVENESS_BOUND, "the hosted coordinator lets routes out", |simulation| {
            simulation.ask_coordinator(|view| view.is_hosted() && view.is_ready()) == Some(true)
        })
    }

    /// The administrator's next step in a move-in. The first one comes at any moment of the faults, or after them.
    pub(super) fn move_in(&mut self) -> Result<(), Wrong> {
        let home = self.home();
        let is_due = self.faults.are_over || self.is_born() && self.hosting.dice.one_in(10);
        self.hosting.moves_in |= is_due;
        let single = self.nodes[home].running().and_then(|running| running.coordinator());
        let Some(single) = single.filter(|_| self.hosting.moves_in && !self.nodes[home].is_paused(self.now)) else {
            return Ok(());
        };
        let Some(first) = single.sealed() else {
            return self.run(home, true, |_, _| single.request(Change::Seal { reply: Reply::new(drop) }));
        };
        drop(single);
        if self.hosting.seeds.contains(&self.nodes[home].address) {
            self.recorder.tell(0, "sealed", String::new());
            self.hosting.seeds = self.first_addresses();
        }

        // Each process of the sealed coordinator delivers the decision once.
        if self.nodes[home].tasks.is_none() {
            let decision = Decision::from(FirstRecords::clone(&first));
            let tasks = self.new_tasks(home, &self.nodes[home].life().cloned().expect("the process runs"));
            let (wire, executor) = (tasks.wire(), tasks.executor());
            tasks.spawn(async move { _ = deliver(&*wire, &*executor, &decision, &observe::discard_logger()).await });
            self.nodes[home].tasks = Some(tasks);
            return self.run(home, true, |_, _| {});
        }

        let mut stores = self.nodes[..home].iter().filter(|node| node.is_expected());
        let is_needless = stores.all(|node| node.hosted().is_some_and(|hosted| hosted.leader().is_some()));
        if is_needless && !self.hosting.keeps_home {
            self.kill(home, false);
            self.nodes[home].is_in_service = false;
        }
        Ok(())
    }
}
