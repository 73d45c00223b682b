//! The requests that a transaction sends as the owner of locks: it takes pessimistic locks, and keeps its primary lock
//! alive with heartbeats.
//!
//! A *range lock* is an advisory lock on key ranges, with which a starved transaction keeps other writers away (A2).
//!
//! A `planted!` hook switches on a deliberate bug for mutation tests. All hooks are off in production.

use std::time::Duration;

use bytes::Bytes;
use layer::BoxFuture;
use proto::kvrpcpb::{
    Context, KeyError, LockInfo, Mutation, Op, PessimisticLockRequest, PessimisticLockResponse, TxnHeartBeatRequest,
};
use types::{Instant, RequestError, Timestamp};

use crate::cluster::{ClusterSession, UndeterminedFlag};
use crate::error::Error;
use crate::resolver::{TxnResolver, has_expired, is_pessimistic, resolve};

/// A transaction sends no heartbeats after this age, so that a forgotten transaction does not hold its locks for ever.
const MAX_AGE: Duration = Duration::from_secs(3600);
/// A commit with at least this many keys gets a longer lock TTL: one second, plus a millisecond for each key.
const LARGE_KEYS: usize = 1000;
/// The bound of that longer TTL. If the client dies, its locks must expire before the requests that wait for them time
/// out.
const LONGEST_FITTED_TTL: Duration = Duration::from_secs(6);
/// The longest time for which one request waits for a lock at the store. Between two such waits, the client checks
/// whether the lock's holder is alive.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The least time between two requests for a held lock. A store whose wait queue is full answers at once, and the
/// client must not spin then.
const MIN_ROUND: Duration = Duration::from_millis(10);
/// The `wait_timeout` of a request that must not wait. In the protocol, zero would mean the store's default wait.
const NO_WAIT: i64 = -1;

/// The outcome of a request for a lock that does not wait.
pub enum Tried {
    /// The key is locked now. The fields are its newest value, and the timestamp at which that value was read.
    Locked(Bytes, Timestamp),
    /// Another transaction holds the key.
    Held,
    /// The key has no value, and was not locked.
    Absent,
}

/// The identity and the TTL that all locks of a transaction carry.
#[derive(Clone)]
pub struct Owner {
    pub cluster: ClusterSession,
    pub primary: Bytes,
    pub start_ts: Timestamp,
    pub ttl: Duration,
    /// Whether the last lock in the way belonged to a transaction that had ended or expired. The next lock may be such
    /// a leftover too, so the next request does not wait at the store.
    pub has_met_dead_lock: bool,
}

impl Owner {
    /// Returns whether the commit timestamp must come from the TSO, so that no other commit shares it. A timestamp that
    /// a store computes may be shared, and could not serve as an etcd revision (E1).
    pub fn is_unique(&self) -> bool {
        self.cluster.has_unique_commits && !types::planted!("revision-computed")
    }

    pub fn resolver(&self) -> TxnResolver<'_> {
        TxnResolver { cluster: &self.cluster, primary: &self.primary, start_ts: self.start_ts }
    }

    /// Raises the lock TTL for a commit of many keys, whose heartbeats queue at the store behind its own prewrites
    /// (A4).
    pub fn fit_ttl(&mut self, keys: usize) {
        if keys >= LARGE_KEYS {
            self.ttl = self.ttl.max(Duration::from_millis(1000 + keys as u64).min(LONGEST_FITTED_TTL));
        }
    }

    /// Returns the TTL for a lock that is written now. A lock's TTL counts from the start timestamp, so it includes the
    /// transaction's age.
    pub fn ttl_ms(&self) -> u64 {
        u64::try_from(self.age().saturating_add(self.ttl).as_millis()).unwrap_or(u64::MAX)
    }

    fn age(&self) -> Duration {
        self.cluster.oracle().estimate().map_or(Duration::ZERO, |now| now.since(self.start_ts))
    }

    /// Renews the primary lock until the future is dropped. It never completes.
    pub fn keep_alive(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let host = self.cluster.host();
            let mut sent = host.now();
            loop {
                // Count the interval from when the last heartbeat was sent, and not from its answer. On a slow disk,
                // the answer alone may take a third of the TTL.
                host.executor().sleep_until(sent + self.ttl / 3).await;
                sent = host.now();
                if self.age() > MAX_AGE {
                    return std::future::pending().await;
                }
                let request = TxnHeartBeatRequest {
                    primary_lock: self.primary.clone(),
                    start_version: self.start_ts.get(),
                    advise_lock_ttl: self.ttl_ms(),
                    ..Default::default()
                };
                // A failure is harmless. The primary lock may not exist yet. If the store has lost a pessimistic
                // primary lock, the prewrite locks the key again, or fails.
                let result = self.cluster.with_timeout(self.ttl / 3).call(&self.primary, request).await;
                // Stop if this process's store has shut down. Such a store refuses at once and its timers fire at once,
                // so this loop would never yield.
                if let Err(Error::Request(RequestError::Invalid { .. })) = result {
                    return std::future::pending().await;
                }
            }
        })
    }

    /// Takes a pessimistic lock. Returns the key's newest value, and the timestamp at which that value was read.
    ///
    /// The first try needs no new timestamp: the store refuses the lock if the key has a version above `for_update_ts`.
    ///
    /// A key must be locked only once. A leader that keeps locks in memory can lose the first lock, and another
    /// transaction can then write the key. A second lock would hide that write from the prewrite (T31).
    ///
    /// The call waits for `time`. The store gives the lock to older transactions first. Each time one of them commits
    /// the key, the wait of `time` begins again, but no such extension goes beyond `last_moment`.
    pub async fn lock(
        &mut self,
        key: &Bytes,
        mut for_update_ts: Timestamp,
        time: Duration,
        last_moment: Instant,
    ) -> Result<(Option<Bytes>, Timestamp), Error> {
        let host = self.cluster.host();
        let mut retry = self.cluster.retry_for(time);
        loop {
            let wait = (retry.left() / 2).clamp(MIN_ROUND, MAX_WAIT);
            let wait_timeout = if self.has_met_dead_lock { NO_WAIT } else { wait.as_millis() as i64 };
            let request = PessimisticLockRequest { wait_timeout, ..self.lock_request(key, for_update_ts) };
            let sent = host.now();
            let mut response = self.cluster.call(key, request).await?;
            let Some(error) = response.errors.pop() else {
                return Ok((value_in(response), for_update_ts));
            };
            // Do not wait for a range lock. Its owner may be waiting for a lock of this transaction, which would be a
            // deadlock (A2).
            if is_range_locked(&error) {
                return Err(Error::of_key(error));
            }
            let failure = match Error::lock_in(error) {
                Ok(lock) => {
                    let failure = Error::locked(&lock);
                    self.has_met_dead_lock = resolve(&self.cluster, vec![lock], Timestamp::ZERO).await?.is_empty();
                    if !self.has_met_dead_lock {
                        host.executor().sleep_until(sent + MIN_ROUND).await;
                    }
                    failure
                }
                Err(conflict @ Error::Conflict { .. }) => {
                    for_update_ts = self.cluster.timestamp().await?;
                    retry = self.cluster.retry_for(retry.left().max(time.min(last_moment.since(host.now()))));
                    conflict
                }
                Err(error) => return Err(error.or_lost_lock(std::slice::from_ref(key))),
            };
            if retry.left().is_zero() {
                return Err(failure);
            }
        }
    }

    /// Locks those of the sorted `keys` that share a region with the first one, without waiting. Returns their newest
    /// values, or `None` if a key was refused. The keys before the refused one may be locked then (T25).
    pub async fn lock_all(
        &self,
        keys: &[Bytes],
        for_update_ts: Timestamp,
    ) -> Result<Option<Vec<Option<Bytes>>>, Error> {
        let request = |count: usize| {
            let mutations = keys[..count].iter().map(lock_of).collect();
            Some(PessimisticLockRequest { mutations, ..self.lock_request(&keys[0], for_update_ts) })
        };
        let (count, response) = self.cluster.call_first(keys, &UndeterminedFlag::default(), &request).await?;
        let Some(PessimisticLockResponse { values, not_founds, .. }) = response.filter(|it| it.errors.is_empty())
        else {
            return Ok(None);
        };
        Error::require(values.len() == count && not_founds.len() == count, "each locked key has a value or none")?;
        Ok(Some(values.into_iter().zip(not_founds).map(|(value, is_absent)| (!is_absent).then_some(value)).collect()))
    }

    /// Takes the pessimistic lock of a key that has a value, unless another transaction holds the key (T34).
    pub async fn try_lock(&self, key: &Bytes, mut for_update_ts: Timestamp) -> Result<Tried, Error> {
        let retry = self.cluster.retry();
        let undetermined = UndeterminedFlag::default();
        let refusal = loop {
            let request = PessimisticLockRequest { lock_only_if_exists: true, ..self.lock_request(key, for_update_ts) };
            let (_, mut response) = self.cluster.call_stored(mvcc::key::encode(key), &undetermined, request).await?;
            if response.errors.iter().any(is_range_locked) {
                break Tried::Held;
            }
            match response.errors.pop().map(Error::lock_in) {
                None => match value_in(response) {
                    Some(value) => return Ok(Tried::Locked(value, for_update_ts)),
                    None => break Tried::Absent,
                },
                Some(Ok(lock)) => {
                    let is_held = self.is_held(lock).await?;
                    if is_held {
                        break Tried::Held;
                    }
                }
                Some(Err(Error::Conflict { .. })) => for_update_ts = self.cluster.timestamp().await?,
                Some(Err(error)) => return Err(error.or_lost_lock(std::slice::from_ref(key))),
            }
            if retry.left().is_zero() {
                break Tried::Held;
            }
        };
        // If a try had no answer, it may still arrive and lock the key. A later prewrite of the key would take that
        // lock as proof that there is no conflict, and skip its check. So the transaction must end (T34).
        if undetermined.is_set() { Err(Error::Conflict { key: key.clone() }) } else { Ok(refusal) }
    }

    /// Returns whether a running transaction holds this lock, so that a scan skips its key. If not, another try may get
    /// the key.
    async fn is_held(&self, lock: LockInfo) -> Result<bool, Error> {
        // A transaction removes its pessimistic locks when it ends, unless its client has died. So such a lock counts
        // as held until it expires, without a status check.
        if is_pessimistic(&lock) && self.cluster.oracle().estimate().is_some_and(|now| !has_expired(&lock, now)) {
            return Ok(true);
        }
        // An async commit returns to its caller before its locks are gone. That caller expects a later scan to find the
        // key, so the scan waits for such a lock instead of skipping it.
        let may_have_returned = lock.use_async_commit && lock.lock_type != Op::Del as i32;
        let is_running = !resolve(&self.cluster, vec![lock], Timestamp::ZERO).await?.is_empty();
        if is_running && may_have_returned {
            self.cluster.host().sleep(MIN_ROUND).await;
        }
        Ok(is_running && !may_have_returned)
    }

    fn lock_request(&self, key: &Bytes, for_update_ts: Timestamp) -> PessimisticLockRequest {
        PessimisticLockRequest {
            context: Some(Context { request_source: mvcc::LOCKS_ONCE_SOURCE.to_owned(), ..Default::default() }),
            mutations: vec![lock_of(key)],
            primary_lock: self.primary.clone(),
            start_version: self.start_ts.get(),
            lock_ttl: self.ttl_ms(),
            for_update_ts: for_update_ts.get(),
            is_first_lock: *key == self.primary,
            wait_timeout: NO_WAIT,
            return_values: true,
            range_lock: self.cluster.range_lock,
            ..Default::default()
        }
    }
}

fn lock_of(key: &Bytes) -> Mutation {
    Mutation { op: Op::PessimisticLock as i32, key: key.clone(), ..Default::default() }
}

fn value_in(mut response: PessimisticLockResponse) -> Option<Bytes> {
    if response.not_founds.first() == Some(&false) { response.values.pop() } else { None }
}

/// Returns whether a range lock has refused the request. The store reports that as a conflict without a timestamp.
fn is_range_locked(error: &KeyError) -> bool {
    error.conflict.as_ref().is_some_and(|conflict| conflict.conflict_ts == 0)
}
