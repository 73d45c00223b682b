//! Packets arrive at a node.

use std::sync::Arc;
use std::time::Duration;

use lease::{Position, Signal};
use node::serve;
use region::RegionMessage;
use types::{InstanceId, StoreId};

use super::{agent, hosted_tasks, routing, serving, streams, txn_messages};
use crate::call::{Call, CallId};
use crate::node::cell::note_of;
use crate::node::guests::Host;
use crate::node::{Endpoint, Loss, coordinator_node};
use crate::observation::Event;
use crate::observation::trace::Kind;
use crate::world::happening::Happening;
use crate::world::wire::{Cargo, Ends, Packet};
use crate::world::{World, Wrong, sending};

/// A connection is gone: what waited is lost, and the store is told.
pub(crate) fn lose_connection(world: &mut World, at: usize, to: usize) -> Result<(), Wrong> {
    let now = world.now;
    let store = world.nodes[to].store;
    let Some(running) = world.nodes[at].running_mut() else { return Ok(()) };
    if running.session(to).close(now) {
        return world.run(at, true, |running, _| running.stepper.handle().unreachable(store));
    }
    Ok(())
}

/// A packet arrives at a node.
pub(crate) fn arrive(world: &mut World, packet: Packet) -> Result<(), Wrong> {
    let at = packet.to.0;
    let now = world.now;
    if world.nodes[at].is_paused(now) && !world.nodes[at].is_down() {
        world.schedule.plan(world.nodes[at].paused_until, Happening::Arrive(Box::new(packet)));
        return Ok(());
    }
    let packet = match packet.cargo {
        Cargo::Forwarded { origin, cargo } => Some(Packet { from: origin, to: packet.to, cargo: *cargo }),
        _ => routing::forward(world, packet),
    };
    let Some(packet) = packet else { return Ok(()) };
    match packet.cargo {
        Cargo::Hello { from, to, instance, heard, life, attempt } => {
            hello(world, packet.from, at, (from, to), (instance, heard), life, attempt)
        }
        Cargo::Welcome { from, instance, heard, life, attempt } => {
            welcome(world, packet.from, at, from, (instance, heard), life, attempt)
        }
        Cargo::Refused { attempt, is_banned } => {
            let from = packet.from.0;
            let by = world.nodes[packet.from.0].store;
            let asked =
                world.nodes[at].running_mut().is_some_and(|running| running.session(from).is_connecting(attempt));
            if asked && is_banned && world.nodes[at].loss == Some(Loss::Failed) {
                world.run(at, true, |running, _| running.stepper.handle().hear_of_ban(by))?;
            }
            if asked { lose_connection(world, at, from) } else { Ok(()) }
        }
        Cargo::Reset { ends } => {
            let from = packet.from.0;
            let ours = |running: &mut crate::node::Running| {
                running.life.number == ends.0 && running.session(from).is_open_to(ends.1)
            };
            let is_ours = world.nodes[at].running_mut().is_some_and(ours);
            if is_ours { lose_connection(world, at, from) } else { Ok(()) }
        }
        Cargo::Messages { ends, signals, messages } => take_messages(world, packet.from, at, ends, signals, messages),
        Cargo::Call { id, call } => called(world, at, id, *call),
        Cargo::ToCoordinator { what, .. }
            if world.unreported.is_some_and(|region| what.reported_region() == Some(region)) =>
        {
            Ok(())
        }
        Cargo::ToCoordinator { store, what } => world.run(at, true, |running, _| {
            if let Some(coordinator) = running.coordinator() {
                coordinator_node::take(&coordinator, &running.life, store, *what);
            }
        }),
        Cargo::FromCoordinator(what) => agent::hear_coordinator(world, packet.from, at, *what),
        Cargo::RemoteCall(remote_call) => world.run(at, true, |running, _| remote_call.run(&Host::of(running))),
        Cargo::Piece(piece) => streams::take_piece(world, packet.from.0, at, *piece),
        Cargo::Txn(message) => txn_messages::receive(world, packet.from, packet.to, *message),
        Cargo::Exchange(exchange) => hosted_tasks::take_exchange(world, packet.from, at, *exchange),
        Cargo::Reply { .. } | Cargo::Forwarded { .. } => Ok(()),
    }
}

/// Whether a store is the one that is known, asked of a running store (D14). It may not survive the question.
pub(super) fn knows(world: &mut World, at: usize, store: StoreId, instance: InstanceId) -> Result<bool, Wrong> {
    if let Some(cluster) = &world.static_cluster {
        return Ok(cluster.admits(world.nodes[at].store, store, instance));
    }
    let mut known = false;
    world.run(at, true, |running, _| {
        // An error has stopped the store, or is about to: it is not known then.
        known = running.stepper.handle().remember_instance(store, instance).is_ok_and(|known| known == instance);
    })?;
    Ok(known && world.nodes[at].running().is_some())
}

/// Has a running store compare its log with what another store has heard of it (H3). False if it stops.
fn is_sound(world: &mut World, at: usize, by: StoreId, heard: Option<Position>) -> Result<bool, Wrong> {
    if let Some(heard) = heard {
        world.run(at, true, |running, _| _ = running.stepper.handle().check_position(by, &heard))?;
    }
    Ok(world.nodes[at].running().is_some())
}

fn hello(
    world: &mut World,
    from: Endpoint,
    at: usize,
    (store, meant_for): (StoreId, StoreId),
    (instance, heard): (InstanceId, Option<Position>),
    life: u64,
    attempt: u64,
) -> Result<(), Wrong> {
    let is_meant = world.nodes[at].store == meant_for && world.nodes[at].running().is_some();
    let accepted = is_meant && knows(world, at, store, instance)? && is_sound(world, at, store, heard)?;
    let heard = world.nodes[at].position_of(world.now, store);
    let cargo = match world.nodes[at].running_mut() {
        Some(running) if accepted => {
            running.accepted.insert(from.0, (life, instance));
            let own = running.ident;
            Cargo::Welcome { from: own.store, instance: own.instance, heard, life: running.life.number, attempt }
        }
        running => Cargo::Refused { attempt, is_banned: running.is_some_and(|running| running.has_banned(store)) },
    };
    world.send(Duration::ZERO, Packet { from: Endpoint(at), to: from, cargo });
    Ok(())
}

fn welcome(
    world: &mut World,
    from: Endpoint,
    at: usize,
    store: StoreId,
    (instance, heard): (InstanceId, Option<Position>),
    life: u64,
    attempt: u64,
) -> Result<(), Wrong> {
    let right = world.nodes[from.0].store == store;
    let asked = |running: &mut crate::node::Running| running.session(from.0).is_connecting(attempt);
    if !right || !world.nodes[at].running_mut().is_some_and(asked) {
        return Ok(());
    }
    if !knows(world, at, store, instance)? || !is_sound(world, at, store, heard)? {
        return lose_connection(world, at, from.0);
    }
    if let Some(running) = world.nodes[at].running_mut() {
        running.session(from.0).open(life);
        world.met.insert((at.min(from.0), at.max(from.0)));
    }
    sending::push_session(world, at, from.0, Duration::ZERO);
    Ok(())
}

fn take_messages(
    world: &mut World,
    from: Endpoint,
    at: usize,
    ends: Ends,
    signals: Vec<Signal>,
    mut messages: Vec<Arc<RegionMessage>>,
) -> Result<(), Wrong> {
    messages.retain(|message| world.unheard != Some((message.region, message.to.store_id)));
    if let Some(passes) = &world.sieve {
        messages.retain_mut(|message| passes(Arc::make_mut(message)));
    }
    let sender = world.nodes[from.0].store;
    let running = world.nodes[at].running().filter(|running| running.life.number == ends.1);
    // The streams of a banned store end (U3).
    let running = running.filter(|running| !running.has_banned(sender));
    let accepted = running.and_then(|running| running.accepted.get(&from.0)).filter(|(life, _)| *life == ends.0);
    let Some((_, instance)) = accepted.copied() else {
        world.send(Duration::ZERO, Packet { from: Endpoint(at), to: from, cargo: Cargo::Reset { ends } });
        return Ok(());
    };
    world.run(at, true, |running, _| {
        let handle = running.stepper.handle();
        let life = &running.life;
        signals.into_iter().for_each(|signal| handle.receive_signal(signal));
        for message in messages {
            let (name, numbers) = note_of(&message);
            let kind = Kind { name, numbers: "got:region from-to-reject term log-term index commit entries" };
            life.note(kind, &numbers);
            life.observe(|| Event::Received { message: Arc::clone(&message), instance });
            handle.receive(Arc::unwrap_or_clone(message));
        }
    })
}

fn called(world: &mut World, at: usize, id: CallId, call: Call) -> Result<(), Wrong> {
    let Call::Region { header, request, replica_read, .. } = call else {
        return world.run(at, true, |running, _| {
            if let Some(coordinator) = running.coordinator() {
                coordinator_node::call(&coordinator, &running.life, id, call);
            }
        });
    };
    serving::serve_call(world, at, id, serve::Call { replica_read, ..serve::Call::new(header, request) })
}
