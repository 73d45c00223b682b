//! What every command has at hand during an evaluation, and the checks that many commands share.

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

/// How long a request waits for a task before it looks again, and repeats a task that has failed.
pub(crate) const TASK_PAUSE: Duration = Duration::from_millis(200);

/// Why a command ends before its own step.
pub(crate) enum Stop {
    /// The data cannot be read, or the answer is too large.
    Read(ReadError),
    /// The command answers with this error, and writes nothing.
    Key(Box<KeyError>),
    /// The command waits for a task.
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

/// The result of a command's evaluation.
pub(crate) type Evaluated<R> = Result<Step<R>, Stop>;

/// The store's layer, the tenure, the turn, and the request's view of the locks.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) mvcc: &'a Mvcc,
    pub(crate) memory: &'a Memory,
    pub(crate) turn: &'a Turn<'a>,
    pub(crate) view: &'a LockView,
}

impl<'a> Context<'a> {
    pub(crate) fn versions(self) -> Versions<'a> {
        Versions(self.turn)
    }

    /// Waits for the tenure's first answer of the oracle (T10).
    pub(crate) fn await_sync(self) -> Result<(), Stop> {
        if self.memory.is_synced() { Ok(()) } else { Err(self.sync_again()) }
    }

    /// Waits for another answer of the oracle.
    pub(crate) fn sync_again(self) -> Stop {
        self.memory.sync(self.mvcc, self.turn.waker());
        Stop::Task
    }

    /// Checks that the snapshot has all versions for a read at a timestamp (T18). `is_kept` says whether the
    /// history point counts for all its keys (E15).
    pub(crate) fn check_read(self, at: Timestamp, is_kept: bool) -> Result<(), Stop> {
        // A continued read has passed this check on the same snapshot.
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

    /// Checks that a transaction may take a new lock. At or below the safe point, its rollback may be collected (T18).
    pub(crate) fn check_new_lock(self, start_ts: Timestamp, epoch: u64) -> Result<(), Stop> {
        self.check_writer(epoch)?;
        let safe_point = self.mvcc.safe_points().txn;
        if start_ts <= safe_point { Err(self.too_old(start_ts, safe_point)) } else { Ok(()) }
    }

    /// Waits until the store knows this epoch, or a later one.
    pub(crate) fn await_epoch(self, epoch: u64) -> Result<(), Stop> {
        if self.mvcc.role().epoch() >= epoch { Ok(()) } else { Err(self.sync_again()) }
    }

    /// Checks that a request may write. Only a replicator names an epoch. Call it under the latches, after the sync.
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

    /// Whether the advisory range lock of another owner forbids a new write of a latched plain key (A2).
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

    /// Keeps the versions of a long transaction (T19).
    pub(crate) fn note_used(self, start_ts: Timestamp) {
        if !self.turn.is_background() {
            self.mvcc.note_used(start_ts);
        }
    }

    /// A responder that wakes this request with its answer. Its caller must hold no lock.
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

    /// The outcome of a transaction, after the store's resolver has ended it at its primary key (T14). `asked` is the
    /// request's question.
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
