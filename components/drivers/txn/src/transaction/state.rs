//! The life of a transaction: open, committing, ended.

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
    /// `None` until the first read, lock or commit of a transaction from `transact`.
    pub start_ts: Option<Timestamp>,
    /// The timestamp of the snapshot, after a lock has moved it (T24).
    pub moved_to: Option<Timestamp>,
    pub phase: Phase,
    /// What a transaction with range locks has used, once it has ended.
    pub footprint: Vec<KeyRange>,
    /// The written key at which the commit has had a conflict.
    pub lost_at: Option<Bytes>,
    /// Whether it has got a lock after a wait behind other transactions of its process (T37).
    pub has_queued: bool,
}

pub enum Phase {
    Open(Open),
    Committing,
    /// Without a protocol if the transaction has neither written nor locked.
    Committed(Timestamp, Option<Protocol>),
    Failed(Error),
}

#[derive(Default)]
pub struct Open {
    pub buffer: Buffer,
    pub locks: Option<Locks>,
    /// Keys that may have a lock of which the buffer does not know. Their requests have been answered.
    pub asked: Vec<Bytes>,
    /// Whether the commit has begun to take its locks.
    pub is_committing: bool,
    /// The leases that `put_for` has granted in this transaction.
    pub shared_leases: Vec<SharedLease>,
    /// The lease of `put_for` for each time to live, so that such keys end together (X14).
    pub lease_by_ttl: BTreeMap<Duration, LeaseId>,
}

/// The pessimistic locks of a transaction. The first key is the primary key, and stays so: a failed lock ends the
/// transaction.
pub struct Locks {
    pub owner: Owner,
    /// The largest timestamp at which a locked key was read.
    pub for_update_ts: Timestamp,
    /// The sorted keys of a request without an answer. Their locks may exist, or may still come.
    pub pending: Vec<Bytes>,
    /// Heartbeats go on until this is dropped.
    pub heartbeats: Option<oneshot::Sender<()>>,
}

impl State {
    /// The timestamp of the snapshot.
    pub fn read_ts(&self) -> Option<Timestamp> {
        self.moved_to.or(self.start_ts)
    }

    /// The transaction's data, or the reason why it takes no more operations.
    pub fn open(&mut self) -> Result<&mut Open, Error> {
        match &mut self.phase {
            Phase::Open(open) => Ok(open),
            Phase::Failed(error) => Err(error.clone()),
            _ => Err(Error::aborted("the transaction was used after its commit: begin a new one")),
        }
    }

    /// Moves an open transaction to another phase, and gives its data. Any other phase stays.
    pub fn leave(&mut self, next: Phase) -> Option<Open> {
        let open = std::mem::take(self.open().ok()?);
        self.phase = next;
        Some(open)
    }
}

impl Open {
    /// Fails if the caller has dropped a request for a lock. That lock may exist, and would pass the check of its key's
    /// prewrite.
    pub fn check_locks(&self) -> Result<(), Error> {
        match &self.locks {
            Some(locks) if !locks.pending.is_empty() => Err(Error::aborted(
                "a get_for_update or a locking scan was not awaited to its end: begin a new transaction",
            )),
            _ => Ok(()),
        }
    }

    /// The same before the prewrites. A clone may have replaced an add after a request for its lock.
    pub fn check_all_locks(&self) -> Result<(), Error> {
        let unknown = self.asked.iter().find(|key| !self.buffer.is_locked(key));
        unknown.map_or_else(|| self.check_locks(), |key| Err(Error::Conflict { key: key.clone() }))
    }

    /// The request for the pending locks has ended at its store.
    pub fn note_answer(&mut self) {
        if let Some(locks) = &mut self.locks {
            self.asked.append(&mut locks.pending);
        }
    }

    /// The work that frees the pessimistic locks, if there are any. If it fails, the locks expire.
    pub fn release(self) -> Option<BoxFuture<'static, ()>> {
        let Locks { owner, pending, .. } = self.locks?;
        let mut keys = self.buffer.locked_keys();
        keys.extend(self.asked.into_iter().chain(pending.iter().cloned()));
        keys.sort();
        keys.dedup();
        Some(Box::pin(async move {
            let _ = owner.resolver().unlock(&keys).await;
            // The release may have overtaken a request for a lock. A rollback record refuses that request (T38).
            let _ = owner.resolver().bar(&pending).await;
        }))
    }
}
