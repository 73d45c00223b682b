//! Serves the requests about whether a transaction is alive: its own `TxnHeartBeat`, and the `CheckTxnStatus` and
//! `CheckSecondaryLocks` of those who meet its locks.
//!
//! A reader may *push* a live transaction: it raises the `min_commit_ts` of the primary lock above its own timestamp,
//! and then need not wait. The *resolver* is the store's own code for ending a transaction.

use std::time::Duration;

use bytes::Bytes;
use proto::kvrpcpb::{
    Action, CheckSecondaryLocksRequest, CheckSecondaryLocksResponse, CheckTxnStatusRequest, CheckTxnStatusResponse,
    KeyError, LockInfo, PrimaryMismatch, TxnHeartBeatRequest, TxnHeartBeatResponse,
};
use types::{Growth, Responder, Timestamp};

use super::progress::CommandProgress;
use crate::changes::Changes;
use crate::context::{Context, Evaluated};
use crate::errors::{self, lock_info};
use crate::range_deletes::BACKUP_SOURCE;
use crate::record::{Kind, Lock};
use crate::tasks::{Goal, LayerTask, Outcome, Resolve};
use crate::versions::plain;

/// A backup waits this long before it pushes a lock without `min_commit_ts`. The push makes a commit below the backup's
/// timestamp fail. But no client takes as long between getting a commit timestamp and using it.
const BACKUP_WAIT: Duration = Duration::from_secs(30);
/// For this time after an async commit lock has expired, clients may resolve it. Then the store's resolver does.
const CLIENTS_TURN: Duration = Duration::from_secs(1);

pub(super) fn heartbeat(
    context: Context<'_>,
    request: &TxnHeartBeatRequest,
    row: &Bytes,
) -> Evaluated<TxnHeartBeatResponse> {
    let start_ts = Timestamp(request.start_version);
    let lock =
        context.own_lock(row, start_ts)?.ok_or_else(|| errors::txn_not_found(&request.primary_lock, start_ts))?;
    context.note_used(start_ts);
    let mut changes = Changes::new(context, Growth::Frees);
    let lock_ttl = lock.ttl_ms.max(request.advise_lock_ttl);
    if lock_ttl > lock.ttl_ms {
        changes.put_lock(row, &Lock { ttl_ms: lock_ttl, ..lock });
    }
    Ok(changes.answer(TxnHeartBeatResponse { lock_ttl, ..TxnHeartBeatResponse::default() }))
}

pub(super) fn check_primary(
    context: Context<'_>,
    request: &CheckTxnStatusRequest,
    row: &Bytes,
) -> Evaluated<CheckTxnStatusResponse> {
    let key = &request.primary_key;
    let start_ts = Timestamp(request.lock_ts);
    let versions = context.versions();
    let mut changes = Changes::new(context, Growth::Ends);
    match context.own_lock(row, start_ts)? {
        // A pessimistic transaction may change its primary key. This key is then not the primary, and decides nothing.
        Some(lock) if request.verify_is_primary && lock.primary != key => {
            if lock.kind != Kind::Pessimistic || request.resolving_pessimistic_lock {
                let mismatch = PrimaryMismatch { lock_info: Some(lock_info(key, &lock)) };
                return Err(KeyError { primary_mismatch: Some(mismatch), ..KeyError::default() }.into());
            }
            changes.unlock(row);
        }
        Some(lock) => return check_lock(context, request, row, lock),
        None => {}
    }
    let mut response = CheckTxnStatusResponse::default();
    match versions.history(row, start_ts)?.own {
        Some(Outcome::Committed(commit_ts)) => response.commit_version = commit_ts.0,
        Some(Outcome::RolledBack) => {}
        None if !request.rollback_if_not_exist => response.error = Some(Box::new(errors::txn_not_found(key, start_ts))),
        None if request.resolving_pessimistic_lock => response.set_action(Action::LockNotExistDoNothing),
        None => {
            // The prewrite of the primary may still be on its way, and the rollback record will refuse it.
            changes.forbid(row, start_ts)?;
            response.set_action(Action::LockNotExistRollback);
        }
    }
    Ok(changes.answer(response))
}

/// Returns the status of a transaction whose primary key is locked. Rolls an expired lock back, and pushes a live one.
fn check_lock(
    context: Context<'_>,
    request: &CheckTxnStatusRequest,
    row: &Bytes,
    mut lock: Lock,
) -> Evaluated<CheckTxnStatusResponse> {
    let current_ts = Timestamp(request.current_ts);
    let caller = Timestamp(request.caller_start_ts);
    let mut changes = Changes::new(context, Growth::Ends);
    let mut response = CheckTxnStatusResponse::default();
    if lock.is_async && !request.force_sync_commit {
        // Only all locks together decide an async commit. Some clients never check the secondary locks, so the store's
        // resolver does (T14).
        if lock.is_expired(context.memory.max_ts().minus(CLIENTS_TURN)) {
            let resolve = Resolve { primary: lock.primary.clone(), start_ts: lock.start_ts, goal: Goal::Decide };
            context.mvcc.queue(LayerTask::Resolve(resolve, Responder::new(drop)));
        }
    } else if lock.is_expired(current_ts) {
        context.mvcc.metrics().expired.inc();
        if lock.kind == Kind::Pessimistic && request.resolving_pessimistic_lock {
            changes.unlock(row);
            response.set_action(Action::TtlExpirePessimisticRollback);
        } else {
            changes.roll_back(row, &lock)?;
            response.set_action(Action::TtlExpireRollback);
        }
        return Ok(changes.answer(response));
    } else {
        // Push the lock: a transaction that commits after the caller's timestamp does not block the caller.
        if caller.is_finite()
            && caller >= lock.min_commit_ts
            && let Some(min_commit_ts) = pushed(&lock, request)
        {
            lock.min_commit_ts = min_commit_ts;
            changes.put_lock(row, &lock);
        }
        if !caller.is_finite() || caller != Timestamp::ZERO && lock.min_commit_ts > caller {
            response.set_action(Action::MinCommitTsPushed);
        }
    }
    // Report at least 1 ms: clients take a TTL of zero to mean that the lock is gone.
    response.lock_ttl = lock.ttl_ms.max(1);
    let secondaries = std::mem::take(&mut lock.secondaries);
    let info = LockInfo { secondaries, ..lock_info(&request.primary_key, &lock) };
    // Reserve only the encoded size, and not the larger size in memory. The largest lock must fit into an answer, or no
    // resolver could end its transaction.
    context.turn.take_room(prost::Message::encoded_len(&info))?;
    response.lock_info = Some(Box::new(info));
    Ok(changes.answer(response))
}

/// Returns the `min_commit_ts` of a lock after a push, or `None` if this caller must wait.
///
/// A push can make the client's commit timestamp too small, and the client of a lock without `min_commit_ts` cannot
/// retry with a second one. So only a backup pushes such a lock, and only past timestamps that are too old to be in use
/// (K2). The new `min_commit_ts` has the largest logical part of its millisecond. That marks the lock, so that other
/// readers still do not push it.
fn pushed(lock: &Lock, request: &CheckTxnStatusRequest) -> Option<Timestamp> {
    let current_ts = Timestamp(request.current_ts);
    let caller = Timestamp(request.caller_start_ts);
    if lock.min_commit_ts != Timestamp::ZERO && lock.min_commit_ts.logical() != Timestamp::MAX_LOGICAL {
        return caller.is_finite().then(|| caller.next().max(current_ts));
    }
    let is_backup = request.context.as_ref().is_some_and(|sent| sent.request_source == BACKUP_SOURCE);
    let may_push = is_backup && lock.kind != Kind::Pessimistic && current_ts.since(caller) >= BACKUP_WAIT;
    may_push.then(|| Timestamp::from_parts(caller.next().physical_ms(), Timestamp::MAX_LOGICAL))
}

/// Returns the locks of an async commit at the request's keys. The first key without a prewritten lock decides the
/// transaction: the key is committed already, or it is rolled back now.
pub(super) fn check_secondaries(
    context: Context<'_>,
    request: &CheckSecondaryLocksRequest,
    progress: &mut CommandProgress,
) -> Evaluated<CheckSecondaryLocksResponse> {
    let start_ts = Timestamp(request.start_version);
    let versions = context.versions();
    let mut changes = Changes::new(context, Growth::Ends);
    let mut locks = Vec::new();
    for row in &progress.rows {
        let mut response = CheckSecondaryLocksResponse::default();
        match context.own_lock(row, start_ts)? {
            Some(lock) if lock.kind != Kind::Pessimistic => {
                let info = lock_info(&plain(row)?, &lock);
                context.turn.take_room(prost::Message::encoded_len(&info))?;
                locks.push(info);
                continue;
            }
            Some(lock) => changes.roll_back(row, &lock)?,
            None => match versions.history(row, start_ts)?.own {
                Some(Outcome::Committed(commit_ts)) => response.commit_ts = commit_ts.0,
                Some(Outcome::RolledBack) => {}
                None => changes.forbid(row, start_ts)?,
            },
        }
        return Ok(changes.answer(response));
    }
    progress.locks.extend(locks);
    let locks = if progress.later.is_empty() { Some(std::mem::take(&mut progress.locks)) } else { None };
    let response = locks.map(|locks| CheckSecondaryLocksResponse { locks, ..CheckSecondaryLocksResponse::default() });
    Ok(progress.write_part(changes, Vec::new(), response))
}
