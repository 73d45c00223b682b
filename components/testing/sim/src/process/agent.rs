//! Drives the agent of each store, as `server` does: time, jobs, and the stream and the calls to the coordinator.
//!
//! The network is harsher than gRPC: a heartbeat may get lost or overtaken on an open stream, and an operator step may come twice.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use node::agent::{Agent, Call, CallError, CallErrorKind, CallId, Input, Job, Outcome, Output, Surroundings};
use observe::{Registry, ServerMetrics};
use proto::metapb;
use types::Instant;

use crate::node::Turn;
use crate::node::cell::Outgoing;
use crate::node::coordinator_node::{FromCoordinator, ToCoordinator};
use crate::simulation::{Due, Simulation, Wrong};
use crate::world::wire::{Cargo, Endpoint, Packet};

/// How long a call may take with all its attempts, as in the coordinator's client.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long one attempt waits for its answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after an attempt that the coordinator could not serve.
const BACKOFF: Duration = Duration::from_millis(200);

/// The agent of a running store.
pub(crate) struct AgentDriver {
    agent: Agent,
    /// The step for the news in the inbox.
    pub(crate) turn: Turn,
    /// The planned step for a deadline, by the process's own clock.
    wakes_at: Option<Instant>,
    jobs: VecDeque<Job>,
    /// The stream of heartbeats, by the single coordinator's life or by the hosted one's term; zero before the first one.
    stream: u64,
}

/// The open calls of a node, by the numbers of their present attempts. A number is never used again, also not by a later process.
#[derive(Default)]
pub(crate) struct Calls {
    last_number: u64,
    open: BTreeMap<u64, OpenCall>,
}

struct OpenCall {
    /// `None` for the call of a store that joins.
    id: Option<CallId>,
    call: Call,
    deadline: Instant,
}

impl Calls {
    /// The process has ended.
    pub(crate) fn clear(&mut self) {
        self.open.clear();
    }
}

impl Simulation {
    /// Gives a store that has just opened its agent.
    pub(crate) fn start_agent(&mut self, at: usize, unregistered: Option<metapb::Store>) -> Result<(), Wrong> {
        let config = self.shape.agent_config(self.nodes[at].time.unix_ms(self.now) / 1000);
        let description = self.description(at);
        let Some(running) = self.nodes[at].running_mut() else { return Ok(()) };
        let cell = &running.life.cell;
        let around = Surroundings {
            store: running.stepper.handle(),
            inbox: running.life.inbox.clone(),
            wall_clock: Arc::new(cell.wall_clock.clone()),
            store_metrics: Arc::clone(&running.metrics),
            server_metrics: Arc::new(ServerMetrics::new(&Registry::new(), cell.store)),
            logger: observe::discard_logger(),
        };
        let agent = Agent::new(cell.now(), config, around, unregistered).with_description(description);
        if let Some(transactions) = &mut self.transactions {
            let layer = transactions.layer(&running.life);
            running.server = Some(layer.serve(&running.stepper.handle(), &running.life, Some(agent.kinds())));
        }
        running.agent =
            Some(AgentDriver { agent, turn: Turn::default(), wakes_at: None, jobs: VecDeque::new(), stream: 0 });
        self.follow_leaders(at)?;
        self.step_agent(at, Input::Wake)
    }

    /// The stream of heartbeats that a store's agent has.
    pub(crate) fn report_stream(&mut self, at: usize) -> Option<u64> {
        self.driver(at).map(|driver| driver.stream)
    }

    fn driver(&mut self, at: usize) -> Option<&mut AgentDriver> {
        self.nodes[at].running_mut()?.agent.as_mut()
    }

    fn step_agent(&mut self, at: usize, input: Input) -> Result<(), Wrong> {
        let mut wake = None;
        self.run(at, true, |running, _| {
            let (Some(driver), life) = (&mut running.agent, &running.life) else { return };
            let (now, mut out) = (life.cell.now(), Vec::new());
            driver.agent.step(now, input, &mut out);
            out.into_iter().for_each(|output| life.give(Outgoing::Agent(output)));
            let is_earlier = |deadline: &Instant| driver.wakes_at.is_none_or(|planned| *deadline < planned);
            if let Some(deadline) = driver.agent.deadline().filter(is_earlier) {
                driver.wakes_at = Some(deadline);
                wake = Some((deadline.since(now), life.number, Due::AgentDeadline(deadline)));
            }
        })?;
        if let Some((after, life, due)) = wake {
            self.plan_by_own_clock(after, at, life, due);
        }
        Ok(())
    }

    /// The agent's inbox has news.
    pub(crate) fn agent_news(&mut self, at: usize) -> Result<(), Wrong> {
        let Some(driver) = self.driver(at) else { return Ok(()) };
        driver.turn.is_planned = false;
        self.step_agent(at, Input::Wake)
    }

    /// A deadline has come. An earlier one may have replaced it.
    pub(crate) fn agent_deadline(&mut self, at: usize, deadline: Instant) -> Result<(), Wrong> {
        let planned = self.driver(at).and_then(|driver| driver.wakes_at.take_if(|planned| *planned == deadline));
        if planned.is_some() { self.step_agent(at, Input::Wake) } else { Ok(()) }
    }

    /// Runs the agent's oldest job. Its thread has waited for the disk before.
    pub(crate) fn agent_job(&mut self, at: usize) -> Result<(), Wrong> {
        let Some(job) = self.driver(at).and_then(|driver| driver.jobs.pop_front()) else { return Ok(()) };
        self.run(at, false, |_, _| job.run())
    }

    /// Carries out an output of the agent.
    pub(crate) fn agent_output(&mut self, at: usize, output: Output, after: Duration) {
        let Some(life) = self.nodes[at].life().map(|life| life.number) else { return };
        let Some(driver) = self.driver(at) else { return };
        match output {
            Output::RegionHeartbeat(heartbeat) => {
                let stream = driver.stream;
                self.tell_coordinator(at, after, ToCoordinator::RegionHeartbeat { stream, heartbeat });
            }
            Output::Call(id, call) => self.call_coordinator(at, Some(id), call),
            Output::Job(job) => {
                driver.jobs.push_back(job);
                let wait = if self.dice.one_in(20) { self.dice.millis(2, 100) } else { self.dice.micros(20, 2000) };
                self.plan_due(after + wait, at, life, Due::AgentJob);
            }
        }
    }

    /// Begins a call: of the agent, or without an id of a store that joins.
    pub(crate) fn call_coordinator(&mut self, at: usize, id: Option<CallId>, call: Call) {
        let timeout = match &call {
            Call::PutStore { timeout: Some(timeout), .. } => *timeout,
            _ => CALL_TIMEOUT,
        };
        let deadline = self.local_now(at) + timeout;
        self.attempt(at, OpenCall { id, call, deadline });
    }

    fn attempt(&mut self, at: usize, open: OpenCall) {
        let Some(life) = self.nodes[at].life().map(|life| life.number) else { return };
        let timeout = open.deadline.since(self.local_now(at)).min(ATTEMPT_TIMEOUT);
        let (call, calls) = (open.call.clone(), &mut self.nodes[at].calls);
        calls.last_number += 1;
        let number = calls.last_number;
        calls.open.insert(number, open);
        self.tell_coordinator(at, Duration::ZERO, ToCoordinator::Call { number, call });
        self.plan_by_own_clock(timeout, at, life, Due::AttemptFailed(number));
    }

    /// An attempt is over. If it had no answer, the next attempt begins, or the call fails.
    pub(crate) fn attempt_failed(&mut self, at: usize, number: u64) -> Result<(), Wrong> {
        let Some(open) = self.nodes[at].calls.open.remove(&number) else { return Ok(()) };
        if self.local_now(at) < open.deadline {
            self.attempt(at, open);
            return Ok(());
        }
        self.end_call(at, open, Err(CallError::new(CallErrorKind::Unreachable, "the coordinator does not answer")))
    }

    fn end_call(&mut self, at: usize, open: OpenCall, outcome: Outcome) -> Result<(), Wrong> {
        match open.id {
            Some(id) => self.step_agent(at, Input::Answer(id, outcome)),
            None => self.step_join(at, outcome),
        }
    }

    pub(crate) fn tell_coordinator(&mut self, at: usize, after: Duration, mut what: ToCoordinator) {
        self.model_heartbeat(at, &mut what);
        let cargo = Cargo::ToCoordinator { store: self.nodes[at].store, what: Box::new(what) };
        if let Some(to) = self.way_to_coordinator(at) {
            self.send(after, Packet { from: Endpoint(at), to, cargo });
        }
    }

    /// A message of the coordinator reaches a store.
    pub(crate) fn hear_coordinator(&mut self, from: Endpoint, at: usize, what: FromCoordinator) -> Result<(), Wrong> {
        match what {
            FromCoordinator::Outcome { number, outcome: Err(error) } if error.kind == CallErrorKind::Unreachable => {
                if let Some(life) = self.nodes[at].life().map(|life| life.number) {
                    self.plan_by_own_clock(BACKOFF, at, life, Due::AttemptFailed(number));
                }
                Ok(())
            }
            FromCoordinator::Outcome { number, outcome } => match self.nodes[at].calls.open.remove(&number) {
                Some(open) => self.end_call(at, open, outcome),
                None => Ok(()),
            },
            FromCoordinator::StreamOpened(stream) => {
                let Some(driver) = self.driver(at).filter(|driver| driver.stream < stream) else { return Ok(()) };
                driver.stream = stream;
                self.step_agent(at, Input::StreamOpened)
            }
            FromCoordinator::OperatorStep(_) if self.has_left_coordinator(at, from) => Ok(()),
            FromCoordinator::OperatorStep(message) => self.step_agent(at, Input::OperatorStep(message)),
            // The coordinator knows nothing of this move, and may bury a store that leaves (C11).
            FromCoordinator::Move(ready) if !ready.targets().into_iter().all(|store| self.takes_peers(store)) => Ok(()),
            FromCoordinator::Move(ready) => self.run(at, true, |running, _| ready.make(&running.stepper.handle())),
        }
    }
}
