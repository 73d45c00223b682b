//! Serves the requests that end a transaction: `Commit`, `BatchRollback` and `Cleanup`.
//!
//! The primary key decides, so no secondary key may be rolled back while its primary can still commit (T14). If the
//! request does not have the primary key, the store's *resolver* ends the transaction there first. A *row* is an
//! encoded key. A request that does not fit into one raft entry is written in several batches (T25).

use layer::Step;
use proto::kvrpcpb::{
    BatchRollbackRequest, BatchRollbackResponse, CleanupRequest, CleanupResponse, CommitRequest, CommitResponse,
    CommitTsExpired, KeyError,
};
use types::{Growth, Timestamp};

use super::progress::CommandProgress;
use crate::changes::Changes;
use crate::context::{Context, Evaluated};
use crate::record::{Kind, Lock};
use crate::tasks::{Goal, Outcome, Resolve};
use crate::versions::plain;
use crate::{errors, key};

/// Turns the transaction's locks into versions. All keys are checked before the first batch. If the request has the
/// primary key, the first batch has it too, so a crash between two batches leaves the transaction decided (T25).
pub(super) fn commit(
    context: Context<'_>,
    request: &CommitRequest,
    progress: &mut CommandProgress,
) -> Evaluated<CommitResponse> {
    let start_ts = Timestamp(request.start_version);
    let commit_ts = Timestamp(request.commit_version);
    let versions = context.versions();
    let mut changes = Changes::new(context, Growth::Ends);
    let mut left = Vec::new();
    for (at, row) in progress.rows.iter().enumerate() {
        match context.own_lock(row, start_ts)? {
            // A reader has pushed `min_commit_ts` and has ignored the lock. So the client needs a later commit
            // timestamp.
            Some(lock) if lock.kind != Kind::Pessimistic && commit_ts < lock.min_commit_ts => {
                let start_ts = start_ts.0;
                let attempted_commit_ts = commit_ts.0;
                let min_commit_ts = lock.min_commit_ts.0;
                let expired = CommitTsExpired { start_ts, attempted_commit_ts, key: plain(row)?, min_commit_ts };
                return Err(KeyError { commit_ts_expired: Some(expired), ..KeyError::default() }.into());
            }
            Some(lock) => {
                changes.add(|changes| changes.commit(row, &lock, commit_ts))?;
                if changes.is_full() && is_primary(row, &lock) && !progress.is_primary_first {
                    progress.rows.swap(0, at);
                    progress.is_primary_first = true;
                    return Ok(Step::Again);
                }
                if changes.is_full() {
                    left.push(row.clone());
                }
            }
            None => match versions.history(row, start_ts)?.own {
                Some(Outcome::Committed(_)) => {}
                Some(Outcome::RolledBack) | None => {
                    // At or below the safe point, GC may have removed the version of a committed transaction. "Lock not
                    // found" would make the client run that transaction again, so it gets a final error (T18).
                    // A rollback record proves nothing there either: a status check writes one when it finds no
                    // version.
                    // Compare with the txn safe point, and not with the GC safe point. After the recovery of a lost
                    // coordinator, earlier GC passes may have gone beyond the GC safe point, but not beyond the txn
                    // safe point.
                    context.await_sync()?;
                    let safe_point = context.mvcc.safe_points().txn;
                    let is_old = start_ts <= safe_point;
                    return Err(if is_old {
                        context.too_old(start_ts, safe_point)
                    } else {
                        errors::lock_not_found(&plain(row)?, start_ts).into()
                    });
                }
            },
        }
    }
    let response = CommitResponse { commit_version: commit_ts.0, ..CommitResponse::default() };
    Ok(progress.write_part(changes, left, Some(response)))
}

fn is_primary(row: &[u8], lock: &Lock) -> bool {
    lock.kind != Kind::Pessimistic && key::encode(&lock.primary) == row
}

/// Rolls the transaction back at the request's keys. Some clients roll back after a commit with an unknown outcome. So
/// a prewritten secondary is rolled back only together with its primary, or after it.
pub(super) fn roll_back(
    context: Context<'_>,
    request: &BatchRollbackRequest,
    progress: &mut CommandProgress,
) -> Evaluated<BatchRollbackResponse> {
    let start_ts = Timestamp(request.start_version);
    let versions = context.versions();
    // Collect the rows that still need a rollback, each with the transaction's lock if it has one.
    let mut open = Vec::new();
    for row in &progress.rows {
        match context.own_lock(row, start_ts)? {
            Some(lock) => open.push((row, Some(Lock { secondaries: Vec::new(), ..lock }))),
            None => match versions.history(row, start_ts)?.own {
                Some(Outcome::Committed(commit_ts)) => {
                    return Err(errors::already_committed(start_ts, commit_ts).into());
                }
                Some(Outcome::RolledBack) => {}
                None => open.push((row, None)),
            },
        }
    }
    let mut changes = Changes::new(context, Growth::Frees);
    let prewritten = open.iter().filter_map(|(_, lock)| lock.as_ref()).find(|lock| lock.kind != Kind::Pessimistic);
    if !progress.is_rolled_back
        && let Some(lock) = prewritten
    {
        let primary = key::encode(&lock.primary);
        let outcome = if progress.rows.contains(&primary) {
            // Put the primary key into the first batch, because the leader may die after that batch (T25).
            open.sort_by_key(|(row, _)| **row != primary);
            Outcome::RolledBack
        } else {
            context.resolved(&mut progress.resolving, question(lock, Goal::RollBack))?
        };
        if let Outcome::Committed(commit_ts) = outcome {
            // The primary is committed, so commit these locks too. Those that do not fit into the batch stay, and their
            // next readers resolve them.
            for (row, lock) in open.iter().filter_map(|(row, lock)| Some((row, lock.as_ref()?))) {
                changes.add(|changes| changes.commit(row, lock, commit_ts))?;
            }
            let error = Some(Box::new(errors::already_committed(start_ts, commit_ts)));
            return Ok(changes.answer(BatchRollbackResponse { error, ..BatchRollbackResponse::default() }));
        }
        progress.is_rolled_back = true;
    }
    let mut left = Vec::new();
    for (row, lock) in open {
        changes.add(|changes| match &lock {
            Some(lock) => changes.roll_back(row, lock),
            // A prewrite may still be on its way, and the rollback record will refuse it.
            None => changes.forbid(row, start_ts),
        })?;
        if changes.is_full() {
            left.push(row.clone());
        }
    }
    Ok(progress.write_part(changes, left, Some(BatchRollbackResponse::default())))
}

/// Serves `Cleanup`, the status check of old clients. Rolls an expired lock back, or returns the commit timestamp of a
/// committed transaction.
pub(super) fn clean_up(
    context: Context<'_>,
    request: &CleanupRequest,
    progress: &mut CommandProgress,
) -> Evaluated<CleanupResponse> {
    let row = &progress.rows[0];
    let start_ts = Timestamp(request.start_version);
    let versions = context.versions();
    let mut changes = Changes::new(context, Growth::Ends);
    let outcome = match context.own_lock(row, start_ts)? {
        Some(lock) if request.current_ts != 0 && !lock.is_expired(Timestamp(request.current_ts)) => {
            return Err(errors::locked(&request.key, &lock).into());
        }
        Some(lock) => {
            let outcome = if lock.is_async {
                // If all locks of an async commit exist, it is committed, and its client may have been told so.
                context.resolved(&mut progress.resolving, question(&lock, Goal::Decide))?
            } else if lock.kind != Kind::Pessimistic && lock.primary != request.key {
                context.resolved(&mut progress.resolving, question(&lock, Goal::RollBack))?
            } else {
                context.mvcc.metrics().expired.inc();
                Outcome::RolledBack
            };
            changes.resolve(row, &lock, outcome)?;
            outcome
        }
        None => match versions.history(row, start_ts)?.own {
            Some(outcome) => outcome,
            None => {
                changes.forbid(row, start_ts)?;
                Outcome::RolledBack
            }
        },
    };
    let commit_version = if let Outcome::Committed(commit_ts) = outcome { commit_ts.0 } else { 0 };
    Ok(changes.answer(CleanupResponse { commit_version, ..CleanupResponse::default() }))
}

fn question(lock: &Lock, goal: Goal) -> Resolve {
    Resolve { primary: lock.primary.clone(), start_ts: lock.start_ts, goal }
}
