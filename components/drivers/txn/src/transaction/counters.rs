//! The steps of a commit before its prewrites. The commit locks the *counters*, which are the keys with a pending
//! atomic add, and computes their sums (T33). It then updates the *lease records* of the keys that it writes. These
//! records are further keys, which store to which etcd-style lease a key is attached.

use std::pin::pin;

use bytes::Bytes;
use futures::future::{Either, select};

use super::operations::TxnCore;
use crate::error::Error;

/// The most counters that one request locks.
const MAX_AT_ONCE: usize = 512;
/// After each successful request, the next one locks this many times as many counters.
const GROWTH: usize = 4;

impl TxnCore {
    /// Locks the counters, and updates the lease records.
    ///
    /// From here on, this future sends the heartbeats of the primary lock, instead of a background task. So if the
    /// caller stops polling the commit, its locks expire and block nobody for long (T38).
    pub async fn prepare_commit(&self) -> Result<(), Error> {
        self.with_open(|open| {
            open.is_committing = true;
            if let Some(locks) = &mut open.locks {
                locks.heartbeats = None;
            }
        })?;
        // All transactions lock their counters in key order, and the lease records last. So they cannot deadlock on
        // them.
        let work = async {
            self.lock_counters().await?;
            if self.with_open(|open| open.buffer.attachments.is_empty())? {
                Ok(())
            } else {
                self.settle_attachments().await
            }
        };
        match select(pin!(work), pin!(self.keep_locks_alive())).await {
            Either::Left((result, _)) => result,
            Either::Right(((), work)) => work.await,
        }
    }

    async fn keep_locks_alive(&self) {
        while let Ok(owner) = self.with_open(|open| open.locks.as_ref().map(|locks| locks.owner.clone())) {
            match owner {
                Some(owner) => owner.keep_alive().await,
                None => self.cluster.host().sleep(self.options.ttl() / 3).await,
            }
        }
    }

    /// Locks all counters in key order, in growing batches. A request for several keys never waits for a lock. If it is
    /// refused, the next request is for the first key alone, and waits. So a contended counter costs a few refused
    /// requests, and the locks are still taken in key order.
    async fn lock_counters(&self) -> Result<(), Error> {
        let mut at_once = 1;
        loop {
            let keys = self.with_open(|open| open.buffer.added_keys(at_once))?;
            let goes_on = match &keys[..] {
                [] => return Ok(()),
                [key] => self.get_for_update(key.clone()).await.map(|_| true)?,
                _ => self.lock_all_if_free(keys).await?,
            };
            at_once = if goes_on { MAX_AT_ONCE.min(at_once * GROWTH) } else { 1 };
        }
    }

    /// Locks as many of the first sorted `keys` as fit one request, without waiting. Returns false if another
    /// transaction holds one of them, or has written one after the present `for_update_ts`. So a success reads no newer
    /// value, and the transaction's snapshot need not move to a later timestamp.
    async fn lock_all_if_free(&self, mut keys: Vec<Bytes>) -> Result<bool, Error> {
        let _one_at_a_time = self.locking.lock().await;
        let fitting = self.cluster.batches(&keys, &|at| keys[at].len()).await?[0].end;
        keys.truncate(fitting);
        let asking = self.with_open(|open| {
            open.check_locks()?;
            // A clone of the transaction may have locked one of the keys meanwhile. A key must be locked only once. A
            // leader that keeps locks in memory can lose the first lock, and another transaction can then write the
            // key. A second lock would hide that write from the prewrite (T31).
            let are_new = keys.iter().all(|key| open.buffer.has_adds(key));
            match &mut open.locks {
                Some(locks) if are_new => {
                    locks.pending = keys.clone();
                    Ok::<_, Error>(Some((locks.owner.clone(), locks.for_update_ts)))
                }
                _ => Ok(None),
            }
        })??;
        let Some((owner, for_update_ts)) = asking else { return Ok(false) };
        let values = owner.lock_all(&keys, for_update_ts).await?;
        let locked = self.with_open(|open| {
            open.note_answer();
            let are_free = values.is_some();
            let mut pairs = keys.iter().zip(values.into_iter().flatten());
            pairs.try_for_each(|(key, value)| open.buffer.lock(key.clone(), value)).map(|()| are_free)
        });
        locked?
    }
}
