//! Serves the requests that work on many locks of a region: `ScanLock`, `ResolveLock` and `PessimisticRollback`.
//!
//! A request that names no keys searches the region without latches. It then latches the rows (encoded keys) that it
//! has found, reads them again, and writes a batch. Each batch is atomic, but the whole request is not. A long search
//! runs in several *slices*, each with a limited amount of reading.

use std::collections::BTreeMap;

use bytes::Bytes;
use layer::{ReadError, Step};
use proto::kvrpcpb::{
    LockInfo, PessimisticRollbackRequest, PessimisticRollbackResponse, ResolveLockRequest, ResolveLockResponse,
    ScanLockRequest, ScanLockResponse,
};
use types::{Growth, KeyRange, Timestamp};

use super::progress::CommandProgress;
use super::range_lock::Stage;
use crate::changes::Changes;
use crate::context::{Context, Evaluated, Stop};
use crate::errors::{lock_bytes, lock_info};
use crate::key;
use crate::record::{Kind, Lock};
use crate::tasks::Outcome;
use crate::versions::plain;

/// The most locks in one batch, and the most bytes of their rows.
const BATCH_LOCKS: usize = 256;
const BATCH_BYTES: usize = 64 << 10;

/// Where a scan of locks has stopped.
#[derive(PartialEq)]
enum Stopped {
    AtEnd,
    /// The visitor has enough.
    Satisfied,
    SliceOver,
}

/// Passes the locks in `rest` to `visit`, until `visit` returns `false` or the slice is over. Moves the start of `rest`
/// past the visited locks.
fn visit_locks(
    context: Context<'_>,
    rest: &mut KeyRange,
    mut visit: impl FnMut(&Bytes, Lock) -> Result<bool, Stop>,
) -> Result<Stopped, Stop> {
    let mut locks = context.locks(rest, false)?;
    while let Some((row, lock)) = locks.next()? {
        let wants_more = visit(&row, lock)?;
        rest.start = key::behind(&row);
        if !wants_more {
            return Ok(Stopped::Satisfied);
        }
        if context.turn.is_slice_over() {
            return Ok(Stopped::SliceOver);
        }
    }
    Ok(Stopped::AtEnd)
}

pub(super) fn scan(
    context: Context<'_>,
    request: &ScanLockRequest,
    progress: &mut CommandProgress,
) -> Evaluated<ScanLockResponse> {
    if request.epoch != 0 && progress.stage != Stage::Stands {
        // The request comes from a new owner of a standby cluster, such as a new replicator of the primary's changes.
        // Each owner has a higher *epoch*, and a store refuses writers of older epochs. Learn the request's epoch
        // before the look at the latches. Each writer of an older epoch is then either refused or waited for (M9).
        context.await_epoch(request.epoch)?;
        progress.stage = Stage::Stands;
        return Ok(Step::Again);
    }
    let rest = progress.rest.get_or_insert_with(|| key::encode_range(&request.start_key, &request.end_key));
    let limit = if request.limit == 0 { usize::MAX } else { request.limit as usize };
    let has_ended = list(context, rest, request.max_version, limit, &mut progress.locks)?;
    if !has_ended {
        return Ok(Step::More);
    }
    Ok(Step::Answer(ScanLockResponse { locks: std::mem::take(&mut progress.locks), ..ScanLockResponse::default() }))
}

/// Adds the locks in `rest` whose start timestamp is at most `newest` to `locks`, up to `limit`. Returns `false` if the
/// slice is over first.
pub(super) fn list(
    context: Context<'_>,
    rest: &mut KeyRange,
    newest: u64,
    limit: usize,
    locks: &mut Vec<LockInfo>,
) -> Result<bool, Stop> {
    let stopped = visit_locks(context, rest, |row, lock| {
        if lock.start_ts.0 <= newest {
            let info = lock_info(&plain(row)?, &lock);
            context.turn.take_room(lock_bytes(&info))?;
            locks.push(info);
        }
        Ok(locks.len() < limit)
    })?;
    Ok(stopped != Stopped::SliceOver)
}

pub(super) fn resolve(
    context: Context<'_>,
    request: &ResolveLockRequest,
    progress: &mut CommandProgress,
) -> Evaluated<ResolveLockResponse> {
    let mut statuses: BTreeMap<u64, u64> = request.txn_infos.iter().map(|info| (info.txn, info.status)).collect();
    if request.start_version != 0 {
        statuses = BTreeMap::from([(request.start_version, request.commit_version)]);
    }
    let outcome = |lock: &Lock| {
        let is_meant = request.primary.as_ref().is_none_or(|primary| *primary == lock.primary);
        if !is_meant {
            return None;
        }
        statuses.get(&lock.start_ts.0).map(|commit_ts| {
            if *commit_ts == 0 { Outcome::RolledBack } else { Outcome::Committed(Timestamp(*commit_ts)) }
        })
    };
    end_locks(context, progress, !request.keys.is_empty(), outcome, Changes::resolve)
}

pub(super) fn release(
    context: Context<'_>,
    request: &PessimisticRollbackRequest,
    progress: &mut CommandProgress,
) -> Evaluated<PessimisticRollbackResponse> {
    // Compare `for_update_ts` too: a later statement of the transaction may have taken the lock again.
    let is_meant = |lock: &Lock| {
        lock.kind == Kind::Pessimistic
            && lock.start_ts.0 == request.start_version
            && lock.for_update_ts.0 <= request.for_update_ts
    };
    end_locks(
        context,
        progress,
        !request.keys.is_empty(),
        |lock| is_meant(lock).then_some(()),
        |changes, row, _, ()| {
            changes.unlock(row);
            Ok(())
        },
    )
}

/// Calls `end` for each lock for which `choose` returns `Some`: at the request's keys, or without keys in the whole
/// region.
fn end_locks<'a, Plan, R: Default>(
    context: Context<'a>,
    progress: &mut CommandProgress,
    has_keys: bool,
    choose: impl Fn(&Lock) -> Option<Plan>,
    end: impl Fn(&mut Changes<'a>, &Bytes, &Lock, Plan) -> Result<(), ReadError>,
) -> Evaluated<R> {
    if progress.rows.is_empty() {
        let rest = progress.rest.get_or_insert_default();
        let found = &mut progress.found;
        let mut bytes: usize = found.iter().map(Bytes::len).sum();
        let stopped = visit_locks(context, rest, |row, lock| {
            if choose(&lock).is_some() {
                bytes += row.len();
                found.push(row.clone());
            }
            Ok(found.len() < BATCH_LOCKS && bytes < BATCH_BYTES)
        })?;
        if stopped == Stopped::SliceOver {
            return Ok(Step::More);
        }
        (progress.rows, progress.is_exhausted) = (std::mem::take(found), stopped == Stopped::AtEnd);
        return Ok(if progress.rows.is_empty() { Step::Answer(R::default()) } else { Step::Again });
    }
    let mut changes = Changes::new(context, Growth::Ends);
    let mut left = Vec::new();
    for row in &progress.rows {
        if let Some(lock) = context.lock(row)?
            && let Some(plan) = choose(&lock)
        {
            changes.add(|changes| end(changes, row, &lock, plan))?;
            if changes.is_full() {
                left.push(row.clone());
            }
        }
    }
    let answer = (has_keys || progress.is_exhausted).then(R::default);
    Ok(progress.write_part(changes, left, answer))
}
