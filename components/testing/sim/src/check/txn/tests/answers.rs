use proto::kvrpcpb::{
    self, CheckTxnStatusRequest, CheckTxnStatusResponse, CommitResponse, GetRequest, GetResponse, KeyError, KvPair,
    LockInfo, PrewriteResponse, ScanLockRequest, ScanLockResponse, ScanRequest, ScanResponse,
};

use super::*;

fn get(version: u64) -> GetRequest {
    GetRequest { key: "a".into(), version, ..GetRequest::default() }
}

/// The value of the transaction with this start timestamp.
fn got(start_ts: Option<u64>) -> Answer {
    let value = start_ts.map(text).unwrap_or_default();
    let not_found = start_ts.is_none();
    Answer::Get(GetResponse { value, not_found, ..GetResponse::default() })
}

fn page(pairs: Vec<KvPair>) -> Answer {
    Answer::Scan(ScanResponse { pairs, ..ScanResponse::default() })
}

#[test]
fn a_read_equals_the_history() {
    let mut script = one_version();
    script.serve(get(14), got(None)).and(script.serve(get(15), got(Some(10)))).fine();
    script.serve(get(15), got(None)).violates("versions", "a read at 15 gives nothing, and the history has \"10\"");
    script.serve(get(14), got(Some(10))).violates("versions", "the history has no version");
    let dated = GetResponse { value: text(10), commit_ts: 17, ..GetResponse::default() };
    script.serve(get(20), Answer::Get(dated)).violates("versions", "gives \"10\" of 17");
}

#[test]
fn the_history_forgets_no_version() {
    let mut script = one_version();
    script.put("a", 20, 25).and(script.safe_point(30)).and(script.gc("a", 15)).fine();
    script.serve(get(16), got(None)).violates("versions", "committed at 15");
}

#[test]
fn a_commit_is_above_the_reads_that_missed_it() {
    let read = || {
        let mut script = one_version();
        script.serve(get(30), got(Some(10))).fine();
        script
    };
    read().put("a", 20, 31).fine();
    read().put("b", 20, 30).fine();
    read().put("a", 20, 30).violates("versions", "read without this version at 30");
}

#[test]
fn a_scan_covers_its_range_up_to_its_limit_without_locked_keys() {
    let scan = |limit, reverse| ScanRequest { limit, reverse, version: 30, ..ScanRequest::default() };
    let pair = KvPair { key: "a".into(), value: text(10), ..KvPair::default() };
    let scanned = |limit, reverse, pairs| {
        let mut script = one_version();
        script.serve(scan(limit, reverse), page(pairs)).map(|()| script)
    };
    scanned(2, false, Vec::new()).map(drop).violates("versions", "gives nothing");
    scanned(1, false, vec![pair.clone()]).unwrap().put("b", 20, 25).fine();
    scanned(2, false, vec![pair.clone()]).unwrap().put("b", 20, 25).violates("versions", "without this version");
    scanned(1, true, vec![pair.clone()]).unwrap().put("b", 20, 25).violates("versions", "without this version");
    let locked = Some(Box::new(LockInfo { key: "b".into(), ..LockInfo::default() }));
    let locked = KvPair { error: Some(Box::new(KeyError { locked, ..KeyError::default() })), ..KvPair::default() };
    scanned(3, false, vec![pair, locked]).unwrap().put("b", 20, 25).fine();
}

#[test]
fn a_read_of_the_newest_version_shows_what_was_committed_before_the_call() {
    let mut script = one_version();
    let first = script.call(get(u64::MAX));
    let second = script.call(get(u64::MAX));
    script.lock("a", 20).and(script.lock("b", 20)).and(script.commit("b", 20, 25)).fine();
    script.answer(first, got(Some(10))).and(script.answer(second, got(Some(20)))).fine();
    script.serve(get(u64::MAX), got(Some(10))).violates("versions", "\"20\" of transaction 20, committed at 25");
}

#[test]
fn a_read_of_the_newest_version_may_pass_a_lock_and_no_version() {
    let context = kvrpcpb::Context { resolved_locks: vec![20], ..kvrpcpb::Context::default() };
    let passing = || GetRequest { context: Some(context.clone()), ..get(u64::MAX) };
    let mut script = one_version();
    script.lock("a", 20).and(script.lock("b", 20)).and(script.commit("b", 20, 25)).fine();
    script.serve(passing(), got(Some(10))).fine();
    script.commit("a", 20, 25).fine();
    script.serve(passing(), got(Some(10))).violates("versions", "committed at 25");
}

#[test]
fn a_scan_of_locks_misses_none() {
    let scan = |max_version| ScanLockRequest { max_version, ..ScanLockRequest::default() };
    let none = || Answer::ScanLock(ScanLockResponse::default());
    let mut script = Script::default();
    script.lock("a", 10).and(script.serve(scan(9), none())).fine();
    script.put("b", 5, 9).violates("versions", "without this version at 9");
    script.serve(scan(10), none()).violates("versions", "misses the lock of 10");
}

#[test]
fn a_scan_of_locks_may_pass_a_lock_only_until_its_request_is_answered() {
    let scan = || ScanLockRequest { max_version: 10, ..ScanLockRequest::default() };
    let none = || Answer::ScanLock(ScanLockResponse::default());
    let request = |key: &'static str, start_version| {
        let mutations = vec![kvrpcpb::Mutation { key: key.into(), ..Default::default() }];
        PrewriteRequest { mutations, start_version, ..Default::default() }
    };
    let locked_during = |request: PrewriteRequest, is_async| {
        let mut script = Script::default();
        let call = script.call(request);
        let min_commit_ts = Timestamp(11);
        script.prewrite(&[lock("a", &Lock { is_async, min_commit_ts, ..lock_of(Kind::Put, 10) })]).fine();
        (script, call)
    };
    for (request, is_async) in [(request("b", 10), false), (request("a", 9), false), (request("a", 10), true)] {
        locked_during(request, is_async).0.serve(scan(), none()).violates("versions", "misses the lock of 10");
    }
    let (mut script, call) = locked_during(request("a", 10), false);
    script.serve(scan(), none()).fine();
    script.answer(call, Answer::Prewrite(Default::default())).fine();
    // A repeat has not written the lock, so it is no excuse.
    script.call(request("a", 10));
    script.serve(scan(), none()).violates("versions", "misses the lock of 10");
}

#[test]
fn a_resolve_leaves_no_lock() {
    let resolve = |start_version| kvrpcpb::ResolveLockRequest { start_version, ..Default::default() };
    let mut script = Script::default();
    script.lock("a", 10).and(script.serve(resolve(11), Answer::ResolveLock(Default::default()))).fine();
    script.serve(resolve(10), Answer::ResolveLock(Default::default())).violates("versions", "keeps its lock");
}

#[test]
fn a_repeat_is_told_the_truth() {
    let mutations = vec![kvrpcpb::Mutation { key: "a".into(), ..kvrpcpb::Mutation::default() }];
    let prewrite = PrewriteRequest { mutations, start_version: 10, ..PrewriteRequest::default() };
    let refused = Answer::Prewrite(PrewriteResponse { errors: vec![KeyError::default()], ..Default::default() });
    Script::default().serve(prewrite.clone(), refused.clone()).fine();
    one_version().serve(prewrite.clone(), refused).violates("versions", "repeats a prewrite that has succeeded");

    let mut script = Script::default();
    script.lock("a", 10).fine();
    let is_async = Answer::Prewrite(PrewriteResponse { min_commit_ts: 11, ..Default::default() });
    script.serve(prewrite, is_async).violates("versions", "its lock is not async");

    let commit = CommitRequest { keys: vec!["a".into()], start_version: 10, ..CommitRequest::default() };
    let error = KeyError { txn_lock_not_found: Some(Default::default()), ..KeyError::default() };
    let lost = Answer::Commit(CommitResponse { error: Some(error.into()), ..Default::default() });
    one_version().serve(commit, lost).violates("versions", "is told that its lock is lost");

    let status = CheckTxnStatusRequest { primary_key: "a".into(), lock_ts: 10, ..Default::default() };
    let committed = Answer::CheckTxnStatus(CheckTxnStatusResponse { commit_version: 16, ..Default::default() });
    one_version().serve(status, committed).violates("versions", "is said to be committed at 16");
}

#[test]
fn safe_points_do_not_go_back() {
    let mut script = Script::default();
    script.tell(TxnEvent::SafePointsAsked { call: 100 }).and(script.safe_point(20)).fine();
    script.tell(TxnEvent::SafePointsTold { call: 100, points: SafePoints::default() }).fine();
    script.safe_point(19).violates("versions", "the oracle tells");
}
