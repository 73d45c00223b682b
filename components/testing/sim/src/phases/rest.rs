//! The cluster comes to rest: every member has applied the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use region::{Inspector, RegionStatus};
use types::RegionId;

use super::settle::{self, SETTLE_BOUND};
use crate::simulation::Simulation;
use crate::world::{World, Wrong};

/// How long the cluster may take to come to rest.
pub(super) const REST_BOUND: Duration = Duration::from_secs(300);

/// How long the cluster is left alone at the end.
const REST: Duration = Duration::from_secs(3);

/// How often it is looked whether something has come about.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(200);

/// Comes to rest until the coordinator has begun nothing meanwhile.
pub(crate) fn come_to_rest_settled(simulation: &mut Simulation) -> Result<(), Wrong> {
    let deadline = simulation.world.now + SETTLE_BOUND;
    come_to_rest(simulation)?;
    while let Some(open) = settle::what_is_open(simulation)? {
        if simulation.world.now > deadline {
            return Err(format!("settling: the cluster does not stay settled: {open}"));
        }
        settle::settle(simulation)?;
        come_to_rest(simulation)?;
    }
    Ok(())
}

/// Every member of every region has applied the same, and stays so.
pub(crate) fn come_to_rest(simulation: &mut Simulation) -> Result<(), Wrong> {
    wait_for_rest(simulation)?;
    // Logs that were kept for a member are compacted now.
    simulation.pass(REST)?;
    wait_for_rest(simulation)
}

fn wait_for_rest(simulation: &mut Simulation) -> Result<(), Wrong> {
    let deadline = simulation.world.now + REST_BOUND;
    while !is_at_rest(&mut simulation.world, true)? {
        if simulation.world.now > deadline {
            let bound = REST_BOUND.as_secs();
            return Err(format!("not within {bound} simulated seconds: every member has applied everything"));
        }
        simulation.pass(LOOK_INTERVAL)?;
    }
    Ok(())
}

/// The coordinator's own region counts only `with_coordinator`.
pub(super) fn is_at_rest(world: &mut World, with_coordinator: bool) -> Result<bool, Wrong> {
    let mut ends: BTreeMap<(bool, RegionId), Vec<RegionStatus>> = BTreeMap::new();
    for at in 0..world.nodes.len() {
        let node = &world.nodes[at];
        if !node.is_expected() {
            continue;
        }
        if node.is_paused(world.now) || node.running().is_none() {
            return Ok(false);
        }
        let found = Arc::new(Mutex::new(Vec::new()));
        world.run(at, true, |running, _| {
            let handle = running.stepper.handle();
            for view in handle.all_regions() {
                let found = Arc::clone(&found);
                handle.inspect(view.descriptor.id, Inspector::new(move |status| found.lock().push(status)));
            }
            running.stepper.run_until_idle();
        })?;
        for status in found.lock().drain(..) {
            // A region that is too busy to be looked at, or is being rebuilt, tells nothing.
            let Some(status) = status else { return Ok(false) };
            let is_coordinator = at == world.home() || status.descriptor.is_system();
            ends.entry((is_coordinator, status.descriptor.id)).or_default().push(status);
        }
    }
    ends.retain(|(is_coordinator, _), _| with_coordinator || !is_coordinator);
    Ok(ends.values().all(|members| {
        let last = members[0].last_index;
        members
            .iter()
            .all(|member| member.last_index == last && member.committed == last && member.apply_state.applied == last)
    }))
}
