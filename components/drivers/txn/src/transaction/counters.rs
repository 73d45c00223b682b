//! The work of a commit before its prewrites: the locks of its counters (T33), and the records of its leased keys.

use std::pin::pin;

use bytes::Bytes;
use futures::future::{Either, select};

use super::operations::TxnCore;
use crate::error::Error;

/// The most counters in one request.
const MAX_AT_ONCE: usize = 512;
/// After each success, a request has so many times more counters.
const GROWTH: usize = 4;

impl TxnCore {
    /// The heartbeats come from this future, and not from a task. So the locks of a commit that is not polled expire
    /// (T38).
    pub async fn prepare_commit(&self) -> Result<(), Error> {
        self.with_open(|open| {
            open.is_committing = true;
            open.locks.iter_mut().for_each(|locks| locks.heartbeats = None);
        })?;
        // In the order of the keys, and records last, so adders close no cycle.
        let work = async {
            self.lock_counters().await?;
            if self.with_open(|open| open.buffer.ties.is_empty())? { Ok(()) } else { self.settle_ties().await }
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

    /// Only a request for one key waits. So a busy counter costs a few refusals, and the order of the keys holds.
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

    /// Locks the first of some sorted keys, as many as fit one request. False if one of them is held, or is newer than
    /// the last lock. So the snapshot need not move.
    async fn lock_all_if_free(&self, mut keys: Vec<Bytes>) -> Result<bool, Error> {
        let _one_at_a_time = self.locking.lock().await;
        let fitting = self.cluster.batches(&keys, &|at| keys[at].len()).await?[0].end;
        keys.truncate(fitting);
        let asking = self.with_open(|open| {
            open.check_locks()?;
            // A clone may have locked a key meanwhile, and a key must be locked only once (T31).
            let are_new = keys.iter().all(|key| open.buffer.has_adds(key));
            Ok::<_, Error>(open.locks.as_mut().filter(|_| are_new).map(|locks| {
                locks.pending = keys.clone();
                (locks.owner.clone(), locks.for_update_ts)
            }))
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
