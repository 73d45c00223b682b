//! How a transaction takes pessimistic locks: with a wait (T22, T24), or only if the key is free (T34).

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

/// What a request does at a key that another transaction holds.
#[derive(Clone, Copy)]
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
        let _turn = self.locking.lock().await;
        let start_ts = self.start().await?;
        self.with_open(|open| open.check_locks())??;
        if self.with_open(|open| open.buffer.is_locked(key))? {
            return Ok(Holder::Own);
        }
        let (mut owner, for_update_ts) = self.with_open(|open| {
            let owner = self.owner(key.clone(), start_ts);
            let first = Locks { owner, for_update_ts: start_ts, pending: None, heartbeats: None };
            let locks = open.locks.get_or_insert(first);
            locks.pending = Some(key.clone());
            (locks.owner.clone(), locks.for_update_ts)
        })?;
        let (value, for_update_ts) = match if_held {
            IfHeld::Wait => owner.lock(key, for_update_ts).await?,
            IfHeld::Skip => match owner.try_lock(key, for_update_ts).await? {
                Tried::Locked(value, for_update_ts) => (Some(value), for_update_ts),
                Tried::Held => return self.forget_request(key).map(|()| Holder::Other),
                Tried::Absent => return self.forget_request(key).map(|()| Holder::None),
            },
        };
        let heartbeats = (*key == owner.primary).then(|| start_heartbeats(owner.clone()));
        if self.with_open(|_| ()).is_err() {
            // A clone has ended the transaction during the wait, so its release came before this lock.
            owner.resolver().unlock(std::slice::from_ref(key)).await?;
        }
        // First: no read may show the key's value before the snapshot fits that value.
        self.move_snapshot(for_update_ts).await?;
        self.with_open(|open| {
            let heartbeats = heartbeats.or(open.locks.take().and_then(|locks| locks.heartbeats));
            open.locks = Some(Locks { owner, for_update_ts, pending: None, heartbeats });
            open.buffer.lock(key.clone(), value)
        })??;
        Ok(Holder::Own)
    }

    /// For a request that has certainly taken no lock. If it was the first one, the next key becomes the primary key.
    fn forget_request(&self, key: &Bytes) -> Result<(), Error> {
        self.with_open(|open| {
            let others = open.locks.take().filter(|locks| locks.owner.primary != *key);
            open.locks = others.map(|locks| Locks { pending: None, ..locks });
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
