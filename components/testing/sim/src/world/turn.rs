//! One turn of a process: it works, its tasks go on, and the world takes up its outputs.

use std::time::Duration;

use runtime::clock::Clock;
use types::Instant;

use super::happening::Happening;
use super::wire::{Cargo, Packet};
use super::{World, Wrong, agent_calls, endings, sending, transactions};
use crate::chance::Dice;
use crate::node::cell::Outgoing;
use crate::node::due::Due;
use crate::node::{Endpoint, Part, Process, Running, Turn, draw_cpu};
use crate::observation::key_leases::{LeaseEvent, UNTOLD_LEAD};

impl World {
    /// Lets a running process do something, and takes up its outputs, its duration and its end.
    pub(crate) fn run(
        &mut self,
        at: usize,
        sync_takes_time: bool,
        work: impl FnOnce(&mut Running, &mut Dice),
    ) -> Result<(), Wrong> {
        let now = self.now;
        let node = &mut self.nodes[at];
        let Process::Running(running) = &mut node.process else { return Ok(()) };
        node.cell.clock.show(node.time.local(now));
        node.cell.wall_clock.show(node.time.unix_ms(now));
        node.cell.begin_event(draw_cpu(&mut self.dice), sync_takes_time);
        work(running, &mut self.dice);
        let wakes = run_guests(self, at);
        run_tasks(self, at);
        run_hosted(self, at);
        let lead = self.nodes[at].cell.clock.lead();
        if lead > UNTOLD_LEAD {
            transactions::tell_of_clock(self, LeaseEvent::RunsAhead(lead));
        }
        take_up(self, at)?;
        if let Some((after, life)) = wakes {
            self.plan_by_own_clock(after, at, life, Due::Guests);
        }
        Ok(())
    }

    /// A person sends a request to the coordinator itself.
    pub(crate) fn tell_operator(&mut self, say: impl FnOnce(&coordinator::Coordinator)) -> Result<(), Wrong> {
        let at = self.coordinator_node();
        if self.nodes[at].is_paused(self.now) {
            return Ok(());
        }
        self.run(at, true, |running, _| {
            if let Some(coordinator) = running.coordinator() {
                say(&coordinator);
            }
        })
    }
}

/// Lets a store's guests go on, and tells when they have to be woken, if that is news.
fn run_guests(world: &mut World, at: usize) -> Option<(Duration, u64)> {
    let node = &mut world.nodes[at];
    let Process::Running(running) = &mut node.process else { return None };
    if node.part != Part::Store || !running.life.is_alive() {
        return None;
    }
    let next = world.guests.run(node.store)?;
    if running.guests_at.is_some_and(|planned| planned <= next) {
        return None;
    }
    running.guests_at = Some(next);
    Some((next.since(node.cell.clock.now()), running.life.number))
}

/// Takes up what a process gave away, and whether it is still there.
pub(crate) fn take_up(world: &mut World, at: usize) -> Result<(), Wrong> {
    let (outgoing, _) = world.nodes[at].cell.end_event();
    endings::take_up_end(world, at)?;
    for (after, what) in outgoing {
        match what {
            Outgoing::Frame(to, messages) => sending::send_frame(world, at, to, messages, after),
            Outgoing::Signal(signal) => sending::send_signal(world, at, signal, after),
            Outgoing::Reply(id, reply) => {
                let to = world.clients_endpoint();
                let reply = Box::new(reply);
                world.send(after, Packet { from: Endpoint(at), to, cargo: Cargo::Reply { id, reply } });
            }
            Outgoing::ToStore(store, answer) => {
                let to = Endpoint(store.0 as usize - 1);
                world.send(after, Packet { from: Endpoint(at), to, cargo: Cargo::FromCoordinator(answer) });
            }
            Outgoing::RemoteCall(store, remote_call) => {
                // One for a store that does not exist is lost like any other.
                if let Some(to) = world.nodes.iter().position(|node| node.part == Part::Store && node.store == store) {
                    let from = Endpoint(at);
                    let to = Endpoint(to);
                    world.send(after, Packet { from, to, cargo: Cargo::RemoteCall(remote_call) });
                }
            }
            Outgoing::Shipment(shipment) => sending::ship(world, at, *shipment, after),
            Outgoing::Exchange(exchange) => sending::send_exchange(world, at, after, *exchange),
            Outgoing::Due(due) => {
                if let Some(life) = world.nodes[at].life().map(|life| life.number) {
                    world.plan_due(after, at, life, due);
                }
            }
            Outgoing::Agent(output) => agent_calls::agent_output(world, at, output, after),
            Outgoing::Txn(envelope) => sending::post(world, Endpoint(at), after, *envelope),
        }
    }
    wake_pollers(world, at);
    Ok(())
}

/// Plans rounds for the pollers that have work.
fn wake_pollers(world: &mut World, at: usize) {
    let now = world.now;
    let apply_from = world.nodes[at].apply_rests_until;
    let is_crowded = world.now < world.nodes[at].is_crowded_until;
    let Process::Running(running) = &mut world.nodes[at].process else { return };
    let mut planned: Vec<(Instant, Due)> = Vec::new();
    let mut wake = |turn: &mut Turn, due: Due, dice: &mut Dice| {
        if !turn.is_planned {
            turn.is_planned = true;
            let latest = if is_crowded { 30_000 } else { 20 };
            planned.push((turn.free_at.max(now + dice.micros(1, latest)), due));
        }
    };
    if running.stepper.has_raft_work() {
        for (poller, turn) in running.raft.iter_mut().enumerate() {
            wake(turn, Due::Raft(poller), &mut world.dice);
        }
    }
    if running.stepper.has_apply_work() {
        for (poller, turn) in running.apply.iter_mut().enumerate() {
            turn.free_at = turn.free_at.max(apply_from);
            wake(turn, Due::Apply(poller), &mut world.dice);
        }
    }
    if running.stepper.has_log_work() {
        for (writer, turn) in running.writers.iter_mut().enumerate() {
            wake(turn, Due::TakeRounds(writer), &mut world.dice);
        }
    }
    if running.stepper.waiting_reads() > 0 {
        wake(&mut running.reads, Due::Reads, &mut world.dice);
    }
    if running.stepper.has_lifecycle_work() {
        wake(&mut running.lifecycle, Due::Lifecycle, &mut world.dice);
    }
    if running.stepper.has_snapshot_work() {
        wake(&mut running.snapshots, Due::Snapshots, &mut world.dice);
    }
    if let Some(agent) = running.agent.as_mut().filter(|_| running.life.inbox.has_news()) {
        wake(&mut agent.turn, Due::AgentNews, &mut world.dice);
    }
    let life = running.life.number;
    for (when, due) in planned {
        world.schedule.plan(when, Happening::Node { node: at, life, due });
    }
}

/// Lets a store's tasks go on, and plans their next timer.
fn run_tasks(world: &mut World, at: usize) {
    let Some(running) = world.nodes[at].running_mut() else { return };
    let Some(server) = running.server.as_mut().filter(|_| running.life.is_alive()) else { return };
    let Some(next) = server.run().filter(|next| server.wakes_at.is_none_or(|planned| *next < planned)) else {
        return;
    };
    server.wakes_at = Some(next);
    let after = next.since(running.life.cell.now());
    let life = running.life.number;
    world.plan_by_own_clock(after, at, life, Due::Tasks(next));
}

/// Lets the tasks of a process go on, and plans their next timer.
pub(crate) fn run_hosted(world: &mut World, at: usize) {
    let Some(tasks) = world.nodes[at].tasks.as_mut().filter(|tasks| tasks.life.is_alive()) else { return };
    let is_resting = tasks.life.cell.now() < tasks.rests_until;
    let next = if is_resting { Some(tasks.rests_until) } else { tasks.runner.run() };

    let Some(next) = next.filter(|next| tasks.wakes_at.is_none_or(|planned| *next < planned)) else { return };
    tasks.wakes_at = Some(next);
    let after = next.since(tasks.life.cell.now());
    let life = tasks.life.number;
    world.plan_by_own_clock(after, at, life, Due::Hosted(next));
}
