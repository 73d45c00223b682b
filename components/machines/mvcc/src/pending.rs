//! Keeps the resolved ts of a watch from passing a commit that is still on its way through raft (W2, W3).
//!
//! With async commit and 1PC, the leader computes the commit timestamp before the write is applied. If a prewrite
//! computes 90, a watch must not get the resolved ts 100 before that write is visible. Two things prevent this:
//! - The *floor* is the largest timestamp at which the store has *closed* any range for a watch. To close a range is to
//!   promise that each later prewrite commits above that timestamp.
//! - The *pending set* has the prewrites that have computed a commit timestamp, and are not applied yet. They hold the
//!   resolved ts back. A group commit enters the set too.
//!
//! A prewrite reads the floor and enters the set under the mutex of its shard. A close raises the floor, and then
//! visits each shard under its mutex. So the prewrite commits above the floor, or the close sees the prewrite.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::channel::oneshot;
use parking_lot::Mutex;
use types::{Timestamp, planted};

/// The number of shards of the set. Each prewrite takes a mutex twice, also when no watch exists. With 16 mutexes, two
/// threads seldom wait for each other.
const SHARDS: usize = 16;

/// The floor and the pending set. The set needs no limit, because the store limits its unanswered requests (T6).
#[derive(Default)]
pub(crate) struct Pending {
    floor: AtomicU64,
    shards: [Arc<Shard>; SHARDS],
}

/// One part of the set. The alignment keeps two shards out of one cache line.
#[derive(Default)]
#[repr(align(128))]
struct Shard(Mutex<Slots>);

#[derive(Default)]
struct Slots {
    entries: Vec<Option<Prewrite>>,
    free: Vec<usize>,
    /// The largest commit timestamp of all prewrites that have ever entered this shard.
    highest: Timestamp,
}

/// A pending prewrite.
pub(crate) struct Prewrite {
    /// The prewrite commits at this timestamp or later.
    pub(crate) commit_ts: Timestamp,
    /// The prewrite's smallest row (encoded key). All its rows lie in one region.
    pub(crate) first: Bytes,
    /// The prewrite's largest row.
    pub(crate) last: Bytes,
    waiters: Vec<oneshot::Sender<()>>,
}

/// Keeps a prewrite in the set. Drop it only when apply has shown the batch to the watches, when the batch is certain
/// to fail, or when the leader has stopped serving the range (W5). After an earlier drop, the resolved ts could pass
/// the prewrite's commit.
pub(crate) struct PendingGuard {
    shard: Arc<Shard>,
    slot: usize,
}

impl Pending {
    /// Returns the largest timestamp at which the store has closed a range. The TSO has given that timestamp (W1).
    pub(crate) fn floor(&self) -> Timestamp {
        if planted!("floor-ignored") {
            return Timestamp::ZERO;
        }
        Timestamp(self.floor.load(Ordering::SeqCst))
    }

    /// Adds a prewrite of the rows from `first` to `last`. Returns its commit timestamp, which is at least `least` and
    /// above the floor, and the guard that keeps it in the set.
    pub(crate) fn enter(
        &self,
        start_ts: Timestamp,
        least: Timestamp,
        [first, last]: [Bytes; 2],
    ) -> (Timestamp, PendingGuard) {
        assert!(first <= last, "the rows of a pending write are out of order, so a watch would miss it (W3)");
        let shard = Arc::clone(&self.shards[(start_ts.0 ^ start_ts.physical_ms()) as usize % SHARDS]);
        let mut slots = shard.0.lock();
        // Read the floor under the mutex: a close that has missed this entry has then raised the floor already.
        let commit_ts = least.max(self.floor().next());
        slots.highest = slots.highest.max(commit_ts);
        let slot = slots.free.pop().unwrap_or_else(|| {
            slots.entries.push(None);
            slots.entries.len() - 1
        });
        slots.entries[slot] = Some(Prewrite { commit_ts, first, last, waiters: Vec::new() });
        drop(slots);
        (commit_ts, PendingGuard { shard, slot })
    }

    /// Raises the floor to `at`, and then visits the prewrites that may still commit at or below `at`.
    pub(crate) fn close(&self, at: Timestamp, mut visit: impl FnMut(&mut Prewrite)) {
        self.floor.fetch_max(at.0, Ordering::SeqCst);
        if planted!("pending-ignored") {
            return;
        }
        for shard in &self.shards {
            shard.0.lock().entries.iter_mut().flatten().filter(|entry| entry.commit_ts <= at).for_each(&mut visit);
        }
    }

    /// Returns the largest commit timestamp that the store has computed. It may lie slightly ahead of the TSO, because
    /// a read with a timestamp in the near future raises max_ts (T11).
    pub(crate) fn highest(&self) -> Timestamp {
        self.shards.iter().map(|shard| shard.0.lock().highest).max().unwrap_or_default()
    }
}

impl Prewrite {
    /// Returns a receiver that completes, with an error, when the prewrite leaves the set.
    pub(crate) fn ended(&mut self) -> oneshot::Receiver<()> {
        add_waiter(&mut self.waiters)
    }
}

/// Adds a waiter to a list, and forgets those that have stopped waiting.
pub(crate) fn add_waiter(waiters: &mut Vec<oneshot::Sender<()>>) -> oneshot::Receiver<()> {
    let (sender, receiver) = oneshot::channel();
    waiters.retain(|waiter| !waiter.is_canceled());
    waiters.push(sender);
    receiver
}

impl Drop for PendingGuard {
    fn drop(&mut self) {
        let mut slots = self.shard.0.lock();
        let entry = slots.entries[self.slot].take();
        slots.free.push(self.slot);
        drop(slots);
        // Dropping the entry wakes its waiters, so do it after the mutex is released.
        drop(entry);
    }
}
