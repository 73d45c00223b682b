//! Drives the agent of each store, as `server` does: time, jobs, and the stream and the calls to the coordinator.
//!
//! The network is harsher than gRPC: a heartbeat may get lost or overtaken on an open stream, and an operator step may
//! come twice.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use coordinator::discovery::Hosted;
use node::agent::{Agent, AgentEnv, CallError, CallErrorKind, Input, Outcome};
use observe::{Registry, ServerMetrics};
use proto::metapb;
use types::{Instant, StoreId};

use super::{joining, routing};
use crate::node::agent::{AgentDriver, OpenCall};
use crate::node::cell::Outgoing;
use crate::node::coordinator_node::{FromCoordinator, ToCoordinator, stream_of};
use crate::node::due::Due;
use crate::node::{Endpoint, Turn};
use crate::world::{World, Wrong, agent_calls, rebuilds};

/// The pause after an attempt that the coordinator could not serve.
const BACKOFF: Duration = Duration::from_millis(200);

/// The pause between two tries to open the stream of heartbeats.
const REOPEN_PAUSE: Duration = Duration::from_millis(200);

/// Gives a store that has just opened its agent.
pub(super) fn start_agent(world: &mut World, at: usize, unregistered: Option<metapb::Store>) -> Result<(), Wrong> {
    let config = world.shape.agent_config(world.nodes[at].time.unix_ms(world.now) / 1000);
    let description = joining::description(world, at);
    let Some(running) = world.nodes[at].running_mut() else { return Ok(()) };
    let cell = &running.life.cell;
    let around = AgentEnv {
        store: running.stepper.handle(),
        inbox: running.life.inbox.clone(),
        wall_clock: Arc::new(cell.wall_clock.clone()),
        store_metrics: Arc::clone(&running.metrics),
        server_metrics: Arc::new(ServerMetrics::new(&Registry::new(), cell.store)),
        logger: observe::discard_logger(),
    };
    let agent = Agent::new(cell.now(), config, around, unregistered).with_description(description);
    if let Some(transactions) = &mut world.transactions {
        let layer = transactions.layer(&running.life);
        running.server = Some(layer.serve(&running.stepper.handle(), &running.life, Some(agent.kinds())));
    }
    running.agent =
        Some(AgentDriver { agent, turn: Turn::default(), wakes_at: None, jobs: VecDeque::new(), stream: 0 });
    routing::follow_leaders(world, at)?;
    step_agent(world, at, Input::Wake)
}

/// The stream of heartbeats that a store's agent has.
fn report_stream(world: &mut World, at: usize) -> Option<u64> {
    agent_calls::driver(world, at).map(|driver| driver.stream)
}

fn step_agent(world: &mut World, at: usize, input: Input) -> Result<(), Wrong> {
    let mut wake = None;
    world.run(at, true, |running, _| {
        let (Some(driver), life) = (&mut running.agent, &running.life) else { return };
        let now = life.cell.now();
        let mut out = Vec::new();
        driver.agent.step(now, input, &mut out);
        out.into_iter().for_each(|output| life.give(Outgoing::Agent(output)));
        let is_earlier = |deadline: &Instant| driver.wakes_at.is_none_or(|planned| *deadline < planned);
        if let Some(deadline) = driver.agent.deadline().filter(is_earlier) {
            driver.wakes_at = Some(deadline);
            wake = Some((deadline.since(now), life.number, Due::AgentDeadline(deadline)));
        }
    })?;
    if let Some((after, life, due)) = wake {
        world.plan_by_own_clock(after, at, life, due);
    }
    Ok(())
}

/// The agent's inbox has news.
pub(crate) fn agent_news(world: &mut World, at: usize) -> Result<(), Wrong> {
    let Some(driver) = agent_calls::driver(world, at) else { return Ok(()) };
    driver.turn.is_planned = false;
    step_agent(world, at, Input::Wake)
}

/// A deadline has come. An earlier one may have replaced it.
pub(crate) fn agent_deadline(world: &mut World, at: usize, deadline: Instant) -> Result<(), Wrong> {
    let planned =
        agent_calls::driver(world, at).and_then(|driver| driver.wakes_at.take_if(|planned| *planned == deadline));
    if planned.is_some() { step_agent(world, at, Input::Wake) } else { Ok(()) }
}

/// Runs the agent's oldest job. Its thread has waited for the disk before.
pub(crate) fn agent_job(world: &mut World, at: usize) -> Result<(), Wrong> {
    let Some(job) = agent_calls::driver(world, at).and_then(|driver| driver.jobs.pop_front()) else { return Ok(()) };
    world.run(at, false, |_, _| job.run())
}

/// An attempt is over. If it had no answer, the next attempt begins, or the call fails.
pub(crate) fn attempt_failed(world: &mut World, at: usize, number: u64) -> Result<(), Wrong> {
    let Some(open) = world.nodes[at].calls.open.remove(&number) else { return Ok(()) };
    if world.local_now(at) < open.deadline {
        agent_calls::attempt(world, at, open);
        return Ok(());
    }
    end_call(world, at, open, Err(CallError::new(CallErrorKind::Unreachable, "the coordinator does not answer")))
}

fn end_call(world: &mut World, at: usize, open: OpenCall, outcome: Outcome) -> Result<(), Wrong> {
    rebuilds::hear(world, at, &outcome)?;
    match open.id {
        Some(id) => step_agent(world, at, Input::Answer(id, outcome)),
        None => joining::step_join(world, at, outcome),
    }
}

/// A message of the coordinator reaches a store.
pub(super) fn hear_coordinator(
    world: &mut World,
    from: Endpoint,
    at: usize,
    what: FromCoordinator,
) -> Result<(), Wrong> {
    match what {
        FromCoordinator::Outcome { number, outcome: Err(error) } if error.kind == CallErrorKind::Unreachable => {
            if let Some(life) = world.nodes[at].life().map(|life| life.number) {
                world.plan_by_own_clock(BACKOFF, at, life, Due::AttemptFailed(number));
            }
            Ok(())
        }
        FromCoordinator::Outcome { number, outcome } => match world.nodes[at].calls.open.remove(&number) {
            Some(open) => end_call(world, at, open, outcome),
            None => Ok(()),
        },
        FromCoordinator::StreamOpened(stream) => {
            let Some(driver) = agent_calls::driver(world, at).filter(|driver| driver.stream < stream) else {
                return Ok(());
            };
            driver.stream = stream;
            step_agent(world, at, Input::StreamOpened)
        }
        FromCoordinator::OperatorStep(_) if routing::has_left_coordinator(world, at, from) => Ok(()),
        FromCoordinator::OperatorStep(message) => step_agent(world, at, Input::OperatorStep(message)),
        // The coordinator knows nothing of this move, and may bury a store that leaves (C11).
        FromCoordinator::Move(ready) if !ready.targets().into_iter().all(|store| takes_peers(world, store)) => Ok(()),
        FromCoordinator::Move(ready) => world.run(at, true, |running, _| ready.make(&running.stepper.handle())),
    }
}

/// Whether a direct move may give a store a new peer.
fn takes_peers(world: &World, store: StoreId) -> bool {
    world.draining != Some(store) && !world.nodes[store.0 as usize - 1].has_left
}

/// Asks for the stream of heartbeats, until it is open to the leader that the store knows.
pub(crate) fn open_reports(world: &mut World, at: usize, life: u64) {
    let Some(leader) = world.nodes[at].hosted().and_then(Hosted::leader) else { return };
    if report_stream(world, at).is_some_and(|stream| stream < stream_of(leader.term)) {
        agent_calls::tell_coordinator(world, at, Duration::ZERO, ToCoordinator::OpenStream);
        world.plan_by_own_clock(REOPEN_PAUSE, at, life, Due::OpenReports);
    }
}
