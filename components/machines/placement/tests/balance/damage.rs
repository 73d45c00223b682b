//! The moves that the repair of a damaged store needs (H5), under the settings that hold other moves back.

use std::collections::BTreeSet;

use placement::{PlacementConfig, Scheduler};

use super::{MINUTE, World};

/// All schedulers are paused, and `schedule.leader-schedule-limit` is 0.
fn paused(stores: u64) -> World {
    let mut world = World::new(PlacementConfig { leader_schedule_limit: 0, ..PlacementConfig::default() }, stores, 6);
    world.pause(&Scheduler::ALL);
    world.run(10);
    world
}

fn damage(world: &mut World, stores: &[u64]) {
    for store in stores {
        world.bench.placement.set_damaged(world.bench.now, (*store).into(), true);
    }
}

#[test]
fn a_damaged_store_gives_up_its_leaders_under_any_pause() {
    let mut world = paused(3);
    damage(&mut world, &[1]);
    world.run(20);
    assert_eq!(world.leaders(), [0, 3, 3]);
}

#[test]
fn the_only_whole_store_leads_although_it_is_evicted_and_slow() {
    let mut world = World::new(PlacementConfig::default(), 3, 6);
    world.store_mut(3).is_slow = true;
    world.bench.placement.set_evicted(BTreeSet::from([1.into(), 3.into()]));
    world.run(20);
    damage(&mut world, &[1, 2]);
    world.run(20);
    assert_eq!((world.leaders(), world.operators_in(MINUTE)), (vec![0, 0, 6], 0));
}

#[test]
fn a_transfer_to_a_store_ends_with_its_damage() {
    let mut world = World::new(PlacementConfig::default(), 3, 0);
    for id in 1..=30 {
        world.add_region(id, &[1, 2, 3]);
        world.stuck.insert(id.into());
    }
    world.run(40);
    assert!(world.bench.placement.operators().count() > 0);
    damage(&mut world, &[2, 3]);
    assert_eq!(world.bench.placement.operators().count(), 0);
}

#[test]
fn a_drain_ends_although_no_leader_may_move_alone() {
    let mut world = paused(4);
    world.bench.leave(1, &[]);
    world.run(MINUTE);
    assert_eq!(world.replicas(), [0, 6, 6, 6]);
}

#[test]
fn a_drain_among_damaged_stores_gives_the_leaders_only_to_the_new_store() {
    let mut world = World::new(PlacementConfig::default(), 3, 0);
    world.add_region(1, &[1, 2, 3]);
    damage(&mut world, &[1, 2, 3]);
    world.bench.add_store(4, &[]);
    world.bench.leave(1, &[]);
    for _ in 0..MINUTE {
        world.run(1);
        assert!([1, 4].contains(&world.leader_of(1)), "store 1 may have the only whole replica");
    }
    assert_eq!(world.stores_of(1), [2, 3, 4]);
}
