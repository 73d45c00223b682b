//! How a transaction takes pessimistic locks: with a wait (T22, T24), or only if the key is free (T34).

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
use crate::crowd::{Turn, Wait};
use crate::error::Error;

/// What a request does at a key that another transaction holds.
#[derive(Clone, Copy, PartialEq)]
enum IfHeld {
    Wait,
    Skip,
}

/// Whether the transaction has a key's lock.
#[derive(PartialEq, Eq)]
pub enum Holder {
    Own,
    Other,
    /// The key has no value, and was not locked.
    None,
}

impl TxnCore {
    /// Locks a key, and gives the value that the transaction sees then.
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

    /// The caller must end the transaction after an error: the lock may exist.
    async fn lock(&self, key: &Bytes, if_held: IfHeld) -> Result<Holder, Error> {
        let _one_at_a_time = self.locking.lock().await;
        self.with_open(|open| open.check_locks())??;
        if self.with_open(|open| open.buffer.is_locked(key))? {
            return Ok(Holder::Own);
        }
        // Before the start timestamp: the store reads all versions above that timestamp.
        let turn = if if_held == IfHeld::Wait { self.take_turn(key).await? } else { None };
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
                let (time, last_moment) = turn.as_ref().map_or(plain, |turn| (turn.left, turn.last_moment));
                owner.lock(key, for_update_ts, time, last_moment).await.inspect_err(|error| self.note_refusal(error))?
            }
            IfHeld::Skip => match owner.try_lock(key, for_update_ts).await? {
                Tried::Locked(value, for_update_ts) => (Some(value), for_update_ts),
                Tried::Held => return self.forget_request(key).map(|()| Holder::Other),
                Tried::Absent => return self.forget_request(key).map(|()| Holder::None),
            },
        };
        if let Some(turn) = turn {
            self.state.lock().has_queued |= turn.has_waited;
            turn.succeed();
        }
        let is_committing = self.with_open(|open| open.is_committing);
        let heartbeats = (*key == owner.primary && is_committing == Ok(false)).then(|| start_heartbeats(owner.clone()));
        if is_committing.is_err() {
            // A clone has ended the transaction during the wait, so its release came before this lock.
            owner.resolver().unlock(std::slice::from_ref(key)).await?;
        }
        // First: no read may show the key's value before the snapshot fits that value.
        self.move_snapshot(for_update_ts).await?;
        self.with_open(|open| {
            let heartbeats = heartbeats.or(open.locks.take().and_then(|locks| locks.heartbeats));
            open.locks = Some(Locks { owner, for_update_ts, pending: Vec::new(), heartbeats });
            open.buffer.lock(key.clone(), value)
        })??;
        Ok(Holder::Own)
    }

    /// Waits behind the other transactions of this process that want the lock (T37). The owner of a range lock goes
    /// first.
    async fn take_turn(&self, key: &Bytes) -> Result<Option<Turn<'_>>, Error> {
        if self.cluster.range_lock != 0 {
            return Ok(None);
        }
        let wait = if self.with_open(|open| open.locks.is_some())? { Wait::FurtherLock } else { Wait::FirstLock };
        // Commits without a caller must not pile up in a queue that moves.
        let is_awaited = || !self.is_abandoned.load(Ordering::Relaxed);
        let turn = self.cluster.take_turn(wait, key.clone(), self.cluster.deadline(), &is_awaited).await;
        Ok(Some(turn))
    }

    fn note_refusal(&self, error: &Error) {
        if !matches!(error, Error::Request(_)) {
            let _ = self.with_open(|open| open.note_answer());
        }
    }

    /// For a request that has certainly taken no lock. If it was the first one, the next key becomes the primary key.
    fn forget_request(&self, key: &Bytes) -> Result<(), Error> {
        self.with_open(|open| {
            let others = open.locks.take().filter(|locks| locks.owner.primary != *key);
            open.locks = others.map(|locks| Locks { pending: Vec::new(), ..locks });
        })
    }

    /// Lets a serializable transaction read on at the timestamp of a lock, if all that it has seen still holds there
    /// (T24).
    async fn move_snapshot(&self, to: Timestamp) -> Result<(), Error> {
        let from = self.snapshot().await?.timestamp();
        if to == from || self.options.isolation != Isolation::Serializable {
            return Ok(());
        }
        let mut validated = Vec::new();
        // Other reads may end at the old timestamp during a validation, and then need one too.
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
            // A prewrite of client-go may wait for this transaction's locks, so a wait here could close a cycle.
            validate(&self.cluster, &validated, from, to, false).await?;
        }
    }
}

/// Keeps the primary lock alive until the result is dropped.
fn start_heartbeats(owner: Owner) -> oneshot::Sender<()> {
    let (running, ended) = oneshot::channel();
    owner.cluster.host().clone().spawn(async move {
        select(ended, owner.keep_alive()).await;
    });
    running
}
