//! The events of a server's tasks: its `Hosted` starts, wakes, answers questions, and hands over.

use std::sync::Arc;
use std::time::Duration;

use coordinator::discovery::{Destination, DiscoveryEnv, Hosted};
use metadata::{Admission, CoordinatorConfig};
use observe::{CoordinatorMetrics, Registry};
use types::Instant;

use super::stores;
use crate::chance::Dice;
use crate::node::cell::{Life, Outgoing};
use crate::node::due::Due;
use crate::node::exchange::{Exchange, NO_LISTENER};
use crate::node::executor::Runner;
use crate::node::tasks::Tasks;
use crate::node::{Endpoint, Process, draw_cpu};
use crate::observation::trace::Kind;
use crate::world::{World, Wrong, endings, sending, turn};

const ASKED: Kind = Kind { name: "question", numbers: "from" };

const TOLD: Kind = Kind { name: "told", numbers: "from answered" };

pub(crate) fn new_tasks(world: &mut World, at: usize, life: &Life) -> Tasks {
    let runner = Runner::new(life.cell.clock.clone(), Dice::fork(world.hosting.dice.number(), "tasks", at as u64));
    let life = life.clone();
    let rests_until = Instant::ORIGIN;
    Tasks { runner, life, hosted: None, wakes_at: None, rests_until }
}

/// Gives a store's new process its `Hosted`. The process may not survive that.
pub(super) fn start_hosted(world: &mut World, at: usize) -> Result<(), Wrong> {
    let Process::Joining(joining) = &world.nodes[at].process else { return Ok(()) };
    let (life, engines) = (joining.life.clone(), joining.engines.clone());
    let tasks = new_tasks(world, at, &life);
    // A founder takes so many ids for stores, and the ids number the machines.
    let config = CoordinatorConfig { expected_stores: world.shape.machines, ..world.shape.coordinator_config() };
    let node = &world.nodes[at];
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
        seeds: world.hosting.seeds.iter().cloned().map(Destination::at).collect(),
        address: node.address.clone(),
        status_address: String::new(),
        admission: Admission::Servers,
        commands: Some(Arc::new(life)),
    };
    let hosted = match Hosted::new(around, &engines, node.intent) {
        Ok(hosted) => hosted,
        Err(_) if node.cell.has_faults() || !tasks.life.is_alive() => {
            endings::take_up_end(world, at)?;
            world.kill(at, false);
            return Ok(());
        }
        Err(error) => return Err(format!("opening: store {} does not start: {error}", node.store)),
    };
    let coordinator = hosted.next_coordinator();
    let judge = world.tap.after_tick(node.store);
    tasks.spawn(async move { coordinator.await.after_ticks(Box::new(judge)) });
    world.nodes[at].tasks = Some(Tasks { hosted: Some(hosted), ..tasks });
    with_tasks(world, at, |_| {})
}

/// An event of a server's `Hosted`, whether the store is open or not.
pub(crate) fn with_hosted(world: &mut World, at: usize, work: impl FnOnce(&Hosted, &Tasks)) -> Result<(), Wrong> {
    with_tasks(world, at, |tasks| {
        if let Some(hosted) = &tasks.hosted {
            work(hosted, tasks);
        }
    })
}

/// An event of a process that has tasks.
fn with_tasks(world: &mut World, at: usize, work: impl FnOnce(&Tasks)) -> Result<(), Wrong> {
    let node = &world.nodes[at];
    let Some(tasks) = &node.tasks else { return Ok(()) };
    node.show(world.now);
    node.cell.begin_event(draw_cpu(&mut world.hosting.dice), true);
    work(tasks);
    turn::run_hosted(world, at);
    turn::take_up(world, at)
}

/// A timer of the tasks is due. An earlier one may have replaced it.
pub(crate) fn wake_hosted(world: &mut World, at: usize, moment: Instant) -> Result<(), Wrong> {
    let planned = world.nodes[at].tasks.as_mut().and_then(|tasks| tasks.wakes_at.take_if(|at| *at == moment));
    if planned.is_some() { with_tasks(world, at, |_| {}) } else { Ok(()) }
}

/// Stops a process in order. A server hands its coordinator over first (C6).
pub(crate) fn stop_in_order(world: &mut World, at: usize) -> Result<(), Wrong> {
    let node = &world.nodes[at];
    if node.hosted().is_none() || node.running().is_none() || node.is_paused(world.now) {
        return stores::stop(world, at);
    }
    world.nodes[at].running_mut().expect("it was just seen to run").is_stopping = true;
    with_hosted(world, at, |hosted, tasks| tasks.then(hosted.hand_over(), Due::Stop))
}

/// A question or an answer arrives. The process does not stand still.
pub(super) fn take_exchange(world: &mut World, from: Endpoint, at: usize, exchange: Exchange) -> Result<(), Wrong> {
    match exchange {
        Exchange::Answer { result, caller, .. } => {
            world.recorder.note(at as u64 + 1, TOLD, &[from.0 as u64 + 1, result.is_ok().into()]);
            world.recorder.explain(|| format!("{result:?}"));
            let Some(caller) = caller.lock().take() else { return Ok(()) };
            with_tasks(world, at, |_| _ = caller.send(result))
        }
        Exchange::Question { address, question, caller } => {
            let node = &world.nodes[at];
            let Some(life) = node.life().filter(|_| node.address == address && node.hosted().is_some()).cloned() else {
                let refusal = Exchange::Answer { to: from, result: Err(NO_LISTENER), caller };
                sending::send_exchange(world, at, Duration::ZERO, refusal);
                return Ok(());
            };
            life.note(ASKED, &[from.0 as u64 + 1]);
            life.explain(|| format!("{question:?}"));
            with_hosted(world, at, |hosted, tasks| {
                let reply = hosted.answer(question);
                tasks.spawn(async move {
                    let answer = Exchange::Answer { to: from, result: reply.await, caller };
                    life.give(Outgoing::Exchange(Box::new(answer)));
                });
            })
        }
    }
}
