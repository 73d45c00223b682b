//! Gets the locks that hold a watch out of its way (W7).

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use layer::in_parallel;
use mvcc::MAX_PUSHED;
use proto::kvrpcpb::LockInfo;
use proto::txn::Pushed;
use types::range::copied;
use types::{Instant, Timestamp, planted};

use super::batch::Stall;
use super::handle::WatchHandle;
use crate::cluster::{ClusterSession, MAX_PARALLEL};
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
/// The most bytes of primary keys that a request names.
const MAX_PRIMARY_BYTES: usize = 2 << 20;

/// The running transactions that a watch has asked about.
pub(super) struct Locks {
    cluster: ClusterSession,
    handle: WatchHandle,
    /// By start timestamp and primary key.
    running: BTreeMap<(u64, Bytes), Running>,
}

struct Running {
    asked: Instant,
    /// That of the primary lock; zero if the transaction cannot be pushed.
    min_commit_ts: u64,
}

impl Locks {
    pub(super) fn new(cluster: &ClusterSession, handle: WatchHandle) -> Self {
        Self { cluster: cluster.with_timeout(TIMEOUT), handle, running: BTreeMap::new() }
    }

    /// For the watch's requests, by rising start timestamps.
    pub(super) fn pushed(&self) -> Vec<Pushed> {
        let pushed = self.running.iter().filter(|(_, running)| running.min_commit_ts != 0);
        let named = |((start_ts, primary), running): (&(u64, Bytes), &Running)| Pushed {
            start_ts: *start_ts,
            min_commit_ts: running.min_commit_ts,
            primary: Some(primary.clone()),
        };
        pushed.map(named).collect()
    }

    /// Resolves or pushes those of the locks that are due. The oracle has passed `closed`. Returns whether a lock has
    /// gone or moved.
    pub(super) async fn clear(&mut self, met: Vec<LockInfo>, closed: Timestamp) -> bool {
        let estimate = self.cluster.oracle().estimate().unwrap_or_default().max(closed);
        let asked = self.cluster.host().now();
        self.running.retain(|_, running| asked.since(running.asked) < MEMORY);
        let mut due: BTreeMap<(u64, Bytes), Vec<LockInfo>> = BTreeMap::new();
        for lock in met.into_iter().filter(|lock| self.is_due(lock, estimate, asked)) {
            due.entry(transaction_of(&lock)).or_default().push(lock);
        }
        if due.is_empty() {
            return false;
        }
        let cluster = &self.cluster;
        let now = match cluster.timestamp().await {
            Ok(now) => now,
            Err(error) => {
                self.handle.set_stall(Some(Stall::Coordinator { reason: error.to_string() }));
                return false;
            }
        };
        let push = now.minus(PUSH_AGE);
        planted!("push-at-present", push = now);
        let clear = move |locks: Vec<LockInfo>| async move {
            let cleared = clear_regions(cluster, &locks, push, now).await;
            (locks, cleared)
        };
        let results: Vec<_> = in_parallel(MAX_PARALLEL, due.into_values().map(clear)).collect().await;
        let mut has_moved = false;
        for (mut locks, cleared) in results {
            let LockInfo { key, lock_version, primary_lock, .. } = locks.swap_remove(0);
            // A copy, because a slice would keep a whole page in memory.
            let transaction = (lock_version, copied(primary_lock));
            let pushed = match cleared {
                Ok(Cleared::Gone) => {
                    has_moved = true;
                    self.running.remove(&transaction);
                    continue;
                }
                Ok(Cleared::Above(min_commit_ts)) => min_commit_ts.0,
                // After an error too: the transaction's own client, or another reader, may still remove the lock.
                Ok(Cleared::Stays) | Err(_) => {
                    self.handle.set_stall(Some(Stall::Lock { key, holder: Timestamp(lock_version) }));
                    0
                }
            };
            let running = self.running.entry(transaction).or_insert(Running { asked, min_commit_ts: 0 });
            has_moved |= pushed > running.min_commit_ts;
            *running = Running { asked, min_commit_ts: pushed.max(running.min_commit_ts) };
        }
        let mut bytes: usize = self.running.keys().map(|(_, primary)| primary.len()).sum();
        while self.running.len() > MAX_PUSHED || bytes > MAX_PRIMARY_BYTES {
            bytes -= self.running.pop_last().map_or(0, |((_, primary), _)| primary.len());
        }
        has_moved
    }

    fn is_due(&self, lock: &LockInfo, now: Timestamp, moment: Instant) -> bool {
        let running = self.running.get(&transaction_of(lock));
        let holds_at = lock.lock_version.max(lock.min_commit_ts).max(running.map_or(0, |it| it.min_commit_ts));
        now.since(Timestamp(holds_at)) >= PATIENCE && running.is_none_or(|it| moment.since(it.asked) >= PATIENCE)
    }
}
