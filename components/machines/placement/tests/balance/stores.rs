//! Slow stores and evictions (B7).

use std::collections::BTreeSet;
use std::time::Duration;

use placement::{AdminRequest, PlacementConfig, Scheduler, SchedulerState, Slowness};

use super::{MINUTE, World, spread};

fn world(regions: u64) -> World {
    let mut world = World::new(PlacementConfig::default(), 3, regions);
    world.run(10);
    world
}

fn slowness(world: &World, store: u64) -> Slowness {
    world.bench.placement.slowness(world.bench.now, store.into())
}

#[test]
fn a_slow_store_loses_its_leaders_and_gets_them_back_later_after_each_relapse() {
    let mut world = world(30);
    for recovery in [MINUTE, 2 * MINUTE, 4 * MINUTE] {
        world.store_mut(1).is_slow = true;
        world.run(10);
        assert_eq!((world.leaders(), slowness(&world, 1)), (vec![0, 15, 15], Slowness::Slow));
        world.store_mut(1).is_slow = false;
        world.run(recovery - 10);
        assert_eq!((world.leaders()[0], slowness(&world, 1)), (0, Slowness::Recovering));
        world.run(MINUTE);
        assert!(spread(&world.leaders()) <= 1, "{:?}", world.leaders());
    }
}

#[test]
fn many_slow_stores_mean_overload() {
    let mut world = world(30);
    world.pause(&[Scheduler::Slow]);
    (1..=2).for_each(|store| world.store_mut(store).is_slow = true);
    world.run(10);
    world.pause(&[]);
    assert_eq!((world.operators_in(5 * MINUTE), slowness(&world, 1)), (0, Slowness::Overloaded));
    assert!(world.why(Scheduler::Slow).contains("2 stores say"), "{}", world.why(Scheduler::Slow));

    // A store that has died does not count.
    world.silent.insert(2);
    world.run(40);
    assert_eq!((world.leaders()[0], slowness(&world, 1)), (0, Slowness::Slow));
}

#[test]
fn a_slow_store_gets_no_replica_from_a_balancer() {
    let mut world = World::new(PlacementConfig::default(), 4, 30);
    world.store_mut(4).is_slow = true;
    assert_eq!(world.operators_in(5 * MINUTE), 0);
}

#[test]
fn a_lost_store_gets_nothing_although_it_is_not_disconnected_yet() {
    let config = PlacementConfig { max_store_down_time: Duration::from_secs(12), ..PlacementConfig::default() };
    let mut world = World::new(config, 4, 30);
    world.pause(&[Scheduler::Fill]);
    world.run(1);
    world.silent.insert(4);
    world.run(13);
    world.pause(&[]);
    assert_eq!(world.operators_in(5), 0);
    world.silent.clear();
    assert!(world.operators_in(5) > 0);
}

#[test]
fn evictions_go_64_at_a_time_beside_the_limit_of_leaders() {
    let mut world = world(240);
    world.stuck.extend(world.bench.regions.keys());
    world.bench.placement.set_evicted(BTreeSet::from([1.into()]));
    world.run(10);
    assert_eq!((world.begun(Scheduler::Evict), world.state(Scheduler::Evict)), (64, SchedulerState::Working));
    world.stuck.clear();
    world.run(20);
    assert_eq!((world.leaders(), world.state(Scheduler::Evict)), (vec![0, 120, 120], SchedulerState::Resting));
    let refused = world.bench.admin_request(1, &AdminRequest::TransferLeader { to: 1.into() }).unwrap_err();
    assert!(refused.to_string().contains("evicted"), "{refused}");

    // An eviction begins no rest.
    world.bench.placement.set_evicted(BTreeSet::new());
    world.run(40);
    assert!(spread(&world.leaders()) <= 5, "{:?}", world.leaders());
}

#[test]
fn an_eviction_without_a_successor_says_so_and_goes_on_when_one_has_caught_up() {
    let mut world = world(3);
    let region = world.bench.region_mut(3);
    region.pending_peers = region.voters().filter(|peer| peer.store_id.0 != 1).collect();
    world.run(10);
    world.bench.placement.set_evicted(BTreeSet::from([1.into()]));
    assert_eq!(world.operators_in(MINUTE), 0);
    assert_eq!(world.why(Scheduler::Evict), "region 3 does not move from store 1: no voter that stays is fit to lead");
    let region = world.bench.region_mut(3);
    region.pending_peers = region.peer_on(2.into()).into_iter().collect();
    world.run(10);
    assert_eq!(world.leader_of(3), 3);
}

#[test]
fn a_slow_store_is_better_than_an_evicted_one() {
    let mut world = world(3);
    world.store_mut(3).is_slow = true;
    world.bench.placement.set_evicted(BTreeSet::from([1.into(), 2.into()]));
    world.run(MINUTE);
    assert_eq!((world.leaders(), world.operators_in(10 * MINUTE)), (vec![0, 0, 3], 0));
}

#[test]
fn leaders_do_not_return_to_a_slow_store_in_an_overload() {
    let mut world = world(30);
    world.store_mut(1).is_slow = true;
    world.run(10);
    world.store_mut(2).is_slow = true;
    world.run(5 * MINUTE);
    assert_eq!((world.leaders(), slowness(&world, 1)), (vec![0, 15, 15], Slowness::Overloaded));
}

#[test]
fn an_eviction_does_not_wait_for_a_copy() {
    let mut world = World::new(PlacementConfig::default(), 4, 30);
    world.stuck.extend(world.bench.regions.keys());
    world.run(5);
    let region = world.bench.placement.operators().next().unwrap().region();
    world.bench.placement.set_evicted(BTreeSet::from([world.leader_of(region.0).into()]));
    world.run(10);
    assert_eq!(world.bench.placement.operator(region).unwrap().name(), "evict-leader");
}

#[test]
fn a_store_is_needed_while_another_one_is_away() {
    let mut world = world(6);
    let needed_by = |world: &World| world.bench.placement.needed_by(world.bench.now, 1.into());
    assert_eq!(needed_by(&world), 0);
    world.bench.down(1, 3, 700);
    world.run(10);
    assert_eq!(needed_by(&world), 1);
    world.silent.insert(2);
    world.run(30);
    assert_eq!(needed_by(&world), 6);
}
