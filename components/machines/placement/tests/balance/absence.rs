//! Stores that are away, or have only just returned (B10).

use std::collections::BTreeSet;
use std::time::Duration;

use placement::{PlacementConfig, Scheduler};
use types::StoreId;

use super::{MINUTE, World, spread};

impl World {
    fn misses(&mut self, witness: u64, silent: &[u64]) {
        let silent: Vec<StoreId> = silent.iter().copied().map(StoreId).collect();
        self.bench.placement.hear_neighbours(self.bench.now, witness.into(), &silent);
    }

    /// Store 1 leads no region, and the balancers have not begun.
    fn without_leaders_on_store_1() -> Self {
        let mut world = Self::empty(PlacementConfig::default(), 3);
        (1..=30).for_each(|id| world.add_region(id, &[2 + id % 2, 3 - id % 2, 1]));
        world.pause(&[Scheduler::Leaders]);
        world.run(11);
        world.pause(&[]);
        world
    }
}

#[test]
fn a_store_that_others_miss_gets_no_leaders_until_some_time_after_its_return() {
    let mut world = World::without_leaders_on_store_1();
    world.silent.insert(1);
    world.misses(2, &[1]);
    assert_eq!(world.operators_in(9), 0);
    assert!(world.why(Scheduler::Leaders).contains("not been heard of"), "{}", world.why(Scheduler::Leaders));

    world.silent.clear();
    assert_eq!(world.operators_in(34), 0);
    assert!(world.why(Scheduler::Leaders).contains("has just returned"), "{}", world.why(Scheduler::Leaders));
    world.run(20);
    assert!(spread(&world.leaders()) <= 1, "{:?}", world.leaders());
}

#[test]
fn a_new_coordinator_learns_of_a_restart_from_the_store() {
    let mut world = World::without_leaders_on_store_1();
    let mut load = *world.store_mut(1);
    load.since_restart = Some(Duration::from_secs(5));
    world.bench.hear_store(1.into(), load);
    assert_eq!(world.operators_in(29), 0);
    world.run(20);
    assert!(spread(&world.leaders()) <= 1, "{:?}", world.leaders());
}

#[test]
fn transfers_to_a_store_end_when_others_miss_it() {
    let mut world = World::without_leaders_on_store_1();
    world.stuck = world.bench.regions.keys().copied().collect();
    world.run(2);
    assert_eq!(world.bench.placement.operators().len(), 4);
    world.misses(2, &[1]);
    assert_eq!(world.bench.placement.operators().len(), 0);
}

#[test]
fn a_store_that_others_miss_gets_no_replica() {
    let mut world = World::new(PlacementConfig::default(), 4, 30);
    world.add_region(31, &[1, 2]);
    world.silent.extend([3, 4]);
    world.misses(1, &[3, 4]);
    assert_eq!(world.operators_in(9), 0);

    world.silent.clear();
    world.run(10);
    assert_eq!(world.stores_of(31).len(), 3, "a repair does not wait after the return");
}

#[test]
fn a_lasting_cut_between_two_stores_bars_neither_for_ever() {
    let mut world = World::without_leaders_on_store_1();
    for _ in 0..2 * MINUTE / 10 {
        world.misses(2, &[1]);
        world.run(10);
    }
    assert!(spread(&world.leaders()) <= 1, "{:?}", world.leaders());
}

#[test]
fn a_store_that_was_cut_off_accuses_no_other_store() {
    let mut world = World::without_leaders_on_store_1();
    world.misses(2, &[3]);
    world.misses(3, &[1, 2]);
    assert!(world.operators_in(5) > 0);
}

#[test]
fn an_eviction_prefers_other_stores_and_does_not_wait_for_a_returned_one() {
    let mut world = World::without_leaders_on_store_1();
    world.pause(&[Scheduler::Leaders]);
    world.store_mut(1).since_restart = Some(Duration::ZERO);
    world.run(10);
    world.bench.placement.set_evicted(BTreeSet::from([StoreId(2)]));
    world.run(10);
    assert_eq!(world.leaders(), [0, 0, 30]);
    world.bench.placement.set_evicted(BTreeSet::from([StoreId(2), StoreId(3)]));
    world.run(10);
    assert_eq!(world.leaders(), [30, 0, 0]);
}
