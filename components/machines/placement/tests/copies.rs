//! Slow copies make a repair slow, and never stop it (B14).

use std::time::Duration;

use placement::{
    CopyPhase, CopyPosition, Ending, Obstacle, Placement, PlacementConfig, RegionReport, SnapshotReport, Unfit,
};
use types::{Peer, PeerRole, RegionId, Remedy, StoreId};

use crate::common::{Bench, line, region};

const MIB: u64 = 1 << 20;

/// Regions of this size on the stores 1, 2 and 3. Store 3 is lost, and the others up to `stores` are empty.
fn after_a_loss(stores: u64, regions: u64, bytes: u64) -> Bench {
    let mut bench = Bench::new(PlacementConfig { store_limit: 1 << 20, ..PlacementConfig::default() }, stores);
    for id in 1..=regions {
        bench.set(RegionReport { approximate_bytes: bytes, ..region(id, &[1, 2, 3]) });
    }
    bench.stores.remove(&StoreId(3));
    bench.placement.forget_store(bench.now, StoreId(3));
    bench.hear_stores();
    bench
}

/// The regions add the learners that they were told to add, and report them as pending.
fn add_learners(bench: &mut Bench) {
    for id in bench.regions.keys().copied().collect::<Vec<_>>() {
        let Some(command) = bench.hear(id.0) else { continue };
        bench.obey(&command);
        let region = bench.region_mut(id.0);
        region.pending_peers = region.learners().collect();
        bench.hear(id.0);
    }
}

/// Ten seconds pass, in which store 4 has received so many bytes of each of these regions.
fn receive(bench: &mut Bench, regions: &[u64], done_bytes: u64) {
    let position = CopyPosition { phase: CopyPhase::Transfer, done_bytes, total_bytes: 256 * MIB };
    let report = |region: &u64| SnapshotReport { region: RegionId(*region), to: StoreId(4), position };
    let reports: Vec<_> = regions.iter().map(report).collect();
    bench.placement.hear_snapshots(bench.now, StoreId(4), done_bytes * regions.len() as u64, &reports);
    bench.hear_stores();
}

/// Another coordinator leads.
fn restart(bench: &mut Bench) {
    bench.placement = Placement::new(bench.placement.config().clone(), bench.now);
    for store in bench.stores.keys().copied().collect::<Vec<_>>() {
        bench.add_store(store.0, &[]);
    }
    bench.hear_stores();
    for id in bench.regions.keys().copied().collect::<Vec<_>>() {
        bench.hear(id.0);
    }
    // Checkers wait for so long if the regions do not cover all keys.
    (0..60).for_each(|_| bench.hear_stores());
}

fn timeouts(bench: &Bench) -> Vec<u64> {
    let timed_out = bench.placement.records().filter(|record| matches!(record.ending, Ending::TimedOut(_)));
    timed_out.map(|record| record.operator.region().0).collect()
}

#[test]
fn a_store_gets_four_full_regions_at_a_time_or_twenty_small_ones() {
    for (bytes, copies) in [(1024 * MIB, 4), (256 * MIB, 4), (128 * MIB, 8), (MIB, 20), (0, 20)] {
        let bench = after_a_loss(4, 100, bytes);
        let replacement = bench.placement.replacement(bench.now, StoreId(3)).unwrap();
        assert_eq!(replacement.moving, copies, "regions of {bytes} bytes");
        assert_eq!(replacement.main_obstacle(), Some(Obstacle::NoStore(Unfit::Copies)));
    }
}

#[test]
fn a_store_sends_four_full_regions_at_a_time() {
    let bench = after_a_loss(9, 100, 256 * MIB);
    let replacement = bench.placement.replacement(bench.now, StoreId(3)).unwrap();
    assert_eq!((replacement.moving, replacement.main_obstacle()), (4, Some(Obstacle::Copying)));
}

#[test]
fn a_copy_times_out_only_without_progress_of_its_own() {
    let mut bench = after_a_loss(4, 2, 256 * MIB);
    add_learners(&mut bench);
    for done in 1..=200 {
        receive(&mut bench, &[1], done * MIB);
        if done == 62 {
            assert_eq!(timeouts(&bench), [2]);
        }
    }
    assert!(!timeouts(&bench).contains(&1));
    let standstill = bench.placement.standstill(bench.now, bench.placement.operator(RegionId(1)).unwrap());
    assert_eq!(standstill, Duration::from_secs(10));
    let copies = bench.placement.copies_to(bench.now, StoreId(4));
    assert_eq!(copies.left_bytes[&RegionId(1)], 56 * MIB);
    assert_eq!((copies.bytes_per_second, copies.timed_out), (Some(MIB / 10), 1));
    let wait = Remedy::wait_for_copied_mib(56 + 256 + 2);
    assert_eq!(bench.placement.drain_remedies(bench.now, StoreId(3)), [wait]);

    (0..62).for_each(|_| receive(&mut bench, &[1], 200 * MIB));
    assert!(timeouts(&bench).contains(&1), "the same position again is no progress");
}

#[test]
fn a_copy_may_begin_again_but_not_for_ever() {
    let mut bench = after_a_loss(4, 1, 256 * MIB);
    add_learners(&mut bench);
    let try_once = |bench: &mut Bench| (1..=100).for_each(|done| receive(bench, &[1], done * MIB));
    (0..4).for_each(|_| try_once(&mut bench));
    assert_eq!(timeouts(&bench), [0; 0]);
    try_once(&mut bench);
    assert!(timeouts(&bench).contains(&1));
}

#[test]
fn copies_that_stand_still_make_way_if_their_stores_tell_progress() {
    let mut bench = after_a_loss(4, 100, 256 * MIB);
    add_learners(&mut bench);
    (0..10).for_each(|_| bench.hear_stores());
    assert_eq!(bench.placement.operators().len(), 4, "the copies of an earlier release may be under way");
    receive(&mut bench, &[], 0);
    assert_eq!(bench.placement.operators().len(), 8);
}

#[test]
fn another_store_is_tried_after_a_timeout() {
    let mut bench = after_a_loss(5, 1, 256 * MIB);
    add_learners(&mut bench);
    assert_eq!(bench.members(1), ["1", "2", "3", "4L"]);
    (0..62).for_each(|_| bench.hear_stores());
    assert_eq!(bench.obey_all(1)[..2], ["remove 4", "learner 5"]);
}

#[test]
fn a_new_coordinator_waits_for_the_copies_that_it_finds() {
    let mut bench = after_a_loss(4, 10, 256 * MIB);
    add_learners(&mut bench);
    restart(&mut bench);
    for done in 1..=200 {
        receive(&mut bench, &[1, 2, 3, 4], done * MIB);
        assert!((1..=10).all(|id| bench.hear(id).is_none()), "no copy ends, and no fifth begins");
    }
    (0..62).for_each(|_| receive(&mut bench, &[1, 2, 3, 4], 200 * MIB));
    assert_eq!(bench.hear(1).as_ref().map(line).as_deref(), Some("remove 4"));
}

#[test]
fn no_balancer_moves_the_leader_of_a_region_that_is_being_copied() {
    let mut bench = Bench::new(PlacementConfig::default(), 4);
    bench.leave(3, &[]);
    for id in 1..=20 {
        let mut copied = region(id, &[1, 2, 3]);
        let learner = Peer { role: PeerRole::Learner, ..Peer::voter((id * 100 + 4).into(), StoreId(4)) };
        std::sync::Arc::make_mut(&mut copied.descriptor).peers.push(learner);
        bench.set(RegionReport { pending_peers: vec![learner].into(), ..copied });
    }
    let all: Vec<u64> = (1..=20).collect();
    for done in 1..=200 {
        receive(&mut bench, &all, done * MIB);
        bench.placement.tick(bench.now, &mut || None, &mut bench.pushed);
    }
    assert_eq!(bench.pushed.iter().map(line).collect::<Vec<_>>(), [""; 0]);
}
