//! How a transaction takes pessimistic locks: either it waits for the key (T22, T24), or it skips a key that another
//! transaction holds (T34). `owner.rs` sends the requests; this file updates the transaction's state around them.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::select;
use layer::BoxFuture;
use types::Timestamp;

use super::operations::TxnCore;
use super::options::Isolation;
use super::owner::{Owner, Tried};
use super::state::Locks;
use super::validate::validate;
use crate::error::Error;
use crate::key_queues::{QueueSlot, Wait};

/// What a request does at a key that another transaction holds.
#[derive(Clone, Copy, PartialEq)]
enum IfHeld {
    Wait,
    Skip,
}

/// Who holds a key's lock after an attempt to take it.
#[derive(PartialEq, Eq)]
pub enum Holder {
    Own,
    Other,
    /// The key has no value, and was not locked.
    None,
}

impl TxnCore {
    /// Locks a key, and returns the value that the transaction sees then. An error ends the transaction.
    pub fn get_for_update(&self, key: Bytes) -> BoxFuture<'_, Result<Option<Bytes>, Error>> {
        Box::pin(async move {
            self.lock(&key, IfHeld::Wait).await.inspect_err(|error| self.fail(error.clone()))?;
            self.with_open(|open| open.buffer.get(&key).flatten())
        })
    }

    /// Locks a key if it has a value, and no other transaction holds it.
    pub async fn lock_if_free(&self, key: &Bytes) -> Result<Holder, Error> {
        self.lock(key, IfHeld::Skip).await.inspect_err(|error| self.fail(error.clone()))
    }

    /// Takes the pessimistic lock of a key. After an error the caller must end the transaction, because the lock may
    /// exist at the store although the buffer does not know it.
    async fn lock(&self, key: &Bytes, if_held: IfHeld) -> Result<Holder, Error> {
        let _one_at_a_time = self.locking.lock().await;
        self.with_open(|open| open.check_locks())??;
        if self.with_open(|open| open.buffer.is_locked(key))? {
            return Ok(Holder::Own);
        }
        // Queue before the start timestamp is taken. The store reads all versions of the key above that timestamp, so
        // an older one would cost more on a hot key.
        let slot = if if_held == IfHeld::Wait { self.take_queue_slot(key).await? } else { None };
        let start_ts = self.start().await?;
        let (mut owner, for_update_ts) = self.with_open(|open| {
            let owner = self.owner(key.clone(), start_ts);
            let first = Locks { owner, for_update_ts: start_ts, pending: Vec::new(), heartbeats: None };
            let locks = open.locks.get_or_insert(first);
            locks.pending = vec![key.clone()];
            (locks.owner.clone(), locks.for_update_ts)
        })?;
        let (value, for_update_ts) = match if_held {
            IfHeld::Wait => {
                let plain = (self.cluster.timeout(), self.cluster.deadline());
                let (time, last_moment) = slot.as_ref().map_or(plain, |slot| (slot.left, slot.last_moment));
                owner.lock(key, for_update_ts, time, last_moment).await.inspect_err(|error| self.note_refusal(error))?
            }
            IfHeld::Skip => match owner.try_lock(key, for_update_ts).await? {
                Tried::Locked(value, for_update_ts) => (Some(value), for_update_ts),
                Tried::Held => return self.forget_request(key).map(|()| Holder::Other),
                Tried::Absent => return self.forget_request(key).map(|()| Holder::None),
            },
        };
        if let Some(slot) = slot {
            self.state.lock().has_queued |= slot.has_waited;
            slot.succeed();
        }
        let is_committing = self.with_open(|open| open.is_committing);
        let heartbeats = if *key == owner.primary && is_committing == Ok(false) {
            Some(start_heartbeats(owner.clone()))
        } else {
            None
        };
        if is_committing.is_err() {
            // A clone has ended the transaction during the wait. Its release may have come before this lock existed, so
            // remove the lock here.
            owner.resolver().unlock(std::slice::from_ref(key)).await?;
        }
        // Move the snapshot before the value enters the buffer. Otherwise a read could see this new value together with
        // older values of other keys.
        self.move_snapshot(for_update_ts).await?;
        self.with_open(|open| {
            let heartbeats = heartbeats.or(open.locks.take().and_then(|locks| locks.heartbeats));
            open.locks = Some(Locks { owner, for_update_ts, pending: Vec::new(), heartbeats });
            open.buffer.lock(key.clone(), value)
        })??;
        Ok(Holder::Own)
    }

    /// Waits in the key queue, behind the other transactions of this process that want the same lock, and returns a
    /// queue slot (T37). A transaction does not queue if it holds a *range lock*: an advisory lock on key ranges, which
    /// already keeps the other writers away.
    async fn take_queue_slot(&self, key: &Bytes) -> Result<Option<QueueSlot<'_>>, Error> {
        if self.cluster.range_lock != 0 {
            return Ok(None);
        }
        let wait = if self.with_open(|open| open.locks.is_some())? { Wait::FurtherLock } else { Wait::FirstLock };
        // A waiter gets a new timeout whenever the queue moves. A commit whose caller has gone gets none, or such
        // commits would pile up.
        let is_awaited = || !self.is_abandoned.load(Ordering::Relaxed);
        let slot = self.cluster.take_queue_slot(wait, key.clone(), self.cluster.deadline(), &is_awaited).await;
        Ok(Some(slot))
    }

    fn note_refusal(&self, error: &Error) {
        if !matches!(error, Error::Request(_)) {
            let _ = self.with_open(|open| open.note_answer());
        }
    }

    /// Forgets a request that has certainly taken no lock. If it was the transaction's first request for a lock, the
    /// key of the next one becomes the primary key.
    fn forget_request(&self, key: &Bytes) -> Result<(), Error> {
        self.with_open(|open| {
            let others = open.locks.take().filter(|locks| locks.owner.primary != *key);
            open.locks = others.map(|locks| Locks { pending: Vec::new(), ..locks });
        })
    }

    /// Moves the snapshot of a serializable transaction forward to `to`, the timestamp at which a lock has read its
    /// key. Fails with a conflict if anything that the transaction has read has changed in between (T24).
    async fn move_snapshot(&self, to: Timestamp) -> Result<(), Error> {
        let from = self.snapshot().await?.timestamp();
        if to == from || self.options.isolation != Isolation::Serializable {
            return Ok(());
        }
        let mut validated = Vec::new();
        // Concurrent reads at the old timestamp may finish during a validation. So repeat until the read set is stable.
        loop {
            {
                let mut state = self.state.lock();
                let seen = state.open()?.buffer.seen();
                if seen == validated {
                    state.moved_to = Some(to);
                    return Ok(());
                }
                validated = seen;
            }
            // This validation must not wait for locks. A prewrite of client-go may be waiting for this transaction's
            // locks, and the deadlock detector would not see the cycle.
            validate(&self.cluster, &validated, from, to, false).await?;
        }
    }
}

/// Spawns a task that sends heartbeats for the primary lock, until the returned sender is dropped.
fn start_heartbeats(owner: Owner) -> oneshot::Sender<()> {
    let (running, ended) = oneshot::channel();
    owner.cluster.host().clone().spawn(async move {
        select(ended, owner.keep_alive()).await;
    });
    running
}
