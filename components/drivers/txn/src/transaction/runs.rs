//! The runs of one transaction, until it has won (T22, T37, A4).

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use layer::Retry;
use layer::slow::{Phase, during, note_obstacle};
use types::KeyRange;

use super::state::Phase::Failed;
use super::{Transaction, TxnOptions};
use crate::cluster::ClusterSession;
use crate::crowd::{Turn, Wait};
use crate::error::Error;
use crate::range_lock::{Mode, RangeLock};
use crate::ranges::joined;

/// After each of so many losses, a transaction with range locks gets a new timeout, and locks that live twice as long.
/// One that has waited in a crowd gets the new timeout too.
const FAVOURED_LOSSES: u32 = 3;
/// A run with less time gives way to no other one: it might get no further run.
const TIME_TO_GIVE_WAY: Duration = Duration::from_millis(100);

/// Begins the runs of a transaction. Drop it as soon as the outcome is known: other writers may wait for that.
pub struct Runs<'a> {
    cluster: &'a ClusterSession,
    options: TxnOptions,
    retry: Retry<'a>,
    losses: u32,
    /// The keys that the next run locks.
    ranges: Vec<KeyRange>,
    lock: Option<RangeLock>,
    /// The written key of the last conflict, until the transaction queues there.
    lost_at: Option<Bytes>,
    /// Whether the last closure has read nothing. Its commit then takes the start timestamp.
    is_blind: bool,
    /// A transaction queues once, and keeps its turn to the end.
    turn: Option<Turn<'a>>,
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
            turn: None,
        }
    }

    /// Lets all further runs lock these keys too.
    pub fn lock(&mut self, ranges: Vec<KeyRange>) {
        self.ranges = joined([std::mem::take(&mut self.ranges), ranges].concat());
    }

    /// The next run. It has no start timestamp yet, so that timestamp lies above all writes that it has waited for.
    ///
    /// # Errors
    /// When the range lock does not stand within the timeout.
    pub async fn begin(&mut self) -> Result<Transaction, Error> {
        let mut cluster = self.cluster.clone();
        if !self.ranges.is_empty() {
            let lock = RangeLock::take(self.cluster, self.ranges.clone(), Mode::Exclusive).await?;
            cluster.range_lock = self.lock.insert(lock).owner;
        }
        Ok(Transaction::new(cluster, self.options.clone(), None))
    }

    /// Notes that a run's closure has succeeded. Says whether the run needs [`give_way`](Self::give_way).
    pub(crate) fn may_meet_crowd(&mut self, txn: &Transaction) -> bool {
        self.is_blind = txn.start_ts().is_none();
        self.may_queue() && (self.lost_at.is_some() || self.cluster.crowds().has_losers())
    }

    /// Lets the transactions go first that wait for a key which this run writes. New transactions would starve them.
    /// A run that has read nothing waits here. Any other first run ends with a conflict, and waits before its next run.
    pub(crate) async fn give_way(&mut self, txn: &Transaction) {
        let crowds = self.cluster.crowds();
        let is_wanted = |key: &&Bytes| crowds.has_waiting_loser(key);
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
        self.turn.is_none() && !self.options.range_locks
    }

    async fn queue(&mut self, key: Bytes) {
        let deadline = self.cluster.host().now() + self.retry.left();
        let turn = Box::pin(self.cluster.take_turn(Wait::NextRun, key, deadline, &|| true));
        let turn = during(Phase::Conflict, turn).await;
        self.retry = self.cluster.retry_for(turn.left);
        self.turn = Some(turn);
    }

    pub(crate) fn win(&mut self) {
        if let Some(turn) = self.turn.take() {
            turn.succeed();
        }
    }

    /// Takes a run that has ended with a conflict, and pauses.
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
                // A resolver may have taken a slow commit for a dead one.
                self.options.lock_ttl = Some(self.options.ttl().saturating_mul(2));
                self.retry = self.cluster.retry();
            }
        } else if self.losses <= FAVOURED_LOSSES && txn.0.state.lock().has_queued {
            self.retry = self.cluster.retry();
        }
        during(Phase::Conflict, pin!(self.retry.pause_or(conflict))).await?;
        self.lost_at = txn.0.state.lock().lost_at.take();
        // A closure that reads nothing may be slow without harm, so it runs outside of the turn.
        if self.may_queue()
            && !self.is_blind
            && let Some(key) = self.lost_at.take()
        {
            self.queue(key).await;
        }
        Ok(())
    }
}
