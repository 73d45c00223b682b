//! The retry loop of `transact`. Each attempt is a *run*: a new transaction that executes the user's closure (T22).
//!
//! Two means keep a transaction from losing its conflicts for ever. By default, it waits in the *key queue* of the key
//! at which it has lost, so that the transactions of this process write that key one at a time (T37). With the option
//! `range_locks`, it instead takes a *range lock*: an advisory lock that keeps other writers away from all keys that
//! its earlier runs have used (A4). A *slot* is a transaction's turn in a key queue.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use layer::Retry;
use layer::slow::{Phase, during, note_obstacle};
use types::KeyRange;

use super::state::Phase::Failed;
use super::{Transaction, TxnOptions};
use crate::cluster::ClusterSession;
use crate::error::Error;
use crate::key_queues::{QueueSlot, Wait};
use crate::range_lock::{Mode, RangeLock};
use crate::ranges::joined;

/// After each of its first `FAVOURED_LOSSES` conflicts, a transaction gets a new timeout. This applies to a transaction
/// with range locks, whose lock TTL also doubles each time, and to one that has waited in a key queue for a pessimistic
/// lock.
const FAVOURED_LOSSES: u32 = 3;
/// A run yields to queued transactions only if it has at least this much time left. With less, it might get no further
/// run.
const TIME_TO_GIVE_WAY: Duration = Duration::from_millis(100);

/// Begins the runs of a transaction, and pauses between them. Drop it as soon as the outcome is known, because other
/// writers may be waiting for its range lock or its queue slot.
pub struct Runs<'a> {
    cluster: &'a ClusterSession,
    options: TxnOptions,
    retry: Retry<'a>,
    losses: u32,
    /// The ranges on which the next run takes a range lock.
    ranges: Vec<KeyRange>,
    lock: Option<RangeLock>,
    /// The written key at which the last run had its conflict. It is cleared when the transaction queues for that key.
    lost_at: Option<Bytes>,
    /// Whether the last run's closure has read nothing. Such a run takes its start timestamp only in its commit.
    is_blind: bool,
    /// The slot in a key queue. A transaction queues only once, and keeps the slot for all its further runs.
    slot: Option<QueueSlot<'a>>,
}

impl<'a> Runs<'a> {
    pub(crate) fn new(cluster: &'a ClusterSession, options: TxnOptions) -> Self {
        Self {
            cluster,
            options,
            retry: cluster.retry(),
            losses: 0,
            ranges: Vec::new(),
            lock: None,
            lost_at: None,
            is_blind: false,
            slot: None,
        }
    }

    /// Adds ranges to the range lock of all further runs.
    pub fn lock(&mut self, ranges: Vec<KeyRange>) {
        self.ranges = joined([std::mem::take(&mut self.ranges), ranges].concat());
    }

    /// Takes the range lock, if there is one, and returns the transaction for the next run. That transaction has no
    /// start timestamp yet, so its timestamp will lie above all writes that it has waited for.
    ///
    /// # Errors
    /// When the range lock is not granted within the timeout.
    pub async fn begin(&mut self) -> Result<Transaction, Error> {
        let mut cluster = self.cluster.clone();
        if !self.ranges.is_empty() {
            let lock = RangeLock::take(self.cluster, self.ranges.clone(), Mode::Exclusive).await?;
            cluster.range_lock = self.lock.insert(lock).owner;
        }
        Ok(Transaction::new(cluster, self.options.clone(), None))
    }

    /// Records that a run's closure has succeeded. Returns whether [`give_way`](Self::give_way) must be called before
    /// the commit.
    pub(crate) fn may_meet_key_queue(&mut self, txn: &Transaction) -> bool {
        self.is_blind = txn.start_ts().is_none();
        self.may_queue() && (self.lost_at.is_some() || self.cluster.key_queues().has_losers())
    }

    /// Yields to the transactions that are queued for a key which this run writes. Otherwise new transactions would
    /// starve them.
    ///
    /// A run that has read nothing waits in the queue here, and commits afterwards. A run that has read would have a
    /// stale snapshot by then. So if it is the first run, it ends with a conflict, and queues before the next run.
    pub(crate) async fn give_way(&mut self, txn: &Transaction) {
        let key_queues = self.cluster.key_queues();
        let is_wanted = |key: &&Bytes| key_queues.has_waiting_loser(key);
        let wanted = txn.0.with_open(|open| open.buffer.unlocked_keys().find(is_wanted).cloned());
        let Some(key) = self.lost_at.take().or(wanted.ok().flatten()) else { return };
        if self.is_blind {
            self.queue(key).await;
        } else if self.losses == 0 && self.retry.left() >= TIME_TO_GIVE_WAY {
            txn.0.state.lock().lost_at = Some(key.clone());
            txn.fail(Error::Conflict { key });
        }
    }

    fn may_queue(&self) -> bool {
        self.slot.is_none() && !self.options.range_locks
    }

    async fn queue(&mut self, key: Bytes) {
        let deadline = self.cluster.host().now() + self.retry.left();
        let slot = Box::pin(self.cluster.take_queue_slot(Wait::NextRun, key, deadline, &|| true));
        let slot = during(Phase::Conflict, slot).await;
        self.retry = self.cluster.retry_for(slot.left);
        self.slot = Some(slot);
    }

    pub(crate) fn win(&mut self) {
        if let Some(slot) = self.slot.take() {
            slot.succeed();
        }
    }

    /// Records that a run has ended with a conflict, and waits until the next run may begin.
    ///
    /// # Errors
    /// `conflict`, if there is no time for another run.
    pub async fn lose<E>(&mut self, txn: &Transaction, conflict: E) -> Result<(), E> {
        self.lock = None;
        self.losses += 1;
        if let Failed(Error::Conflict { key } | Error::Deadlock { key, .. }) = &txn.0.state.lock().phase {
            note_obstacle(key, true);
        }
        if self.options.range_locks {
            self.lock(std::mem::take(&mut txn.0.state.lock().footprint));
            if self.losses <= FAVOURED_LOSSES {
                // The conflict may mean that the commit was slow, so that its locks expired and another client rolled
                // it back.
                self.options.lock_ttl = Some(self.options.ttl().saturating_mul(2));
                self.retry = self.cluster.retry();
            }
        } else if self.losses <= FAVOURED_LOSSES && txn.0.state.lock().has_queued {
            self.retry = self.cluster.retry();
        }
        during(Phase::Conflict, pin!(self.retry.pause_or(conflict))).await?;
        self.lost_at = txn.0.state.lock().lost_at.take();
        // A closure that reads nothing cannot become stale, however slow it is. So it runs without blocking the queue,
        // and the transaction queues just before its commit.
        if self.may_queue()
            && !self.is_blind
            && let Some(key) = self.lost_at.take()
        {
            self.queue(key).await;
        }
        Ok(())
    }
}
