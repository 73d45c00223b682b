//! The checker `reports`: in a cluster at peace, the coordinator soon knows each region as it is. Checkers and
//! schedulers decide by these reports alone.

use std::time::Duration;

use engine::Family;
use placement::RegionInfo;
use store::RegionView;

use crate::simulation::Simulation;
use crate::world::{World, Wrong};

/// How long the reports may take. Many regular heartbeats of each region, because the coordinator may still move
/// regions.
const BOUND: Duration = Duration::from_secs(120);

/// The time between two comparisons.
const INTERVAL: Duration = Duration::from_millis(500);

/// Runs on a settled cluster without clients. A static cluster has no reports.
pub(super) fn check_reports(simulation: &mut Simulation) -> Result<(), Wrong> {
    if simulation.world.static_cluster.as_ref().is_some_and(|cluster| !cluster.is_hosted()) {
        return Ok(());
    }
    let deadline = simulation.world.now + BOUND;
    while let Some(wrong) = wrong_report(&simulation.world) {
        if simulation.world.now > deadline {
            return Err(format!("reports: after {} simulated seconds of peace {wrong}", BOUND.as_secs()));
        }
        simulation.pass(INTERVAL)?;
    }
    Ok(())
}

/// The coordinator's table of regions; empty while the coordinator does not serve.
fn reported_regions(world: &World) -> Vec<RegionInfo> {
    world.ask_coordinator(|view| view.regions().cloned().collect()).unwrap_or_default()
}

fn wrong_report(world: &World) -> Option<String> {
    let reported = reported_regions(world);
    world.led().iter().find_map(|(_, view)| {
        let region = view.descriptor.id;
        let known = reported.iter().find(|known| known.descriptor().id == region);
        let difference = known.map_or(Some("no report".to_owned()), |known| difference(world, view, known))?;
        Some(format!("the coordinator has {difference} for region {region}"))
    })
}

fn difference(world: &World, leader: &RegionView, known: &RegionInfo) -> Option<String> {
    let account = world.stores_watch.ledger().store(leader.peer.store_id)?;
    let pairs = account.state.pairs(&leader.descriptor.range).filter(|((family, _), _)| *family != Family::Expiry);
    // An empty region reports one key, because zero means "unknown".
    let keys = pairs.count().max(1) as u64;
    if known.report.descriptor != leader.descriptor {
        Some(format!("{:?} in place of {:?}", known.descriptor(), leader.descriptor))
    } else if known.leader() != Some(leader.peer) {
        Some(format!("the leader {:?} in place of {:?}", known.leader(), leader.peer))
    } else if !known.report.down_peers.is_empty() || !known.report.pending_peers.is_empty() {
        Some(format!(
            "the down peers {:?} and the pending peers {:?}",
            known.report.down_peers, known.report.pending_peers
        ))
    } else {
        (known.report.approximate_keys != keys)
            .then(|| format!("{} keys in place of {keys}", known.report.approximate_keys))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::chance::Dice;
    use crate::clients::draw_workload;
    use crate::clients::workload::Workload;
    use crate::faults::Faults;
    use crate::node::guests::NoGuests;
    use crate::phases::founding;
    use crate::setup::profile::Profile;
    use crate::setup::shape::Shape;

    #[test]
    fn the_load_of_clients_reaches_the_coordinator_and_ends_with_them() {
        let _guard = runtime::clock::simulate();
        let shape = Shape::draw(3, 2, &mut Dice::fork(1, "shape", 0));
        let workload = Workload::new(draw_workload(&shape, &mut Dice::fork(1, "clients", 0)), 1);
        let faults = Faults::new(Profile::Calm, Dice::fork(1, "faults", 0));
        let mut simulation = Simulation::new(1, shape, faults, Some(workload), Box::new(NoGuests), false);
        let busy = |simulation: &mut Simulation| {
            let loads = reported_regions(&simulation.world).into_iter().filter_map(|known| known.report.load);
            loads.filter(|load| load.requests_per_second > 0 && load.bytes_per_second > 0).count()
        };
        founding::found(&mut simulation).unwrap();
        simulation.clients.ask(&mut simulation.world, |workload, now, outputs| workload.start(now, outputs));
        simulation.until(BOUND, "both regions have a load", |simulation| busy(simulation) == 2).unwrap();
        simulation.clients.ask(&mut simulation.world, |workload, _, _| workload.stop());
        simulation.until(BOUND, "no region has a load", |simulation| busy(simulation) == 0).unwrap();
        check_reports(&mut simulation).unwrap();
    }
}
