//! Tests of pessimistic locks, lock waits and deadlocks.

use proto::deadlock::WaitForEntry;
use proto::kvrpcpb::prewrite_request::{ForUpdateTsConstraint, PessimisticAction};
use proto::kvrpcpb::{
    PessimisticLockKeyResultType, PessimisticLockRequest, PessimisticLockWakeUpMode, PessimisticRollbackRequest,
};
use proto::txn::WaitsRequest;

use super::*;
use crate::key;

pub(super) fn lock(keys: &[&str], start_version: u64, for_update_ts: u64) -> PessimisticLockRequest {
    let mutations = keys.iter().map(|key| mutation(Op::PessimisticLock, key)).collect();
    PessimisticLockRequest {
        mutations,
        primary_lock: bytes(keys[0]),
        start_version,
        for_update_ts,
        lock_ttl: 3000,
        ..Default::default()
    }
}

pub(super) fn holding(key: &str, start_ts: u64, for_update_ts: u64) -> PrewriteRequest {
    let pessimistic_actions = vec![PessimisticAction::DoPessimisticCheck.into()];
    PrewriteRequest { for_update_ts, pessimistic_actions, ..one_phase(prewrite(vec![put(key, "new")], start_ts)) }
}

#[test]
fn a_lock_reads_the_newest_value_and_blocks_no_reader() {
    let mut region = Region::new();
    region.write(put("a", "old"), 11, 12);
    assert_eq!(region.call(lock(&["b", "a"], 10, 10)).errors[0].conflict.as_ref().unwrap().conflict_commit_ts, 12);
    let response = region.call(PessimisticLockRequest {
        return_values: true,
        lock_only_if_exists: true,
        ..lock(&["a", "b"], 10, 13)
    });
    assert_eq!((response.values, response.not_founds, region.stored()[1]), (all(&["old", ""]), vec![false, true], 1));
    assert_eq!(region.value("a", 20).as_deref(), Some("old"));
    let release = |for_update_ts| PessimisticRollbackRequest { start_version: 10, for_update_ts, ..Default::default() };
    region.call(release(12));
    assert_eq!(region.stored()[1], 1);
    region.call(release(13));
    assert!(region.call(holding("a", 10, 13)).errors[0].abort.contains("pessimistic lock not found"));
    assert_eq!(
        region.call(holding("b", 10, 13)).one_pc_commit_ts,
        21,
        "a lost lock of an unchanged key is taken again"
    );
    assert!(region.call(lock(&["b"], 10, 30)).errors[0].abort.contains("committed"));
}

#[test]
fn the_oldest_waiter_is_woken_first_and_a_wait_ends_in_time() {
    let mut region = Region::new();
    region.call(lock(&["a"], 10, 10));
    assert!(
        region.call(PessimisticLockRequest { wait_timeout: -1, ..lock(&["a"], 11, 11) }).errors[0].locked.is_some()
    );
    let mut brief = region.send(PessimisticLockRequest { wait_timeout: 50, ..lock(&["a"], 11, 11) });
    let mut young = region.send(lock(&["a"], 13, 13));
    let mut old = region.send(lock(&["a"], 12, 12));
    region.pass(50);
    assert!(brief.poll().unwrap().errors[0].locked.is_some());
    assert_eq!(
        region.call(WaitsRequest {}).waits.iter().map(|wait| (wait.txn, wait.wait_time)).collect::<Vec<_>>(),
        [(12, 50), (13, 50)]
    );
    let commit_ts = region.call(holding("a", 10, 10)).one_pc_commit_ts;
    assert_eq!(old.poll().unwrap().errors[0].conflict.as_ref().unwrap().conflict_commit_ts, commit_ts);
    assert!(young.poll().is_none());
    region.pass(20);
    assert!(young.poll().unwrap().errors[0].conflict.is_some());
    assert_eq!(region.sandbox.layer().metrics().waiters.get(), 0);
}

#[test]
fn a_release_wakes_a_long_queue_by_degrees() {
    let mut region = Region::new();
    let waiting = |region: &Region| region.sandbox.layer().metrics().waiters.get();
    let first_lock = |start_ts| PessimisticLockRequest { is_first_lock: true, ..lock(&["a"], start_ts, start_ts) };
    region.call(first_lock(10));
    let mut queue: Vec<_> = (100..300).map(|start_ts| region.send(first_lock(start_ts))).collect();
    let mut with_locks = region.send(lock(&["a"], 300, 300));
    region.call(holding("a", 10, 10));
    region.pass(20);
    assert!(with_locks.poll().is_some(), "an old edge would hide a deadlock");
    assert_eq!(waiting(&region), 183);
    region.pass(20);
    assert_eq!(waiting(&region), 182, "the queue moves although no woken client asks again");

    assert_eq!(region.call(lock(&["a"], 100, 400)).errors, []);
    region.call(holding("a", 100, 400));
    assert!(queue[18].poll().unwrap().errors[0].conflict.is_some(), "a later holder wakes the oldest waiter too");
    region.pass(960);
    assert_eq!(waiting(&region), 0);
}

#[test]
fn the_wait_that_closes_a_cycle_hears_the_whole_chain() {
    let mut region = Region::new();
    for (key, start_ts) in [("a", 10), ("b", 11), ("c", 12)] {
        region.call(lock(&[key], start_ts, start_ts));
    }
    let mut first = region.send(lock(&["b"], 10, 13));
    let _second = region.send(lock(&["c"], 11, 13));
    let deadlock = region.call(lock(&["a"], 12, 13)).errors.remove(0).deadlock.unwrap();
    assert_eq!(
        deadlock.wait_chain.iter().map(|wait| (wait.txn, wait.wait_for_txn)).collect::<Vec<_>>(),
        [(10, 11), (11, 12), (12, 10)]
    );
    assert_eq!(
        (deadlock.lock_ts, &deadlock.lock_key[..], deadlock.deadlock_key_hash),
        (10, &b"a"[..], key::hash(b"c"))
    );
    assert!(first.poll().is_none());
}

#[test]
fn an_edge_goes_with_its_last_withdrawal_or_after_a_second() {
    let mut region = Region::new();
    let edge = |txn, wait_for_txn, withdraw| DetectRequest {
        edge: Some(WaitForEntry { txn, wait_for_txn, ..Default::default() }),
        withdraw,
    };
    for request in [edge(1, 2, false), edge(1, 2, false), edge(1, 2, true), edge(3, 4, false), edge(3, 4, true)] {
        assert_eq!(region.call(request).cycle, []);
    }
    assert_eq!([edge(2, 1, false), edge(4, 3, false)].map(|request| region.call(request).cycle.len()), [2, 0]);
    region.pass(1000);
    assert_eq!(region.call(edge(2, 1, false)).cycle, []);
}

#[test]
fn a_forced_lock_tells_the_newer_version_and_the_prewrite_checks_it() {
    let mut region = Region::new();
    region.call(lock(&["a"], 20, 20));
    let forced = PessimisticLockRequest {
        wake_up_mode: PessimisticLockWakeUpMode::WakeUpModeForceLock.into(),
        ..lock(&["a"], 10, 10)
    };
    let mut waiting = region.send(forced.clone());
    region.call(holding("a", 20, 20));
    for result in [waiting.poll().unwrap(), region.call(forced)].map(|mut response| response.results.remove(0)) {
        let conflict = PessimisticLockKeyResultType::LockResultLockedWithConflict;
        assert_eq!((result.r#type(), result.locked_with_conflict_ts, &result.value[..]), (conflict, 21, &b"new"[..]));
    }
    let expecting = |expected_for_update_ts| PrewriteRequest {
        for_update_ts_constraints: vec![ForUpdateTsConstraint { index: 0, expected_for_update_ts }],
        ..holding("a", 10, 10)
    };
    assert!(region.call(expecting(10)).errors[0].abort.contains("pessimistic lock not found"));
    assert_eq!(region.call(expecting(21)).one_pc_commit_ts, 22);
}
