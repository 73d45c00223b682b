//! One run from its seed to its end: the cluster is made, disturbed, healed, has to serve again, and comes to rest.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use metadata::{Change, IdBatch, Reply};
use parking_lot::Mutex;
use placement::Scheduler;
use region::{Inspector, RegionStatus};
use types::{Instant, KeyRange, RegionDescriptor, RegionId};

use crate::chance::Dice;
use crate::clients::txn::{Api, Transactions};
use crate::clients::workload::Workload;
use crate::faults::Faults;
use crate::faults::directives::Directives;
use crate::faults::losses::keeps_majority;
use crate::faults::moves::Moves;
use crate::faults::races::Topic;
use crate::node::guests::NoGuests;
use crate::phases::settle::SETTLE_BOUND;
use crate::process::hosting::WayIn;
use crate::profiles::disaster::Disaster;
use crate::profiles::static_mode::Growth;
use crate::scenes::Scene;
use crate::setup::profile::Profile;
use crate::setup::shape::{Shape, draw_splits, draw_workload};
use crate::simulation::{Happening, Simulation, Wrong};

/// How long every region may take to serve after everything is healed. Generous against what it needs: a pause that
/// ends, the longest backlog of a link, an election, and a replay.
pub(crate) const LIVENESS_BOUND: Duration = Duration::from_secs(120);

/// How long the cluster may take to come to rest.
const REST_BOUND: Duration = Duration::from_secs(300);

/// How long the cluster is left alone at the end.
const REST: Duration = Duration::from_secs(3);

/// How often it is looked whether something has come about.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// How long the coordinator may take to serve for the first time.
const FOUNDING_BOUND: Duration = Duration::from_secs(60);

/// The profile `idle` has so many times the regions that are asked for.
const IDLE_REGIONS: usize = 15;

/// The faults go on during a recovery for at most so many times the events before it.
const DISASTER_FACTOR: u64 = 3;

/// What is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Where all chance comes from.
    pub seed: u64,
    /// Which faults there are.
    pub profile: Profile,
    /// Which clients there are.
    pub api: Api,
    /// Where the coordinator is. The profile `static` and scenes have their own ways.
    pub coordinator: WayIn,
    /// How many events the disturbance lasts.
    pub steps: u64,
    /// How many stores there are.
    pub stores: usize,
    /// How many regions there are.
    pub regions: usize,
    /// Whether everything is said as it happens.
    pub verbose: bool,
    /// The name of a planted bug, which the run should find.
    pub planted: Option<&'static str>,
    /// What the run is about, if it is about something.
    pub topic: Option<Topic>,
    /// The name of a [scene](crate::scenes) that takes the place of clients, faults and moves.
    pub scene: Option<&'static str>,
}

impl Settings {
    /// An ordinary run of a seed: raw clients, the single coordinator, three stores, twenty regions.
    pub fn new(seed: u64, profile: Profile) -> Self {
        Self {
            seed,
            profile,
            api: Api::Raw,
            coordinator: WayIn::Single,
            steps: 20_000,
            stores: 3,
            regions: 20,
            verbose: false,
            planted: None,
            topic: None,
            scene: None,
        }
    }
}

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
    /// How many attempts of clients were refused because disks were full.
    pub full_disks: u64,
    /// Of how many registers nobody knows whether they were legal, since the search for an order met its bound.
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
        None => caught(settings, prepare(settings), |simulation| simulation.run_phases(settings)),
    }
}

/// The cluster of a seed, in which nothing runs yet.
pub(crate) fn prepare(settings: &Settings) -> Simulation {
    let is_balance = settings.profile == Profile::Balance;
    let mut simulation =
        if is_balance { crate::profiles::balance::prepare(settings) } else { prepare_cluster(settings) };
    if simulation.static_cluster.is_none() {
        simulation.choose_way(settings.coordinator, settings.seed);
    }
    if settings.api != Api::Raw {
        simulation.add_transactions(settings);
    }
    simulation
}

fn prepare_cluster(settings: &Settings) -> Simulation {
    let (seed, is_disaster) = (settings.seed, settings.profile == Profile::Disaster);
    let mut fate = Dice::fork(seed, "disaster", 0);
    let is_static = settings.profile == Profile::Static || is_disaster && fate.one_in(4);
    // With more stores than replicas, some regions keep their quorum, and others lose all replicas.
    let stores = if is_disaster { settings.stores.max(3) + 2 * fate.place(2) } else { settings.stores };
    let is_idle = settings.profile == Profile::Idle;
    let regions = if is_idle { (settings.regions * IDLE_REGIONS).min(1000) } else { settings.regions };
    let shape = Shape::draw(stores, regions, &mut Dice::fork(seed, "shape", 0));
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
    simulation.moves = Moves::new(Dice::fork(seed, "moves", 0), settings.topic);
    if is_static {
        simulation.make_static(Dice::fork(seed, "static", 1), growth, None);
    } else if settings.topic.is_none() && !is_disaster {
        simulation.directives = Directives::new(Dice::fork(seed, "directives", 0));
    }
    simulation.disaster = is_disaster.then(|| Disaster::new(fate));
    simulation
}

/// Carries a run through, and makes a failure of whatever ends it.
pub(crate) fn caught(
    settings: &Settings,
    mut simulation: Simulation,
    work: impl FnOnce(&mut Simulation) -> Result<(), Wrong>,
) -> Result<Report, Box<Failure>> {
    // What a panic leaves behind is read for its trace, and not run any more.
    let outcome = catch_unwind(AssertUnwindSafe(|| work(&mut simulation)));
    let what = match outcome {
        Ok(Ok(())) => {
            let ledger = simulation.stores_watch.ledger();
            return Ok(Report {
                hash: simulation.recorder.digest(),
                steps: simulation.steps,
                simulated: simulation.now.since(Instant::ORIGIN),
                merges: ledger.regions().filter(|(_, region)| region.has_ended).count() as u64,
                scheduled: simulation.scheduling.finished,
                slow_stores: simulation.scheduling.slow_stores.len() as u64,
                burials: simulation.nodes.iter().filter(|node| node.has_left).count() as u64,
                successors: ledger.regions().filter(|(_, region)| region.is_successor).count() as u64,
                operations: simulation.workload.as_ref().map_or(0, |workload| workload.tally().served()),
                transactions: simulation.transactions.as_ref().map_or(0, Transactions::commits),
                full_disks: simulation.workload.as_ref().map_or(0, |workload| workload.tally().full_disks),
                undecided_registers: simulation.judged.map_or(0, |judged| judged.tally.undecided_registers),
            });
        }
        Ok(Err(wrong)) => wrong,
        Err(payload) => format!("panic: {}", words(&*payload)),
    };
    let (events, peers) = (simulation.recorder.read(), simulation.stores_watch.ledger().describe_peers());
    let trace = format!("{settings:?}\n{:#?}\n{events}{peers}{what}\n", simulation.shape);
    let failure = Failure { settings: *settings, what, at: simulation.now, trace };
    // Its parts may be half changed by a panic: nothing of it is dropped, so that no destructor runs into that.
    std::mem::forget(simulation);
    Err(Box::new(failure))
}

fn words(payload: &(dyn std::any::Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_else(|| "without a word".to_owned())
}

impl Simulation {
    pub(crate) fn run_phases(&mut self, settings: &Settings) -> Result<(), Wrong> {
        match self.static_cluster {
            Some(_) => self.found_static(),
            None => self.found()?,
        }
        self.ask_clients(|workload, now, wishes| workload.start(now, wishes));
        self.start_transactions();
        if settings.topic == Some(Topic::SlowDisk) {
            self.plan_slow_disk();
        }
        self.disturb(settings.steps)?;
        if settings.topic == Some(Topic::Growth) && self.static_cluster.is_some() {
            self.await_growth()?;
        }
        if self.disaster.is_some() {
            self.play_disaster(DISASTER_FACTOR * settings.steps)?;
        }
        self.moves.are_over = true;
        self.heal();
        // First, because raw clients may still win the race for an open cluster.
        self.rest_transactions()?;
        self.rest_clients()?;
        self.start_again()?;
        self.settle()?;
        self.play_scene()?;
        self.serve_transactions()?;
        self.check_sleep(settings.profile)?;
        self.serve_clients()?;
        self.read_back()?;
        self.read_transactions_back()?;
        self.check_reports()?;
        self.come_to_rest_settled()?;
        self.check_rest()?;
        self.finish()
    }

    /// Comes to rest until the coordinator has begun nothing meanwhile.
    pub(crate) fn come_to_rest_settled(&mut self) -> Result<(), Wrong> {
        let deadline = self.now + SETTLE_BOUND;
        self.come_to_rest()?;
        while let Some(open) = self.what_is_open()? {
            if self.now > deadline {
                return Err(format!("settling: the cluster does not stay settled: {open}"));
            }
            self.settle()?;
            self.come_to_rest()?;
        }
        Ok(())
    }

    /// Founds the cluster. A single coordinator starts alone and allocates the stores' ids, and then the stores start.
    pub(crate) fn found(&mut self) -> Result<(), Wrong> {
        if self.hosting.way == WayIn::Init {
            return self.found_by_init();
        }
        let home = self.home();
        self.plan_start(Duration::ZERO, home);
        self.until(FOUNDING_BOUND, "the coordinator serves", |simulation| {
            simulation.ask_coordinator(|_| ()).is_some()
        })?;
        let allocated = Arc::new(Mutex::new(None));
        let (slot, count) = (Arc::clone(&allocated), self.shape.machines as u32);
        self.run(home, true, |running, _| {
            let reply = Reply::new(move |result: Result<IdBatch, _>| *slot.lock() = Some(result.map(|ids| ids.last)));
            let coordinator = running.coordinator().expect("the coordinator's node runs one");
            coordinator.request(Change::AllocateIds { count, reply });
        })?;
        self.until(FOUNDING_BOUND, "the ids of the stores are allocated", |_| allocated.lock().is_some())?;
        let last = allocated.lock().take();
        if !matches!(last, Some(Ok(last)) if last == u64::from(count)) {
            return Err(format!("the first {count} ids of a fresh cluster ended with {last:?}"));
        }
        self.plan_first_starts();
        Ok(())
    }

    pub(crate) fn plan_first_starts(&mut self) {
        for at in 0..self.shape.stores {
            let after = self.dice.millis(0, 200);
            self.plan_start(after, at);
        }
    }

    /// Lets faults strike for so many events.
    pub(crate) fn disturb(&mut self, steps: u64) -> Result<(), Wrong> {
        // Now and then at once, so that faults meet stores that are only being made.
        let latest = if self.dice.one_in(2) { 300 } else { 5000 };
        let first = self.dice.millis(0, latest);
        self.plan(first, Happening::Fault);
        if let Some(pause) = self.moves.pause() {
            self.plan(first + pause, Happening::Move);
        }
        if let Some(pause) = self.directives.pause() {
            self.plan(pause, Happening::Direct);
        }
        if self.shape.has_newcomer {
            let after = self.dice.millis(0, 3000);
            self.plan(after, Happening::Newcomer);
        }
        for _ in 0..steps {
            self.step()?;
        }
        Ok(())
    }

    /// Steps for a while.
    pub(crate) fn pass(&mut self, time: Duration) -> Result<(), Wrong> {
        let end = self.now + time;
        while self.now < end {
            self.step()?;
        }
        Ok(())
    }

    /// Steps until something is so.
    pub(crate) fn until(
        &mut self,
        bound: Duration,
        what: &str,
        mut is_so: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), Wrong> {
        let deadline = self.now + bound;
        while !is_so(self) {
            if self.now > deadline {
                return Err(format!("not within {} simulated seconds: {what}", bound.as_secs()));
            }
            self.step()?;
        }
        Ok(())
    }

    /// The regions of users. Each of them must still have a majority, and so must the system region.
    pub(crate) fn living_regions(&self) -> Result<Vec<RegionDescriptor>, Wrong> {
        let ledger = self.stores_watch.ledger();
        let seen = self.regions_seen();
        if seen < self.shape.regions {
            return Err(format!("of {} regions only {seen} were ever seen", self.shape.regions));
        }
        // The last members of a region that has ended in a merge may all be replaced later.
        let regions: Vec<_> = ledger.living_regions().map(|(_, truth)| (*truth.replay().descriptor).clone()).collect();
        let lost = |store| self.nodes.iter().any(|node| node.store == store && node.loss.is_some());
        match regions.iter().find(|region| !keeps_majority(region, &lost)) {
            Some(region) => Err(format!("region {} has lost its majority: {:?}", region.id, region.peers)),
            None => Ok(regions.into_iter().filter(|region| !region.is_system()).collect()),
        }
    }

    /// Every store that is not lost must start, and every region keep a majority of its voters.
    pub(crate) fn start_again(&mut self) -> Result<(), Wrong> {
        let all_joined =
            |simulation: &mut Self| simulation.nodes.iter().all(|node| !node.is_expected() || node.running().is_some());
        self.until(LIVENESS_BOUND, "every store that is not lost has started", all_joined)?;
        self.living_regions().map(drop)
    }

    /// Clients must be able to write to every region, and to read from it.
    fn serve_clients(&mut self) -> Result<(), Wrong> {
        let regions = self.led_regions();
        let ranges: Vec<KeyRange> = regions.into_iter().map(|region| region.range).collect();
        self.ask_clients(|workload, now, wishes| workload.probe(now, &ranges, wishes));
        let deadline = self.now + LIVENESS_BOUND;
        let mut look_at = self.now;
        loop {
            self.step()?;
            if self.now < look_at {
                continue;
            }
            look_at = self.now + LOOK_INTERVAL;
            let silent = self.workload.as_ref().map(|workload| workload.probe_report().silent).unwrap_or_default();
            if silent.is_empty() {
                return self.rest_clients();
            }
            if self.now > deadline {
                let bound = LIVENESS_BOUND.as_secs();
                return Err(format!("regions do not serve within {bound} simulated seconds of peace: {silent:?}"));
            }
        }
    }

    /// Lets the clients end what they are at.
    fn rest_clients(&mut self) -> Result<(), Wrong> {
        self.ask_clients(|workload, _, _| workload.stop());
        self.wait_for_clients("the clients are done")
    }

    fn wait_for_clients(&mut self, what: &str) -> Result<(), Wrong> {
        self.until(REST_BOUND, what, |simulation| simulation.workload.as_ref().is_none_or(Workload::is_idle))
    }

    /// Lets the clients read everything once more: a write that was lost is then missed.
    fn read_back(&mut self) -> Result<(), Wrong> {
        self.ask_clients(|workload, now, wishes| workload.read_back(now, wishes));
        self.wait_for_clients("everything was read once more")?;
        self.rest_clients()
    }

    /// Every member of every region has applied the same, and stays so.
    pub(crate) fn come_to_rest(&mut self) -> Result<(), Wrong> {
        self.wait_for_rest()?;
        // Logs that were kept for somebody are compacted now.
        self.pass(REST)?;
        self.wait_for_rest()
    }

    fn wait_for_rest(&mut self) -> Result<(), Wrong> {
        let deadline = self.now + REST_BOUND;
        while !self.is_at_rest(true)? {
            if self.now > deadline {
                let bound = REST_BOUND.as_secs();
                return Err(format!("not within {bound} simulated seconds: every member has applied everything"));
            }
            self.pass(LOOK_INTERVAL)?;
        }
        Ok(())
    }

    /// The coordinator's own region counts only `with_coordinator`.
    pub(crate) fn is_at_rest(&mut self, with_coordinator: bool) -> Result<bool, Wrong> {
        let mut ends: BTreeMap<(bool, RegionId), Vec<RegionStatus>> = BTreeMap::new();
        for at in 0..self.nodes.len() {
            let node = &self.nodes[at];
            if !node.is_expected() {
                continue;
            }
            if node.is_paused(self.now) || node.running().is_none() {
                return Ok(false);
            }
            let found = Arc::new(Mutex::new(Vec::new()));
            self.run(at, true, |running, _| {
                let handle = running.stepper.handle();
                for view in handle.all_regions() {
                    let found = Arc::clone(&found);
                    handle.inspect(view.descriptor.id, Inspector::new(move |status| found.lock().push(status)));
                }
                running.stepper.run_until_idle();
            })?;
            for status in found.lock().drain(..) {
                // A region that is too busy to be looked at, or is being rebuilt, tells nothing.
                let Some(status) = status else { return Ok(false) };
                let is_coordinator = at == self.home() || status.descriptor.is_system();
                ends.entry((is_coordinator, status.descriptor.id)).or_default().push(status);
            }
        }
        ends.retain(|(is_coordinator, _), _| with_coordinator || !is_coordinator);
        Ok(ends.values().all(|members| {
            let last = members[0].last_index;
            members.iter().all(|member| {
                member.last_index == last && member.committed == last && member.apply_state.applied == last
            })
        }))
    }
}
