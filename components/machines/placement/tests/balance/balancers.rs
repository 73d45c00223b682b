//! The one rule (B1), its order (B2), hysteresis (B3), account (B4), pace (B6) and reasons (B9).

use placement::{AdminRequest, Ending, PlacementConfig, Scheduler, SchedulerState};
use types::seed::Rng;

use super::{MINUTE, World, spread};
use crate::common::GIB;

fn world(stores: u64, regions: u64) -> World {
    World::new(PlacementConfig::default(), stores, regions)
}

#[test]
fn a_balanced_cluster_makes_no_operator_and_says_why() {
    let mut world = world(3, 30);
    assert_eq!(world.operators_in(10 * MINUTE), 0);
    assert_eq!(Scheduler::ALL.map(|scheduler| world.state(scheduler)), [SchedulerState::Resting; 5]);
    assert_eq!(
        world.why(Scheduler::Leaders),
        "nothing moves from store 3 to store 1: they lead 10 and 10 regions, and a move needs a difference above 2.0"
    );
    assert!(world.why(Scheduler::Load).contains("schedule.load-floor (2000)"), "{}", world.why(Scheduler::Load));
    assert!(world.why(Scheduler::Fill).contains("0.234 % and 0.234 %"), "{}", world.why(Scheduler::Fill));
}

#[test]
fn a_new_store_is_filled_with_no_copy_too_many() {
    let mut world = world(4, 30);
    world.run(3 * MINUTE);
    assert!(
        spread(&world.replicas()) <= 2 && spread(&world.leaders()) <= 1,
        "{:?} {:?}",
        world.replicas(),
        world.leaders()
    );
    assert_eq!(world.begun(Scheduler::Fill), world.replicas_on(4) as u64);
    assert_eq!(world.operators_in(30 * MINUTE), 0);
}

#[test]
fn small_regions_do_not_stay_behind_on_the_first_stores() {
    let mut world = world(16, 240);
    let mut rng = Rng::new(1);
    world.bench.regions.values_mut().for_each(|region| region.approximate_bytes = (1 + rng.below(400)) << 20);
    world.run(45 * MINUTE);
    let (replicas, leaders) = (world.replicas(), world.leaders());
    // An even share is 45 replicas.
    assert!(replicas[..3].iter().sum::<usize>() <= 3 * 52 && spread(&leaders) <= 2, "{replicas:?} {leaders:?}");
}

#[test]
fn a_larger_disk_takes_more() {
    let mut world = world(6, 60);
    world.store_mut(6).capacity_bytes *= 2;
    world.store_mut(6).available_bytes *= 2;
    world.run(40 * MINUTE);
    let replicas = world.replicas();
    assert!(replicas[5] >= 46 && spread(&replicas[..5]) <= 2, "{replicas:?}");
}

#[test]
fn a_balancer_starts_at_the_wide_band_and_stops_at_the_narrow_one() {
    let led = |leaders: [u64; 3]| {
        let mut world = World::empty(PlacementConfig::default(), 3);
        let stores = (1..=3).flat_map(|store| std::iter::repeat_n(store, leaders[store as usize - 1] as usize));
        for (id, store) in (1..).zip(stores) {
            world.add_region(id, &[store, store % 3 + 1, (store + 1) % 3 + 1]);
        }
        world.run(MINUTE);
        world.leaders()
    };
    assert_eq!(led([63, 60, 57]), [63, 60, 57], "6 is not above 1 + 10 % of 60");
    assert_eq!(led([64, 60, 56]), [62, 60, 58], "4 is not above 1 + 5 % of 60");
}

#[test]
fn sizes_that_jitter_move_nothing() {
    let mut world = world(5, 100);
    world.run(30 * MINUTE);
    let mut rng = Rng::new(1);
    for _ in 0..60 {
        world.bench.regions.values_mut().for_each(|region| region.approximate_bytes = (58 + rng.below(13)) << 20);
        assert_eq!(world.operators_in(20), 0);
    }
}

#[test]
fn a_moved_region_rests() {
    let mut world = World::empty(PlacementConfig::default(), 3);
    (1..=3).for_each(|id| world.add_region(id, &[id, id % 3 + 1, (id + 1) % 3 + 1]));
    world.run(5);
    world.stuck.insert(1.into());
    for region in [2, 3] {
        let (_, command) = world.bench.admin_request(region, &AdminRequest::TransferLeader { to: 1.into() }).unwrap();
        world.obey(&command.unwrap());
    }
    world.run(MINUTE - 5);
    assert_eq!((world.leader_of(2), world.leader_of(3)), (1, 1));
    assert!(world.why(Scheduler::Leaders).contains("rests for"), "{}", world.why(Scheduler::Leaders));
    world.run(20);
    assert_eq!(world.leaders(), [1, 1, 1]);
}

#[test]
fn a_leader_that_was_moved_at_its_store_rests_too() {
    let mut world = World::empty(PlacementConfig::default(), 3);
    (1..=3).for_each(|id| world.add_region(id, &[id, id % 3 + 1, (id + 1) % 3 + 1]));
    world.run(5);
    let region = world.bench.region_mut(2);
    (region.leader, region.term.0) = (region.peer_on(3.into()).unwrap(), 2);
    world.report(2.into());
    world.run(20);
    assert_eq!([1, 2, 3].map(|id| world.leader_of(id)), [1, 3, 2]);
}

#[test]
fn moved_replicas_rest_for_longer() {
    let mut world = world(4, 4);
    world.run(MINUTE);
    assert_eq!(world.replicas(), [3; 4]);
    (5..=6).for_each(|store| world.bench.add_store(store, &[]));
    world.run(8 * MINUTE);
    assert_eq!(world.replicas()[4..].iter().sum::<usize>(), 1, "only one region had not moved");
    world.run(15 * MINUTE);
    assert_eq!(world.replicas(), [2; 6]);
}

#[test]
fn operators_under_way_count_as_finished() {
    let mut world = world(4, 4);
    world.stuck.extend(world.bench.regions.keys());
    world.pause(&[Scheduler::Leaders]);
    world.run(30);
    assert_eq!(world.begun(Scheduler::Fill), 3, "a fourth copy would be one too many");
    let fills = [1, 2, 3, 4].map(|store| world.bench.placement.scores(store.into()).fill);
    assert_eq!(fills, [3.0 * 80.0 / 1_024_000.0; 4]);
}

#[test]
fn few_copies_come_to_a_store_at_a_time() {
    let mut world = world(4, 60);
    world.stuck.extend(world.bench.regions.keys());
    world.run(MINUTE);
    assert_eq!((world.begun(Scheduler::Fill), world.state(Scheduler::Fill)), (4, SchedulerState::Working));
    assert!(world.why(Scheduler::Fill).contains("store 4 takes part in 4 copies"), "{}", world.why(Scheduler::Fill));
}

#[test]
fn few_copies_go_from_a_store_and_half_of_the_limit_is_for_repairs() {
    for (limit, copies) in [(64, 12), (10, 5), (1, 1), (0, 0)] {
        let mut world = World::new(PlacementConfig { replica_schedule_limit: limit, ..Default::default() }, 9, 60);
        world.stuck.extend(world.bench.regions.keys());
        world.run(MINUTE);
        assert_eq!(world.begun(Scheduler::Fill), copies);
    }
}

#[test]
fn repairs_that_wait_for_a_limit_go_first() {
    let mut world = World::new(PlacementConfig { store_limit: 6, ..Default::default() }, 5, 30);
    world.bench.regions.values_mut().for_each(|region| region.approximate_bytes = 256 << 20);
    world.bench.leave(3, &[]);
    world.run(MINUTE);
    assert!((12..30).contains(&(30 - world.replicas_on(3))), "{:?}", world.replicas());
    assert_eq!(world.begun(Scheduler::Fill), 0);
    world.run(20 * MINUTE);
    assert!(world.replicas_on(3) == 0 && world.begun(Scheduler::Fill) > 0, "{:?}", world.replicas());
}

#[test]
fn no_replica_moves_while_a_member_is_unhealthy() {
    let mut world = world(4, 30);
    (1..=30).for_each(|id| world.bench.down(id, 1 + (id + 1) % 3, 30));
    world.run(5 * MINUTE);
    assert_eq!(world.replicas_on(4), 0);
    assert!(world.why(Scheduler::Fill).contains("not healthy"), "{}", world.why(Scheduler::Fill));
}

#[test]
fn a_copy_to_a_store_that_falls_silent_is_given_up() {
    let mut world = world(4, 30);
    world.stuck.extend(world.bench.regions.keys());
    world.run(5);
    assert_eq!(world.bench.placement.operators().len(), 4);
    world.silent.insert(4);
    world.run(40);
    assert_eq!(world.bench.placement.operators().len(), 0);
    assert_eq!(world.bench.last_ending().1, Ending::Cancelled("the store it adds a peer to is silent".to_owned()));
}

#[test]
fn no_move_harms_the_isolation() {
    let mut world = World::new(PlacementConfig { location_labels: vec!["zone".into()], ..Default::default() }, 4, 30);
    for (store, zone) in [(1, "a"), (2, "b"), (3, "c"), (4, "c")] {
        world.bench.add_store(store, &[("zone", zone)]);
    }
    world.run(10 * MINUTE);
    assert_eq!(world.replicas(), [30, 30, 15, 15]);
    assert!(world.why(Scheduler::Fill).contains("share a location"), "{}", world.why(Scheduler::Fill));
    assert_eq!(world.operators_in(30 * MINUTE), 0);
}

#[test]
fn balancers_wait_for_reports_pauses_and_halts() {
    let mut world = world(4, 30);
    world.store_mut(1).region_count = 32;
    assert_eq!(world.operators_in(MINUTE), 0);
    assert_eq!(world.state(Scheduler::Fill), SchedulerState::Unprepared);
    world.store_mut(1).region_count = 0;

    world.pause(&[Scheduler::Fill]);
    assert_eq!((world.operators_in(MINUTE), world.state(Scheduler::Fill)), (0, SchedulerState::Paused));
    world.pause(&[]);
    world.bench.placement.set_config(PlacementConfig { halt_scheduling: true, ..Default::default() });
    assert_eq!((world.operators_in(MINUTE), world.state(Scheduler::Fill)), (0, SchedulerState::Halted));
    world.bench.placement.set_config(PlacementConfig::default());
    assert!(world.operators_in(MINUTE) > 0);
}

#[test]
fn hot_leaders_are_spread_and_stay_so() {
    let mut world = world(3, 30);
    [3, 6, 9].into_iter().for_each(|id| world.set_rates(id, 2500, 0));
    world.run(3 * MINUTE);
    let mut leaders = [3, 6, 9].map(|id| world.leader_of(id));
    leaders.sort_unstable();
    assert_eq!((leaders, world.begun(Scheduler::Load)), ([1, 2, 3], 2));
    assert_eq!(world.operators_in(30 * MINUTE), 0);
}

#[test]
fn load_below_the_floor_moves_nothing() {
    let mut world = world(3, 30);
    [3, 6, 9].into_iter().for_each(|id| world.set_rates(id, 600, 0));
    assert_eq!(world.operators_in(5 * MINUTE), 0);
}

#[test]
fn fill_leaves_the_replicas_that_load_has_placed() {
    let mut world = world(6, 4);
    (1..=4).for_each(|id| world.set_rates(id, 0, 1000));
    (4..=6).for_each(|store| world.store_mut(store).capacity_bytes *= 10);
    (4..=6).for_each(|store| world.store_mut(store).available_bytes = 9000 * GIB);
    world.run(60 * MINUTE);
    assert_eq!(world.replicas(), [2; 6]);
    assert!(world.why(Scheduler::Fill).contains("their loads are"), "{}", world.why(Scheduler::Fill));
    assert_eq!(world.operators_in(60 * MINUTE), 0);
}

#[test]
fn even_load_does_not_keep_replicas_and_leaders_uneven() {
    for (reads, writes) in [(0, 200), (400, 0), (300, 100), (0, 35)] {
        let mut world = world(4, 30);
        (1..=30).for_each(|id| world.set_rates(id, reads, writes));
        world.run(3 * MINUTE);
        let (replicas, leaders) = (world.replicas(), world.leaders());
        assert!(spread(&replicas) <= 3 && spread(&leaders) <= 1, "{reads}, {writes}: {replicas:?} {leaders:?}");
        assert_eq!(world.operators_in(30 * MINUTE), 0, "{reads}, {writes}");
    }
}

/// The argument that moves end, tried on clusters of all kinds.
#[test]
fn moves_end_with_any_steady_sizes_and_loads() {
    for seed in 0..24 {
        let mut rng = Rng::new(seed);
        let rest = std::time::Duration::from_secs(5);
        let config = PlacementConfig { replica_rest_time: rest, leader_rest_time: rest, ..Default::default() };
        let (stores, regions) = (4 + rng.below(5), 5 + rng.below(40));
        let mut world = World::new(config, stores, regions);
        for store in 1..=stores {
            let capacity = (1 + rng.below(3)) * 1000 * GIB;
            (world.store_mut(store).capacity_bytes, world.store_mut(store).available_bytes) = (capacity, capacity);
        }
        let most = 1 << (6 + rng.below(6));
        for id in 1..=regions {
            world.bench.region_mut(id).approximate_bytes = rng.below(400) << 20;
            world.set_rates(id, rng.below(most) as u32, rng.below(most) as u32 / 2);
        }
        world.run(20 * MINUTE);
        assert_eq!(world.operators_in(10 * MINUTE), 0, "seed {seed}");
    }
}
