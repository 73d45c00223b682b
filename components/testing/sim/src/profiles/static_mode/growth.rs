//! The administrator of members with `replicas`. He restarts one member after the other with that setting. When the
//! cluster has its coordinator, he turns new machines on, and later removes members until the cluster has its first
//! size.
//!
//! A member whose disk is lost is removed too, and a spare machine joins in its place.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::channel::oneshot;
use types::StoreId;

use super::admin;
use crate::faults::losses;
use crate::node::Loss;
use crate::process::members;
use crate::world::growth::{Growth, GrowthStep};
use crate::world::{World, Wrong, static_cluster};

/// In one step of so many, a member is restarted with `replicas`, or a member joins or begins to leave.
const CHANGES_ONE_IN: u64 = 2;

/// In one step of so many, a machine that has not joined yet is restarted. Its seeds may have left.
const RESTARTS_ONE_IN: u64 = 50;

pub(crate) fn growth(world: &mut World) -> &mut Growth {
    world.cluster().growth.as_mut().expect("the members ask for replicas")
}

/// One step of the administrator.
pub(super) fn administer_growth(world: &mut World) -> Result<(), Wrong> {
    let now = world.now;
    let is_disturbed = !world.faults_are_over;
    let is_due = world.cluster().dice.one_in(CHANGES_ONE_IN);
    let members: Vec<StoreId> = world.cluster().members.iter().copied().collect();
    let staying: Vec<StoreId> = members.iter().copied().filter(|store| !growth(world).is_leaving(*store)).collect();
    let stage = growth(world).stage;
    match stage {
        GrowthStep::Static(until)
            if (now >= until || !is_disturbed) && static_cluster::are_members_sound(world, None) =>
        {
            growth(world).stage = GrowthStep::Asking;
        }
        GrowthStep::Asking
            if world.ask_coordinator(|_| ()).is_some() && static_cluster::are_members_sound(world, None) =>
        {
            let growth = growth(world);
            growth.stage = if growth.peak == 0 { GrowthStep::Done } else { GrowthStep::Growing };
        }
        GrowthStep::Asking if is_due => {
            if let Some(store) = members.into_iter().find(|store| !growth(world).asking.contains(store)) {
                growth(world).asking.insert(store);
                world.recorder.tell(store.0, "replicas", String::new());
                world.kill(store.0 as usize - 1, false);
            }
        }
        GrowthStep::Growing | GrowthStep::Shrinking if !is_disturbed => growth(world).stage = GrowthStep::Done,
        GrowthStep::Growing if is_due => {
            let has_joined = staying.len() < growth(world).peak && join_member(world).is_ok();
            if !has_joined && have_all_regions(world, &staying) {
                growth(world).stage = GrowthStep::Shrinking;
            }
        }
        GrowthStep::Shrinking if is_due && staying.len() > world.shape.stores => {
            let store = *world.cluster().dice.pick(&staying);
            // A member that still joins is asked again later.
            _ = dismiss_member(world, store);
        }
        GrowthStep::Shrinking if members.len() <= world.shape.stores => growth(world).stage = GrowthStep::Done,
        _ => {}
    }
    if !is_disturbed {
        growth(world).unregistered = None;
    }
    let unregistered = growth(world).unregistered;
    world.cluster().processes.mute(unregistered);
    if growth(world).is_hosted() { follow_members(world) } else { Ok(()) }
}

/// Whether each of these members has a region, as far as there are enough replicas.
fn have_all_regions(world: &World, members: &[StoreId]) -> bool {
    let regions = world.led_regions();
    let holders: BTreeSet<StoreId> =
        regions.iter().flat_map(|region| &region.peers).map(|peer| peer.store_id).collect();
    holders.len() >= members.len().min(regions.len() * world.shape.replicas) && !regions.is_empty()
}

/// Takes in the machines that were turned on, and removes the members that are lost or leave.
fn follow_members(world: &mut World) -> Result<(), Wrong> {
    if let Some(store) = growth(world).unregistered {
        let at = store.0 as usize - 1;
        losses::begin_loss(world, at, Loss::Wiped);
        if world.nodes[at].loss.is_some() {
            growth(world).unregistered = None;
        }
    }
    let sound = static_cluster::sound_members(world);
    world.cluster().members.extend(&sound);
    for store in world.cluster().members.clone() {
        if !sound.contains(&store) {
            growth(world).leaving.entry(store).or_default();
        } else if !world.cluster().begun.contains(&store) && world.cluster().dice.one_in(RESTARTS_ONE_IN) {
            world.kill(store.0 as usize - 1, false);
        }
    }
    let leaving: Vec<StoreId> = growth(world).leaving.keys().copied().collect();
    leaving.into_iter().try_for_each(|store| continue_removal(world, store))
}

/// Repeats the call at any member until it succeeds. Then the machine of the removed member is turned off.
fn continue_removal(world: &mut World, store: StoreId) -> Result<(), Wrong> {
    let outcome = growth(world).leaving.get_mut(&store).and_then(Option::as_mut);
    match outcome.map(oneshot::Receiver::try_recv) {
        Some(Ok(None)) => {}
        Some(Ok(Some(true))) => {
            world.recorder.tell(store.0, "removed", String::new());
            growth(world).leaving.remove(&store);
            admin::turn_off(world, store);
        }
        None | Some(Ok(Some(false)) | Err(_)) => {
            let outcome = members::at_any_member(world, None, |process| process.cluster.remove(store))?;
            growth(world).leaving.insert(store, Some(outcome));
        }
    }
    Ok(())
}

/// Turns a spare machine on, which joins the members.
pub(crate) fn join_member(world: &mut World) -> Result<StoreId, Wrong> {
    // Each disk that is being lost takes a spare machine in the end.
    let promised = world.nodes.iter().filter(|node| node.is_away || node.loss == Some(Loss::Wiped)).count();
    let spares: Vec<usize> = world.spares().collect();
    if spares.len() <= promised {
        return Err("no spare machine is left: give the scenario more spares".to_owned());
    }
    losses::buy(world, Duration::ZERO);
    let store = world.nodes[spares[0]].store;
    world.cluster().members.insert(store);
    Ok(store)
}

/// Begins to remove a member that has joined.
pub(crate) fn dismiss_member(world: &mut World, store: StoreId) -> Result<(), Wrong> {
    let staying = staying_members(world);
    let replicas = world.shape.replicas;
    let others = staying.iter().filter(|other| **other != store).count();
    if !staying.contains(&store) || !world.cluster().begun.contains(&store) {
        return Err(format!("store {store} is no member, has not joined yet, or leaves already"));
    } else if others < replicas {
        return Err(format!("without store {store}, {others} members would be too few for {replicas} replicas"));
    }
    world.recorder.tell(store.0, "remove", String::new());
    growth(world).leaving.insert(store, None);
    Ok(())
}

/// The members that do not leave.
pub(crate) fn staying_members(world: &World) -> Vec<StoreId> {
    let Some(cluster) = &world.static_cluster else { return Vec::new() };
    let stays = |store: &StoreId| cluster.growth.as_ref().is_none_or(|growth| !growth.is_leaving(*store));
    cluster.members.iter().copied().filter(stays).collect()
}
