//! The copies of raw keys must reach the data, when the clients rest.

use std::time::Duration;

use crate::observation::{CopyEvent, Event};
use crate::setup::feature::Feature;
use crate::simulation::Simulation;
use crate::world::Wrong;

/// Long enough for a poll that gets no answer, a new watch, and its rescan.
const BOUND: Duration = Duration::from_secs(8);

pub(super) fn compare_copies(simulation: &mut Simulation) -> Result<(), Wrong> {
    let world = &simulation.world;
    if world.shape.feature != Some(Feature::Notices) || world.static_cluster.is_none() || world.shape.has_disaster {
        return Ok(());
    }
    simulation.pass(BOUND)?;
    let world = &simulation.world;
    for node in world.nodes.iter().filter(|node| node.is_expected() && node.running().is_some()) {
        world.recorder.observe(node.store, Event::Copy(CopyEvent::Settled));
    }
    simulation.pass(Duration::from_millis(1))
}
