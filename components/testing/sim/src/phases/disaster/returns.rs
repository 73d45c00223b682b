//! After the recovery the failed stores return together. They reach each other, all other stores, and clients (U11).

use std::collections::BTreeSet;
use std::time::Duration;

use types::StoreId;

use crate::observation::{Event, RecoveryEvent};
use crate::phases::LIVENESS_BOUND;
use crate::profiles::disaster::{self, FIRST_GOSSIP, INTERVAL};
use crate::simulation::Simulation;
use crate::world::{World, Wrong};

/// How long a failed store may run. Its gossip and its heartbeats may be 10 s apart.
const STOP_BOUND: Duration = Duration::from_secs(30);

/// Each of the stores must stop by itself, and leave no trace in a membership list.
pub(super) fn return_together(simulation: &mut Simulation) -> Result<(), Wrong> {
    simulation.until(LIVENESS_BOUND, "the stores of the recovered cluster run", |simulation| {
        let runs = |at: usize| {
            simulation.world.nodes[at].running().is_some()
                && !simulation.world.nodes[at].is_paused(simulation.world.now)
        };
        disaster::survivors(&simulation.world).into_iter().all(runs)
    })?;
    let unnamed: Vec<usize> = simulation.disaster.unnamed.iter().map(|store| store.0 as usize - 1).collect();
    // A loss that leaves all keys served needs no recovery, and bans no store.
    let running =
        disaster::survivors(&simulation.world).into_iter().filter_map(|at| simulation.world.nodes[at].running());
    let banned: BTreeSet<StoreId> = running.flat_map(|running| running.stepper.handle().banned()).collect();
    if !banned.is_superset(&simulation.disaster.failed) {
        return Ok(());
    }
    let mut lost = [simulation.disaster.failed_nodes(), unnamed].concat();
    lost.retain(|at| disaster::may_return(&simulation.world, *at));

    // New machines may have got the addresses in an old `--join`.
    let mut seeds = disaster::survivors(&simulation.world);
    let first = simulation.disaster.dice.place(seeds.len());
    seeds.drain(..first);
    let seeds = seeds.into_iter().map(|at| simulation.world.nodes[at].address.clone()).collect();
    let seeds = std::mem::replace(&mut simulation.world.hosting.seeds, seeds);

    simulation.disaster.returned_at = Some(simulation.world.now);
    for &at in &lost {
        simulation.world.recorder.tell(at as u64 + 1, "returns", String::new());
        simulation.world.recorder.observe(simulation.world.nodes[at].store, Event::Recovery(RecoveryEvent::Returned));
        simulation.world.nodes[at].is_away = false;
        simulation.world.plan_start(Duration::ZERO, at);
    }
    await_stops(simulation, &lost)?;
    for &at in &lost {
        simulation.world.nodes[at].is_away = true;
        simulation.world.kill(at, true);
    }
    simulation.world.hosting.seeds = seeds;
    simulation.disaster.returned_at = None;
    Ok(())
}

fn await_stops(simulation: &mut Simulation, lost: &[usize]) -> Result<(), Wrong> {
    let earliest = simulation.world.now + FIRST_GOSSIP;
    let deadline = simulation.world.now + STOP_BOUND;
    loop {
        simulation.pass(INTERVAL)?;
        check_membership_lists(&simulation.world)?;
        match lost.iter().find(|at| simulation.world.nodes[**at].running().is_some()) {
            Some(at) if simulation.world.now > deadline => {
                return Err(format!(
                    "owners: the lost store {} has returned, and still runs",
                    simulation.world.nodes[*at].store
                ));
            }
            None if simulation.world.now > earliest => return Ok(()),
            _ => {}
        }
    }
}

/// No membership list of a member has another member as removed. Clients would find no coordinator while that member
/// leads.
fn check_membership_lists(world: &World) -> Result<(), Wrong> {
    let members = world.homes();
    for at in disaster::survivors(world) {
        let Some(membership) = world.nodes[at].hosted().and_then(|hosted| hosted.membership_list()) else { continue };
        let is_removed = |store: &&StoreId| membership.stores.get(store).is_some_and(|entry| entry.is_removed);
        // A store that joins may have an old membership list until it gossips with a member.
        let is_current = Some(membership.system.id) == world.hosting.region;
        if let Some(member) = members.iter().find(is_removed).filter(|_| is_current) {
            return Err(format!(
                "owners: the membership list of store {} lacks the member {member}",
                world.nodes[at].store
            ));
        }
    }
    Ok(())
}
