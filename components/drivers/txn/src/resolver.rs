//! Finds out how another transaction has ended, ends it if its client is gone, and removes its locks (T14).
//!
//! Only the primary key says how a transaction has ended. For an async commit, the locks of all keys say how it
//! *should* end, and the resolver then asks the primary key to end that way. Readers, writers, GC, a client with an
//! undetermined commit and the store's tasks all use this one resolver.
//!
//! A reader need not wait for a running transaction if it can *push* it: the status check raises the `min_commit_ts` of
//! the primary lock above the reader's timestamp. The reader may then ignore that transaction's locks.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use layer::slow::{Phase, during, note_obstacle};
use layer::{BoxFuture, Retry};
use mvcc::Outcome;
use proto::kvrpcpb::{
    Action, BatchRollbackRequest, CheckSecondaryLocksRequest, CheckTxnStatusRequest, CommitRequest, Context, LockInfo,
    Op, PessimisticRollbackRequest, ResolveLockRequest,
};
use types::Timestamp;

use crate::cluster::ClusterSession;
use crate::error::Error;

/// How long a lock lives without a heartbeat, unless its transaction says otherwise.
pub const DEFAULT_LOCK_TTL: Duration = Duration::from_secs(3);

/// The most transactions that one request resolves at a time.
const MAX_RESOLVING: usize = 16;

/// A lock whose transaction still runs.
pub struct LiveLock {
    pub lock: LockInfo,
    /// The transaction can commit only above the reader's timestamp, so the reader may pass its locks.
    pub is_pushed: bool,
}

/// What the primary key knows of a transaction.
enum Status {
    Ended(Outcome),
    Running {
        /// The `min_commit_ts` of the primary lock, if that lies above the reader's timestamp.
        pushed_to: Option<Timestamp>,
    },
    /// The primary key has no pessimistic lock, so the other pessimistic locks may go. The transaction may still
    /// prewrite.
    Unlocked,
}

/// Finds out or decides the outcome of one transaction, and applies it to the transaction's locks.
pub struct TxnResolver<'a> {
    pub cluster: &'a ClusterSession,
    pub primary: &'a Bytes,
    pub start_ts: Timestamp,
}

/// Removes those of the locks whose transactions have ended or expired. Returns one lock for each transaction that
/// still runs. `reader` is the timestamp of a read that wants to pass such locks, or zero.
pub async fn resolve(
    cluster: &ClusterSession,
    locks: Vec<LockInfo>,
    reader: Timestamp,
) -> Result<Vec<LiveLock>, Error> {
    let now = cluster.timestamp().await?;
    resolve_at(cluster, locks, reader, now).await
}

/// Like `resolve`, but judges the expiry of locks at the timestamp `now`. At [`Timestamp::MAX`] all locks have expired.
pub fn resolve_at(
    cluster: &ClusterSession,
    locks: Vec<LockInfo>,
    reader: Timestamp,
    now: Timestamp,
) -> BoxFuture<'_, Result<Vec<LiveLock>, Error>> {
    // Pessimistic locks of one transaction may name different primary keys.
    let mut groups: BTreeMap<(u64, Bytes, bool), (LockInfo, Vec<Bytes>)> = BTreeMap::new();
    for lock in locks {
        let group = (lock.lock_version, lock.primary_lock.clone(), is_pessimistic(&lock));
        let key = lock.key.clone();
        groups.entry(group).or_insert((lock, Vec::new())).1.push(key);
    }
    let groups = groups.into_values().map(|(lock, keys)| resolve_group(cluster, lock, keys, reader, now).boxed());
    let results = stream::iter(groups.collect::<Vec<_>>()).buffered(MAX_RESOLVING);
    results.try_collect::<Vec<_>>().map(|live| Ok(live?.into_iter().flatten().collect())).boxed()
}

/// Resolves the locks that one transaction has on these keys. `lock` is one of them.
async fn resolve_group(
    cluster: &ClusterSession,
    lock: LockInfo,
    mut keys: Vec<Bytes>,
    reader: Timestamp,
    now: Timestamp,
) -> Result<Option<LiveLock>, Error> {
    keys.sort();
    keys.dedup();
    let resolver = TxnResolver { cluster, primary: &lock.primary_lock, start_ts: Timestamp(lock.lock_version) };
    match resolver.status(&lock, reader, now).await? {
        Status::Running { pushed_to } => return Ok(Some(LiveLock { lock, is_pushed: pushed_to.is_some() })),
        Status::Ended(outcome) => resolver.finish(&keys, outcome).await?,
        Status::Unlocked => resolver.unlock(&keys).await?,
    }
    Ok(None)
}

/// What has become of the locks that have blocked a watch.
pub enum Cleared {
    Gone,
    /// Their transaction still runs, but was pushed: it commits at this timestamp or later.
    Above(Timestamp),
    Stays,
}

/// Resolves or pushes prewritten locks of one transaction that block a watch (W7). If the transaction has ended, *all*
/// its locks in the regions of these locks are resolved. A watch learns of only one lock in each region, and a large
/// transaction may have millions.
pub async fn clear_regions(
    cluster: &ClusterSession,
    locks: &[LockInfo],
    reader: Timestamp,
    now: Timestamp,
) -> Result<Cleared, Error> {
    let first = &locks[0];
    let resolver = TxnResolver { cluster, primary: &first.primary_lock, start_ts: Timestamp(first.lock_version) };
    let outcome = match resolver.status(first, reader, now).await? {
        Status::Ended(outcome) => outcome,
        Status::Running { pushed_to: Some(min_commit_ts) } => return Ok(Cleared::Above(min_commit_ts)),
        Status::Running { pushed_to: None } | Status::Unlocked => return Ok(Cleared::Stays),
    };
    for lock in locks {
        Error::check(cluster.call(&lock.key, resolver.resolve(Vec::new(), outcome)).await?.error)?;
    }
    Ok(Cleared::Gone)
}

/// Deals with the locks that one read or prewrite meets in its tries. The request waits only for transactions that
/// still run.
pub struct LockResolver<'a> {
    cluster: &'a ClusterSession,
    /// The timestamp of a read; zero for a prewrite.
    reader: Timestamp,
    retry: Retry<'a>,
    /// The start timestamps and primary keys of the transactions that can commit only above the reader.
    pushed: Vec<(u64, Bytes)>,
    /// The key and start timestamp of the first lock that the last call has resolved or pushed.
    cleared: Option<(Bytes, u64)>,
}

impl<'a> LockResolver<'a> {
    pub(crate) fn new(cluster: &'a ClusterSession, reader: Timestamp) -> Self {
        Self { cluster, reader, retry: cluster.retry(), pushed: Vec::new(), cleared: None }
    }

    /// Adds the pushed transactions to the context of the read's next try, so that the store ignores their locks.
    pub fn name_pushed(&self, context: &mut Option<Context>) {
        for (start_ts, primary) in &self.pushed {
            let context = context.get_or_insert_default();
            // Insert at the front. The two lists are matched by position, and the context may already have an external
            // client's timestamps, which have no primary keys.
            context.resolved_locks.insert(0, *start_ts);
            context.resolved_primaries.insert(0, primary.clone());
        }
    }

    /// Restarts the timeout, because the request has made progress.
    pub(crate) fn renew(&mut self) {
        self.retry = self.cluster.retry();
    }

    /// Resolves the locks that a try has met, or pauses if they are still in use. Returns when another try may succeed.
    ///
    /// # Errors
    /// `Locked` or `Request` after the timeout.
    pub async fn resolve(&mut self, met: Vec<LockInfo>) -> Result<(), Error> {
        self.resolve_or_conflict(met, |_| true).await
    }

    /// Like `resolve`, but fails with a conflict if a transaction still runs and `may_wait` returns false for its lock.
    pub async fn resolve_or_conflict(
        &mut self,
        met: Vec<LockInfo>,
        may_wait: impl Fn(&LockInfo) -> bool,
    ) -> Result<(), Error> {
        if met.is_empty() {
            return Ok(());
        }
        let mut blocking = Vec::new();
        for LiveLock { lock, is_pushed } in resolve(self.cluster, met.clone(), self.reader).await? {
            if !may_wait(&lock) {
                return Err(Error::Conflict { key: lock.key });
            }
            let list = if is_pushed { &mut self.pushed } else { &mut blocking };
            list.push(transaction_of(&lock));
        }
        let (staying, cleared): (Vec<_>, Vec<_>) =
            met.iter().partition(|lock| blocking.contains(&transaction_of(lock)));
        // A resolved or pushed lock is progress, so retry at once with a new timeout. The same lock twice in a row does
        // not count as progress, or the tries might never end.
        let first = cleared.iter().map(|lock| (lock.key.clone(), lock.lock_version)).min();
        if first.is_some() && first != self.cleared {
            self.cleared = first;
            self.renew();
            return Ok(());
        }
        let lock = staying.first().copied().unwrap_or(&met[0]);
        note_obstacle(&lock.key, false);
        during(Phase::Lock, pin!(self.retry.pause_or(Error::locked(lock)))).await
    }
}

/// Returns the identity of a lock's transaction: its start timestamp and its primary key. The timestamp alone is not
/// enough, because clients choose it, and two of them may use the same one (T14).
pub fn transaction_of(lock: &LockInfo) -> (u64, Bytes) {
    (lock.lock_version, lock.primary_lock.clone())
}

/// Returns whether a lock is a pessimistic lock, whose key has not been prewritten yet.
pub fn is_pessimistic(lock: &LockInfo) -> bool {
    lock.lock_type == Op::PessimisticLock as i32
}

/// Returns whether the lock's own TTL is over. That proves the transaction dead only for the primary lock, because
/// heartbeats renew no other lock.
pub fn has_expired(lock: &LockInfo, now: Timestamp) -> bool {
    // A store reports a TTL of zero to the prewrite of a pessimistic transaction. Assume the default then.
    let ttl = if lock.lock_ttl == 0 { DEFAULT_LOCK_TTL } else { Duration::from_millis(lock.lock_ttl) };
    !now.is_finite() || now.since(Timestamp(lock.lock_version)) > ttl
}

/// Returns the outcome "committed" for a commit timestamp that stores have reported, after checking that it is
/// possible.
fn committed_at(start_ts: Timestamp, commit_ts: Timestamp) -> Result<Outcome, Error> {
    Error::require(start_ts < commit_ts, "a commit lies above its start")?;
    Ok(Outcome::Committed(commit_ts))
}

impl TxnResolver<'_> {
    /// Ends the transaction now. An async commit with all its locks is committed, and any other running transaction is
    /// rolled back.
    pub async fn decide(&self) -> Result<Outcome, Error> {
        self.outcome(self.ask(self.last_question()).await?)
    }

    /// Rolls the primary key back, even if it has the lock of an async commit. Returns "committed" if the key is
    /// already committed.
    pub fn roll_back(&self) -> BoxFuture<'_, Result<Outcome, Error>> {
        let question = CheckTxnStatusRequest { force_sync_commit: true, ..self.last_question() };
        Box::pin(async move { self.outcome(self.ask(question).await?) })
    }

    /// Decides an async commit by the locks of its sorted `keys`. If all keys are locked, the transaction commits, at
    /// `floor` or later. A key without a lock gets a rollback record, so that a late prewrite cannot change the result.
    /// Returns `None` if a lock is not async: the transaction has then fallen back to two-phase commit.
    pub async fn decide_by(&self, keys: &[Bytes], floor: Timestamp) -> Result<Option<Outcome>, Error> {
        let start_version = self.start_ts.get();
        let check = |keys: Vec<Bytes>| CheckSecondaryLocksRequest { keys, start_version, ..Default::default() };
        let mut locks = Vec::<LockInfo>::new();
        let mut committed = None;
        for response in self.cluster.call_all::<CheckSecondaryLocksRequest>(keys, &check).await? {
            Error::check(response.error)?;
            committed = committed.or((response.commit_ts != 0).then_some(Timestamp(response.commit_ts)));
            locks.extend(response.locks);
        }
        let commit_ts = match committed {
            Some(commit_ts) => commit_ts,
            None if locks.len() < keys.len() => return self.roll_back().await.map(Some),
            None if locks.iter().any(|lock| !lock.use_async_commit) => return Ok(None),
            None => locks.iter().map(|lock| Timestamp(lock.min_commit_ts)).fold(floor, Timestamp::max),
        };
        let outcome = committed_at(self.start_ts, commit_ts)?;
        // The transaction's own client may be rolling the primary key back at this moment, after an undetermined
        // commit. So commit the primary key first, and take its answer as the outcome.
        match self.cluster.call(self.primary, self.commit(vec![self.primary.clone()], commit_ts)).await?.error {
            None => Ok(Some(outcome)),
            Some(_) => self.roll_back().await.map(Some),
        }
    }

    /// Builds the request that commits `keys`.
    pub fn commit(&self, keys: Vec<Bytes>, commit_ts: Timestamp) -> CommitRequest {
        CommitRequest {
            keys,
            start_version: self.start_ts.get(),
            commit_version: commit_ts.get(),
            ..Default::default()
        }
    }

    /// Builds the request that commits or rolls back the locks on `keys`. Without keys, it applies to all locks of the
    /// transaction in the region that receives it.
    fn resolve(&self, keys: Vec<Bytes>, outcome: Outcome) -> ResolveLockRequest {
        let commit_version = match outcome {
            Outcome::Committed(commit_ts) => commit_ts.get(),
            Outcome::RolledBack => 0,
        };
        let primary = keys.is_empty().then(|| self.primary.clone());
        ResolveLockRequest { keys, primary, start_version: self.start_ts.get(), commit_version, ..Default::default() }
    }

    /// Commits or rolls back the locks that the transaction still has on these sorted keys. The outcome must be final.
    pub async fn finish(&self, keys: &[Bytes], outcome: Outcome) -> Result<(), Error> {
        let request = |keys: Vec<Bytes>| self.resolve(keys, outcome);
        let responses = self.cluster.call_all::<ResolveLockRequest>(keys, &request).await?;
        responses.into_iter().try_for_each(|response| Error::check(response.error))
    }

    /// Removes the transaction's pessimistic locks from these sorted keys.
    pub async fn unlock(&self, keys: &[Bytes]) -> Result<(), Error> {
        let start_version = self.start_ts.get();
        let for_update_ts = Timestamp::MAX.get();
        let request =
            |keys: Vec<Bytes>| PessimisticRollbackRequest { keys, start_version, for_update_ts, ..Default::default() };
        let responses = self.cluster.call_all::<PessimisticRollbackRequest>(keys, &request).await?;
        let error = responses.into_iter().flat_map(|response| response.errors).next();
        error.map_or(Ok(()), |error| Err(Error::of_key(error)))
    }

    /// Writes rollback records at these sorted keys, so that a late request of the transaction cannot lock them. The
    /// transaction must never commit afterwards.
    pub async fn bar(&self, keys: &[Bytes]) -> Result<(), Error> {
        let start_version = self.start_ts.get();
        let request = |keys: Vec<Bytes>| BatchRollbackRequest { keys, start_version, ..Default::default() };
        let responses = self.cluster.call_all::<BatchRollbackRequest>(keys, &request).await?;
        responses.into_iter().try_for_each(|response| Error::check(response.error))
    }

    /// Asks the primary key for the status of the transaction whose lock `met` a request has met.
    async fn status(&self, met: &LockInfo, reader: Timestamp, now: Timestamp) -> Result<Status, Error> {
        // Heartbeats renew only the primary lock. So the TTL of `met` matters only if the primary key has no lock: the
        // transaction is then rolled back once `met` has expired.
        let is_old = has_expired(met, now);
        let question = CheckTxnStatusRequest {
            caller_start_ts: reader.get(),
            current_ts: now.get(),
            rollback_if_not_exist: is_old,
            resolving_pessimistic_lock: is_pessimistic(met),
            ..self.last_question()
        };
        self.ask(question).await
    }

    /// Builds a status check that treats the transaction as expired, and so ends it.
    fn last_question(&self) -> CheckTxnStatusRequest {
        CheckTxnStatusRequest {
            primary_key: self.primary.clone(),
            lock_ts: self.start_ts.get(),
            current_ts: Timestamp::MAX.get(),
            rollback_if_not_exist: true,
            verify_is_primary: true,
            ..Default::default()
        }
    }

    fn ask(&self, mut question: CheckTxnStatusRequest) -> BoxFuture<'_, Result<Status, Error>> {
        Box::pin(async move {
            loop {
                let response = self.cluster.call(self.primary, question.clone()).await?;
                let action = response.action();
                match response.error {
                    Some(error) if error.txn_not_found.is_some() => return Ok(Status::Running { pushed_to: None }),
                    Some(error) if error.primary_mismatch.is_some() && question.resolving_pessimistic_lock => {
                        return Ok(Status::Unlocked);
                    }
                    // The key that the lock names as its primary has a lock that names another primary. So it can never
                    // commit the lock that was met. Only a faulty client leaves such locks.
                    Some(error) if error.primary_mismatch.is_some() && question.rollback_if_not_exist => {
                        return Ok(Status::Ended(Outcome::RolledBack));
                    }
                    error => Error::check(error)?,
                }
                let Some(lock) = response.lock_info else {
                    return Ok(match (action, response.commit_version) {
                        (Action::TtlExpirePessimisticRollback | Action::LockNotExistDoNothing, _) => Status::Unlocked,
                        (_, 0) => Status::Ended(Outcome::RolledBack),
                        (_, commit_ts) => Status::Ended(committed_at(self.start_ts, Timestamp(commit_ts))?),
                    });
                };
                let is_async = lock.use_async_commit && !question.force_sync_commit;
                if !is_async || !has_expired(&lock, Timestamp(question.current_ts)) {
                    let pushed_to = (action == Action::MinCommitTsPushed).then_some(Timestamp(lock.min_commit_ts));
                    return Ok(Status::Running { pushed_to });
                }
                let LockInfo { mut secondaries, min_commit_ts, .. } = *lock;
                secondaries.sort();
                secondaries.dedup();
                match self.decide_by(&secondaries, Timestamp(min_commit_ts)).await? {
                    Some(outcome) => return Ok(Status::Ended(outcome)),
                    None => question.force_sync_commit = true,
                }
            }
        })
    }

    fn outcome(&self, status: Status) -> Result<Outcome, Error> {
        match status {
            Status::Ended(outcome) => Ok(outcome),
            _ => Err(Error::Locked { key: self.primary.clone(), holder: self.start_ts }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_at_its_start_is_no_outcome() {
        assert!(committed_at(Timestamp(10), Timestamp(11)).is_ok());
        assert!(committed_at(Timestamp(10), Timestamp(10)).is_err());
    }
}
