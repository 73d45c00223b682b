//! Stepped stores with their `Hosted`, on one thread and in virtual time.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use coordinator::discovery::{Destination, DiscoveryEnv, Hosted, Wire};
use engine::memory::MemDisk;
use futures::FutureExt;
use layer::{BoxFuture, Executor, Reply};
use metadata::{Admission, CoordinatorConfig};
use node::route::Timers;
use observe::{CoordinatorMetrics, Registry, StoreMetrics};
use proto::cluster::{Answer, Question};
use region::RegionMessage;
use runtime::clock::{Clock, ManualClock, WallClock};
use store::{Engines, Outbox, Stepper, Store, StoreConfig};
use types::seed::Rng;
use types::{ClusterId, ClusterKind, Instant, RequestError};

/// The true time of day at the beginning.
pub const BEGIN_MS: u64 = 1_700_000_000_000;

/// What all processes share.
pub struct World {
    clock: ManualClock,
    timers: Timers,
    chance: Mutex<Rng>,
    /// `None` at the address of a machine that has vanished.
    pub listeners: Mutex<BTreeMap<String, Option<Hosted>>>,
    messages: Mutex<Vec<RegionMessage>>,
    /// How many questions were sent.
    pub questions: Mutex<usize>,
}

impl Outbox for World {
    fn send(&self, message: RegionMessage) -> bool {
        self.messages.lock().unwrap().push(message);
        true
    }

    fn flush(&self) {}
}

/// The executor, the wire and the wall clock of one process.
struct Machine {
    world: Arc<World>,
    ahead_ms: u64,
    spawned: Mutex<Vec<BoxFuture<'static, ()>>>,
}

impl Executor for Machine {
    fn now(&self) -> Instant {
        self.world.clock.now()
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        self.world.timers.sleep(at.since(self.now())).boxed()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.spawned.lock().unwrap().push(task);
    }

    fn seed(&self) -> u64 {
        self.world.chance.lock().unwrap().next_u64()
    }
}

impl WallClock for Machine {
    fn unix_ms(&self) -> u64 {
        BEGIN_MS + self.now().0 / 1_000_000 + self.ahead_ms
    }
}

impl Wire for Machine {
    /// Each way takes up to two steps. A store without a known address is sought at `old:ID`.
    fn ask(&self, to: &Destination, question: Question) -> Reply<Answer> {
        *self.world.questions.lock().unwrap() += 1;
        let first = to.store.filter(|_| to.address.is_empty()).map(|store| format!("old:{store}"));
        let listener = self.world.listeners.lock().unwrap().get(first.as_ref().unwrap_or(&to.address)).cloned();
        let [there, back] = [0, 0].map(|_| StoreConfig::default().tick * (self.seed() % 3) as u32);
        let timers = self.world.timers.clone();
        match listener {
            None => ready(Err(RequestError::ServerIsBusy { reason: "connection refused" })).boxed(),
            Some(None) => pending().boxed(),
            Some(Some(hosted)) => Box::pin(async move {
                timers.sleep(there).await;
                let answer = hosted.answer(question).await;
                timers.sleep(back).await;
                answer
            }),
        }
    }
}

pub struct Process {
    pub hosted: Hosted,
    pub engines: Engines,
    pub address: String,
    machine: Arc<Machine>,
    tasks: Vec<BoxFuture<'static, ()>>,
    pub stepper: Option<Stepper>,
}

pub struct Bench {
    pub world: Arc<World>,
    disks: BTreeMap<u64, MemDisk>,
    /// By the number of the disk.
    pub processes: BTreeMap<u64, Process>,
    /// How far the clocks of later processes are ahead.
    pub ahead_ms: BTreeMap<u64, u64>,
    /// The kinds that the settings of later processes ask for. The default is raw.
    pub kinds: BTreeMap<u64, ClusterKind>,
}

impl Bench {
    pub fn new(seed: u64) -> Self {
        let clock = ManualClock::new();
        let world = World {
            timers: Timers::new(Arc::new(clock.clone())),
            clock,
            chance: Mutex::new(Rng::new(seed)),
            listeners: Mutex::default(),
            messages: Mutex::default(),
            questions: Mutex::default(),
        };
        Self {
            world: Arc::new(world),
            disks: BTreeMap::new(),
            processes: BTreeMap::new(),
            ahead_ms: BTreeMap::new(),
            kinds: BTreeMap::new(),
        }
    }

    /// Starts a process on a disk, which is empty the first time. The store is not open yet.
    pub fn start(&mut self, disk: u64, address: &str, seeds: &[&str]) -> Hosted {
        let engines = Engines::in_memory(self.disks.entry(disk).or_default()).unwrap();
        let ahead_ms = self.ahead_ms.get(&disk).copied().unwrap_or(0);
        let machine = Arc::new(Machine { world: Arc::clone(&self.world), ahead_ms, spawned: Mutex::default() });
        let around = DiscoveryEnv {
            executor: machine.clone(),
            wire: machine.clone(),
            jobs: Arc::new(|job: Box<dyn FnOnce() + Send>| job()),
            machine: coordinator::CoordinatorEnv {
                clock: Arc::new(self.world.clock.clone()),
                wall_clock: machine.clone(),
                metrics: Arc::new(CoordinatorMetrics::new(&Registry::new())),
                logger: observe::discard_logger(),
            },
            config: CoordinatorConfig { kind: self.kind(disk), ..CoordinatorConfig::new(ClusterId(100 + disk)) },
            seeds: seeds.iter().copied().map(Destination::at).collect(),
            address: address.to_owned(),
            status_address: String::new(),
            admission: Admission::Members,
            commands: None,
        };
        let hosted = Hosted::new(around, &engines, None).unwrap();
        self.world.listeners.lock().unwrap().insert(address.to_owned(), Some(hosted.clone()));
        let (address, tasks) = (address.to_owned(), Vec::new());
        self.processes
            .insert(disk, Process { hosted: hosted.clone(), engines, address, machine, tasks, stepper: None });
        hosted
    }

    /// Opens and runs the store of a process.
    pub fn open(&mut self, disk: u64) {
        let process = self.processes.get_mut(&disk).unwrap();
        let around = store::StoreEnv {
            outbox: self.world.clone(),
            carrier: Arc::new(store::NoCarrier),
            observer: process.hosted.observer(),
            clock: Arc::new(self.world.clock.clone()),
            metrics: Arc::new(StoreMetrics::new(&Registry::new(), disk.into())),
            logger: observe::discard_logger(),
        };
        let store = Store::open(StoreConfig::default(), process.engines.clone(), around).unwrap();
        process.hosted.attach(&store.handle());
        process.stepper = Some(store.into_stepper().unwrap());
    }

    /// Ends a process, whose disk loses any part of what was not durable. Gives its address.
    pub fn kill(&mut self, disk: u64) -> String {
        let Process { address, hosted, machine, tasks, stepper, engines } = self.processes.remove(&disk).unwrap();
        self.world.listeners.lock().unwrap().remove(&address);
        let store = stepper.as_ref().map(|stepper| stepper.handle().downgrade());
        drop((tasks, stepper, engines));
        let spawned = std::mem::take(&mut *machine.spawned.lock().unwrap());
        drop(spawned);
        assert!(store.and_then(|store| store.upgrade()).is_none(), "{:?} keeps its store open", hosted.ident());
        self.disks[&disk].crash(&mut self.world.chance.lock().unwrap());
        address
    }

    pub fn kind(&self, disk: u64) -> ClusterKind {
        self.kinds.get(&disk).copied().unwrap_or_default()
    }

    pub fn hosted(&self, disk: u64) -> &Hosted {
        &self.processes[&disk].hosted
    }

    /// One tick of the stores.
    pub fn step(&mut self) {
        self.world.clock.advance(StoreConfig::default().tick);
        self.processes.values_mut().filter_map(|process| process.stepper.as_mut()).for_each(Stepper::tick);
        for _ in 0..6 {
            self.world.timers.beat();
            let messages = std::mem::take(&mut *self.world.messages.lock().unwrap());
            for process in self.processes.values_mut() {
                process.tasks.append(&mut process.machine.spawned.lock().unwrap());
                process.tasks.retain_mut(|task| poll(task).is_pending());
                let Some(stepper) = &mut process.stepper else { continue };
                let store = stepper.handle();
                let own = messages.iter().filter(|message| message.to.store_id == store.ident().store);
                own.for_each(|message| store.receive(message.clone()));
                stepper.run_until_idle();
            }
        }
    }

    /// Steps until there is a result, for at most so many seconds.
    #[track_caller]
    pub fn within<T>(&mut self, seconds: u64, mut find: impl FnMut(&Self) -> Option<T>) -> T {
        let end = self.world.clock.now() + Duration::from_secs(seconds);
        loop {
            if let Some(found) = find(self) {
                return found;
            }
            assert!(self.world.clock.now() < end, "not within {seconds} s");
            self.step();
        }
    }

    pub fn pass(&mut self, seconds: u64) {
        let end = self.world.clock.now() + Duration::from_secs(seconds);
        self.within(seconds, |bench| (bench.world.clock.now() >= end).then_some(()));
    }

    #[track_caller]
    pub fn finish<T>(&mut self, mut future: BoxFuture<'static, T>) -> T {
        self.within(5, |_| if let Poll::Ready(result) = poll(&mut future) { Some(result) } else { None })
    }
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.world.listeners.lock().unwrap().clear();
    }
}

fn poll<T>(future: &mut BoxFuture<'static, T>) -> Poll<T> {
    future.poll_unpin(&mut Context::from_waker(Waker::noop()))
}
