//! Gets the locks that hold a watch out of its way (W7).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use layer::in_parallel;
use mvcc::MAX_PUSHED;
use parking_lot::Mutex;
use proto::kvrpcpb::LockInfo;
use proto::txn::Pushed;
use types::range::copied;
use types::{Instant, Timestamp, planted};

use super::batch::Stall;
use super::handle::WatchHandle;
use crate::Client;
use crate::cluster::{ClusterSession, MAX_PARALLEL};
use crate::error::Error;
use crate::resolver::{Cleared, clear_regions, transaction_of};

/// A lock goes to the resolver when it holds the watch so far behind the present, and again after this time.
const PATIENCE: Duration = Duration::from_millis(250);
/// The timestamp of a push is so old. A primary lock then moves at most once in this time, however many watches push
/// it.
const PUSH_AGE: Duration = Duration::from_millis(200);
/// The watch forgets a transaction that it has not asked about for so long. It asks again if it meets another lock.
const MEMORY: Duration = Duration::from_secs(10);
/// The timeout of the resolver's requests. No round runs meanwhile.
const TIMEOUT: Duration = Duration::from_secs(2);
/// After a refusal the watch leaves all locks to the stores for so long, because each refusal is audited (J10). It then
/// asks again: the stores do nothing for a caller that has become root.
const DENIAL_PAUSE: Duration = Duration::from_secs(60);
/// The most bytes of primary keys that a request names.
const MAX_PRIMARY_BYTES: usize = 2 << 20;

/// The running transactions that a watch has asked about, or a store for the watches of its users (J10).
pub struct Locks {
    cluster: ClusterSession,
    handle: Option<WatchHandle>,
    /// By start timestamp and primary key.
    running: Mutex<BTreeMap<(u64, Bytes), Running>>,
    denied: Mutex<Option<Instant>>,
}

struct Running {
    asked: Instant,
    /// That of the primary lock; zero if the transaction cannot be pushed.
    min_commit_ts: u64,
}

impl Locks {
    pub(super) fn new(cluster: &ClusterSession, handle: Option<WatchHandle>) -> Self {
        Self { cluster: cluster.with_timeout(TIMEOUT), handle, running: Mutex::default(), denied: Mutex::default() }
    }

    /// For the store with this client.
    pub fn of_store(client: &Client) -> Self {
        Self::new(&client.cluster().in_background(), None)
    }

    /// For the watch's requests, by rising start timestamps.
    pub fn pushed(&self) -> Vec<Pushed> {
        let all = self.running.lock();
        let pushed = all.iter().filter(|(_, running)| running.min_commit_ts != 0);
        let named = |((start_ts, primary), running): (&(u64, Bytes), &Running)| Pushed {
            start_ts: *start_ts,
            min_commit_ts: running.min_commit_ts,
            primary: Some(primary.clone()),
        };
        pushed.map(named).collect()
    }

    /// Resolves or pushes those of the locks that are due. The oracle has passed `closed`. Returns whether a lock has
    /// gone or moved.
    pub(super) async fn clear(&self, met: Vec<LockInfo>, closed: Timestamp) -> bool {
        self.resolve(self.take_due(&met, closed)).await
    }

    /// The locks that are due, by transaction. These transactions count as asked about from now on.
    pub fn take_due(&self, met: &[LockInfo], closed: Timestamp) -> Vec<Vec<LockInfo>> {
        let estimate = self.cluster.oracle().estimate().unwrap_or_default().max(closed);
        let asked = self.cluster.host().now();
        let mut all = self.running.lock();
        all.retain(|_, running| asked < running.asked + MEMORY);
        let mut due: BTreeMap<(u64, Bytes), Vec<LockInfo>> = BTreeMap::new();
        for lock in met.iter().filter(|lock| is_due(lock, all.get(&transaction_of(lock)), estimate, asked)) {
            due.entry(transaction_of(lock)).or_default().push(lock.clone());
        }
        for (start_ts, primary) in due.keys() {
            // A copy, because a slice would keep a whole page in memory.
            all.entry((*start_ts, copied(primary))).or_insert(Running { asked, min_commit_ts: 0 }).asked = asked;
        }
        let mut bytes: usize = all.keys().map(|(_, primary)| primary.len()).sum();
        while all.len() > MAX_PUSHED || bytes > MAX_PRIMARY_BYTES {
            bytes -= all.pop_last().map_or(0, |((_, primary), _)| primary.len());
        }
        due.into_values().collect()
    }

    /// Resolves or pushes the locks from [`take_due`](Self::take_due). Returns whether a lock has gone or moved.
    pub async fn resolve(&self, due: Vec<Vec<LockInfo>>) -> bool {
        if due.is_empty() {
            return false;
        }
        let cluster = &self.cluster;
        let now = match cluster.timestamp().await {
            Ok(now) => now,
            Err(error) => {
                self.stall(Stall::Coordinator { reason: error.to_string() });
                return false;
            }
        };
        let push = now.minus(PUSH_AGE);
        planted!("push-at-present", push = now);
        let asked = cluster.host().now();
        let may_ask = self.denied.lock().is_none_or(|denied| asked >= denied + DENIAL_PAUSE);
        let clear = move |locks: Vec<LockInfo>| async move {
            let cleared = if may_ask { clear_regions(cluster, &locks, push, now).await } else { Ok(Cleared::Stays) };
            (locks, cleared)
        };
        let results: Vec<_> = in_parallel(MAX_PARALLEL, due.into_iter().map(clear)).collect().await;
        let mut has_moved = false;
        for (mut locks, cleared) in results {
            let LockInfo { key, lock_version, primary_lock, .. } = locks.swap_remove(0);
            let transaction = (lock_version, primary_lock);
            if cleared.as_ref().is_err_and(Error::is_denied) {
                *self.denied.lock() = Some(asked);
            }
            match cleared {
                Ok(Cleared::Gone) => {
                    has_moved = true;
                    self.running.lock().remove(&transaction);
                }
                Ok(Cleared::Above(Timestamp(pushed))) => {
                    if let Some(running) = self.running.lock().get_mut(&transaction) {
                        has_moved |= pushed > running.min_commit_ts;
                        running.min_commit_ts = pushed.max(running.min_commit_ts);
                    }
                }
                // After an error too: the transaction's own client, or another reader, may still remove the lock.
                Ok(Cleared::Stays) | Err(_) => self.stall(Stall::Lock { key, holder: Timestamp(lock_version) }),
            }
        }
        has_moved
    }

    fn stall(&self, stall: Stall) {
        if let Some(handle) = &self.handle {
            handle.set_stall(Some(stall));
        }
    }
}

fn is_due(lock: &LockInfo, running: Option<&Running>, now: Timestamp, moment: Instant) -> bool {
    let holds_at = lock.lock_version.max(lock.min_commit_ts).max(running.map_or(0, |it| it.min_commit_ts));
    now.since(Timestamp(holds_at)) >= PATIENCE && running.is_none_or(|it| moment >= it.asked + PATIENCE)
}
