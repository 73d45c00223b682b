//! What a store tells of its health.

use std::time::Duration;

use engine::memory::{Fault, FaultPoint};
use store::RegionProblem;
use types::{RegionId, StoreId};

use crate::support::moves::{ask_merge, cluster_of_neighbours, lead, wait_for_merge};
use crate::support::{Cluster, pairs};

const LEFT: &str = "key0000";
const RIGHT: &str = "key9999";

fn pass(cluster: &mut Cluster, seconds: u32) {
    (0..seconds * 20).for_each(|_| cluster.tick());
}

fn problem(cluster: &Cluster, at: usize, region: RegionId) -> Option<RegionProblem> {
    cluster.handle(at).vitals().troubles.get(&region).copied()
}

/// The gauges of frozen and of stalled regions.
fn gauges(cluster: &Cluster, at: usize) -> (i64, i64) {
    let metrics = cluster.nodes[at].metrics.as_ref().unwrap();
    (metrics.frozen_regions.get(), metrics.stalled_regions.get())
}

fn beating() -> Cluster {
    let mut cluster = Cluster::new(3, 2);
    cluster.network.carry_liveness(None);
    cluster.elect_all();
    cluster.put_all(&pairs(10, "before"));
    cluster
}

#[test]
fn sleeping_regions_are_proven_and_stay_asleep() {
    let mut cluster = beating();
    pass(&mut cluster, 6);
    let vitals = [0, 1, 2].map(|at| cluster.handle(at).vitals());
    assert_eq!(vitals.iter().map(|vitals| vitals.led.len()).sum::<usize>(), 2);
    assert!(vitals.iter().all(|vitals| vitals.troubles.is_empty() && vitals.hangs_for.is_zero()), "{vitals:?}");
    assert!(cluster.nodes.iter().all(|node| !node.stepper.as_ref().unwrap().has_raft_work()));
}

#[test]
fn a_region_whose_write_is_not_applied_is_stalled() {
    let mut cluster = beating();
    let region = cluster.region_of(LEFT).id;
    let leader = cluster.leader(region).unwrap();
    cluster.slow.insert(leader);
    cluster.put(leader, LEFT, "waits");
    pass(&mut cluster, 2);
    assert_eq!((problem(&cluster, leader, region), gauges(&cluster, leader)), (Some(RegionProblem::Unproven), (0, 0)));
    pass(&mut cluster, 4);
    assert_eq!((problem(&cluster, leader, region), gauges(&cluster, leader)), (Some(RegionProblem::Stalled), (0, 1)));
    cluster.slow.clear();
    pass(&mut cluster, 1);
    assert_eq!((problem(&cluster, leader, region), gauges(&cluster, leader)), (None, (0, 0)));
}

#[test]
fn a_region_whose_messages_get_lost_while_the_stores_hear_each_other_does_not_count_as_serving() {
    let mut cluster = beating();
    let region = cluster.region_of(LEFT).id;
    let leader = cluster.leader(region).unwrap();
    cluster.lost.insert(region);
    cluster.put(leader, LEFT, "waits");
    pass(&mut cluster, 6);
    for vitals in [0, 1, 2].map(|at| cluster.handle(at).vitals()) {
        assert!(!vitals.led.contains(&region) || vitals.troubles[&region] == RegionProblem::Stalled, "{vitals:?}");
    }
}

#[test]
fn a_long_freeze_is_told_and_counted() {
    let mut cluster = cluster_of_neighbours(2, 0);
    let (source, target) = (cluster.region_of(RIGHT).id, cluster.region_of(LEFT).id);
    lead(&mut cluster, source, 0);
    cluster.lost.insert(target);
    ask_merge(&cluster, RIGHT, LEFT);
    pass(&mut cluster, 1);
    assert_eq!((problem(&cluster, 0, source), gauges(&cluster, 0).0), (Some(RegionProblem::Unproven), 0));
    pass(&mut cluster, 5);
    assert_eq!((problem(&cluster, 0, source), gauges(&cluster, 0).0), (Some(RegionProblem::Frozen), 1));
    cluster.lost.clear();
    wait_for_merge(&mut cluster, source, target);
    assert_eq!((problem(&cluster, 0, source), gauges(&cluster, 0).0), (None, 0));
}

#[test]
fn a_cut_wire_is_told_at_both_ends() {
    let mut cluster = beating();
    cluster.cut(0, 1);
    pass(&mut cluster, 2);
    let silent = |at: usize| -> Vec<StoreId> {
        let neighbours = cluster.handle(at).vitals().neighbours.into_iter();
        neighbours.filter(|(_, silence)| !silence.is_zero()).map(|(store, _)| store).collect()
    };
    assert_eq!([0, 1, 2].map(silent), [vec![StoreId(2)], vec![StoreId(1)], vec![]]);
}

#[test]
fn a_round_that_does_not_end_is_told() {
    let mut cluster = beating();
    cluster.nodes[0].stepper.as_ref().unwrap().set_raft_busy(0, true);
    (0..100).for_each(|_| cluster.begin_tick());
    assert_eq!([0, 1].map(|at| cluster.handle(at).hangs_for()), [Duration::from_secs(5), Duration::ZERO]);
}

#[test]
fn slow_writes_raise_the_mean_and_one_stall_does_not() {
    let mut cluster = beating();
    let write = |cluster: &mut Cluster, millis| {
        let clock = cluster.clock.clone();
        let stall = Fault::Stall(Box::new(move || _ = clock.advance(Duration::from_millis(millis))));
        cluster.nodes[0].disk.inject(FaultPoint::LogWrite, 1, stall);
        cluster.put_all(&pairs(1, "slow"));
        cluster.handle(0).vitals().log_write.as_millis()
    };
    assert_eq!(write(&mut cluster, 3000), 31);
    let means: Vec<u128> = (0..10).map(|_| write(&mut cluster, 280)).collect();
    assert!((100..280).contains(&means[9]), "{means:?}");
    pass(&mut cluster, 32);
    assert_eq!(cluster.handle(0).vitals().log_write, Duration::ZERO, "an idle disk is not known to be slow");
}

#[test]
fn the_longest_wait_for_the_log_or_for_apply_is_told_once() {
    let mut cluster = beating();
    for (point, millis) in [(FaultPoint::LogWrite, 280), (FaultPoint::StateWrite, 260)] {
        let (clock, wait) = (cluster.clock.clone(), Duration::from_millis(millis));
        pass(&mut cluster, 2);
        assert_eq!(cluster.handle(0).take_longest_wait(), Duration::ZERO);
        cluster.nodes[0].disk.inject(point, 1, Fault::Stall(Box::new(move || _ = clock.advance(wait))));
        cluster.put_all(&pairs(2, "slow"));
        pass(&mut cluster, 2);
        assert_eq!(cluster.handle(0).take_longest_wait(), wait);
    }
}

#[test]
fn an_unfinished_wait_counts_by_the_ticks_that_it_has_outlasted() {
    let mut cluster = beating();
    let hang = |cluster: &mut Cluster, is_busy, ticks| {
        cluster.nodes[0].stepper.as_ref().unwrap().set_raft_busy(0, is_busy);
        (0..ticks).for_each(|_| cluster.begin_tick());
    };
    hang(&mut cluster, true, 21);
    assert_eq!(cluster.handle(0).take_longest_wait(), Duration::from_secs(1));
    assert_eq!(cluster.handle(0).take_longest_wait(), Duration::from_secs(1), "the round goes on");
    hang(&mut cluster, true, 20);
    hang(&mut cluster, false, 1);
    assert_eq!([(); 2].map(|()| cluster.handle(0).take_longest_wait().as_secs()), [2, 0]);
}
