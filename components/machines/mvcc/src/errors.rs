//! Builds TiKV's `KeyError` messages in the form that clients expect. Some clients look for words in the texts.

use bytes::Bytes;
use proto::kvrpcpb::write_conflict::Reason;
use proto::kvrpcpb::{AlreadyExist, KeyError, LockInfo, Op, TxnLockNotFound, TxnNotFound, WriteConflict};
use types::Timestamp;
use types::frozen_words::{LOCK_NOT_FOUND, LOCK_ROLLED_BACK};
use types::range::HexKey;

use crate::record::{Kind, Lock};

/// The most bytes of secondary keys that are sent with one lock in a list or an error, because such an answer may have
/// many locks. Each key counts 4 bytes more, for its encoding.
const MAX_LISTED_SECONDARY_BYTES: usize = 256 << 10;

/// Returns a lock as clients see it. A long list of secondary keys is left out: clients take that list from
/// `CheckTxnStatus`.
pub(crate) fn lock_info(key: &Bytes, lock: &Lock) -> LockInfo {
    let lock_type = match lock.kind {
        Kind::Put => Op::Put,
        Kind::Delete => Op::Del,
        Kind::Lock => Op::Lock,
        Kind::Pessimistic => Op::PessimisticLock,
    };
    let is_listed = lock.secondaries.iter().map(|key| key.len() + 4).sum::<usize>() <= MAX_LISTED_SECONDARY_BYTES;
    LockInfo {
        primary_lock: lock.primary.clone(),
        lock_version: lock.start_ts.0,
        key: key.clone(),
        lock_ttl: lock.ttl_ms,
        txn_size: lock.txn_size,
        lock_type: lock_type.into(),
        lock_for_update_ts: lock.for_update_ts.0,
        use_async_commit: lock.is_async,
        min_commit_ts: lock.min_commit_ts.0,
        secondaries: if is_listed { lock.secondaries.clone() } else { Vec::new() },
        ..LockInfo::default()
    }
}

/// Returns the memory that a lock takes in an answer. That is several times the lock's encoded size.
pub(crate) fn lock_bytes(lock: &LockInfo) -> usize {
    size_of::<LockInfo>() + size_of_val(&lock.secondaries[..]) + prost::Message::encoded_len(lock)
}

pub(crate) fn locked(key: &Bytes, lock: &Lock) -> KeyError {
    KeyError { locked: Some(Box::new(lock_info(key, lock))), ..KeyError::default() }
}

/// Returns an error after which the client must not retry.
pub(crate) fn abort(text: impl Into<String>) -> KeyError {
    KeyError { abort: text.into(), ..KeyError::default() }
}

/// The write of another transaction that a conflict is about.
#[derive(Clone, Copy)]
pub(crate) struct ConflictingWrite {
    pub(crate) start_ts: Timestamp,
    /// Zero if the transaction has not committed.
    pub(crate) commit_ts: Timestamp,
}

pub(crate) fn conflict(
    key: &Bytes,
    primary: &Bytes,
    start_ts: Timestamp,
    write: ConflictingWrite,
    reason: Reason,
) -> KeyError {
    let conflict_ts = write.start_ts.0;
    let conflict_commit_ts = write.commit_ts.0;
    let retryable = format!(
        "WriteConflict: write conflict of transaction {start_ts} with transaction {conflict_ts} at key {}",
        HexKey(key)
    );
    let key = key.clone();
    let primary = primary.clone();
    let start_ts = start_ts.0;
    let conflict = WriteConflict { start_ts, conflict_ts, key, primary, conflict_commit_ts, reason: reason.into() };
    KeyError { conflict: Some(conflict), retryable, ..KeyError::default() }
}

/// Turns the error about a lock into a write conflict. This is for a client whose access rights do not let it resolve
/// the lock (J10).
pub fn turn_into_conflict(error: &mut KeyError) {
    if let Some(lock) = error.locked.take() {
        let write = ConflictingWrite { start_ts: Timestamp(lock.lock_version), commit_ts: Timestamp::ZERO };
        *error = conflict(&lock.key, &Bytes::new(), Timestamp::ZERO, write, Reason::Optimistic);
    }
}

/// Returns the error for a write into a key range that another client has reserved with an advisory range lock. Clients
/// see a write conflict with a transaction whose start timestamp is 0 (A2).
pub(crate) fn range_locked(key: &Bytes, primary: &Bytes, start_ts: Timestamp) -> KeyError {
    let write = ConflictingWrite { start_ts: Timestamp::ZERO, commit_ts: Timestamp::ZERO };
    conflict(key, primary, start_ts, write, Reason::Optimistic)
}

pub(crate) fn already_exists(key: &Bytes) -> KeyError {
    KeyError { already_exist: Some(AlreadyExist { key: key.clone() }), ..KeyError::default() }
}

pub(crate) fn txn_not_found(primary: &Bytes, start_ts: Timestamp) -> KeyError {
    KeyError {
        txn_not_found: Some(TxnNotFound { start_ts: start_ts.0, primary_key: primary.clone() }),
        ..KeyError::default()
    }
}

/// Returns the error for the commit of a transaction that is rolled back, or has never locked the key.
pub(crate) fn lock_not_found(key: &Bytes, start_ts: Timestamp) -> KeyError {
    let retryable = format!(
        "TxnLockNotFound: transaction {start_ts} has no lock at key {}; run the transaction again",
        HexKey(key)
    );
    KeyError { txn_lock_not_found: Some(TxnLockNotFound { key: key.clone() }), retryable, ..KeyError::default() }
}

/// Returns the reason in the refusal of a lock request that comes after its transaction's rollback.
pub(crate) fn lock_rolled_back() -> String {
    format!("{LOCK_ROLLED_BACK}, the transaction is rolled back")
}

pub(crate) fn pessimistic_lock_not_found(key: &Bytes, start_ts: Timestamp) -> KeyError {
    abort(format!("{LOCK_NOT_FOUND}: pessimistic lock not found for transaction {start_ts} at key {}", HexKey(key)))
}

pub(crate) fn already_committed(start_ts: Timestamp, commit_ts: Timestamp) -> KeyError {
    abort(format!("Committed: transaction {start_ts} is committed at {commit_ts}"))
}
