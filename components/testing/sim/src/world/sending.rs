//! Packets leave a process.

use std::sync::Arc;
use std::time::Duration;

use lease::Signal;
use proto::cluster::{Answer, Gossip, Question, answer};
use region::RegionMessage;
use store::Shipment;
use types::StoreId;

use super::happening::Happening;
use super::wire::{Cargo, Fate, Packet};
use super::{World, hosting, outsiders};
use crate::node::Endpoint;
use crate::node::due::Due;
use crate::node::exchange::{Caller, Exchange, NO_LISTENER};
use crate::node::session::{BREAK_AFTER, CONNECT_TIMEOUT, Step};
use crate::node::streams::Outbound;
use crate::node::txn::message::{Address, Envelope};
use crate::setup::shape::CLUSTER;

impl World {
    /// Sends a packet some time after now.
    pub(crate) fn send(&mut self, after: Duration, packet: Packet) {
        let (from, to) = (packet.from, packet.to);
        match self.network.send(self.now + after, packet) {
            Fate::Arrives(arrivals) => {
                for (when, packet) in arrivals {
                    self.schedule.plan(when, Happening::Arrive(Box::new(packet)));
                }
            }
            Fate::Held | Fate::Lost { cut: false } => {}
            Fate::Lost { cut: true } => notice_cut(self, from, to),
        }
    }
}

/// A message leaves a process some time after now.
pub(crate) fn post(world: &mut World, from: Endpoint, after: Duration, envelope: Envelope) {
    let Envelope { to, delay, message } = envelope;
    let to = match to {
        Address::Store(store) => Endpoint(store.0 as usize - 1),
        Address::Oracle if world.static_cluster.is_some() => world.clients_endpoint(),
        Address::Oracle => hosting::entrance(world),
        Address::Caller(endpoint) => endpoint,
    };
    let packet = Packet { from, to, cargo: Cargo::Txn(Box::new(message)) };
    if delay.is_zero() {
        world.send(after, packet)
    } else {
        world.plan(after + delay, Happening::Leave(Box::new(packet)))
    }
}

/// A store's messages leave for another one.
pub(super) fn send_frame(
    world: &mut World,
    at: usize,
    to: StoreId,
    messages: Vec<Arc<RegionMessage>>,
    after: Duration,
) {
    let to = to.0 as usize - 1;
    let Some(running) = world.nodes[at].running_mut() else { return };
    running.session(to).push(messages);
    push_session(world, at, to, after);
}

/// A liveness heartbeat or its response leaves for another store.
pub(super) fn send_signal(world: &mut World, at: usize, signal: Signal, after: Duration) {
    let to = signal.to.0 as usize - 1;
    let Some(running) = world.nodes[at].running_mut() else { return };
    running.session(to).push_signal(signal);
    push_session(world, at, to, after);
}

/// Does what a connection needs to get rid of what waits for it.
pub(crate) fn push_session(world: &mut World, at: usize, to: usize, after: Duration) {
    let now = world.now + after;
    let own = Endpoint(at);
    let Some(running) = world.nodes[at].running_mut() else { return };
    let life = running.life.number;
    let ident = running.ident;
    let session = running.session(to);
    match session.step(now) {
        Step::Wait => {}
        Step::Send(peer) => {
            let cargo =
                Cargo::Messages { ends: (life, peer), signals: session.take_signals(), messages: session.take() };
            world.send(after, Packet { from: own, to: Endpoint(to), cargo });
        }
        Step::Connect { attempt } => {
            let to_store = world.nodes[to].store;
            let heard = world.nodes[at].position_of(world.now, to_store);
            let cargo =
                Cargo::Hello { from: ident.store, to: to_store, instance: ident.instance, heard, life, attempt };
            if hosting::resolves(world, at, to) {
                world.send(after, Packet { from: own, to: Endpoint(to), cargo });
            }
            world.plan_by_own_clock(CONNECT_TIMEOUT, at, life, Due::ConnectTimeout { to, attempt });
        }
        Step::Retry(moment) => {
            let what = Happening::Node { node: at, life, due: Due::Reconnect { to } };
            world.schedule.plan(moment, what);
        }
    }
}

/// A packet was lost on a wire that is cut: the connection's keep-alive will find out.
fn notice_cut(world: &mut World, from: Endpoint, to: Endpoint) {
    // Only stores keep connections, to each other.
    if from.0.max(to.0) >= world.shape.stores {
        return;
    }
    let Some(running) = world.nodes[from.0].running_mut() else { return };
    let life = running.life.number;
    let session = running.session(to.0);
    if !session.break_planned {
        session.break_planned = true;
        world.plan_by_own_clock(BREAK_AFTER, from.0, life, Due::Break { to: to.0 });
    }
}

/// A question or an answer leaves a process some time after now.
pub(crate) fn send_exchange(world: &mut World, at: usize, after: Duration, exchange: Exchange) {
    let from = Endpoint(at);
    let to = match &exchange {
        Exchange::Answer { to, .. } => *to,
        Exchange::Question { address, question, caller } => match world.listener(address) {
            Some(to) => Endpoint(to),
            None => return answer_outside(world, from, after, address, question.clone(), caller.clone()),
        },
    };
    world.send(after, Packet { from, to, cargo: Cargo::Exchange(Box::new(exchange)) });
}

/// No process of the simulation listens at an address. A server of another cluster answers, or the machine refuses, or
/// it is gone.
fn answer_outside(world: &mut World, to: Endpoint, after: Duration, address: &str, question: Question, caller: Caller) {
    let result = if world.hosting.strangers.contains(address) {
        let gossip = Gossip { cluster_id: CLUSTER.0 + 1, store_id: 1, ..Gossip::default() };
        Ok(Answer { kind: Some(answer::Kind::Gossip(gossip)) })
    } else if let Some(answer) = outsiders::ask_outsider(world, address, question) {
        answer
    } else if world.hosting.dice.one_in(2) {
        Err(NO_LISTENER)
    } else {
        return;
    };
    let cargo = Cargo::Exchange(Box::new(Exchange::Answer { to, result, caller }));
    let way = world.hosting.dice.micros(100, 2000);
    world.plan(after + way, Happening::Arrive(Box::new(Packet { from: to, to, cargo })));
}

/// A store gave a snapshot away.
pub(super) fn ship(world: &mut World, at: usize, shipment: Shipment, after: Duration) {
    let to = shipment.to.0 as usize - 1;
    let Some(running) = world.nodes[at].running_mut() else { return };
    let now = running.life.cell.now();
    let (message, delivery, outcome) = shipment.into_parts();
    running.streams.shipments += 1;
    let number = running.streams.shipments;
    let life = running.life.number;
    let message = Arc::new(message);
    let heard_at = now;
    let outbound = Outbound { to, message, delivery, outcome, stream: 0, streams: 0, sent: 0, heard: 0, heard_at };
    running.streams.outbound.insert(number, outbound);
    world.plan_by_own_clock(after, at, life, Due::OpenStream { shipment: number });
}
