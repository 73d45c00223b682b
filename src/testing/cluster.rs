//! Scenarios, and the cluster that they play on.

use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use embed::layer::Layer;
use embed::parts::node::layers::AnyLayer;
use embed::parts::placement::config::MAX_REPLICAS;
use embed::transactions::{border, check_lease_prefix};
use sim::{Feature, Guests, Members, Profile, Report, Settings};
use types::{Instant, KeyGroups, StoreId};

use super::node::Node;
use super::residents::{Residents, Service};

/// How long [`Cluster::on`] waits for a program, by the simulation's clock.
const PROGRAM_BOUND: Duration = Duration::from_secs(300);

/// The simulator names the machines of a fault by the bits of one number.
const MOST_MACHINES: usize = 58;

/// Short, so that a scenario collects old versions.
const LIFE_TIME: Duration = Duration::from_secs(30);

/// What a cluster looks like, and its seed.
#[derive(Clone, Debug)]
#[must_use = "a scenario does nothing until it is run"]
pub struct Scenario {
    settings: Settings,
    split_keys: Vec<Bytes>,
    groups: KeyGroups,
    timeout: Duration,
    service: Service,
    life_time: Duration,
    replicas: Option<usize>,
    spares: usize,
    lease_prefix: Option<Bytes>,
}

impl Scenario {
    /// Three stores and one region, from a seed.
    pub fn new(seed: u64) -> Self {
        let settings = Settings { stores: 3, regions: 1, ..Settings::new(seed, Profile::Calm) };
        let timeout = Duration::from_secs(10);
        Self {
            settings,
            split_keys: Vec::new(),
            groups: KeyGroups::NONE,
            timeout,
            service: Service::Raw,
            life_time: LIFE_TIME,
            replicas: None,
            spares: 0,
            lease_prefix: None,
        }
    }

    /// How many stores the cluster has, 1 to 9.
    pub fn stores(mut self, stores: usize) -> Self {
        self.settings.stores = stores;
        self
    }

    /// Where the key space is cut into regions: ascending, without the empty key.
    pub fn split_keys<K: Into<Bytes>>(mut self, keys: impl IntoIterator<Item = K>) -> Self {
        self.split_keys = keys.into_iter().map(Into::into).collect();
        self.settings.regions = self.split_keys.len() + 1;
        self
    }

    /// Like [`Config::keep_together`](crate::Config::keep_together).
    pub fn keep_together(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.groups.add(prefix, None);
        self
    }

    /// Like [`Config::keep_each_together`](crate::Config::keep_each_together).
    pub fn keep_each_together(mut self, prefix: impl AsRef<[u8]>, separator: u8) -> Self {
        self.groups.add(prefix, Some(separator));
        self
    }

    /// How long an operation of a store may take, retries included. Ten seconds by default.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Gives the stores a [layer](mod@crate::layer), like [`Config::layer`](crate::Config::layer). `make` is called for
    /// each process, so a crash loses the state of the layer. Programs get the host from
    /// [`Store::host`](crate::Store::host).
    pub fn layer<L: Layer>(mut self, make: impl Fn() -> L + Send + Sync + 'static) -> Self {
        self.service = Service::Layer(AnyLayer::new(make));
        self
    }

    /// Gives the stores transactions in place of a layer, like [`Config::transactions`](crate::Config::transactions).
    /// That implies [`replicas`](Self::replicas). Programs can then [watch](crate::Store::watch) too.
    pub fn transactions(mut self) -> Self {
        self.service = Service::Transactions(self.life_time);
        self
    }

    /// Lets raw keys expire, like [`Config::expiry`](crate::Config::expiry). They do so by the simulation's clock.
    pub fn expiry(mut self) -> Self {
        self.settings.feature = Some(Feature::Expiry);
        self
    }

    /// How long old versions stay, like [`Config::life_time`](crate::Config::life_time): 30 simulated seconds by
    /// default. With a few seconds, ordinary faults make a watch lose its history.
    pub fn life_time(mut self, life_time: Duration) -> Self {
        self.life_time = life_time;
        if let Service::Transactions(_) = self.service { self.transactions() } else { self }
    }

    /// Gives the stores a coordinator of their own, like [`Config::replicas`](crate::Config::replicas). Members can
    /// then [join](Cluster::join) and [leave](Cluster::remove). A member that loses its disk is removed, and a new one
    /// joins in its place.
    pub fn replicas(mut self, replicas: usize) -> Self {
        self.replicas = Some(replicas);
        self
    }

    /// Gives stores with [transactions](Self::transactions) leases, locks and elections, like
    /// [`Config::leases`](crate::Config::leases). Leases count simulated time.
    pub fn leases(mut self, prefix: impl AsRef<[u8]>) -> Self {
        self.lease_prefix = Some(Bytes::copy_from_slice(prefix.as_ref()));
        self
    }

    /// How many members can [join](Cluster::join); none by default. Faults strike the unused machines too, so ask for
    /// few more than you need.
    pub fn spares(mut self, spares: usize) -> Self {
        self.spares = spares;
        self
    }

    fn check(&self) -> Result<(), String> {
        self.groups.check(matches!(self.service, Service::Raw), &self.split_keys)?;
        self.lease_prefix.as_deref().map_or(Ok(()), check_lease_prefix)?;
        let stores = self.settings.stores;
        match (&self.service, self.replicas) {
            (_, Some(replicas)) if !(1..=stores.min(MAX_REPLICAS)).contains(&replicas) => {
                Err(format!("Scenario::replicas is {replicas}: give 1 to {}", stores.min(MAX_REPLICAS)))
            }
            _ if stores.saturating_add(self.spares) > MOST_MACHINES => {
                Err(format!("a scenario has at most {MOST_MACHINES} stores and spares: give fewer"))
            }
            (Service::Raw | Service::Layer(_), _) if self.lease_prefix.is_some() => {
                Err("Scenario::leases needs Scenario::transactions: say both".to_owned())
            }
            (Service::Layer(_) | Service::Transactions(_), _) if self.settings.feature == Some(Feature::Expiry) => {
                Err("Scenario::expiry is for raw keys: leave it out beside a layer or transactions".to_owned())
            }
            _ if self.life_time < Duration::from_secs(1) => {
                Err(format!("Scenario::life_time is {:?}: give at least 1s", self.life_time))
            }
            (Service::Layer(layer), _) => layer.check(&self.split_keys).map_err(|error| error.to_string()),
            _ => Ok(()),
        }
    }

    /// Plays a scenario. Behind it everything is healed, and the simulator's own checkers judge the stores.
    ///
    /// # Errors
    /// What `play` says, what it panicked with, or what was wrong with the stores.
    pub fn run(&self, play: impl FnOnce(&mut Cluster<'_, '_>) -> Result<(), String>) -> Result<Report, Box<Failure>> {
        let Self { settings, timeout, spares, .. } = *self;
        if let Err(what) = self.check() {
            return Err(Box::new(Failure { seed: settings.seed, what, at: Instant::ORIGIN, trace: String::new() }));
        }
        let residents = Residents::new(settings.seed, timeout, self.service.clone(), self.groups.clone());
        residents.set_lease_prefix(self.lease_prefix.clone());
        let (mut split_keys, mut replicas) = (self.split_keys.clone(), self.replicas);
        if let Service::Transactions(_) = self.service {
            split_keys = split_keys.into_iter().map(border).collect();
            replicas.get_or_insert(settings.stores.min(MAX_REPLICAS));
        }
        let played = match replicas {
            None => sim::scenario(&settings, split_keys, Box::new(residents.clone()), |cluster| {
                play(&mut Cluster { cluster, residents })
            }),
            Some(replicas) => {
                let kind = residents.kind();
                let programs = Rc::new(residents.clone());
                let members = Members { replicas, spares, kind, timeout, programs };
                sim::scenario_of_members(&settings, split_keys, members, |cluster| {
                    play(&mut Cluster { cluster, residents: residents.clone() })?;
                    // The cluster must come to rest, and programs end only with their processes.
                    residents.forget_programs();
                    cluster.stores().into_iter().try_for_each(|store| cluster.kill(store, false))
                })
            }
        };
        played.map_err(|failure| {
            let sim::Failure { what, at, trace, .. } = *failure;
            Box::new(Failure { seed: self.settings.seed, what, at, trace })
        })
    }

    /// Plays a scenario with one seed after the other, until it fails.
    ///
    /// # Errors
    /// The first failure. Its seed plays it again.
    pub fn run_seeds(
        &self,
        seeds: Range<u64>,
        mut play: impl FnMut(&mut Cluster<'_, '_>) -> Result<(), String>,
    ) -> Result<(), Box<Failure>> {
        for seed in seeds {
            let mut scenario = self.clone();
            scenario.settings.seed = seed;
            scenario.run(&mut play)?;
        }
        Ok(())
    }
}

/// A scenario failed.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed that plays it again.
    pub seed: u64,
    /// What was wrong.
    pub what: String,
    /// When, by the simulation's clock.
    pub at: Instant,
    /// What happened before it, for a reader.
    pub trace: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.at.since(Instant::ORIGIN).as_secs_f64();
        write!(f, "seed {}, after {seconds:.3} simulated seconds: {}", self.seed, self.what)
    }
}

impl std::error::Error for Failure {}

/// A running cluster. Time passes in it only while one of these functions runs.
///
/// Every function fails when something happened to the stores that must never happen; scenarios pass that on by `?`.
pub struct Cluster<'a, 'b> {
    cluster: &'a mut sim::ScenarioCluster<'b>,
    residents: Residents,
}

impl Cluster<'_, '_> {
    /// Turns a [spare](Scenario::spares) machine on, and returns the id of its member. The member joins while time
    /// passes, and then gets its share of the regions.
    ///
    /// # Errors
    /// When the scenario has no [`replicas`](Scenario::replicas), or no spare machine is left.
    pub fn join(&mut self) -> Result<StoreId, String> {
        self.cluster.join()
    }

    /// Begins to remove a member. Its regions move away while time passes, and then its process ends for good.
    /// [`serve`](Self::serve) waits for that.
    ///
    /// # Errors
    /// When the scenario has no [`replicas`](Scenario::replicas), the member has not joined yet, or too few members
    /// would stay.
    pub fn remove(&mut self, store: StoreId) -> Result<(), String> {
        self.cluster.remove(store)
    }

    /// The ids of its stores, without those that leave.
    pub fn stores(&self) -> Vec<StoreId> {
        self.cluster.stores()
    }

    /// The stores that have not lost their disks for good: a damaged store refuses to start, and one that was emptied
    /// and started again is refused by the others (D14). Faults take a minority at most.
    pub fn living(&self) -> Vec<StoreId> {
        self.cluster.living()
    }

    /// The simulation's own time, which no store sees.
    pub fn now(&self) -> Instant {
        self.cluster.now()
    }

    /// Starts a program in every store's process: in those that run now, and in each that begins later.
    pub fn everywhere<F: Future<Output = ()> + 'static>(&self, program: impl Fn(Node) -> F + 'static) {
        self.residents.add_program(program);
    }

    /// Runs a program at a store, and lets time pass until it is done. Waits for the store to be up first.
    ///
    /// # Errors
    /// When the program failed, its process ended under it, or it took more than five simulated minutes.
    pub fn on<T, E, F>(&mut self, store: StoreId, program: impl FnOnce(Node) -> F) -> Result<T, String>
    where
        T: 'static,
        E: fmt::Display + 'static,
        F: Future<Output = Result<T, E>> + 'static,
    {
        let residents = self.residents.clone();
        self.cluster.run_until("the store runs", PROGRAM_BOUND, || residents.node(store).is_some())?;
        let Some(node) = self.residents.node(store) else { return Err(format!("store {store} does not run")) };
        let outcome = Rc::new(RefCell::new(None));
        // Dropped with the program, when its process ends.
        let alive = Rc::new(());
        let slot = Rc::clone(&outcome);
        let watched = Rc::downgrade(&alive);
        let running = program(node.clone());
        node.spawn(async move {
            let _alive = alive;
            let result = running.await;
            *slot.borrow_mut() = Some(result);
        });
        drop(node);
        let is_over = || watched.strong_count() == 0;
        self.cluster.run_until("the program is done", PROGRAM_BOUND, is_over)?;
        let outcome = outcome.borrow_mut().take();
        match outcome {
            Some(Ok(value)) => Ok(value),
            Some(Err(error)) => Err(error.to_string()),
            None => Err(format!("the process of store {store} ended before the program was done")),
        }
    }

    /// Lets time pass.
    ///
    /// # Errors
    /// See [`Cluster`].
    pub fn run_for(&mut self, duration: Duration) -> Result<(), String> {
        self.cluster.run_for(duration)
    }

    /// Lets time pass until something is so, which programs bring about.
    ///
    /// # Errors
    /// When it is not so within `bound` of simulated time.
    pub fn run_until(&mut self, what: &str, bound: Duration, is_so: impl FnMut() -> bool) -> Result<(), String> {
        self.cluster.run_until(what, bound, is_so)
    }

    /// From now on regions split, change their members, and come and go whenever the cluster is
    /// [disturbed](Self::disturb), as often as the seed says. With [`replicas`](Scenario::replicas) this does nothing:
    /// the coordinator moves regions in any case.
    pub fn let_regions_move(&mut self) {
        self.cluster.let_regions_move();
    }

    /// Lets `steps` events happen while the faults of a profile strike. Ten thousand events are about a simulated
    /// minute of three stores.
    ///
    /// # Errors
    /// See [`Cluster`].
    pub fn disturb(&mut self, profile: Profile, steps: u64) -> Result<(), String> {
        self.cluster.disturb(profile, steps)
    }

    /// Ends all faults that can end, and starts the stores that are down.
    pub fn heal(&mut self) {
        self.cluster.heal();
    }

    /// Lets time pass until every region serves.
    ///
    /// # Errors
    /// When one does not within two simulated minutes.
    pub fn serve(&mut self) -> Result<(), String> {
        self.cluster.serve()
    }

    /// Ends a store's process without warning; with its machine, what was not synced may be lost. It is started again
    /// within a few simulated seconds.
    ///
    /// # Errors
    /// See [`Cluster`].
    ///
    /// # Panics
    /// When there is no such store.
    pub fn kill(&mut self, store: StoreId, machine: bool) -> Result<(), String> {
        self.cluster.kill(store, machine)
    }

    /// Lets a store's process stand still for a while.
    ///
    /// # Errors
    /// See [`Cluster`].
    ///
    /// # Panics
    /// When there is no such store.
    pub fn pause(&mut self, store: StoreId, lasts: Duration) -> Result<(), String> {
        self.cluster.pause(store, lasts)
    }

    /// Cuts a store off from everyone for a while.
    ///
    /// # Errors
    /// See [`Cluster`].
    ///
    /// # Panics
    /// When there is no such store.
    pub fn cut_off(&mut self, store: StoreId, lasts: Duration) -> Result<(), String> {
        self.cluster.cut_off(store, lasts)
    }
}
