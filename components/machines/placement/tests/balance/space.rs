//! Free space (B5).

use placement::{PlacementConfig, Scheduler};

use super::{MINUTE, World};
use crate::common::GIB;

/// Four stores of 20 GiB with 30 regions of 256 MiB on the first three, and so many percent of each disk in use.
fn world(low_space_percent: u64, used: [u64; 4]) -> World {
    let mut world = World::new(PlacementConfig { low_space_percent, ..Default::default() }, 4, 30);
    world.bench.regions.values_mut().for_each(|region| region.approximate_bytes = GIB / 4);
    for (store, used) in (1..).zip(used) {
        let load = world.store_mut(store);
        (load.capacity_bytes, load.available_bytes) = (20 * GIB, 20 * GIB * (100 - used) / 100);
    }
    world.bench.hear_stores();
    world
}

#[test]
fn a_store_that_is_low_on_space_gets_no_replica() {
    let mut world = world(80, [50, 50, 50, 81]);
    assert_eq!(world.operators_in(5 * MINUTE), 0);
    assert!(world.why(Scheduler::Fill).contains("low on space"), "{}", world.why(Scheduler::Fill));
}

#[test]
fn copies_under_way_count_as_used() {
    let mut world = world(80, [50, 50, 50, 78]);
    world.stuck.extend(world.bench.regions.keys());
    assert_eq!(world.operators_in(MINUTE), 2, "each region is 1.25 % of a disk");
}

#[test]
fn a_nearly_full_store_sheds_what_is_too_much_and_waits_for_its_compactions() {
    let mut world = world(80, [93, 50, 50, 10]);
    world.pause(&Scheduler::ALL);
    world.run(9 * MINUTE);
    assert_eq!(world.replicas(), [27, 30, 30, 3]);
    assert!(!world.bench.placement.is_shedding(world.bench.now, 1.into()));
    world.run(3 * MINUTE);
    assert_eq!(world.replicas_on(1), 24, "the disk has not become emptier");
}

#[test]
fn a_store_that_stays_full_sheds_again_after_a_minute() {
    let mut world = world(80, [100, 50, 50, 10]);
    world.pause(&Scheduler::ALL);
    world.run(5 * MINUTE);
    assert!(world.replicas_on(1) < 20, "eight replicas are a tenth of the disk: {:?}", world.replicas());
}

#[test]
fn replicas_are_shed_only_to_stores_well_below_the_ratio() {
    let mut world = world(80, [93, 50, 50, 71]);
    world.pause(&Scheduler::ALL);
    assert_eq!(world.operators_in(5 * MINUTE), 0);
    assert!(world.bench.placement.is_shedding(world.bench.now, 1.into()));
    assert!(world.bench.placement.unplaced().is_empty(), "no region lacks a replica");
}

#[test]
fn a_store_that_takes_replicas_sheds_none() {
    let mut world = world(95, [92, 50, 50, 10]);
    world.pause(&Scheduler::ALL);
    assert_eq!(world.operators_in(5 * MINUTE), 0);
}

#[test]
fn a_full_store_gets_no_leader() {
    let mut world = World::empty(PlacementConfig::default(), 3);
    (1..=6).for_each(|id| world.add_region(id, &[1, 2, 3]));
    world.store_mut(3).available_bytes = 0;
    world.run(5 * MINUTE);
    assert_eq!(world.leaders(), [3, 3, 0]);
}

#[test]
fn a_young_store_is_not_filled_until_it_sheds() {
    let mut world = World::new(PlacementConfig::default(), 4, 200);
    world.store_mut(4).available_bytes = 80 * GIB;
    world.run(10 * MINUTE);
    assert_eq!((world.replicas_on(4), world.operators_in(15 * MINUTE)), (50, 0));
}
