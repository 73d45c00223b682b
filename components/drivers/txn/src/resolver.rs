//! Finds out how another transaction has ended, ends it if its client is gone, and removes its locks (T14).
//!
//! Only the primary key says how a transaction has ended. The keys of an async commit say how it *should* end, and the
//! resolver then asks the primary key to end so. Readers, writers, GC, a client with an undetermined commit and the
//! store's tasks all use this one resolver.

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

/// Finds out or decides the outcome of one transaction.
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

/// The same with the time given. At [`Timestamp::MAX`] all locks have expired.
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

/// What has become of the locks that have held a watch.
pub enum Cleared {
    Gone,
    /// Their transaction runs, and commits at this timestamp or later.
    Above(Timestamp),
    Stays,
}

/// Takes prewritten locks of one transaction out of a watch's way (W7). If the transaction has ended, *all* its locks
/// in the regions of these locks go: a watch hears of one lock in each region, and a large transaction has millions.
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

/// Takes one read or prewrite past the locks that it meets. Only a running transaction makes the request wait.
pub struct LockResolver<'a> {
    cluster: &'a ClusterSession,
    /// The timestamp of a read; zero for a prewrite.
    reader: Timestamp,
    retry: Retry<'a>,
    /// The start timestamps and primary keys of the transactions that can commit only above the reader.
    pushed: Vec<(u64, Bytes)>,
    /// The first of the locks that were cleared last.
    cleared: Option<(Bytes, u64)>,
}

impl<'a> LockResolver<'a> {
    pub(crate) fn new(cluster: &'a ClusterSession, reader: Timestamp) -> Self {
        Self { cluster, reader, retry: cluster.retry(), pushed: Vec::new(), cleared: None }
    }

    /// Names the transactions whose locks the read may pass, in the context of its next try.
    pub fn name_pushed(&self, context: &mut Option<Context>) {
        for (start_ts, primary) in &self.pushed {
            let context = context.get_or_insert_default();
            // At the front: the timestamps of a client have no primary keys.
            context.resolved_locks.insert(0, *start_ts);
            context.resolved_primaries.insert(0, primary.clone());
        }
    }

    /// The request has made progress, so its next lock gets a whole timeout.
    pub(crate) fn renew(&mut self) {
        self.retry = self.cluster.retry();
    }

    /// Resolves the locks that a try has met. Returns when another try has a chance.
    ///
    /// # Errors
    /// `Locked` or `Request` after the timeout.
    pub async fn resolve(&mut self, met: Vec<LockInfo>) -> Result<(), Error> {
        self.resolve_or_conflict(met, |_| true).await
    }

    /// The same, but a running transaction is a conflict unless the request `may_wait` for its lock.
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
        // A cleared lock is progress, and needs no pause. A lock that is cleared twice in a row is none, or the tries
        // would never end.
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

/// The name of a lock's transaction. Clients choose the start timestamp, so two of them may share it (T14).
pub fn transaction_of(lock: &LockInfo) -> (u64, Bytes) {
    (lock.lock_version, lock.primary_lock.clone())
}

/// Whether a lock has no prewrite yet.
pub fn is_pessimistic(lock: &LockInfo) -> bool {
    lock.lock_type == Op::PessimisticLock as i32
}

/// Whether the lock's own time to live is over. Only the primary lock can say that its transaction is dead.
pub fn has_expired(lock: &LockInfo, now: Timestamp) -> bool {
    // A store hides the time to live from the prewrite of a pessimistic transaction.
    let ttl = if lock.lock_ttl == 0 { DEFAULT_LOCK_TTL } else { Duration::from_millis(lock.lock_ttl) };
    !now.is_finite() || now.since(Timestamp(lock.lock_version)) > ttl
}

/// The outcome for a commit timestamp that stores have named.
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

    /// Rolls the primary key back, even with an async lock, unless the key is committed.
    pub fn roll_back(&self) -> BoxFuture<'_, Result<Outcome, Error>> {
        let question = CheckTxnStatusRequest { force_sync_commit: true, ..self.last_question() };
        Box::pin(async move { self.outcome(self.ask(question).await?) })
    }

    /// Ends an async commit by the locks of its sorted keys, at `floor` or later. A key without a lock gets a rollback,
    /// so a late prewrite cannot change the result. `None` if a lock is not async: then the transaction commits in two
    /// phases.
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
        // A client with an undetermined commit may roll the primary key back at this moment. So that key comes first,
        // and its answer counts.
        match self.cluster.call(self.primary, self.commit(vec![self.primary.clone()], commit_ts)).await?.error {
            None => Ok(Some(outcome)),
            Some(_) => self.roll_back().await.map(Some),
        }
    }

    /// The request that commits keys.
    pub fn commit(&self, keys: Vec<Bytes>, commit_ts: Timestamp) -> CommitRequest {
        CommitRequest {
            keys,
            start_version: self.start_ts.get(),
            commit_version: commit_ts.get(),
            ..Default::default()
        }
    }

    /// The request that gives locks a final outcome. Without keys it is for all locks of the transaction in its region.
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

    /// Leaves rollback records at these sorted keys, so the transaction gets no lock there. It must never commit.
    pub async fn bar(&self, keys: &[Bytes]) -> Result<(), Error> {
        let start_version = self.start_ts.get();
        let request = |keys: Vec<Bytes>| BatchRollbackRequest { keys, start_version, ..Default::default() };
        let responses = self.cluster.call_all::<BatchRollbackRequest>(keys, &request).await?;
        responses.into_iter().try_for_each(|response| Error::check(response.error))
    }

    /// The status of the transaction of a lock that a request has met.
    async fn status(&self, met: &LockInfo, reader: Timestamp, now: Timestamp) -> Result<Status, Error> {
        // Heartbeats reach only the primary lock. The met lock's time counts only while the primary key has no lock.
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

    /// The question after which the transaction does not run.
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
                    // The named primary has a lock of another primary, and so never commits this one. Only a faulty
                    // client leaves such locks.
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
