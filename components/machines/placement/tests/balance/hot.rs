//! Which regions are hot, and how hot (C10, B4).

use std::time::Duration;

use placement::{PlacementConfig, Rates, Sample, Scheduler, StoreMerges};

use super::{MINUTE, World};

fn load(world: &World) -> Option<u64> {
    world.bench.placement.table().rates(1.into()).map(Rates::at_leader)
}

fn one_region(reads: u32) -> World {
    let mut world = World::new(PlacementConfig::default(), 3, 1);
    world.set_rates(1, reads, 0);
    world.run(1);
    world
}

#[test]
fn large_requests_count_more_and_writes_count_at_followers() {
    let rates = Rates::over(10, 1000, 100 << 12, 200, 4095);
    assert_eq!((rates, rates.at_leader(), rates.at_follower()), (Rates { reads: 110, writes: 20 }, 170, 40));
    assert_eq!(Rates::over(0, u64::MAX, u64::MAX, 0, 0).reads, u32::MAX);
}

#[test]
fn a_region_is_hot_from_100_and_cold_after_five_minutes_below_50() {
    assert_eq!(load(&one_region(99)), None);
    let mut world = one_region(100);
    world.set_rates(1, 60, 0);
    world.run(10 * MINUTE);
    assert_eq!(load(&world), Some(60));
    world.set_rates(1, 0, 0);
    world.run(4 * MINUTE);
    assert_eq!(load(&world), Some(0));
    world.run(MINUTE + 10);
    assert_eq!((load(&world), world.bench.placement.table().hot().len()), (None, 0));
}

#[test]
fn rates_are_smoothed() {
    let mut world = one_region(900);
    world.set_rates(1, 0, 0);
    world.run(10);
    assert_eq!(load(&world), Some(600));
}

#[test]
fn a_new_leader_keeps_the_load_and_a_split_clears_it() {
    let mut world = one_region(900);
    let region = world.bench.region_mut(1);
    (region.leader, region.term.0) = (region.peer_on(1.into()).unwrap(), 2);
    region.sample = Some(Sample { rates: Rates::default(), seconds: 9 });
    world.report(1.into());
    let loads = |world: &World| [1, 2, 3].map(|store| world.bench.placement.cluster().counts(store.into()).load);
    assert_eq!(loads(&world), [900, 0, 0]);

    world.set_rates(1, 900, 0);
    let descriptor = world.bench.descriptor_mut(1);
    (descriptor.range.start, descriptor.epoch.version) = (vec![1, 1].into(), 2);
    world.report(1.into());
    assert_eq!((load(&world), loads(&world)), (None, [0; 3]));
}

#[test]
fn hot_regions_do_not_merge() {
    let config = PlacementConfig { split_merge_interval: Duration::from_secs(1), ..Default::default() };
    let mut world = World::new(config, 3, 2);
    world.pause(&Scheduler::ALL);
    world.bench.placement.set_merges(world.bench.now, StoreMerges { are_understood: true, ..Default::default() });
    world.bench.regions.values_mut().for_each(|region| region.approximate_bytes = 1 << 20);
    (1..=2).for_each(|id| world.set_rates(id, 100, 0));
    assert_eq!(world.operators_in(10 * MINUTE), 0);
    world.set_rates(1, 0, 0);
    world.run(MINUTE);
    assert_eq!(world.bench.regions.keys().map(|id| id.0).collect::<Vec<_>>(), [2], "the hot region stays in place");
}
