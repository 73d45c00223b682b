//! What the code of every request has at hand during an evaluation, and the checks that many requests share.
//!
//! A *tenure* is one peer's leadership of a range in one term. Its *sync* gets a timestamp and the safe points from the
//! TSO. A *task* is work that the store does for a request, because it needs the TSO or another region.
//!
//! A *standby* cluster takes writes only from its *replicator*, which copies them from the primary cluster. The *epoch*
//! here is not the region's. It changes with the cluster's role (primary or standby) and with each new replicator, and
//! so fences the earlier writers.

use std::time::Duration;

use futures::channel::oneshot;
use layer::{ReadError, Step, Turn};
use observe::metrics::txn::Conflict;
use proto::kvrpcpb::KeyError;
use types::codec::DecodeError;
use types::{Responder, Timestamp, planted};

use crate::errors::abort;
use crate::history;
use crate::lock_view::LockView;
use crate::role::STANDBY;
use crate::state::Mvcc;
use crate::tasks::{LayerTask, Outcome, Resolve};
use crate::tenure::Memory;
use crate::versions::Versions;

/// How long a request waits for a task before it is evaluated again. If the task has failed, the request then queues it
/// again.
pub(crate) const TASK_PAUSE: Duration = Duration::from_millis(200);

/// Why the evaluation of a request ends early.
pub(crate) enum Stop {
    /// The data cannot be read, or the answer is too large.
    Read(ReadError),
    /// The request is answered with this error, and writes nothing.
    Key(Box<KeyError>),
    /// The request waits for a task.
    Task,
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl From<DecodeError> for Stop {
    fn from(error: DecodeError) -> Self {
        Self::Read(error.into())
    }
}

impl From<KeyError> for Stop {
    fn from(error: KeyError) -> Self {
        Self::Key(Box::new(error))
    }
}

/// The result of a request's evaluation.
pub(crate) type Evaluated<R> = Result<Step<R>, Stop>;

/// The surroundings of one evaluation.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    /// The state that all regions of the store share.
    pub(crate) mvcc: &'a Mvcc,
    /// The memory of the region's tenure.
    pub(crate) memory: &'a Memory,
    /// The store's side of this evaluation: the snapshot, the time, and the request's waker.
    pub(crate) turn: &'a Turn<'a>,
    /// What the request knows of the locks beside its snapshot.
    pub(crate) view: &'a LockView,
}

impl<'a> Context<'a> {
    pub(crate) fn versions(self) -> Versions<'a> {
        Versions(self.turn)
    }

    /// Makes the request wait until the tenure's first sync has ended. Before that, max_ts does not cover the reads at
    /// earlier leaders, and the safe points may be stale (T10).
    pub(crate) fn await_sync(self) -> Result<(), Stop> {
        if self.memory.is_synced() { Ok(()) } else { Err(self.sync_again()) }
    }

    /// Starts another sync, and returns the `Stop` that makes the request wait for it.
    pub(crate) fn sync_again(self) -> Stop {
        self.memory.sync(self.mvcc, self.turn.waker());
        Stop::Task
    }

    /// Checks that GC has removed no version that a read at `at` needs (T18). `is_kept` says that all keys of the read
    /// are etcd's keys, whose versions stay until etcd's compaction (E15).
    pub(crate) fn check_read(self, at: Timestamp, is_kept: bool) -> Result<(), Stop> {
        // A long read is evaluated in several pieces on one snapshot. Its first piece has passed this check already.
        if !at.is_finite() || self.turn.is_long() {
            return Ok(());
        }
        self.await_sync()?;
        let safe_point = history::oldest(self.mvcc.safe_points(), is_kept);
        if at < safe_point {
            return Err(self.too_old(at, safe_point));
        }
        self.note_used(at);
        Ok(())
    }

    /// Checks that a transaction may take a new lock. A transaction at or below the txn safe point may not, because GC
    /// may have removed its rollback record (T18).
    pub(crate) fn check_new_lock(self, start_ts: Timestamp, epoch: u64) -> Result<(), Stop> {
        self.check_writer(epoch)?;
        let safe_point = self.mvcc.safe_points().txn;
        if start_ts <= safe_point { Err(self.too_old(start_ts, safe_point)) } else { Ok(()) }
    }

    /// Makes the request wait until the store knows this epoch, or a later one.
    pub(crate) fn await_epoch(self, epoch: u64) -> Result<(), Stop> {
        if self.mvcc.role().epoch() >= epoch { Ok(()) } else { Err(self.sync_again()) }
    }

    /// Checks that the cluster's role lets a request write. A primary cluster accepts the epoch 0, which all clients
    /// send. A standby accepts only the epoch of its present replicator (M8).
    ///
    /// Call this after the sync, which also fetches the role. Call it under the latches: the owner of a new epoch waits
    /// for the holders of latches, so each earlier writer is either refused here or waited for.
    #[inline]
    pub(crate) fn check_writer(self, epoch: u64) -> Result<(), Stop> {
        assert!(self.memory.is_synced(), "a write is checked against a role that the tenure has not synced (T10, M8)");
        if self.mvcc.role().writer() == epoch { Ok(()) } else { self.check_other_writer(epoch) }
    }

    #[cold]
    fn check_other_writer(self, epoch: u64) -> Result<(), Stop> {
        if epoch == 0 {
            return Err(abort(STANDBY).into());
        }
        self.await_epoch(epoch)?;
        if self.mvcc.role().writer() == epoch || planted!("replicator-without-epoch") {
            return Ok(());
        }
        Err(abort("another replicator or a change of the role has ended the epoch of this replicator").into())
    }

    /// Returns whether another owner's advisory range lock forbids a new write of this key, which is not encoded (A2).
    /// The caller must hold the key's latch: a new range lock waits for the holders of latches, so each write is either
    /// refused here or waited for.
    pub(crate) fn is_range_locked(self, key: &[u8], owner: u64) -> bool {
        self.memory.range_locks.refuses(key, owner, self.turn.now())
    }

    pub(crate) fn too_old(self, start_ts: Timestamp, safe_point: Timestamp) -> Stop {
        self.mvcc.metrics().conflicts[Conflict::TooOld].inc();
        let text = format!(
            "transaction {start_ts} is too old: the safe point is {safe_point}, and older versions may be gone; \
             use shorter transactions, or raise gc.life-time"
        );
        abort(text).into()
    }

    /// Notes that a transaction is still active, so that the store holds the GC safe point back for it (T19).
    /// Background calls do not count.
    pub(crate) fn note_used(self, start_ts: Timestamp) {
        if !self.turn.is_background() {
            self.mvcc.note_used(start_ts);
        }
    }

    /// Returns a responder for a task, and the receiver of the task's result. A result wakes this request, which may
    /// then run on the responding thread. So that thread must hold no mutex when it responds.
    pub(crate) fn ask<T: Send + 'static>(self) -> (Responder<Option<T>>, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        let waker = self.turn.waker();
        let deliver = move |answer: Option<T>| {
            if let Some(answer) = answer
                && sender.send(answer).is_ok()
            {
                waker.wake_here();
            }
        };
        (Responder::new(deliver), receiver)
    }

    /// Queues a task that ends a transaction at its primary key, and returns the transaction's outcome (T14). Returns
    /// `Stop::Task` until the outcome has come. `asked` keeps the open task between two evaluations.
    pub(crate) fn resolved(
        self,
        asked: &mut Option<oneshot::Receiver<Outcome>>,
        resolve: Resolve,
    ) -> Result<Outcome, Stop> {
        match asked.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(Some(outcome))) => return Ok(outcome),
            Some(Ok(None)) => {}
            Some(Err(_)) | None => {
                let (responder, receiver) = self.ask();
                *asked = Some(receiver);
                self.mvcc.queue(LayerTask::Resolve(resolve, responder));
            }
        }
        Err(Stop::Task)
    }
}
