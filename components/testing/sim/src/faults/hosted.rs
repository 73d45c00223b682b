//! Faults that only a cluster with a hosted coordinator has.

use std::time::Duration;

use metadata::{Reply, Request};
use placement::AdminRequest;
use types::Responder;

use super::losses;
use super::orders::Choice;
use crate::faults;
use crate::node::Loss;
use crate::world::{World, Wrong};

pub(super) const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// A fault. Nodes are given by their index.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HostingFault {
    /// The leader of the system region hands over to a member.
    Transfer { choice: u64 },
    /// A person moves a voter of the system region to another store.
    MoveVoter { choice: u64 },
    /// The stores whose bits are set start again at other addresses: new ones, or those of each other. Stores of
    /// another cluster may get the old ones.
    NewAddresses { nodes: u64, swaps: bool, to_strangers: bool },
    /// The time of day of one store is a year off.
    WrongClock { is_ahead: bool, lasts: Duration },
    /// The tasks of a process get no turn, while its store goes on.
    RestTasks { node: usize, lasts: Duration },
}

pub(crate) fn carry_out_hosting(world: &mut World, fault: HostingFault) -> Result<(), Wrong> {
    let Some(system) = world.system_region().cloned() else { return Ok(()) };
    match fault {
        HostingFault::Transfer { choice } => {
            let to = Choice(choice).pick(&system.peers).expect("a region has members");
            return transfer_coordinator(world, to.store_id.0 as usize - 1);
        }
        HostingFault::MoveVoter { choice } => {
            let mut choice = Choice(choice);
            let Some((from, to)) = choice.pick(&system.peers).zip(choice.pick(&world.homes())) else {
                return Ok(());
            };
            let admin_request = Box::new(AdminRequest::MovePeer { from: from.store_id, to });
            let request = Request::Admin { region: system.id, admin_request, reply: Reply::new(drop) };
            return world.tell_operator(|coordinator| coordinator.request(request));
        }
        HostingFault::NewAddresses { nodes, swaps, to_strangers } => move_stores(world, nodes, swaps, to_strangers),
        // A lone voter has no other clock to compare its own with.
        HostingFault::WrongClock { .. } if system.peers.iter().filter(|peer| peer.role.voted_before()).count() < 2 => {}
        HostingFault::WrongClock { is_ahead, lasts } => {
            let at = world.hosting.wrong_clock;
            set_clock_off(world, at, is_ahead);
            faults::plan_end(world, lasts, move |world| world.nodes[at].time.repair(world.now));
        }
        HostingFault::RestTasks { node, lasts } => rest_tasks(world, node, lasts),
    }
    Ok(())
}

/// Asks the leader of the system region to hand over to a node.
pub(crate) fn transfer_coordinator(world: &mut World, to: usize) -> Result<(), Wrong> {
    let at = world.coordinator_node();
    let to = world.nodes[to].store;
    let region = world.system_region().map(|region| region.id);
    let Some(region) = region.filter(|_| at != world.home() && !world.nodes[at].is_paused(world.now)) else {
        return Ok(());
    };
    world.run(at, true, |running, _| running.stepper.handle().transfer_leader(region, to, Responder::new(|_| {})))
}

/// Sets a node's time of day a year ahead or back.
pub(crate) fn set_clock_off(world: &mut World, at: usize, is_ahead: bool) {
    world.nodes[at].time.set_wall_offset(if is_ahead { YEAR_MS } else { -YEAR_MS });
}

/// The tasks of a node's process get no turn for a while.
pub(crate) fn rest_tasks(world: &mut World, at: usize, lasts: Duration) {
    let node = &mut world.nodes[at];
    node.show(world.now);
    node.tasks.iter_mut().for_each(|tasks| tasks.rest(lasts));
}

fn move_stores(world: &mut World, nodes: u64, swaps: bool, to_strangers: bool) {
    // A decision names the addresses of its voters, and a new store's address is its own only when the store has
    // joined.
    let has_membership_list = |at: &usize| {
        let node = &world.nodes[*at];
        node.loss.is_none()
            && node.running().is_some()
            && node.hosted().and_then(|hosted| hosted.membership_list()).is_some()
    };
    let moved: Vec<usize> = (0..world.home()).filter(|at| nodes >> at & 1 == 1).filter(has_membership_list).collect();
    let old: Vec<String> = moved.iter().map(|at| world.nodes[*at].address.clone()).collect();
    let mut new = old.clone();
    if swaps && moved.len() > 1 {
        new.rotate_left(1);
    } else {
        new.fill_with(|| format!("host-{:08x}:20160", world.hosting.dice.number() as u32));
        world.hosting.strangers.extend(old.iter().filter(|_| to_strangers).cloned());
    }
    for seed in &mut world.hosting.seeds {
        if let Some(place) = old.iter().position(|address| address == seed) {
            seed.clone_from(&new[place]);
        }
    }
    for (at, address) in moved.into_iter().zip(new) {
        world.kill(at, true);
        world.nodes[at].address = address;
    }
}

/// A store that is down starts without its disk. It gets a new id (C8), so a spare machine stands for it.
pub(crate) fn replace_disk(world: &mut World, at: usize) {
    world.nodes[at].loss = Some(Loss::Scrapped);
    buy_at(world, world.nodes[at].address.clone());
}

/// Turns a spare store on at an address.
pub(crate) fn buy_at(world: &mut World, address: String) {
    let spare = world.spares().next();
    if let Some(spare) = spare {
        world.nodes[spare].address = address;
        losses::buy(world, Duration::ZERO);
    }
}
