//! Tests of prewrites, commits and their timestamps.

use proto::kvrpcpb::write_conflict::Reason;
use proto::kvrpcpb::{Assertion, AssertionLevel, BatchRollbackRequest, Context, DeleteRangeRequest, KeyRange as Range};
use proto::txn::ValidateRequest;

use super::*;
use crate::{MAX_KEY_BYTES, MAX_KEYS_PER_WRITE, MAX_VALUE_BYTES};

#[test]
fn a_lock_blocks_later_readers_until_they_know_its_outcome() {
    let mut region = Region::new();
    let long = "x".repeat(300);
    region.write(put("b", "old"), 2, 3);
    assert_eq!(region.call(prewrite(vec![put("a", ""), put("b", &long)], 10)).errors, []);
    assert_eq!(region.value("b", 9).as_deref(), Some("old"));
    assert_eq!(region.get("b", 10).error.unwrap().locked.unwrap().primary_lock, "a");
    assert!(region.get("b", MAX).error.is_some() && region.get("a", MAX).not_found);
    let mut knowing = |context| {
        region.call(GetRequest { key: bytes("b"), version: 20, context: Some(context), ..Default::default() }).value
    };
    assert_eq!(knowing(Context { resolved_locks: vec![10], ..Default::default() }), "old");
    assert_eq!(knowing(Context { committed_locks: vec![10], ..Default::default() }), long);
    for _ in 0..2 {
        assert_eq!(region.commit(&["a", "b"], 10, 15), None);
    }
    assert_eq!(
        [region.value("a", 15), region.value("b", 15), region.value("a", 14)],
        [Some(String::new()), Some(long), None]
    );
}

#[test]
fn a_prewrite_writes_all_keys_or_none() {
    let mut region = Region::new();
    region.write(put("taken", "1"), 2, 3);
    region.write(mutation(Op::Lock, "read"), 4, 12);
    region.call(prewrite(vec![put("locked", "1")], 5));
    let before = region.stored();
    let mut error = |second| {
        let request = PrewriteRequest {
            assertion_level: AssertionLevel::Fast.into(),
            ..prewrite(vec![put("free", "1"), second], 10)
        };
        region.call(request).errors.remove(0)
    };
    assert_eq!(error(put("locked", "2")).locked.unwrap().lock_version, 5);
    let conflict = error(put("read", "2")).conflict.unwrap();
    assert_eq!((conflict.conflict_ts, conflict.conflict_commit_ts, conflict.reason()), (4, 12, Reason::Optimistic));
    assert!(
        error(mutation(Op::Insert, "taken")).already_exist.is_some()
            && error(mutation(Op::CheckNotExists, "taken")).already_exist.is_some()
    );
    assert_eq!(
        error(Mutation { assertion: Assertion::NotExist.into(), ..put("taken", "2") })
            .assertion_failed
            .unwrap()
            .existing_commit_ts,
        3
    );
    assert_eq!(region.stored(), before);
}

#[test]
fn a_computed_commit_is_above_all_reads_of_this_and_earlier_tenures() {
    let mut region = Region::new();
    region.get("elsewhere", 50);
    region.get("elsewhere", MAX);
    assert_eq!(region.call(one_phase(prewrite(vec![put("a", "1")], 10))).one_pc_commit_ts, 51);
    region.oracle.0 = 70;
    let mut region = region.next_tenure();
    assert_eq!(region.call(asynchronous(prewrite(vec![put("b", "1")], 11))).min_commit_ts, 71);
    assert!(region.get("b", MAX).error.is_some() && region.get("b", 70).not_found);
    assert_eq!(region.commit(&["b"], 11, 70).unwrap().commit_ts_expired.unwrap().min_commit_ts, 71);
    assert_eq!(region.syncs, 1);
}

#[test]
fn a_blind_write_asks_the_oracle_before_it_commits_above_a_computed_version() {
    let mut region = Region::new();
    let blind =
        |start_ts| PrewriteRequest { for_update_ts: start_ts, ..one_phase(prewrite(vec![put("a", "1")], start_ts)) };
    assert_eq!(region.call(blind(10)).one_pc_commit_ts, 11);
    region.oracle.0 = 20;
    assert_eq!((region.call(blind(9)).one_pc_commit_ts, region.syncs), (21, 2));
    assert_eq!(region.call(blind(10)).one_pc_commit_ts, 11, "a late copy is not written twice");
}

#[test]
fn a_read_in_the_future_does_not_stand_for_the_oracle_before_a_blind_write() {
    let mut region = Region::new();
    region.get("elsewhere", 50);
    assert_eq!(region.call(one_phase(prewrite(vec![put("a", "1")], 10))).one_pc_commit_ts, 51);
    region.get("elsewhere", 60);
    region.oracle.0 = 51;
    region.call(PrewriteRequest { for_update_ts: 11, ..prewrite(vec![put("a", "2")], 11) });
    assert_eq!(region.syncs, 2);
}

#[test]
fn a_repeat_gets_the_first_answer_in_its_own_mode() {
    let mut region = Region::new();
    let request = asynchronous(prewrite(vec![put("a", "1"), put("b", "1")], 10));
    assert_eq!(region.call(request.clone()).min_commit_ts, 11);
    region.get("c", 30);
    assert_eq!(region.call(PrewriteRequest { max_commit_ts: 20, ..request.clone() }).min_commit_ts, 11);
    region.commit(&["a", "b"], 10, 11);
    region.call(prewrite(vec![put("a", "2")], 31));
    region.learn(12);
    assert_eq!(region.call(request.clone()).min_commit_ts, 11);
    assert_eq!(region.call(PrewriteRequest { use_async_commit: false, ..request }), Default::default());

    // A request beyond its `max_commit_ts` falls back to two-phase commit with all its keys, and so does its retry.
    let late = one_phase(prewrite(vec![put("x", "1"), put("y", "1")], 15));
    assert_eq!(region.call(PrewriteRequest { max_commit_ts: 20, ..late.clone() }), Default::default());
    assert_eq!(region.call(PrewriteRequest { try_one_pc: false, ..late }), Default::default());
    let lock = region.get("x", 40).error.unwrap().locked.unwrap();
    assert_eq!((lock.use_async_commit, lock.secondaries.len()), (false, 0));
}

#[test]
fn a_rollback_and_a_version_may_share_a_timestamp() {
    let mut region = Region::new();
    region.call(BatchRollbackRequest { start_version: 11, keys: all(&["a"]), ..Default::default() });
    assert_eq!(region.call(one_phase(prewrite(vec![put("a", "1")], 10))).one_pc_commit_ts, 11);
    assert_eq!(
        region.call(prewrite(vec![put("a", "2")], 11)).errors[0].conflict.as_ref().unwrap().reason(),
        Reason::SelfRolledBack
    );
    assert!(region.commit(&["a"], 11, 12).unwrap().retryable.contains("TxnLockNotFound"));
    assert_eq!(region.value("a", 11).as_deref(), Some("1"));
}

/// GC may remove the version of a committed transaction, and a status check or a client may then write a rollback
/// record. So below the safe point that record does not prove a rollback.
#[test]
fn a_rollback_record_below_the_safe_point_makes_no_transaction_run_again() {
    let mut region = Region::new();
    region.learn(20);
    region.call(BatchRollbackRequest { start_version: 10, keys: all(&["a"]), ..Default::default() });
    let error = region.commit(&["a"], 10, 12).unwrap();
    assert!(error.abort.contains("too old") && error.retryable.is_empty(), "{error:?}");
    assert_eq!(error.txn_lock_not_found, None);
}

#[test]
fn the_safe_point_refuses_old_reads_and_new_locks_also_at_the_next_leader() {
    let mut region = Region::new();
    region.call(prewrite(vec![put("a", "1")], 10));
    region.learn(20);
    let mut region = region.next_tenure();
    assert!(region.get("b", 19).error.unwrap().abort.contains("gc.life-time"));
    assert!(region.get("b", 20).not_found);
    assert!(region.call(prewrite(vec![put("b", "1")], 20)).errors[0].abort.contains("too old"));
    assert_eq!(region.commit(&["a"], 10, 25), None);
    assert!(
        region
            .commit(&["b"], 15, 25)
            .is_some_and(|error| error.txn_lock_not_found.is_none() && !error.abort.is_empty())
    );
    assert_eq!([(); 2].map(|()| region.sandbox.layer().take_oldest_used()), [Some(Timestamp(20)), None]);
}

#[test]
fn validation_fails_on_each_change_between_start_and_commit() {
    let mut region = Region::new();
    region.write(put("a", "1"), 2, 3);
    region.write(mutation(Op::Del, "d"), 11, 12);
    region.write(mutation(Op::Lock, "b"), 11, 12);
    region.write(put("b", "late"), 21, 22);
    region.call(prewrite(vec![put("a", "own")], 10));
    region.call(prewrite(vec![put("f", "other")], 13));
    let mut validate = |start: &str, end: &str| {
        let ranges = vec![
            Range { start_key: bytes("x"), end_key: Bytes::new() },
            Range { start_key: bytes(start), end_key: bytes(end) },
        ];
        region.call(ValidateRequest { ranges, start_ts: 10, commit_ts: 20 }).error
    };
    assert_eq!(validate("", "d"), None);
    assert_eq!(validate("c", "e").unwrap().conflict.unwrap().key, "d");
    assert_eq!(validate("e", "").unwrap().locked.unwrap().key, "f");
}

#[test]
fn a_range_delete_takes_locks_versions_and_values() {
    for count in [3, 600] {
        let mut region = Region::new();
        let keys: Vec<String> = (0..count).map(|number| format!("k{number}")).collect();
        region.call(one_phase(prewrite(keys.iter().map(|key| put(key, &"x".repeat(2000))).collect(), 5)));
        region.call(prewrite(vec![put("k0", "1")], 10));
        region.write(put("l", "stays"), 11, 12);
        let delete = DeleteRangeRequest { start_key: bytes("k"), end_key: bytes("l"), ..Default::default() };
        region.call(DeleteRangeRequest { notify_only: true, ..delete.clone() });
        assert_eq!(region.stored(), [count, 1, count + 1]);
        assert_eq!((region.call(delete).error.as_str(), region.stored()), ("", [0, 0, 1]));
    }
}

#[test]
fn a_request_beyond_a_limit_names_the_limit() {
    let mut region = Region::new();
    let many = (0..=MAX_KEYS_PER_WRITE).map(|number| put(&number.to_string(), "")).collect();
    let cases = [
        (vec![put(&"k".repeat(MAX_KEY_BYTES + 1), "")], MAX_KEY_BYTES.to_string()),
        (vec![put("k", &"v".repeat(MAX_VALUE_BYTES + 1))], MAX_VALUE_BYTES.to_string()),
        (many, MAX_KEYS_PER_WRITE.to_string()),
        (
            [put(&"k".repeat(MAX_KEY_BYTES), "")].into_iter().chain(vec![put("", ""); 20_000]).collect(),
            "primary".to_owned(),
        ),
        (vec![mutation(Op::SharedLock, "k")], "SharedLock".to_owned()),
    ];
    for (mutations, word) in cases {
        assert!(region.call(prewrite(mutations, 5)).errors[0].abort.contains(&word), "{word}");
    }
    let wide = asynchronous(prewrite(vec![put(&"k".repeat(1000), ""); 9000], 5));
    assert!(region.call(wide).errors[0].abort.contains("two phases"));
    assert!(region.commit(&["k"], 5, 5).unwrap().abort.contains("not above"));
    assert_eq!(region.stored(), [0; 3]);
    region.write(put(&"k".repeat(MAX_KEY_BYTES), &"v".repeat(MAX_VALUE_BYTES)), 5, 6);
}
