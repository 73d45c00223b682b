//! A transaction as the owner of locks: it takes pessimistic locks, and keeps its primary lock alive.

use std::time::Duration;

use bytes::Bytes;
use layer::BoxFuture;
use proto::kvrpcpb::{Context, Mutation, Op, PessimisticLockRequest, TxnHeartBeatRequest};
use types::{RequestError, Timestamp};

use crate::cluster::ClusterSession;
use crate::error::Error;
use crate::resolver::{TxnResolver, resolve};

/// Heartbeats end at this age, so a forgotten transaction does not hold its locks for ever.
const MAX_AGE: Duration = Duration::from_secs(3600);
/// The longest wait in a store. Between two waits the client looks whether the lock's holder is alive.
const MAX_WAIT: Duration = Duration::from_secs(1);
/// The least time between two requests for a held lock. A store with a full queue answers without a wait.
const MIN_ROUND: Duration = Duration::from_millis(10);
/// In the protocol, zero means the store's own time to wait.
const NO_WAIT: i64 = -1;

/// The names that all locks of a transaction carry.
#[derive(Clone)]
pub struct Owner {
    pub cluster: ClusterSession,
    pub primary: Bytes,
    pub start_ts: Timestamp,
    pub ttl: Duration,
    /// Whether the last lock in the way belonged to no running transaction. The next one may be dead too, so no request waits for it.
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
            loop {
                self.cluster.host().sleep(self.ttl / 3).await;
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
    /// The first try needs no new timestamp: the store refuses the lock if the key has a version above `for_update_ts`. A key must be
    /// locked only once: a second lock would hide the loss of the first one (T31).
    pub async fn lock(
        &mut self,
        key: &Bytes,
        mut for_update_ts: Timestamp,
    ) -> Result<(Option<Bytes>, Timestamp), Error> {
        let host = self.cluster.host();
        let retry = self.cluster.retry();
        loop {
            let wait = (retry.left() / 2).clamp(MIN_ROUND, MAX_WAIT);
            let request = PessimisticLockRequest {
                context: Some(Context { request_source: mvcc::LOCKS_ONCE_SOURCE.to_owned(), ..Default::default() }),
                mutations: vec![Mutation { op: Op::PessimisticLock as i32, key: key.clone(), ..Default::default() }],
                primary_lock: self.primary.clone(),
                start_version: self.start_ts.get(),
                lock_ttl: self.ttl_ms(),
                for_update_ts: for_update_ts.get(),
                is_first_lock: *key == self.primary,
                wait_timeout: if self.has_met_dead_lock { NO_WAIT } else { wait.as_millis() as i64 },
                return_values: true,
                ..Default::default()
            };
            let sent = host.now();
            let mut response = self.cluster.call(key, request).await?;
            let Some(error) = response.errors.pop() else {
                let is_present = response.not_founds.first() == Some(&false);
                return Ok((response.values.pop().filter(|_| is_present), for_update_ts));
            };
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
                    conflict
                }
                Err(error) => return Err(error.or_lost_lock(std::slice::from_ref(key))),
            };
            if retry.left().is_zero() {
                return Err(failure);
            }
        }
    }
}
