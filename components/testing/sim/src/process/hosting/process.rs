//! The tasks of a server's process. They begin before its store is open, stand still while the process does, and end with it.

use std::sync::Arc;
use std::time::Duration;

use coordinator::discovery::{Destination, DiscoveryEnv, Hosted, Jobs, Wire};
use layer::Executor;
use metadata::{Admission, CoordinatorConfig};
use observe::{CoordinatorMetrics, Registry};
use types::Instant;

use super::wire::Packets;
use crate::chance::Dice;
use crate::node::cell::{Life, Outgoing};
use crate::node::executor::Runner;
use crate::node::{Process, draw_cpu};
use crate::simulation::{Due, Simulation, Wrong};

/// The executor of a process, and the `Hosted` that runs on it.
pub(crate) struct Tasks {
    runner: Runner,
    life: Life,
    /// `None` in the process of a sealed coordinator.
    pub(crate) hosted: Option<Hosted>,

    /// The planned run for a timer, by the process's own clock.
    wakes_at: Option<Instant>,
    /// Until when the tasks get no turn, by the process's own clock. The threads of the store and of its callers go on.
    rests_until: Instant,
}

impl Tasks {
    pub(super) fn executor(&self) -> Arc<dyn Executor> {
        self.runner.executor.clone()
    }

    pub(super) fn wire(&self) -> Arc<dyn Wire> {
        Arc::new(Packets(self.life.clone()))
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runner.executor.spawn(Box::pin(task));
    }

    /// Runs a task that ends with an event of its process.
    pub(super) fn then(&self, task: impl Future<Output = ()> + Send + 'static, due: Due) {
        let life = self.life.clone();
        self.spawn(async move {
            task.await;
            life.give(Outgoing::Due(due));
        });
    }

    /// The tasks get no turn for a while.
    pub(crate) fn rest(&mut self, lasts: Duration) {
        self.rests_until = self.life.cell.now() + lasts;
    }

    /// Each job waits for a thread. Most jobs get one at once, and jobs may pass each other.
    fn jobs(&self) -> Jobs {
        let executor = self.executor();
        Arc::new(move |job| {
            let mut dice = Dice::fork(executor.seed(), "job", 0);
            let wait = if dice.one_in(20) { dice.millis(2, 100) } else { dice.micros(20, 2000) };
            let thread = executor.sleep_until(executor.now() + wait);
            executor.spawn(Box::pin(async move {
                thread.await;
                job();
            }));
        })
    }
}

impl Simulation {
    pub(super) fn new_tasks(&mut self, at: usize, life: &Life) -> Tasks {
        let runner = Runner::new(life.cell.clock.clone(), Dice::fork(self.hosting.dice.number(), "tasks", at as u64));
        let (life, rests_until) = (life.clone(), Instant::ORIGIN);
        Tasks { runner, life, hosted: None, wakes_at: None, rests_until }
    }

    /// Gives a store's new process its `Hosted`. The process may not survive that.
    pub(crate) fn start_hosted(&mut self, at: usize) -> Result<(), Wrong> {
        let Process::Joining(joining) = &self.nodes[at].process else { return Ok(()) };
        let (life, engines) = (joining.life.clone(), joining.engines.clone());
        let tasks = self.new_tasks(at, &life);
        // A founder takes so many ids for stores, and the ids number the machines.
        let config = CoordinatorConfig { expected_stores: self.shape.machines, ..self.shape.coordinator_config() };
        let node = &self.nodes[at];
        let around = DiscoveryEnv {
            executor: tasks.executor(),
            wire: tasks.wire(),
            jobs: tasks.jobs(),
            machine: coordinator::CoordinatorEnv {
                clock: Arc::new(node.cell.clock.clone()),
                wall_clock: Arc::new(node.cell.wall_clock.clone()),
                metrics: Arc::new(CoordinatorMetrics::new(&Registry::new())),
                logger: observe::discard_logger(),
            },
            config,
            seeds: self.hosting.seeds.iter().cloned().map(Destination::at).collect(),
            address: node.address.clone(),
            status_address: String::new(),
            admission: Admission::Servers,
            commands: Some(Arc::new(life)),
        };
        let hosted = match Hosted::new(around, &engines, node.intent) {
            Ok(hosted) => hosted,
            Err(_) if node.cell.has_faults() || !tasks.life.is_alive() => {
                self.take_up_end(at)?;
                self.kill(at, false);
                return Ok(());
            }
            Err(error) => return Err(format!("opening: store {} does not start: {error}", node.store)),
        };
        let (coordinator, judge) = (hosted.next_coordinator(), self.balance.judge(Some(node.store)));
        tasks.spawn(async move { coordinator.await.after_ticks(Box::new(judge)) });
        self.nodes[at].tasks = Some(Tasks { hosted: Some(hosted), ..tasks });
        self.with_tasks(at, |_| {})
    }

    /// An event of a server's `Hosted`, whether the store is open or not.
    pub(crate) fn with_hosted(&mut self, at: usize, work: impl FnOnce(&Hosted, &Tasks)) -> Result<(), Wrong> {
        self.with_tasks(at, |tasks| {
            if let Some(hosted) = &tasks.hosted {
                work(hosted, tasks);
            }
        })
    }

    /// An event of a process that has tasks.
    pub(super) fn with_tasks(&mut self, at: usize, work: impl FnOnce(&Tasks)) -> Result<(), Wrong> {
        let node = &self.nodes[at];
        let Some(tasks) = &node.tasks else { return Ok(()) };
        node.show(self.now);
        node.cell.begin_event(draw_cpu(&mut self.hosting.dice), true);
        work(tasks);
        self.run_hosted(at);
        self.take_up(at)
    }

    /// Lets the tasks of a process go on, and plans their next timer.
    pub(crate) fn run_hosted(&mut self, at: usize) {
        let Some(tasks) = self.nodes[at].tasks.as_mut().filter(|tasks| tasks.life.is_alive()) else { return };
        let is_resting = tasks.life.cell.now() < tasks.rests_until;
        let next = if is_resting { Some(tasks.rests_until) } else { tasks.runner.run() };

        let Some(next) = next.filter(|next| tasks.wakes_at.is_none_or(|planned| *next < planned)) else { return };
        tasks.wakes_at = Some(next);
        let (after, life) = (next.since(tasks.life.cell.now()), tasks.life.number);
        self.plan_by_own_clock(after, at, life, Due::Hosted(next));
    }

    /// A timer of the tasks is due. An earlier one may have replaced it.
    pub(crate) fn wake_hosted(&mut self, at: usize, moment: Instant) -> Result<(), Wrong> {
        let planned = self.nodes[at].tasks.as_mut().and_then(|tasks| tasks.wakes_at.take_if(|at| *at == moment));
        if planned.is_some() { self.with_tasks(at, |_| {}) } else { Ok(()) }
    }

    /// Stops a process in order. A server hands its coordinator over first (C6).
    pub(crate) fn stop_in_order(&mut self, at: usize) -> Result<(), Wrong> {
        let node = &self.nodes[at];
        if node.hosted().is_none() || node.running().is_none() || node.is_paused(self.now) {
            return self.stop(at);
        }
        self.nodes[at].running_mut().expect("it was just seen to run").is_stopping = true;
        self.with_hosted(at, |hosted, tasks| tasks.then(hosted.hand_over(), Due::Stop))
    }
}
