//! Scenes in which snapshots have a low rate for a whole repair (B14).

use std::time::Duration;

use super::lost::store;
use super::stage::{Played, StagedCluster, require};
use crate::simulation::Simulation;

const STEP_TIMEOUT: Duration = Duration::from_secs(4);

/// A store is lost, and each of its regions needs several times the timeout of its step to reach the new store. Another
/// coordinator takes over meanwhile.
pub(super) fn a_repair_outlasts_its_timeouts(stage: &mut StagedCluster<'_>) -> Played {
    let shape = &mut stage.simulation.world.shape;
    let snapshots = &mut shape.store.snapshots;
    (snapshots.build.inline_bytes, snapshots.send.chunk_bytes, snapshots.bytes_per_second) = (0, 1, 2);
    shape.placement.slow_step_timeout = STEP_TIMEOUT;
    shape.placement.max_store_down_time = Duration::from_secs(5);
    stage.open_hosted()?;
    stage.put("first")?;
    stage.put("second")?;
    stage.turn_off(2);
    stage.join()?;
    let regions_on = |simulation: &Simulation, node: usize| {
        let led = simulation.world.led();
        let regions = led.iter().map(|(_, view)| &view.descriptor).filter(|region| !region.is_system());
        regions.filter(|region| region.peer_on(store(node)).is_some()).count()
    };
    stage.until("the copies begin", |simulation| regions_on(simulation, 3) == 2)?;
    stage.pass(2 * STEP_TIMEOUT)?;
    stage.host_at(1)?;
    stage.pass(2 * STEP_TIMEOUT)?;
    let left = regions_on(stage.simulation, 2);
    require(left == 2, "both copies must still be under way", left)?;
    stage.simulation.until(Duration::from_secs(600), "the repair ends", |simulation| {
        regions_on(simulation, 2) == 0 && regions_on(simulation, 3) == 2
    })
}
