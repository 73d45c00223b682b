//! Tests the GC safe points, the barriers (service GC safe points), and the clock by which barriers expire (T17 to
//! T19).

use std::time::Duration;

use bytes::Bytes;
use types::{ClusterKind, SafePoints, Timestamp};

use super::bench::{Bench, End, Outcomes, description, reply};
use crate::allocate::timestamp::{BOUND_AHEAD_MS, FAR_AHEAD};
use crate::contract::safe_point::MAX_BARRIERS;
use crate::{Barrier, Change, CoordinatorError, Notice, Request, TxnAdvance};

const MINUTE: Duration = Duration::from_secs(60);

fn advance_txn(bench: &mut Bench, target: u64) -> Result<TxnAdvance, CoordinatorError> {
    bench.ask(|reply| Change::AdvanceTxnSafePoint { target: Timestamp(target), reply })
}

fn advance_gc(bench: &mut Bench, target: u64) -> Result<u64, CoordinatorError> {
    bench.ask(|reply| Change::AdvanceGcSafePoint { target: Timestamp(target), reply }).map(Timestamp::get)
}

fn set_barrier(bench: &mut Bench, name: &str, at: u64) -> Result<Barrier, CoordinatorError> {
    let name = Bytes::copy_from_slice(name.as_bytes());
    bench.ask(|reply| Change::SetBarrier { name, at: Timestamp(at), ttl: MINUTE, reply })
}

fn safe_points(bench: &mut Bench) -> Result<(u64, u64), CoordinatorError> {
    bench.ask(|reply| Request::SafePoints { reply }).map(|SafePoints { gc, txn, .. }| (gc.get(), txn.get()))
}

fn timestamp(bench: &mut Bench) -> Timestamp {
    bench.ask(|reply| Request::Timestamps { count: 1, reply }).unwrap()
}

#[test]
fn safe_points_advance_as_far_as_services_let_them() {
    let mut bench = Bench::serving();
    let hold = |bench: &mut Bench, service: &'static str, ttl_seconds, safe_point| {
        let service = Bytes::from_static(service.as_bytes());
        let safe_point = Timestamp(safe_point);
        let answer =
            bench.ask(|reply| Change::UpdateServiceSafePoint { service, ttl_seconds, safe_point, reply }).unwrap();
        (answer.service, answer.ttl_seconds, answer.min_safe_point.get())
    };
    assert_eq!(advance_txn(&mut bench, 10).unwrap().new, Timestamp(10));
    assert_eq!(hold(&mut bench, "backup", 60, 9), (Bytes::from_static(b"gc_worker"), i64::MAX, 10), "too late");
    assert_eq!(hold(&mut bench, "backup", 60, 20), (Bytes::from_static(b"backup"), 60, 20));
    assert_eq!(hold(&mut bench, "other", 5, 15), (Bytes::from_static(b"backup"), 60, 20), "behind the oldest");
    assert_eq!(hold(&mut bench, "other", 0, 0), (Bytes::from_static(b"backup"), 60, 20));
    let held = advance_txn(&mut bench, 30).unwrap();
    assert_eq!((held.old.get(), held.new.get(), held.blocker), (10, 20, Some(Bytes::from_static(b"backup"))));
    let behind = CoordinatorError::SafePointBehind { target: Timestamp(19), current: Timestamp(20) };
    assert_eq!(advance_txn(&mut bench, 19), Err(behind));
    bench.pass(Duration::from_secs(61));
    assert_eq!(advance_txn(&mut bench, 30).unwrap().blocker, None, "the service's time is over");
    assert_eq!(hold(&mut bench, "a", i64::MAX, 40), (Bytes::from_static(b"a"), i64::MAX, 40));
    assert_eq!(hold(&mut bench, "a", 0, 0), (Bytes::from_static(b"gc_worker"), i64::MAX, 30));

    assert_eq!((advance_gc(&mut bench, 35), advance_gc(&mut bench, 5)), (Ok(35), Ok(35)));
    bench.restart();
    assert_eq!(safe_points(&mut bench), Ok((35, 35)));
    assert!(bench.durable.keys().all(|key| key[0] != 0x09), "lapsed and given up");
}

#[test]
fn the_safe_points_of_a_raw_cluster_are_any_numbers() {
    let mut bench = Bench::serving();
    set_barrier(&mut bench, "export", 10).unwrap();
    assert_eq!(advance_gc(&mut bench, u64::MAX), Ok(u64::MAX));
    assert!(timestamp(&mut bench).physical_ms() < bench.at.unix_ms + 10_000);
}

#[test]
fn the_collector_of_an_application_leaves_no_barrier() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    let mut hold = |service: &'static str, safe_point| {
        let service = Bytes::from_static(service.as_bytes());
        let safe_point = Timestamp(safe_point);
        let answer =
            bench.ask(|reply| Change::UpdateServiceSafePoint { service, ttl_seconds: i64::MAX, safe_point, reply });
        answer.unwrap().min_safe_point.get()
    };
    assert_eq!([hold("backup", 40), hold("export", 30), hold("gc_worker", 10)], [40, 30, 10]);
    assert_eq!(advance_txn(&mut bench, 50).unwrap().new, Timestamp(29));
}

#[test]
fn the_safe_points_stay_below_a_transaction_with_a_barrier_at_its_start() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    set_barrier(&mut bench, "job", 20).unwrap();
    let held = TxnAdvance { old: Timestamp::ZERO, new: Timestamp(19), blocker: Some("job".into()) };
    assert_eq!(advance_txn(&mut bench, 20), Ok(held));
    assert_eq!((advance_gc(&mut bench, 30), safe_points(&mut bench)), (Ok(19), Ok((19, 19))));
}

#[test]
fn a_late_barrier_holds_both_safe_points_where_they_are() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    advance_txn(&mut bench, 20).unwrap();
    assert_eq!(set_barrier(&mut bench, "export", 10).unwrap().at, Timestamp(20));
    bench.restart();
    assert_eq!(advance_txn(&mut bench, 30).unwrap().new, Timestamp(20));
    assert_eq!((advance_gc(&mut bench, 30), safe_points(&mut bench)), (Ok(20), Ok((20, 20))));
    let deleted = bench.ask(|reply| Change::DeleteBarrier { name: "export".into(), reply }).unwrap();
    assert_eq!((deleted.map(|barrier| barrier.at), advance_gc(&mut bench, 30)), (Some(Timestamp(20)), Ok(30)));
}

#[test]
fn a_target_behind_gets_the_safe_point_where_stores_collect_too() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    advance_txn(&mut bench, 20).unwrap();
    assert_eq!(advance_txn(&mut bench, 10), Ok(TxnAdvance { old: Timestamp(20), new: Timestamp(20), blocker: None }));
}

#[test]
fn every_later_timestamp_lies_above_the_safe_points() {
    for restarts in [false, true] {
        let mut bench = Bench::of_kind(ClusterKind::TXN);
        bench.pass(MINUTE);
        let present = Timestamp::from_parts(bench.at.unix_ms, 0);
        let is_ahead = |error| matches!(error, CoordinatorError::SafePointAhead { .. });
        assert!(is_ahead(advance_txn(&mut bench, present.get() + 1).unwrap_err()));
        assert!(is_ahead(advance_gc(&mut bench, u64::MAX).unwrap_err()));
        bench.request(Change::AdvanceGcSafePoint { target: present, reply: reply(&Outcomes::default()) });
        bench.finish(End::Applied);
        bench.at.unix_ms -= 3_600_000;
        if restarts {
            bench.restart();
        }
        assert!(timestamp(&mut bench) > present);
        assert_eq!(safe_points(&mut bench), Ok((present.get(), present.get())));
    }
}

#[test]
fn only_a_coordinator_that_serves_gives_safe_points() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    advance_gc(&mut bench, 20).unwrap();
    bench.depose();
    assert_eq!(safe_points(&mut bench), Err(CoordinatorError::NotLeader));
}

#[test]
fn locks_expire_while_the_clock_is_behind() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    let first = timestamp(&mut bench);
    bench.at.unix_ms -= 240_000;
    bench.pass(MINUTE);
    assert_eq!(timestamp(&mut bench).since(first), MINUTE / 2);
    bench.restart();
    let resumed = timestamp(&mut bench);
    bench.pass(MINUTE);
    assert_eq!(timestamp(&mut bench).since(resumed), MINUTE / 2);
}

#[test]
fn timestamps_that_are_far_ahead_run_at_full_speed_and_are_told_of_once() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    let year = Duration::from_secs(365 * 86_400);
    bench.at.unix_ms += year.as_millis() as u64;
    timestamp(&mut bench);
    bench.at.unix_ms -= year.as_millis() as u64;
    let minute = |bench: &mut Bench| {
        bench.tick();
        let before = timestamp(bench);
        bench.pass(MINUTE);
        timestamp(bench).since(before)
    };
    assert_eq!([minute(&mut bench), minute(&mut bench)], [MINUTE; 2]);
    assert_eq!((&bench.notices[..], bench.view().timestamp_lead()), (&[Notice::TimestampsAhead(year)][..], year));
    bench.restart();
    assert_eq!(minute(&mut bench), MINUTE);
    bench.at.unix_ms += (year - FAR_AHEAD / 2).as_millis() as u64;
    assert_eq!(minute(&mut bench), MINUTE / 2, "the clock can catch up now");
}

#[test]
fn changes_of_the_leader_do_not_drive_timestamps_ahead() {
    for kind in [ClusterKind::Raw, ClusterKind::TXN] {
        for steps in [2, 15, 100] {
            let mut bench = Bench::of_kind(kind);
            let mut newest = Timestamp::ZERO;
            for _ in 0..50 {
                bench.restart();
                for _ in 0..steps {
                    let next = timestamp(&mut bench);
                    let lead_ms = next.physical_ms() - bench.at.unix_ms;
                    assert!(next > newest && lead_ms <= BOUND_AHEAD_MS + 100, "{kind}, {steps} steps: {lead_ms} ms");
                    newest = next;
                    bench.pass(Duration::from_millis(50));
                }
            }
        }
    }
}

#[test]
fn a_leader_that_is_ahead_soon_writes_as_few_bounds_as_any_other() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    bench.at.unix_ms -= 3_600_000;
    bench.restart();
    let mut writes_in_ten_seconds = || {
        let before = bench.writes;
        for _ in 0..1000 {
            bench.pass(Duration::from_millis(10));
            timestamp(&mut bench);
        }
        bench.writes - before
    };
    assert!(writes_in_ten_seconds() <= 20);
    assert!(writes_in_ten_seconds() <= 7);
}

#[test]
fn barriers_hold_and_expire_while_the_clock_is_behind() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    timestamp(&mut bench);
    set_barrier(&mut bench, "before", 10).unwrap();
    bench.at.unix_ms -= 240_000;
    bench.pass(MINUTE);
    set_barrier(&mut bench, "after", 20).unwrap();
    for held in [9, 19, 30] {
        assert_eq!(advance_gc(&mut bench, 30), Ok(held));
        bench.pass(MINUTE + Duration::from_secs(1));
    }
}

#[test]
fn barriers_are_bounded_and_expired_ones_make_room() {
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    let barrier = Barrier { at: Timestamp(5), expires_unix_ms: bench.at.unix_ms + 30_000, fault: None };
    // The record of the cluster's birth timestamp counts as one barrier.
    let records = (1..MAX_BARRIERS - 1).map(|store| crate::Record::Barrier(format!("store-{store}").into(), barrier));
    bench.durable.extend(records.map(|record| (record.key(), record.encode())));
    bench.restart();
    set_barrier(&mut bench, "last", 7).unwrap();
    assert!(matches!(set_barrier(&mut bench, "one more", 7), Err(CoordinatorError::Busy { .. })));
    set_barrier(&mut bench, "store-1", 7).unwrap();
    bench.pass(MINUTE / 2);
    set_barrier(&mut bench, "one more", 7).unwrap();
    assert_eq!(bench.view().barriers().count(), 3);
}

#[test]
fn the_first_ban_of_a_store_ends_the_history_of_a_transactional_cluster() {
    for kind in [ClusterKind::TXN, ClusterKind::Raw] {
        let mut bench = Bench::of_kind(kind);
        let store = bench.ask(|reply| Change::AllocateIds { count: 1, reply }).unwrap().last;
        bench.ask(|reply| Change::PutStore { store: Box::new(description(store)), kind, reply }).unwrap();
        let cursor = timestamp(&mut bench);
        set_barrier(&mut bench, "raftyard-hold-cache", cursor.get()).unwrap();
        let ban = |bench: &mut Bench| {
            bench.ask(|reply| Change::BanStore { store: store.into(), reply }).unwrap();
            bench.restart();
            safe_points(bench).unwrap()
        };
        let (gc, txn) = ban(&mut bench);
        let is_txn = kind == ClusterKind::TXN;
        assert_eq!((gc, txn > cursor.get(), bench.view().barriers().count() == 0), (0, is_txn, is_txn));
        assert!(timestamp(&mut bench).get() > txn);
        assert_eq!(ban(&mut bench), (gc, txn), "a watch that has begun after the recovery goes on");
    }
}

/// The cluster's birth timestamp (W21) and the barrier of a log backup (K17) stay as records after they have expired.
#[test]
fn the_birth_and_the_hold_of_a_log_backup_outlast_their_time_and_a_recovery() {
    const HOLD: &str = "raftyard-hold-backup/7f";
    for is_recovered in [false, true] {
        let kind = ClusterKind::TXN;
        let mut bench = Bench::of_kind(kind);
        let birth = bench.view().birth();
        let saved = timestamp(&mut bench);
        assert!(Timestamp::ZERO < birth && birth < saved);
        set_barrier(&mut bench, HOLD, saved.get()).unwrap();
        if is_recovered {
            let store = bench.ask(|reply| Change::AllocateIds { count: 1, reply }).unwrap().last;
            bench.ask(|reply| Change::PutStore { store: Box::new(description(store)), kind, reply }).unwrap();
            bench.ask(|reply| Change::BanStore { store: store.into(), reply }).unwrap();
        } else {
            bench.pass(2 * MINUTE);
        }
        let now = timestamp(&mut bench).get();
        // Setting a barrier also deletes the expired ones.
        set_barrier(&mut bench, "other", now + 1).unwrap();
        bench.restart();
        assert_eq!(advance_txn(&mut bench, now).unwrap().blocker, None);
        assert_eq!(Vec::from_iter(bench.view().log_backups().map(|(_, hold)| hold.at)), [saved]);
        for name in [HOLD, "raftyard-birth"] {
            bench.ask(|reply| Change::DeleteBarrier { name: name.into(), reply }).unwrap();
        }
        assert!(set_barrier(&mut bench, "raftyard-birth", now).is_err());
        assert_eq!((bench.view().log_backups().count(), bench.view().birth()), (0, birth));
    }
}

/// A site is away for longer than its holds last. The hold of its standby then still keeps the lost writes (K17).
#[test]
fn the_time_of_a_cluster_that_is_down_does_not_count_against_the_hold_of_a_standby() {
    const HOLD: &str = "raftyard-hold-standby/7";
    let mut bench = Bench::of_kind(ClusterKind::TXN);
    let checkpoint = timestamp(&mut bench).get();
    set_barrier(&mut bench, HOLD, checkpoint + 1).unwrap();
    set_barrier(&mut bench, "other", checkpoint).unwrap();
    let blocker = |bench: &mut Bench| {
        let now = timestamp(bench).get();
        advance_txn(bench, now).unwrap().blocker
    };
    bench.at.unix_ms += 3_600_000;
    bench.restart();
    assert_eq!(blocker(&mut bench), Some(HOLD.into()));
    bench.pass(2 * MINUTE);
    assert_eq!(blocker(&mut bench), None, "the time of a running cluster counts");
    bench.at.unix_ms += 3_600_000;
    bench.restart();
    assert_eq!(blocker(&mut bench), None, "a hold that has ended stays ended");
}
