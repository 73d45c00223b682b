//! The state of a transaction, and its phases: open, committing, and then committed or failed.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use layer::BoxFuture;
use types::{KeyRange, Timestamp};

use super::buffer::Buffer;
use super::options::Protocol;
use super::owner::Owner;
use crate::error::Error;
use crate::lease_records::{LeaseId, SharedLease};

pub struct State {
    /// The start timestamp. A transaction from `transact` has none until its first read, lock or commit.
    pub start_ts: Option<Timestamp>,
    /// The timestamp of the snapshot, if a pessimistic lock has moved it forward from the start timestamp (T24).
    pub moved_to: Option<Timestamp>,
    pub phase: Phase,
    /// All ranges that the transaction has read, locked or written. It is filled when a transaction with the option
    /// `range_locks` ends, so that its retry can lock them.
    pub footprint: Vec<KeyRange>,
    /// The written key at which the commit has had a conflict.
    pub lost_at: Option<Bytes>,
    /// Whether the transaction has got a lock after waiting behind other transactions of this process (T37).
    pub has_queued: bool,
}

pub enum Phase {
    Open(Open),
    Committing,
    /// The commit timestamp and the protocol. There is no protocol if the transaction has neither written nor locked.
    Committed(Timestamp, Option<Protocol>),
    Failed(Error),
}

#[derive(Default)]
pub struct Open {
    pub buffer: Buffer,
    pub locks: Option<Locks>,
    /// The keys of lock requests that were answered. A refused request may have locked some of its keys, so these keys
    /// may have a lock that the buffer does not know.
    pub asked: Vec<Bytes>,
    /// Whether the commit has begun to take its locks.
    pub is_committing: bool,
    /// The leases that `put_for`, the put with a TTL, has granted in this transaction. Such a key is deleted when its
    /// lease ends.
    pub shared_leases: Vec<SharedLease>,
    /// The lease that `put_for` uses for each TTL, so that keys with the same TTL expire together (X14).
    pub lease_by_ttl: BTreeMap<Duration, LeaseId>,
}

/// The pessimistic locks of a transaction. The first locked key is the primary key. It never changes, because a failed
/// request for a lock ends the transaction.
pub struct Locks {
    pub owner: Owner,
    /// The largest timestamp at which a locked key was read.
    pub for_update_ts: Timestamp,
    /// The sorted keys of a request without an answer. Their locks may exist, or may still come.
    pub pending: Vec<Bytes>,
    /// The task that sends heartbeats for the primary lock runs until this sender is dropped.
    pub heartbeats: Option<oneshot::Sender<()>>,
}

impl State {
    /// Returns the timestamp of the present snapshot.
    pub fn read_ts(&self) -> Option<Timestamp> {
        self.moved_to.or(self.start_ts)
    }

    /// Returns the data of an open transaction, or the reason why it takes no more operations.
    pub fn open(&mut self) -> Result<&mut Open, Error> {
        match &mut self.phase {
            Phase::Open(open) => Ok(open),
            Phase::Failed(error) => Err(error.clone()),
            _ => Err(Error::aborted("the transaction was used after its commit: begin a new one")),
        }
    }

    /// Moves an open transaction to the phase `next`, and returns its data. Does nothing if the transaction is not
    /// open.
    pub fn leave(&mut self, next: Phase) -> Option<Open> {
        let open = std::mem::take(self.open().ok()?);
        self.phase = next;
        Some(open)
    }
}

impl Open {
    /// Fails if the caller has dropped an unanswered request for a lock. That lock may exist, and the key's prewrite
    /// would then skip its check for conflicts.
    pub fn check_locks(&self) -> Result<(), Error> {
        match &self.locks {
            Some(locks) if !locks.pending.is_empty() => Err(Error::aborted(
                "a get_for_update or a locking scan was not awaited to its end: begin a new transaction",
            )),
            _ => Ok(()),
        }
    }

    /// Like `check_locks`, but also fails if a key of `asked` is not locked in the buffer. That happens if the commit
    /// was refused the lock for a key with a pending atomic add, and a clone of the transaction has then overwritten
    /// that key. The commit calls this before its prewrites.
    pub fn check_all_locks(&self) -> Result<(), Error> {
        let unknown = self.asked.iter().find(|key| !self.buffer.is_locked(key));
        unknown.map_or_else(|| self.check_locks(), |key| Err(Error::Conflict { key: key.clone() }))
    }

    /// Records that the store has answered the request for the pending locks.
    pub fn note_answer(&mut self) {
        if let Some(locks) = &mut self.locks {
            self.asked.append(&mut locks.pending);
        }
    }

    /// Returns the future that releases the pessimistic locks, if there are any. If it fails, the locks expire.
    pub fn release(self) -> Option<BoxFuture<'static, ()>> {
        let Locks { owner, pending, .. } = self.locks?;
        let mut keys = self.buffer.locked_keys();
        keys.extend(self.asked.into_iter().chain(pending.iter().cloned()));
        keys.sort();
        keys.dedup();
        Some(Box::pin(async move {
            let _ = owner.resolver().unlock(&keys).await;
            // An unanswered request for a lock may arrive after the release. A rollback record makes the store refuse
            // it (T38).
            let _ = owner.resolver().bar(&pending).await;
        }))
    }
}
