//! Serves `PessimisticLock`, including the wait for the lock of another transaction (T16). All keys of a request are
//! checked before any is locked.
//!
//! A *row* is an encoded key. The *graph* is the deadlock detector's wait-for graph, to which a wait adds an *edge*. A
//! *forced* request has TiKV's wake-up mode `ForceLock`.

use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use layer::Step;
use proto::deadlock::WaitForEntry;
use proto::kvrpcpb::write_conflict::Reason;
use proto::kvrpcpb::{
    Assertion, Deadlock, KeyError, Mutation, PessimisticLockKeyResult, PessimisticLockKeyResultType as ResultType,
    PessimisticLockRequest, PessimisticLockResponse, PessimisticLockWakeUpMode,
};
use types::range::HexKey;
use types::{Growth, Instant, Timestamp, planted};

use crate::changes::Changes;
use crate::context::{Context, Evaluated, Stop};
use crate::errors::{self, ConflictingWrite};
use crate::graph::LONGEST_WAIT;
use crate::key;
use crate::record::{Kind, Lock};
use crate::tasks::{LayerTask, Outcome};
use crate::versions::Version;
use crate::waiters::Joined;

/// The `request_source` of a client that never asks again for a lock that it has got. Its locks may stay in the
/// leader's memory (T31).
pub const LOCKS_ONCE_SOURCE: &str = "raftyard";

/// A request's wait for one lock. Dropping it ends the wait.
pub(super) struct Wait {
    /// The position of the awaited key in the request.
    index: usize,
    holder: Timestamp,
    since: Instant,
    /// Receives the graph's answer. It is `None` if the wait cannot close a cycle, and so has no edge.
    cycle: Option<oneshot::Receiver<Vec<WaitForEntry>>>,
    _joined: Joined,
    /// Dropping this sender withdraws the edge from the graph.
    _edge: oneshot::Sender<()>,
}

/// Returns whether a request is forced. It then locks its one key even above a newer version, and reports that
/// version's timestamp.
fn is_forced(request: &PessimisticLockRequest) -> bool {
    request.wake_up_mode() == PessimisticLockWakeUpMode::WakeUpModeForceLock
}

/// Returns whether the request's locks may stay in the leader's memory, without a raft write. A change of leader loses
/// such locks (T31).
///
/// The loss is safe if the prewrite notices each write that another transaction has made after the loss. The prewrite
/// misses such a write if its own transaction has locked the key again, at a timestamp above that write. client-rust
/// does so: it locks a key again for each write, at a new timestamp. We recognise client-rust because it sets no
/// `min_commit_ts`, which client-go always sets. A delayed duplicate of a forced request would also take a lost lock
/// again.
pub(super) fn survives_loss(request: &PessimisticLockRequest) -> bool {
    let is_ours = request.context.as_ref().is_some_and(|sent| sent.request_source == LOCKS_ONCE_SOURCE);
    (is_ours || request.min_commit_ts != 0) && !is_forced(request)
}

pub(super) fn refusal(request: &PessimisticLockRequest, error: KeyError) -> PessimisticLockResponse {
    let failed =
        PessimisticLockKeyResult { r#type: ResultType::LockResultFailed.into(), ..PessimisticLockKeyResult::default() };
    PessimisticLockResponse {
        errors: vec![error],
        results: Vec::from_iter(is_forced(request).then_some(failed)),
        ..Default::default()
    }
}

pub(super) fn lock(
    context: Context<'_>,
    request: &PessimisticLockRequest,
    rows: &[Bytes],
    wait: &mut Option<Box<Wait>>,
) -> Evaluated<PessimisticLockResponse> {
    context.await_sync()?;
    let start_ts = Timestamp(request.start_version);
    let versions = context.versions();
    let now = context.turn.now();
    let since = wait.as_ref().map_or(now, |wait| wait.since);
    if let Some(present) = wait {
        let key = &request.mutations[present.index].key;
        let row = &rows[present.index];
        let ended = match context.own_lock(row, present.holder)? {
            Some(lock) => match present.end(request, key, &lock, now) {
                None => return Ok(Step::Wait(since + wait_timeout(request))),
                ended => ended,
            },
            None if is_forced(request) => None,
            // The holder has ended, and may have changed the key. So the client must retry with a new `for_update_ts`.
            None => {
                let commit_ts = if let Some(Outcome::Committed(at)) = versions.history(row, present.holder)?.own {
                    at
                } else {
                    Timestamp::ZERO
                };
                let write = ConflictingWrite { start_ts: present.holder, commit_ts };
                Some(errors::conflict(key, &request.primary_lock, start_ts, write, Reason::PessimisticRetry))
            }
        };
        context.mvcc.metrics().wait_duration.observe(now.since(since).as_secs_f64());
        *wait = None;
        ended.map_or(Ok(()), Err)?;
    }

    let mut changes = Changes::new(context, Growth::Frees);
    let mut found = Vec::new();
    for (index, (mutation, row)) in request.mutations.iter().zip(rows).enumerate() {
        let held = match context.lock(row)? {
            Some(lock) if lock.start_ts != start_ts => {
                let until = since + wait_timeout(request);
                if until <= now {
                    return Err(errors::locked(&mutation.key, &lock).into());
                }
                *wait = Some(Box::new(Wait::begin(context, request, index, row, lock.start_ts, since)));
                return Ok(Step::Wait(until));
            }
            held => held,
        };
        found.push(lock_key(context, request, mutation, row, held, &mut changes)?);
    }
    if !changes.is_empty() {
        context.check_new_lock(start_ts, 0)?;
    }
    if changes.is_full() {
        // The locks do not fit into one raft entry. After this batch is applied, the request is evaluated again. It
        // then finds the locks of this batch as a retry would, and writes the others (T25).
        return Ok(changes.write(None));
    }
    let mut response = PessimisticLockResponse::default();
    for (row, found) in rows.iter().zip(found) {
        tell(context, request, row, found, &mut response)?;
    }
    Ok(changes.answer(response))
}

/// Returns how long a request waits for a lock. After the timeout the client repeats the request. That also restores
/// the wait's edge if the graph, which is kept only in memory, was lost.
fn wait_timeout(request: &PessimisticLockRequest) -> Duration {
    match u64::try_from(request.wait_timeout) {
        Err(_) => Duration::ZERO,
        Ok(0) => LONGEST_WAIT,
        Ok(millis) => Duration::from_millis(millis).min(LONGEST_WAIT),
    }
}

/// What a request has found at a key that it may lock.
struct Found {
    /// The present value, if the request needs it.
    present: Option<Version>,
    /// The timestamp of a version above the request's `for_update_ts`. Only a forced request accepts such a version.
    newer: Option<Timestamp>,
}

/// Locks a key that no other transaction holds.
fn lock_key(
    context: Context<'_>,
    request: &PessimisticLockRequest,
    mutation: &Mutation,
    row: &Bytes,
    held: Option<Lock>,
    changes: &mut Changes<'_>,
) -> Result<Found, Stop> {
    let key = &mutation.key;
    let start_ts = Timestamp(request.start_version);
    let versions = context.versions();
    let ended = |how: &str| errors::abort(format!("transaction {start_ts} cannot lock key {}: {how}", HexKey(key)));
    if held.as_ref().is_some_and(|lock| lock.kind != Kind::Pessimistic) {
        return Err(ended("LockTypeNotMatch, the key is prewritten").into());
    }
    // Read the history even if the transaction holds the lock: the retry of a forced request must report the conflict
    // again.
    let history = context.history_for_write(row, start_ts)?;
    match history.own {
        Some(Outcome::Committed(_)) => return Err(ended("the transaction is committed").into()),
        Some(Outcome::RolledBack) => return Err(ended(&errors::lock_rolled_back()).into()),
        None if held.is_none() && context.is_range_locked(key, request.range_lock) => {
            return Err(errors::range_locked(key, &request.primary_lock, start_ts).into());
        }
        None => {}
    }
    let newer = history.newest.filter(|newest| newest.commit_ts.0 > request.for_update_ts);
    let must_be_new = mutation.assertion() == Assertion::NotExist;
    let tells_value = request.return_values || request.check_existence || newer.is_some();
    let present = if tells_value || must_be_new {
        versions.visible(row, Timestamp::MAX)?.filter(Version::has_value)
    } else {
        None
    };
    let exists = present.is_some();
    let is_skipped = request.lock_only_if_exists && present.is_none();
    if let Some(newer) = &newer
        && (!is_forced(request) || is_skipped || must_be_new && exists)
    {
        return Err(errors::conflict(
            key,
            &request.primary_lock,
            start_ts,
            newer.as_conflict(),
            Reason::PessimisticRetry,
        )
        .into());
    }
    if must_be_new && exists {
        return Err(errors::already_exists(key).into());
    }

    let for_update_ts = newer.as_ref().map_or(Timestamp(request.for_update_ts), |newer| newer.commit_ts);
    if !is_skipped && held.as_ref().is_none_or(|held| held.for_update_ts < for_update_ts) {
        let (ttl_ms, min_commit_ts) = held.map_or((0, Timestamp::ZERO), |held| (held.ttl_ms, held.min_commit_ts));
        // The commit must lie above the newer version. With async commit or one-phase commit, a leader has computed
        // that version's timestamp. So the TSO may still give the same timestamp to this transaction as its commit
        // timestamp.
        let above_newer = newer.as_ref().map_or(Timestamp::ZERO, |newer| newer.commit_ts.next());
        let lock = Lock {
            kind: Kind::Pessimistic,
            primary: request.primary_lock.clone(),
            start_ts,
            ttl_ms: ttl_ms.max(request.lock_ttl),
            for_update_ts,
            min_commit_ts: min_commit_ts.max(Timestamp(request.min_commit_ts)).max(above_newer),
            txn_size: 0,
            is_async: false,
            secondaries: Vec::new(),
            value: None,
        };
        changes.add(|changes| {
            changes.put_lock(row, &lock);
            Ok(())
        })?;
    }
    Ok(Found { present, newer: newer.map(|newer| newer.commit_ts) })
}

/// Adds the result for one key to the response.
fn tell(
    context: Context<'_>,
    request: &PessimisticLockRequest,
    row: &Bytes,
    Found { present, newer }: Found,
    response: &mut PessimisticLockResponse,
) -> Result<(), Stop> {
    let exists = present.is_some();
    let wanted = if request.return_values || newer.is_some() { present } else { None };
    let value = wanted.map(|version| context.versions().value(row, version.record)).transpose()?.unwrap_or_default();
    context.turn.take_room(value.len())?;
    if is_forced(request) {
        let kind =
            if newer.is_some() { ResultType::LockResultLockedWithConflict } else { ResultType::LockResultNormal };
        let locked_with_conflict_ts = newer.map_or(0, Timestamp::get);
        response.results.push(PessimisticLockKeyResult {
            r#type: kind.into(),
            value,
            existence: exists,
            locked_with_conflict_ts,
            ..Default::default()
        });
    } else if request.return_values || request.check_existence {
        response.not_founds.push(!exists);
        response.values.extend(request.return_values.then_some(value));
    }
    Ok(())
}

impl Wait {
    fn begin(
        context: Context<'_>,
        request: &PessimisticLockRequest,
        index: usize,
        row: &Bytes,
        holder: Timestamp,
        since: Instant,
    ) -> Self {
        // A copy, because the graph must not keep the whole request in memory.
        let key = Bytes::copy_from_slice(&request.mutations[index].key);
        let resource_group_tag =
            request.context.as_ref().map(|context| context.resource_group_tag.clone()).unwrap_or_default();
        let edge = WaitForEntry {
            txn: request.start_version,
            wait_for_txn: holder.0,
            key_hash: key::hash(&key),
            key,
            resource_group_tag,
            wait_time: 0,
        };
        let _joined = context.memory.waiters.join(
            row.clone(),
            edge.clone(),
            !request.is_first_lock,
            since,
            context.turn.waker(),
            &context.mvcc.metrics().waiters,
        );
        let (_edge, ended) = oneshot::channel();
        if planted!("wait-without-edge") {
            return Self { index, holder, since, cycle: None, _joined, _edge };
        }
        // A transaction that holds no lock yet cannot be part of a deadlock, so it needs no edge.
        let cycle = if request.is_first_lock {
            None
        } else {
            let (responder, cycle) = context.ask();
            context.mvcc.queue(LayerTask::Detect { edge, responder, ended });
            Some(cycle)
        };
        Self { index, holder, since, cycle, _joined, _edge }
    }

    /// Returns the error that ends the wait while the holder still has its lock: a deadlock, or the timeout. Returns
    /// `None` if the wait goes on.
    fn end(&mut self, request: &PessimisticLockRequest, key: &Bytes, lock: &Lock, now: Instant) -> Option<KeyError> {
        let wait_chain = self.cycle.as_mut().and_then(|cycle| cycle.try_recv().ok().flatten()).unwrap_or_default();
        // The second-last edge of the cycle waits for a key that this transaction holds.
        if let [.., held, _] = &wait_chain[..] {
            let (deadlock_key, deadlock_key_hash) = (held.key.clone(), held.key_hash);
            let deadlock =
                Deadlock { lock_ts: self.holder.0, lock_key: key.clone(), deadlock_key_hash, deadlock_key, wait_chain };
            return Some(KeyError { deadlock: Some(deadlock), ..KeyError::default() });
        }
        (now >= self.since + wait_timeout(request)).then(|| errors::locked(key, lock))
    }
}
