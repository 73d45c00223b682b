//! The checker `rest`: in a steady cluster the rules hold, no allowed move passes a wide band, and two hours bring no
//! operator (B1 to B3).

use std::time::Duration;

use placement::PlacementConfig;

use super::Balance;
use super::forecast::Forecast;
use crate::faults::directives::Directives;
use crate::world::{World, Wrong};

/// For so long operators may still come. Regions rest and cool down for minutes, a slow store is distrusted for up to
/// an hour, and merges begin after an hour.
const CATCH_UP: Duration = Duration::from_secs(90 * 60);

/// For so long no operator may come afterwards.
const REST: Duration = Duration::from_secs(2 * 60 * 60);

/// The time between two reports of a region.
const REPORT_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The time between two searches: after one without an operator, and after one with an operator.
const IDLE_TICK: Duration = Duration::from_secs(60);

const BUSY_TICK: Duration = Duration::from_secs(2);

/// A reported size differs from the model's by so many percent at most.
const JITTER_PERCENT: u64 = 25;

impl Balance {
    /// Runs on a settled cluster, and changes nothing in it. A static cluster has no placement.
    pub(crate) fn check_rest(&self, world: &World, directives: &Directives) -> Result<(), Wrong> {
        if world.static_cluster.as_ref().is_some_and(|cluster| !cluster.is_hosted()) {
            return Ok(());
        }
        let copy = world.ask_coordinator(|view| (view.placement().clone(), view.now()));
        let (mut placement, now) = copy.ok_or("rest: the coordinator of a settled cluster does not serve")?;
        let cluster = self.steady(world, directives)?;
        let mut config = placement.config().clone();
        // The settings of the heal phase may still be on their way to the coordinator's disk.
        config.halt_scheduling = false;
        config.replica_schedule_limit = PlacementConfig::default().replica_schedule_limit;
        // Tiny regions would all merge, and leave nothing to balance. The model's small regions are hot, and must stay.
        if cluster.model.is_none() {
            config.merge_schedule_limit = 0;
        }
        placement.set_config(config);
        let mut forecast = Forecast::new(placement, cluster, now, self.swings.lock().clone());
        catch_up(&mut forecast)?;
        stay_at_rest(&mut forecast)
    }
}

/// Carries out the operators that are still due. Then the cluster must be as it should be.
fn catch_up(forecast: &mut Forecast) -> Result<(), Wrong> {
    let end = forecast.now + CATCH_UP;
    let mut report_at = forecast.now;
    let mut pause = IDLE_TICK;
    while forecast.now < end {
        forecast.pass(pause);
        if forecast.now >= report_at {
            report_at = forecast.now + REPORT_INTERVAL;
            forecast.report_all()?;
        }
        forecast.search()?;
        pause = if forecast.placement.operators().len() == 0 { IDLE_TICK } else { BUSY_TICK };
        forecast.finish_operators()?;
    }
    let cluster = &forecast.cluster;
    let config = forecast.placement.config();
    let minutes = CATCH_UP.as_secs() / 60;
    let open_move = || cluster.open_move(config).map(|step| format!("{step} is allowed, and passes the wide band"));
    let wrong = cluster.breach(config).or_else(open_move);
    wrong.map_or(Ok(()), |wrong| Err(format!("rest: after {minutes} steady minutes {wrong}")))
}

/// Requires that no operator comes.
fn stay_at_rest(forecast: &mut Forecast) -> Result<(), Wrong> {
    let (start, mut report_at) = (forecast.now, forecast.now);
    while forecast.now < start + REST {
        forecast.pass(IDLE_TICK);
        if forecast.now >= report_at {
            report_at = forecast.now + REPORT_INTERVAL;
            jitter(forecast);
            forecast.report_all()?;
        }
        forecast.search()?;
        if let Some(operator) = forecast.placement.operators().next() {
            let region = operator.region();
            let name = operator.name();
            let minutes = forecast.now.since(start).as_secs() / 60;
            return Err(format!(
                "rest: after {minutes} minutes within the bands, region {region} gets the operator {name}"
            ));
        }
    }
    Ok(())
}

/// Changes the model's sizes a little, unless a move would then pass a wide band.
fn jitter(forecast: &mut Forecast) {
    let Some(model) = &mut forecast.cluster.model else { return };
    let mut regions = forecast.cluster.regions.clone();
    for region in regions.values_mut() {
        let percent = model.dice.within(100 - JITTER_PERCENT, 100 + JITTER_PERCENT);
        region.report.approximate_bytes = model.figures(&region.report.descriptor.range.start).bytes * percent / 100;
    }
    let before = std::mem::replace(&mut forecast.cluster.regions, regions);
    if !forecast.cluster.is_within_bands(forecast.placement.config()) {
        forecast.cluster.regions = before;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::Arc;

    use types::{KeyRange, Peer};

    use super::*;
    use crate::WayIn;
    use crate::calm;
    use crate::faults::directives::Directive;
    use crate::oversight::scheduling::open_operator;
    use crate::oversight::system::open_hosting;
    use crate::phases::settle::{SETTLE_BOUND, settle};
    use crate::simulation::Simulation;

    /// The coordinator's store is evicted, and leads only the system region.
    fn evicted() -> Simulation {
        let mut simulation = calm::settled(calm::shape(1), WayIn::Init);
        let node = simulation.world.coordinator_node();
        simulation.directives.order(Directive::Evict(simulation.world.nodes[node].store));
        let has_moved = |simulation: &mut Simulation| {
            let is_quiet =
                simulation.directives.open_directive(&simulation.world).or(open_operator(&simulation.world)).is_none();
            let region = simulation.world.led_regions().pop();
            let running = simulation.world.nodes[node].running().unwrap();
            is_quiet && region.is_some_and(|region| !running.leads(region.id))
        };
        simulation.until(SETTLE_BOUND, "the store leads no keys", has_moved).unwrap();
        assert_eq!(simulation.world.coordinator_node(), node);
        simulation
    }

    #[test]
    fn settling_waits_until_an_evicted_coordinator_has_handed_over() {
        let _guard = runtime::clock::simulate();
        let mut simulation = evicted();
        let node = simulation.world.coordinator_node();
        assert!(
            open_hosting(&simulation.world, &simulation.directives, &simulation.scheduling)
                .unwrap()
                .ends_with("is evicted, and leads the system region")
        );
        settle(&mut simulation).unwrap();
        assert_ne!(simulation.world.coordinator_node(), node);
    }

    /// The stores 1 to 4 have the most leaders, and no move. Three of them use up the budget of a tick. Only the stores
    /// 5 and 6 share regions with store 7, which has too few leaders.
    fn with_a_move_behind_fuller_stores(leader_schedule_limit: usize) -> Forecast {
        let mut shape = calm::shape(1);
        (shape.stores, shape.machines) = (7, 7);
        let simulation = calm::settled(shape, WayIn::Single);
        let (mut placement, now) =
            simulation.world.ask_coordinator(|view| (view.placement().clone(), view.now())).unwrap();
        placement.set_config(PlacementConfig { merge_schedule_limit: 0, leader_schedule_limit, ..Default::default() });
        let mut cluster = simulation.balance.steady(&simulation.world, &simulation.directives).unwrap();
        let (_, model) = cluster.regions.pop_first().unwrap();
        // The stores of some regions, the leader first.
        let fuller = [[1, 2, 3], [2, 3, 4], [3, 4, 1], [4, 1, 2]].repeat(64);
        let all = [fuller, [[5, 6, 7], [6, 5, 7]].repeat(63), [[7, 5, 6]].repeat(54)].concat();
        let border = |at: usize| if at.is_multiple_of(all.len()) { String::new() } else { format!("{at:03}") };
        for (at, stores) in all.iter().enumerate() {
            let id = 10_000 + 10 * at as u64;
            let mut region = model.clone();
            let descriptor = Arc::make_mut(&mut region.report.descriptor);
            descriptor.id = id.into();
            descriptor.range = KeyRange::new(border(at), border(at + 1));
            descriptor.epoch.version += 1;
            descriptor.peers = stores.map(|store: u64| Peer::voter((id + store).into(), store.into())).into();
            region.report.leader = descriptor.peers[0];
            cluster.regions.insert(id.into(), region);
        }
        Forecast::new(placement, cluster, now, Default::default())
    }

    #[test]
    fn a_move_may_need_several_ticks_but_must_come() {
        let _guard = runtime::clock::simulate();
        assert_eq!(catch_up(&mut with_a_move_behind_fuller_stores(4)), Ok(()));
        calm::assert_fails(catch_up(&mut with_a_move_behind_fuller_stores(0)), "to store 7 is allowed");
    }

    #[test]
    fn the_system_region_may_get_an_operator_only_before_the_rest() {
        let _guard = runtime::clock::simulate();
        let simulation = evicted();
        assert_eq!(simulation.balance.check_rest(&simulation.world, &simulation.directives), Ok(()));

        let (placement, now) = simulation.world.ask_coordinator(|view| (view.placement().clone(), view.now())).unwrap();
        let mut forecast = Forecast::new(
            placement,
            simulation.balance.steady(&simulation.world, &simulation.directives).unwrap(),
            now,
            Default::default(),
        );
        let system = simulation.world.system_region().unwrap().id;
        calm::assert_fails(stay_at_rest(&mut forecast), &format!("region {system} gets the operator"));
    }
}
