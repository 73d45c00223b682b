//! Tests of status checks, rollbacks and the resolution of locks.

use proto::kvrpcpb::{
    Action, BatchRollbackRequest, CheckSecondaryLocksRequest, CheckTxnStatusRequest, CleanupRequest,
    ResolveLockRequest, ScanLockRequest, TxnHeartBeatRequest, TxnInfo,
};

use super::*;
use crate::Goal;

fn check(primary: &str, lock_ts: u64, current_ts: u64) -> CheckTxnStatusRequest {
    CheckTxnStatusRequest {
        primary_key: bytes(primary),
        lock_ts,
        current_ts,
        verify_is_primary: true,
        ..Default::default()
    }
}

#[test]
fn a_live_lock_is_pushed_and_an_expired_one_is_rolled_back_for_good() {
    let mut region = Region::new();
    let start_ts = at(1000);
    let request = PrewriteRequest {
        min_commit_ts: start_ts + 1,
        ..prewrite(vec![put("a", &"x".repeat(300)), put("b", "1")], start_ts)
    };
    region.call(request.clone());
    let status = region.call(CheckTxnStatusRequest { caller_start_ts: at(2000), ..check("a", start_ts, at(1500)) });
    assert_eq!((status.action(), status.lock_ttl), (Action::MinCommitTsPushed, 3000));
    assert!(
        region.get("a", at(2000)).not_found
            && region.commit(&["a"], start_ts, at(2000)).unwrap().commit_ts_expired.is_some()
    );
    assert!(region.call(check("b", start_ts, MAX)).error.unwrap().primary_mismatch.is_some());
    let beat = |advise_lock_ttl| TxnHeartBeatRequest {
        primary_lock: bytes("a"),
        start_version: start_ts,
        advise_lock_ttl,
        ..Default::default()
    };
    assert_eq!([5000, 10].map(|ttl| region.call(beat(ttl)).lock_ttl), [5000; 2]);
    assert_eq!(region.call(check("a", start_ts, at(6000))).lock_ttl, 5000);
    assert_eq!(region.call(check("a", start_ts, at(6001))).action(), Action::TtlExpireRollback);
    assert_eq!((region.call(check("a", start_ts, 0)), region.stored()), (Default::default(), [0, 1, 1]));
    assert!(
        region.call(request).errors[0].conflict.is_some()
            && region.call(beat(9000)).error.unwrap().txn_not_found.is_some()
    );
}

#[test]
fn a_missing_primary_is_rolled_back_only_on_request() {
    let mut region = Region::new();
    assert!(region.call(check("a", 10, 20)).error.unwrap().txn_not_found.is_some());
    let forcing = CheckTxnStatusRequest { rollback_if_not_exist: true, ..check("a", 10, 20) };
    assert_eq!(
        region.call(CheckTxnStatusRequest { resolving_pessimistic_lock: true, ..forcing.clone() }).action(),
        Action::LockNotExistDoNothing
    );
    assert_eq!(region.stored(), [0; 3]);
    assert_eq!(region.call(forcing).action(), Action::LockNotExistRollback);
    assert!(region.call(prewrite(vec![put("a", "1")], 10)).errors[0].conflict.is_some());
}

#[test]
fn all_locks_together_decide_an_async_commit() {
    let mut region = Region::new();
    let start_ts = at(1000);
    region.call(asynchronous(prewrite(vec![put("a", "1"), put("b", "1")], start_ts)));
    assert_eq!(region.call(check("a", start_ts, at(4500))).lock_info.unwrap().secondaries, ["b"]);
    assert!(region.resolves.is_empty());
    region.call(check("a", start_ts, at(5001)));
    assert_eq!(
        region.resolves.pop().unwrap().0,
        Resolve { primary: bytes("a"), start_ts: Timestamp(start_ts), goal: Goal::Decide }
    );

    let secondaries =
        |keys| CheckSecondaryLocksRequest { keys: all(keys), start_version: start_ts, ..Default::default() };
    assert_eq!(region.call(secondaries(&["b"])).locks.len(), 1);
    assert_eq!(region.call(secondaries(&["b", "c"])), Default::default());
    assert!(region.call(prewrite(vec![put("c", "1")], start_ts)).errors[0].conflict.is_some());

    let mut cleanup = region.send(CleanupRequest { key: bytes("a"), start_version: start_ts, ..Default::default() });
    region.resolves.pop().unwrap().1.respond(Some(Outcome::Committed(Timestamp(start_ts + 1))));
    region.pass(0);
    assert_eq!(cleanup.poll().unwrap().commit_version, start_ts + 1);
    assert_eq!(region.call(secondaries(&["a"])).commit_ts, start_ts + 1);
}

#[test]
fn a_secondary_is_rolled_back_only_after_its_primary() {
    for (outcome, value) in [(Outcome::RolledBack, None), (Outcome::Committed(Timestamp(15)), Some("1"))] {
        let mut region = Region::new();
        region.call(PrewriteRequest { primary_lock: bytes("elsewhere"), ..prewrite(vec![put("b", "1")], 10) });
        let mut rollback =
            region.send(BatchRollbackRequest { start_version: 10, keys: all(&["b"]), ..Default::default() });
        // The first task for the store's resolver fails.
        assert_eq!(region.resolves.pop().unwrap().0.goal, Goal::RollBack);
        region.pass(200);
        assert!(rollback.poll().is_none());
        region.resolves.pop().unwrap().1.respond(Some(outcome));
        region.pass(0);
        assert_eq!(
            (rollback.poll().unwrap().error.is_some(), region.value("b", 20).as_deref()),
            (value.is_some(), value)
        );
    }
}

#[test]
fn an_outcome_with_a_commit_at_its_start_writes_nothing() {
    let mut region = Region::new();
    region.call(PrewriteRequest { primary_lock: bytes("elsewhere"), ..prewrite(vec![put("b", "1")], 10) });
    let mut rollback = region.send(BatchRollbackRequest { start_version: 10, keys: all(&["b"]), ..Default::default() });
    region.resolves.pop().unwrap().1.respond(Some(Outcome::Committed(Timestamp(10))));
    region.pass(0);
    assert!(matches!(rollback.0.try_recv(), Ok(Some(Err(RequestError::Invalid { .. })))));
    assert_eq!(region.stored(), [0, 1, 0]);
}

#[test]
fn a_whole_region_is_resolved_in_batches() {
    let mut region = Region::new();
    for start_ts in [10, 11, 12] {
        region.call(prewrite((0..700).map(|number| put(&format!("{number:03}/{start_ts}"), "1")).collect(), start_ts));
    }
    let mut locks =
        |max_version, limit| region.call(ScanLockRequest { max_version, limit, ..Default::default() }).locks.len();
    assert_eq!([locks(11, 0), locks(MAX, 1500), locks(9, 0)], [1400, 1500, 0]);
    let txn_infos = [(10, 20), (11, 0)].map(|(txn, status)| TxnInfo { txn, status, ..Default::default() }).into();
    assert_eq!(region.call(ResolveLockRequest { txn_infos, ..Default::default() }).error, None);
    assert_eq!(region.stored(), [0, 700, 1400]);
    assert_eq!([region.value("699/10", 20), region.value("699/11", 20)], [Some("1".to_owned()), None]);
    region.call(ResolveLockRequest {
        start_version: 12,
        commit_version: 21,
        keys: all(&["000/12", "000/10"]),
        ..Default::default()
    });
    assert_eq!(region.stored(), [0, 699, 1401]);
}

#[test]
fn only_a_backup_that_has_waited_pushes_a_lock_without_min_commit_ts() {
    let mut region = Region::new();
    let start_ts = at(1000);
    region.call(PrewriteRequest { lock_ttl: 600_000, ..prewrite(vec![put("a", "1")], start_ts) });
    let mut is_pushed = |source: &str, caller_ms, now_ms| {
        let context = Some(proto::kvrpcpb::Context { request_source: source.to_owned(), ..Default::default() });
        let question =
            CheckTxnStatusRequest { context, caller_start_ts: at(caller_ms), ..check("a", start_ts, at(now_ms)) };
        region.call(question).action() == Action::MinCommitTsPushed
    };
    assert!(!is_pushed("", 2000, 50_000) && !is_pushed(crate::BACKUP_SOURCE, 2000, 31_000));
    assert!(is_pushed(crate::BACKUP_SOURCE, 2000, 32_000) && is_pushed("", 2000, 33_000));
    assert!(!is_pushed("", 33_000, 33_000), "a later reader would fail the commit");
    assert!(region.commit(&["a"], start_ts, at(2000)).unwrap().commit_ts_expired.is_some());
    assert_eq!(region.commit(&["a"], start_ts, at(2001)), None);
}
