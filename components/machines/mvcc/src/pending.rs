//! The store's floor, and the prewrites that have computed a commit timestamp and are not applied yet (W2, W3).
//!
//! A prewrite reads the floor and enters the set under the mutex of its shard. A close raises the floor, and then
//! visits each shard under its mutex. So the prewrite commits above the floor, or the close sees the prewrite.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::channel::oneshot;
use parking_lot::Mutex;
use types::{Timestamp, planted};

/// Each prewrite takes a mutex twice, also without a watch. With so many mutexes two threads seldom meet.
const SHARDS: usize = 16;

/// The floor and the pending set. The store's bound of unanswered requests bounds the set (T6).
#[derive(Default)]
pub(crate) struct Pending {
    floor: AtomicU64,
    shards: [Arc<Shard>; SHARDS],
}

/// The alignment keeps two shards out of one line of the processor's cache.
#[derive(Default)]
#[repr(align(128))]
struct Shard(Mutex<Slots>);

#[derive(Default)]
struct Slots {
    entries: Vec<Option<Prewrite>>,
    free: Vec<usize>,
    /// The largest commit timestamp that has entered.
    highest: Timestamp,
}

/// A pending prewrite.
pub(crate) struct Prewrite {
    /// It commits at this timestamp or later.
    pub(crate) commit_ts: Timestamp,
    /// Its smallest row. All rows lie in one region.
    pub(crate) first: Bytes,
    /// Its largest row.
    pub(crate) last: Bytes,
    waiters: Vec<oneshot::Sender<()>>,
}

/// Keeps a prewrite in the set. Drop it only when the batch has passed the tap, or never will, or when the tenure is
/// closed (W5).
pub(crate) struct PendingGuard {
    shard: Arc<Shard>,
    slot: usize,
}

impl Pending {
    /// The largest timestamp at which the store has closed a range. The oracle has given it (W1).
    pub(crate) fn floor(&self) -> Timestamp {
        if planted!("floor-ignored") {
            return Timestamp::ZERO;
        }
        Timestamp(self.floor.load(Ordering::SeqCst))
    }

    /// Enters a prewrite of some rows. Returns its commit timestamp: `least`, or more if the floor has reached that.
    pub(crate) fn enter(
        &self,
        start_ts: Timestamp,
        least: Timestamp,
        [first, last]: [Bytes; 2],
    ) -> (Timestamp, PendingGuard) {
        assert!(first <= last, "the rows of a pending write are out of order, so a watch would miss it (W3)");
        let shard = Arc::clone(&self.shards[(start_ts.0 ^ start_ts.physical_ms()) as usize % SHARDS]);
        let mut slots = shard.0.lock();
        // Under the mutex: a close that misses this entry has raised the floor by now.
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

    /// Raises the floor, and then visits the prewrites that may still commit at or below it.
    pub(crate) fn close(&self, at: Timestamp, mut visit: impl FnMut(&mut Prewrite)) {
        self.floor.fetch_max(at.0, Ordering::SeqCst);
        if planted!("pending-ignored") {
            return;
        }
        for shard in &self.shards {
            shard.0.lock().entries.iter_mut().flatten().filter(|entry| entry.commit_ts <= at).for_each(&mut visit);
        }
    }

    /// The largest commit timestamp that the store has computed. It may lie ahead of the oracle (T11).
    pub(crate) fn highest(&self) -> Timestamp {
        self.shards.iter().map(|shard| shard.0.lock().highest).max().unwrap_or_default()
    }
}

impl Prewrite {
    /// Completes, with an error, when the prewrite leaves the set.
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
        // After the mutex: this wakes the waiters.
        drop(entry);
    }
}
