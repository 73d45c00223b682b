//! The requests of scripts. A put's value is its start timestamp, and the primary key is `a` unless a script says
//! otherwise.

use bytes::Bytes;
use mvcc::Request;
use proto::kvrpcpb::{
    BatchRollbackRequest, CheckTxnStatusRequest, CommitRequest, GetRequest, Mutation, Op, PessimisticLockRequest,
    PrewriteRequest, ResolveLockRequest,
};
use proto::txn::CommandRequest;

use crate::check::txn::value_of;

/// The life of a lock. [`EXPIRY`] ends it.
const LOCK_TTL_MS: u64 = 200;
/// After this time the locks of these requests have expired.
pub(super) const EXPIRY: std::time::Duration = std::time::Duration::from_millis(2 * LOCK_TTL_MS);

/// The key by which a request finds its region. Requests for a whole region go to the first one.
pub(super) fn first_key(request: &Request) -> Bytes {
    let first = |keys: &[Bytes]| keys.first().cloned().unwrap_or_default();
    match request {
        Request::Get(get) => get.key.clone(),
        Request::Prewrite(prewrite) => prewrite.mutations[0].key.clone(),
        Request::PessimisticLock(lock) => lock.mutations[0].key.clone(),
        Request::Commit(commit) => first(&commit.keys),
        Request::BatchRollback(rollback) => first(&rollback.keys),
        Request::ResolveLock(resolve) => first(&resolve.keys),
        _ => Bytes::new(),
    }
}

pub(super) fn get(key: &'static str, version: u64) -> GetRequest {
    GetRequest { key: key.into(), version, ..Default::default() }
}

pub(super) fn mutation(op: Op, key: &'static str, value: Bytes) -> Mutation {
    Mutation { op: op.into(), key: key.into(), value, ..Default::default() }
}

/// The first phase of two.
pub(super) fn prewrite(key: &'static str, start_version: u64) -> PrewriteRequest {
    PrewriteRequest {
        mutations: vec![mutation(Op::Put, key, value_of(&[start_version], 0))],
        primary_lock: "a".into(),
        start_version,
        lock_ttl: LOCK_TTL_MS,
        min_commit_ts: start_version + 1,
        ..Default::default()
    }
}

/// A prewrite of an async commit of the keys `a` and `x`.
pub(super) fn prewrite_async(key: &'static str, start_version: u64) -> PrewriteRequest {
    PrewriteRequest { use_async_commit: true, secondaries: vec!["x".into()], ..prewrite(key, start_version) }
}

pub(super) fn one_phase(key: &'static str, start_version: u64) -> PrewriteRequest {
    PrewriteRequest { try_one_pc: true, primary_lock: key.into(), ..prewrite(key, start_version) }
}

/// The same with another operation than a put.
pub(super) fn one_phase_of(op: Op, key: &'static str, start_version: u64) -> PrewriteRequest {
    PrewriteRequest { mutations: vec![mutation(op, key, Bytes::new())], ..one_phase(key, start_version) }
}

/// The prewrite as a pessimistic transaction sends it for a key that it has not locked: without a check for conflicts.
pub(super) fn blind(prewrite: PrewriteRequest) -> PrewriteRequest {
    PrewriteRequest { for_update_ts: prewrite.start_version, ..prewrite }
}

/// The commit of a transaction that writes one key, as a command of a group.
pub(super) fn command(op: Op, key: &'static str, start_ts: u64) -> CommandRequest {
    let value = if op == Op::Del { Bytes::new() } else { value_of(&[start_ts], 0) };
    let mutations = vec![mutation(op, key, value)];
    CommandRequest { start_ts, keys: vec![key.into()], mutations, ..Default::default() }
}

pub(super) fn commit(key: &'static str, start_version: u64, commit_version: u64) -> CommitRequest {
    CommitRequest { keys: vec![key.into()], start_version, commit_version, ..Default::default() }
}

pub(super) fn rollback(key: &'static str, start_version: u64) -> BatchRollbackRequest {
    BatchRollbackRequest { keys: vec![key.into()], start_version, ..Default::default() }
}

/// Rolls a key back without a question to its primary key.
pub(super) fn undo(key: &'static str, start_version: u64) -> ResolveLockRequest {
    ResolveLockRequest { keys: vec![key.into()], start_version, ..Default::default() }
}

/// Asks the primary key, and ends a transaction that has expired or has no lock there.
pub(super) fn status(lock_ts: u64, current_ts: u64) -> CheckTxnStatusRequest {
    CheckTxnStatusRequest {
        primary_key: "a".into(),
        lock_ts,
        current_ts,
        rollback_if_not_exist: true,
        ..Default::default()
    }
}

pub(super) fn lock(key: &'static str, start_version: u64) -> PessimisticLockRequest {
    PessimisticLockRequest {
        mutations: vec![mutation(Op::PessimisticLock, key, Bytes::new())],
        primary_lock: "a".into(),
        start_version,
        for_update_ts: start_version,
        lock_ttl: LOCK_TTL_MS,
        ..Default::default()
    }
}
