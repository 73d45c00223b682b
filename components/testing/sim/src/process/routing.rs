//! How agents and clients reach the coordinator. This stands for the client in a server, and for the forwarding of C9.

use std::time::Duration;

use coordinator::discovery::Hosted;

use super::hosted_tasks;
use crate::node::Endpoint;
use crate::node::cell::Outgoing;
use crate::node::due::Due;
use crate::world::wire::{Cargo, Packet};
use crate::world::{World, Wrong};

/// Passes a message for the coordinator on, if its store knows another leader. Returns each other packet.
pub(super) fn forward(world: &mut World, packet: Packet) -> Option<Packet> {
    let node = &world.nodes[packet.to.0];
    let leader = node.hosted().filter(|_| packet.cargo.is_for_coordinator()).and_then(Hosted::leader);
    let Some(leader) = leader.filter(|leader| leader.store != node.store) else { return Some(packet) };
    let Some(to) = world.listener(&leader.address) else { return Some(packet) };
    let cargo = Cargo::Forwarded { origin: packet.from, cargo: Box::new(packet.cargo) };
    world.send(Duration::ZERO, Packet { from: packet.to, to: Endpoint(to), cargo });
    None
}

/// Whether a new store finds a coordinator: at its seeds, or through a member that has met it.
pub(super) fn finds_coordinator(world: &World, at: usize) -> bool {
    let knows_leader = |at: usize| world.nodes[at].hosted().and_then(Hosted::leader).is_some();
    let mut seeds = world.hosting.seeds.iter().filter_map(|address| world.listener(address));
    knows_leader(at) || seeds.any(|seed| seed == world.home() || knows_leader(seed))
}

/// From now on a store opens a stream of heartbeats to each new leader.
pub(super) fn follow_leaders(world: &mut World, at: usize) -> Result<(), Wrong> {
    let Some(life) = world.nodes[at].life().cloned() else { return Ok(()) };
    hosted_tasks::with_hosted(world, at, |hosted, tasks| {
        let hosted = hosted.clone();
        tasks.spawn(async move {
            let mut known = None;
            loop {
                known = Some(hosted.next_leader(known).await);
                life.give(Outgoing::Due(Due::OpenReports));
            }
        });
    })
}

/// Whether a store has left the coordinator at this endpoint for another one (C12).
pub(super) fn has_left_coordinator(world: &World, at: usize, coordinator: Endpoint) -> bool {
    let leader = world.nodes[at].hosted().and_then(Hosted::leader);
    leader.is_some_and(|leader| leader.store != world.nodes[coordinator.0].store)
}
