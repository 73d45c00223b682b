//! The outputs of a store's agent, and the attempts of its calls to the coordinator.

use std::time::Duration;

use node::agent::{Call, CallId, Output};

use super::wire::{Cargo, Packet};
use super::{World, hosting, rebuilds, scale};
use crate::node::Endpoint;
use crate::node::agent::{AgentDriver, OpenCall};
use crate::node::coordinator_node::ToCoordinator;
use crate::node::due::Due;

/// How long a call may take with all its attempts, as in the coordinator's client.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long one attempt waits for its answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn driver(world: &mut World, at: usize) -> Option<&mut AgentDriver> {
    world.nodes[at].running_mut()?.agent.as_mut()
}

/// Carries out an output of the agent.
pub(super) fn agent_output(world: &mut World, at: usize, output: Output, after: Duration) {
    let Some(life) = world.nodes[at].life().map(|life| life.number) else { return };
    let Some(driver) = driver(world, at) else { return };
    match output {
        Output::RegionHeartbeat(heartbeat) => {
            let stream = driver.stream;
            tell_coordinator(world, at, after, ToCoordinator::RegionHeartbeat { stream, heartbeat });
        }
        Output::Call(id, call) => call_coordinator(world, at, Some(id), call),
        Output::Job(job) => {
            driver.jobs.push_back(job);
            let wait = if world.dice.one_in(20) { world.dice.millis(2, 100) } else { world.dice.micros(20, 2000) };
            world.plan_due(after + wait, at, life, Due::AgentJob);
        }
    }
}

/// Begins a call: of the agent, or without an id of a store that joins.
pub(crate) fn call_coordinator(world: &mut World, at: usize, id: Option<CallId>, mut call: Call) {
    rebuilds::add_server(world, at, &mut call);
    let timeout = match &call {
        Call::PutStore { timeout: Some(timeout), .. } => *timeout,
        _ => CALL_TIMEOUT,
    };
    let deadline = world.local_now(at) + timeout;
    attempt(world, at, OpenCall { id, call, deadline });
}

pub(crate) fn attempt(world: &mut World, at: usize, open: OpenCall) {
    let Some(life) = world.nodes[at].life().map(|life| life.number) else { return };
    let timeout = open.deadline.since(world.local_now(at)).min(ATTEMPT_TIMEOUT);
    let call = open.call.clone();
    let calls = &mut world.nodes[at].calls;
    calls.last_number += 1;
    let number = calls.last_number;
    calls.open.insert(number, open);
    tell_coordinator(world, at, Duration::ZERO, ToCoordinator::Call { number, call });
    world.plan_by_own_clock(timeout, at, life, Due::AttemptFailed(number));
}

pub(crate) fn tell_coordinator(world: &mut World, at: usize, after: Duration, mut what: ToCoordinator) {
    scale::enlarge(world.shape.scale, world.nodes[at].running(), &mut what);
    world.tap.pass(world.nodes[at].running(), &mut what);
    let cargo = Cargo::ToCoordinator { store: world.nodes[at].store, what: Box::new(what) };
    if let Some(to) = hosting::way_to_coordinator(world, at) {
        world.send(after, Packet { from: Endpoint(at), to, cargo });
    }
}
