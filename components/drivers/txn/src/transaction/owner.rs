//! A transaction as the owner of locks: it takes pessimistic locks, and keeps its primary lock alive.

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

/// Heartbeats end at this age, so a forgotten transaction does not hold its locks for ever.
const MAX_AGE: Duration = Duration::from_secs(3600);
/// From so many keys on, a commit's locks live at least a second, and a millisecond for each key, up to a bound.
const LARGE_KEYS: usize = 1000;
/// The requests that wait for a dead client's locks must outlast them.
const LONGEST_FITTED_TTL: Duration = Duration::from_secs(6);
/// The longest wait in a store. Between two waits the client looks whether the lock's holder is alive.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The least time between two requests for a held lock. A store with a full queue answers without a wait.
const MIN_ROUND: Duration = Duration::from_millis(10);
/// In the protocol, zero means the store's own time to wait.
const NO_WAIT: i64 = -1;

/// The outcome of a request for a lock that does not wait.
pub enum Tried {
    /// The key's newest value, and the timestamp at which that value was read.
    Locked(Bytes, Timestamp),
    /// Another transaction holds the key.
    Held,
    /// The key has no value, and was not locked.
    Absent,
}

/// The names that all locks of a transaction carry.
#[derive(Clone)]
pub struct Owner {
    pub cluster: ClusterSession,
    pub primary: Bytes,
    pub start_ts: Timestamp,
    pub ttl: Duration,
    /// Whether the last lock in the way belonged to no running transaction. The next one may be dead too, so no request
    /// waits for it.
    pub has_met_dead_lock: bool,
}

impl Owner {
    /// Whether the commit timestamp must come from the oracle, and not from a store's computation (E1).
    pub fn is_unique(&self) -> bool {
        self.cluster.has_unique_commits && !types::planted!("revision-computed")
    }

    pub fn resolver(&self) -> TxnResolver<'_> {
        TxnResolver { cluster: &self.cluster, primary: &self.primary, start_ts: self.start_ts }
    }

    /// The heartbeats of a large commit wait behind its own prewrites (A4).
    pub fn fit_ttl(&mut self, keys: usize) {
        if keys >= LARGE_KEYS {
            self.ttl = self.ttl.max(Duration::from_millis(1000 + keys as u64).min(LONGEST_FITTED_TTL));
        }
    }

    /// The time to live of a lock that is written now. It counts from the start timestamp.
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
                // From the last call, and not from its answer: on a slow disk that answer takes a third too.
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
                // The lock may not exist yet. If it is lost, the prewrite takes it again, or fails.
                let result = self.cluster.with_timeout(self.ttl / 3).call(&self.primary, request).await;
                // A closed store refuses at once, and its sleeps end at once: this loop would never yield.
                if let Err(Error::Request(RequestError::Invalid { .. })) = result {
                    return std::future::pending().await;
                }
            }
        })
    }

    /// Takes a pessimistic lock. Returns the key's newest value, and the timestamp at which that value was read.
    ///
    /// The first try needs no new timestamp: the store refuses the lock if the key has a version above `for_update_ts`.
    /// A key must be locked only once: a second lock would hide the loss of the first one (T31).
    ///
    /// The store serves older transactions first. After each commit of theirs `time` begins again, up to `last_moment`.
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
            // A wait could close a cycle: the range lock's owner may wait for a lock of this transaction (A2).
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

    /// Takes the locks of the first of some sorted keys, as far as they share a region, without a wait. Returns their
    /// newest values. After `None` a key has refused, and the keys before it may be locked (T25).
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
        // A late copy of the request may still lock the key, and that lock would take the place of a prewrite's check.
        if undetermined.is_set() { Err(Error::Conflict { key: key.clone() }) } else { Ok(refusal) }
    }

    /// Whether a scan skips the key of a lock. If not, another try has a chance.
    async fn is_held(&self, lock: LockInfo) -> Result<bool, Error> {
        // A transaction that has ended leaves no pessimistic lock, unless its client has died. So a young lock needs no
        // question.
        if is_pessimistic(&lock) && self.cluster.oracle().estimate().is_some_and(|now| !has_expired(&lock, now)) {
            return Ok(true);
        }
        // An async commit returns to its caller before its locks go. That caller expects the scan to find the key.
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
    response.values.pop().filter(|_| response.not_founds.first() == Some(&false))
}

fn is_range_locked(error: &KeyError) -> bool {
    error.conflict.as_ref().is_some_and(|conflict| conflict.conflict_ts == 0)
}
