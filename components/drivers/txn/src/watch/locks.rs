//! Deals with the locks that keep the resolved ts of a watch from advancing (W7).
//!
//! If the lock's transaction has ended or expired, its locks are resolved. If it still runs, it is *pushed*: a status
//! check raises the `min_commit_ts` of its primary lock. The watch lists the pushed transactions in its later requests,
//! so that the stores can advance the resolved ts past all their locks.
//!
//! A `planted!` hook switches on a deliberate bug for mutation tests. All hooks are off in production.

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

/// A lock is resolved or pushed when it keeps the resolved ts this far behind the present. The attempt is repeated at
/// the same interval.
const RESOLVE_BACKOFF: Duration = Duration::from_millis(250);
/// A push raises `min_commit_ts` only past a timestamp that is this old. A primary lock is then pushed at most once in
/// this time, however many watches push it. A push forces the commit to take a new timestamp, so with the present
/// timestamp many watches could starve the commit.
const PUSH_AGE: Duration = Duration::from_millis(200);
/// The watch forgets a transaction whose status it has not checked for this long. It checks the status again if it
/// meets another lock of that transaction.
const MEMORY: Duration = Duration::from_secs(10);
/// The timeout of the requests that resolve or push locks. It is short, because the watch reads nothing meanwhile.
const TIMEOUT: Duration = Duration::from_secs(2);
/// After a permission error, the watch sends no status checks for this long, because each refusal adds a line to the
/// audit log. Meanwhile the stores resolve the locks on the watch's behalf (J10). The watch then tries again, because
/// its user may have got the role root, and the stores do not do this work for root.
const DENIAL_PAUSE: Duration = Duration::from_secs(60);
/// The most bytes of primary keys in the list of pushed transactions, which goes into each request.
const MAX_PRIMARY_BYTES: usize = 2 << 20;

/// The running transactions whose status a watch has checked. A store has such a list too, for the watches of users who
/// may not resolve locks themselves (J10).
pub struct Locks {
    cluster: ClusterSession,
    handle: Option<WatchHandle>,
    /// The transactions, by start timestamp and primary key.
    running: Mutex<BTreeMap<(u64, Bytes), Running>>,
    /// When a status check was last refused for lack of permission.
    denied: Mutex<Option<Instant>>,
}

struct Running {
    /// When the transaction's status was last checked.
    asked: Instant,
    /// The `min_commit_ts` to which the primary lock was pushed; zero if the transaction has not been pushed.
    min_commit_ts: u64,
}

impl Locks {
    pub(super) fn new(cluster: &ClusterSession, handle: Option<WatchHandle>) -> Self {
        Self { cluster: cluster.with_timeout(TIMEOUT), handle, running: Mutex::default(), denied: Mutex::default() }
    }

    /// Returns an empty list for a store, which sends its requests through `client`.
    pub fn of_store(client: &Client) -> Self {
        Self::new(&client.cluster().in_background(), None)
    }

    /// Returns the pushed transactions, sorted by start timestamp, as the requests of a watch list them.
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

    /// Resolves or pushes those locks of `met` that are due. `closed` is a timestamp that the TSO has already reached.
    /// Returns whether a lock was removed or pushed further.
    pub(super) async fn clear(&self, met: Vec<LockInfo>, closed: Timestamp) -> bool {
        self.resolve(self.take_due(&met, closed)).await
    }

    /// Returns those locks of `met` that are due to be resolved or pushed, grouped by transaction. These transactions
    /// count as checked from now on. `closed` is a timestamp that the TSO has already reached.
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
            // Copy the key, because a slice would keep the buffer of the whole response in memory.
            all.entry((*start_ts, copied(primary))).or_insert(Running { asked, min_commit_ts: 0 }).asked = asked;
        }
        let mut bytes: usize = all.keys().map(|(_, primary)| primary.len()).sum();
        while all.len() > MAX_PUSHED || bytes > MAX_PRIMARY_BYTES {
            bytes -= all.pop_last().map_or(0, |((_, primary), _)| primary.len());
        }
        due.into_values().collect()
    }

    /// Resolves or pushes the locks from [`take_due`](Self::take_due). Returns whether a lock was removed or pushed
    /// further.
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
                // An error does not end the watch: the transaction's own client, or another reader, may still remove
                // the lock.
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
    now.since(Timestamp(holds_at)) >= RESOLVE_BACKOFF && running.is_none_or(|it| moment >= it.asked + RESOLVE_BACKOFF)
}
