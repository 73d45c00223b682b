//! Tests how an upgrade raises the cluster's level (its cluster version, C17), and two features that need the level:
//! the history point (the GC safe point of etcd's keys, E15), and the cluster's role as primary or standby (M8).

use std::time::Duration;

use proto::pdpb::StoreStats;
use types::{Band, ClusterKind, ClusterRole, RoleChange, StandbyFault, StoreId, Timestamp, level};

use super::bench::{Bench, config_of, description};
use crate::{Change, CoordinatorConfig, PolicyRecord, PolicyStamp, Request, StoreDescription};

fn register(bench: &mut Bench, store: u64, level: u32) -> bool {
    let store = Box::new(StoreDescription { level, ..description(store) });
    bench.ask(|reply| Change::PutStore { store, kind: ClusterKind::Open, reply }).is_ok()
}

/// Sends a store heartbeat with the levels of the store's program and of its disk. Returns the level in the answer.
fn report(bench: &mut Bench, store_id: u64, [program_level, data_level]: [u32; 2]) -> u32 {
    let stats = Box::new(StoreStats { store_id, program_level, data_level, ..StoreStats::default() });
    bench.ask(|reply| Request::StoreHeartbeat { stats, reply }).unwrap().level
}

fn finish(bench: &mut Bench) -> Result<(), String> {
    bench.ask(|reply| Change::FinishUpgrade { reply }).map_err(|error| error.to_string())
}

/// Advances the history point and the transaction safe point. Returns the oldest timestamp that the keys of the etcd
/// port keep.
fn advance(bench: &mut Bench, history: u64, txn: u64) -> u64 {
    bench.ask(|reply| Change::AdvanceHistory { target: Timestamp(history), reply }).unwrap();
    bench.ask(|reply| Change::AdvanceTxnSafePoint { target: Timestamp(txn), reply }).unwrap();
    bench.view().safe_points().oldest_kept().0
}

fn cluster(level: u32) -> Bench {
    let mut bench = Bench::fresh(CoordinatorConfig { level, ..config_of(ClusterKind::TXN) });
    bench.restart();
    bench.ask(|reply| Change::AllocateIds { count: 3, reply }).unwrap();
    assert!(register(&mut bench, 1, level) && register(&mut bench, 2, level));
    bench
}

#[test]
fn an_upgrade_ends_only_with_all_stores_and_then_bars_older_ones() {
    let mut bench = cluster(0);
    let [old, new, marked] = [[0, 0], [level::NEWEST, 0], [level::NEWEST; 2]];
    assert_eq!(report(&mut bench, 1, new), 0);
    assert!(finish(&mut bench).unwrap_err().contains("store 2 has not reported"));
    report(&mut bench, 2, old);
    assert!(finish(&mut bench).unwrap_err().contains("store 2 runs an earlier release"));
    report(&mut bench, 2, new);
    assert_eq!((finish(&mut bench), report(&mut bench, 1, marked)), (Ok(()), level::NEWEST));
    assert!(finish(&mut bench).unwrap_err().contains("store 2 has not written"));
    assert_eq!(advance(&mut bench, 0, 10), 10, "store 2 could still go back, and sweep the history");

    report(&mut bench, 2, marked);
    assert_eq!(finish(&mut bench), Ok(()));
    bench.restart();
    assert_eq!(finish(&mut bench), Ok(()));
    assert!(!register(&mut bench, 3, 0) && register(&mut bench, 3, level::NEWEST));
    assert_eq!(advance(&mut bench, 0, 20), 10);
}

#[test]
fn the_history_never_goes_back_and_ends_with_a_recovery() {
    let mut bench = cluster(level::NEWEST);
    for (history, txn, kept) in [(5, 10, 5), (3, 20, 5), (30, 20, 20), (0, 40, 30)] {
        bench.restart();
        assert_eq!(advance(&mut bench, history, txn), kept);
    }
    bench.ask(|reply| Change::BanStore { store: StoreId(2), reply }).unwrap();
    let points = bench.view().safe_points();
    assert_eq!(points.oldest_kept(), points.txn);
}

fn timestamp(bench: &mut Bench) -> Timestamp {
    bench.ask(|reply| Request::Timestamps { count: 1, reply }).unwrap()
}

/// Makes the cluster a standby. With `above`, makes it a primary whose timestamps continue above that timestamp.
fn change_role(bench: &mut Bench, above: Option<Timestamp>) -> Result<ClusterRole, String> {
    let (expected, epoch) = (bench.view().safe_points().role.epoch, timestamp(bench));
    let role = ClusterRole { epoch, since: above.map_or(epoch, |_| Timestamp::ZERO), ..ClusterRole::default() };
    let change = RoleChange { expected, role, above };
    bench.ask(|reply| Change::ChangeRole { change, reply }).map_err(|error| error.to_string())
}

#[test]
fn a_role_waits_for_its_level_and_a_promotion_passes_the_other_cluster() {
    assert!(change_role(&mut cluster(level::STANDBY - 1), None).unwrap_err().contains("upgrade finish"));
    for has_history in [false, true] {
        let mut bench = cluster(level::STANDBY);
        if has_history {
            advance(&mut bench, 5, 10);
        }
        let role = change_role(&mut bench, None).unwrap();
        let points = bench.view().safe_points();
        bench.restart();
        assert_eq!((bench.view().safe_points(), points.role, role.is_standby()), (points, role, true));

        let torn = ClusterRole { heard: timestamp(&mut bench), consistent_from: Timestamp::MAX, ..role };
        let change = RoleChange { expected: role.epoch, role: torn, above: None };
        assert_eq!(bench.ask(|reply| Change::ChangeRole { change, reply }).unwrap(), torn);
        let role = change_role(&mut bench, None).unwrap();
        assert!(!role.is_consistent(), "only a report may say that a standby is consistent again");

        bench.ask(|reply| Change::BanStore { store: StoreId(2), reply }).unwrap();
        let after_loss = bench.view().safe_points().role;
        assert!(after_loss.is_standby() && after_loss.epoch > role.epoch, "the replicator must learn of the loss");

        let other = timestamp(&mut bench).plus(Duration::from_secs(3600));
        assert!(change_role(&mut bench, Some(Timestamp::MAX)).unwrap_err().contains("centuries"));
        assert!(!change_role(&mut bench, Some(other)).unwrap().is_standby());
        bench.restart();
        assert!(timestamp(&mut bench) > other && bench.view().safe_points().oldest_kept() >= other);
    }
}

/// Sends a report of the standby's present owner.
fn report_role(bench: &mut Bench, role: ClusterRole) -> ClusterRole {
    let change = RoleChange { expected: role.epoch, role, above: None };
    bench.ask(|reply| Change::ChangeRole { change, reply }).unwrap()
}

#[test]
fn bands_and_faults_wait_for_their_level_and_outlast_a_restart() {
    const HOLD: &str = "raftyard-hold-standby/7";
    for level in [level::STANDBY, level::FAILOVER] {
        let is_known = level == level::FAILOVER;
        let mut bench = cluster(level);
        let fault = Some(StandbyFault::RightsOff);
        let note = |bench: &mut Bench| bench.ask(|reply| Change::NoteStandbyFault { name: HOLD.into(), fault, reply });
        let renew = |bench: &mut Bench| {
            let (at, ttl) = (timestamp(bench), Duration::from_secs(60));
            bench.ask(|reply| Change::SetBarrier { name: HOLD.into(), at, ttl, reply }).unwrap().fault
        };
        assert_eq!(note(&mut bench), Ok(false), "a report sets no hold");
        renew(&mut bench);
        assert_eq!(note(&mut bench), Ok(is_known));
        bench.restart();
        assert_eq!(renew(&mut bench), fault.filter(|_| is_known));

        let role = change_role(&mut bench, None).unwrap();
        let role = ClusterRole { heard: timestamp(&mut bench), band: Some(Band::Upper), fault, ..role };
        assert_eq!(report_role(&mut bench, role) == role, is_known);
        // This request has no band, like that of an earlier release.
        change_role(&mut bench, None).unwrap();
        bench.restart();
        assert_eq!(Band::Upper.logical_parts().contains(&timestamp(&mut bench).logical()), is_known);
    }
}

#[test]
fn a_report_lets_the_timestamps_skip_only_the_lease_of_a_role() {
    let mut bench = cluster(level::STANDBY);
    let role = change_role(&mut bench, None).unwrap();
    for (ahead, is_skipped) in [(ClusterRole::LEASE, true), (2 * ClusterRole::LEASE, false)] {
        let heard = timestamp(&mut bench).plus(ahead);
        report_role(&mut bench, ClusterRole { heard, ..role });
        assert_eq!(timestamp(&mut bench) > heard, is_skipped);
    }
}

#[test]
fn only_a_newer_policy_is_written_and_it_brings_a_lost_level_back() {
    let mut bench = cluster(0);
    let steps = [(1, 5, true), (1, 5, false), (1, 6, true), (2, 6, true), (1, 9, false)];
    for (step, (system_version, revision, is_newer)) in steps.into_iter().enumerate() {
        let policy = PolicyRecord { stamp: PolicyStamp { system_version, revision }, bytes: step.to_string().into() };
        let sent = policy.clone();
        assert_eq!(bench.ask(|reply| Change::SetPolicy { policy: sent, reply }).unwrap(), is_newer, "step {step}");
        bench.restart();
        assert_eq!(bench.view().policy() == policy, is_newer, "step {step}");
    }
    assert_eq!(bench.view().level(), level::RIGHTS);
    assert!(!register(&mut bench, 3, 0));
}
