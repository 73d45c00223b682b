//! The processes of clients: they start, stall, die, and are replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use layer::{BoxFuture, Executor, Links, Reply};
use mvcc::Mvcc;
use parking_lot::Mutex;
use runtime::clock::Clock;
use txn::Oracle;
use types::{Instant, RequestHeader, StoreId};

use super::calls::CallLog;
use super::user::User;
use crate::chance::Dice;
use crate::node::executor::Runner;
use crate::node::txn::port::Port;
use crate::node::txn::shared::TxnRun;

/// What a program needs to make a `txn::Client`.
pub(crate) struct Parts {
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) links: Arc<dyn Links<Mvcc>>,
    pub(crate) oracle: Arc<dyn Oracle>,
    /// Sends the put of a raw client.
    pub(crate) put_raw: Box<dyn Fn(StoreId, RequestHeader, Bytes) -> Reply<()>>,
}

/// What a worker's process runs, also after each death. It must return soon after `State::is_working` has become false.
pub(super) type Program = Arc<dyn Fn(Arc<User>) -> BoxFuture<'static, ()>>;

/// All clients of a run.
pub(crate) struct TxnClients {
    shared: Arc<TxnRun>,
    dice: Dice,
    /// Those that take jobs, or use a feature. They die and stall.
    workers: Vec<(Process, Program)>,
    /// Those that run another program. They never die.
    others: Vec<Process>,
}

struct Process {
    /// The client's name in the report of a failed run.
    name: String,
    calls: Arc<Mutex<CallLog>>,
    runner: Runner,
    port: Arc<Port>,
    /// Whether its program runs. Tasks in the background may go on without it.
    is_busy: Arc<AtomicBool>,
}

impl Process {
    fn new(name: String, shared: &Arc<TxnRun>, dice: &mut Dice) -> Self {
        let runner = Runner::new(shared.clock.clone(), Dice::fork(dice.number(), "tasks", 0));
        let port = Port::new(Arc::clone(shared), runner.executor.clone(), None, Dice::fork(dice.number(), "port", 0));
        Self { name, calls: Arc::default(), runner, port, is_busy: Arc::default() }
    }

    fn start<F: Future<Output = ()> + Send + 'static>(&self, dice: &mut Dice, program: impl FnOnce(Arc<User>) -> F) {
        if !self.is_busy.swap(true, Ordering::Relaxed) {
            let dice = Dice::fork(dice.number(), "user", 0);
            let program = program(User::new(Arc::clone(&self.port), Arc::clone(&self.calls), dice));
            let is_busy = Arc::clone(&self.is_busy);
            self.runner.executor.spawn(Box::pin(async move {
                program.await;
                is_busy.store(false, Ordering::Relaxed);
            }));
        }
    }

    /// Runs the tasks, unless the process stalls. Returns when it wants to run again.
    fn run(&mut self, now: Instant) -> Option<Instant> {
        let stalls_until = self.port.health.lock().stalls_until;
        if now < stalls_until { Some(stalls_until) } else { self.runner.run() }
    }
}

impl TxnClients {
    pub(super) fn new(shared: Arc<TxnRun>, dice: Dice) -> Self {
        let count = shared.mix.clients;
        let mut clients = Self { shared, dice, workers: Vec::new(), others: Vec::new() };
        (0..count).for_each(|_| clients.add_worker("transaction client", Arc::new(|user| Box::pin(user.work()))));
        clients
    }

    /// One more process. It starts with the other workers.
    pub(super) fn add_worker(&mut self, kind: &str, program: Program) {
        let number = 1 + self.workers.iter().filter(|(process, _)| process.name.starts_with(kind)).count();
        self.workers.push((Process::new(format!("{kind} {number}"), &self.shared, &mut self.dice), program));
    }

    /// Lets the idle workers look for jobs.
    pub(super) fn start(&mut self) {
        self.workers.iter().for_each(|(process, program)| process.start(&mut self.dice, &**program));
    }

    /// Kills the workers of one kind. Their programs run again after the next [`start`](Self::start).
    pub(super) fn stop(&mut self, kind: &str) {
        for (process, _) in self.workers.iter_mut().filter(|(process, _)| process.name.starts_with(kind)) {
            *process = Process::new(process.name.clone(), &self.shared, &mut self.dice);
        }
    }

    /// Whether a program of [`start_immune`](Self::start_immune) still runs.
    pub(crate) fn has_busy_immune(&self) -> bool {
        self.others.iter().any(|process| process.is_busy.load(Ordering::Relaxed))
    }

    /// Runs a program once, in a process that neither dies nor stalls.
    pub(super) fn start_immune<F: Future<Output = ()> + Send + 'static>(&mut self, program: fn(Arc<User>) -> F) {
        let process = Process::new("client without faults".to_owned(), &self.shared, &mut self.dice);
        process.port.health.lock().is_immune = true;
        process.start(&mut self.dice, program);
        self.others.push(process);
    }

    /// A process without a program.
    pub(super) fn add(&mut self) -> Parts {
        let process = Process::new("client of a scene".to_owned(), &self.shared, &mut self.dice);
        let executor = process.runner.executor.clone();
        let port = Arc::clone(&process.port);
        self.others.push(process);
        let links = port.clone();
        let oracle = port.clone();
        Parts { executor, links, oracle, put_raw: Box::new(move |to, header, key| port.put_raw(to, header, key)) }
    }

    pub(crate) fn are_idle(&self) -> bool {
        self.busy().next().is_none()
    }

    /// Names each client whose program still runs, with its open calls and its last failure.
    pub(crate) fn describe_busy(&self) -> String {
        Vec::from_iter(self.busy().map(|process| format!("{} {}", process.name, process.calls.lock()))).join(". ")
    }

    fn busy(&self) -> impl Iterator<Item = &Process> {
        let workers = self.workers.iter().map(|(process, _)| process);
        workers.chain(&self.others).filter(|process| process.is_busy.load(Ordering::Relaxed))
    }

    /// Lets every process go on. Returns when the next one wants to run again.
    pub(crate) fn run(&mut self) -> Option<Instant> {
        let now = self.shared.clock.now();
        let mut next: Option<Instant> = None;
        for process in &mut self.others {
            next = next.into_iter().chain(process.run(now)).min();
        }
        for (process, program) in &mut self.workers {
            let mut wakes = process.run(now);
            if process.port.health.lock().is_dead {
                self.shared.recorder.tell(0, "client dies", String::new());
                *process = Process::new(process.name.clone(), &self.shared, &mut self.dice);
                process.start(&mut self.dice, &**program);
                wakes = process.run(now);
            }
            next = next.into_iter().chain(wakes).min();
        }
        next
    }
}
