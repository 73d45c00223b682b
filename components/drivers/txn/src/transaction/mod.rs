//! A transaction: reads from a snapshot, buffered writes, pessimistic locks, and a commit (T22 to T24).
//!
//! Invariants: the state's mutex is never held across a request. A transaction leaves the phase `Open` once, and the code that moves
//! it out frees or commits its locks.

mod buffer;
mod commit;
mod detached;
mod leased;
mod operations;
mod options;
mod owner;
mod prewrite;
mod state;
mod validate;

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use types::range::copied;
use types::{KeyRange, Timestamp};

pub use self::buffer::MAX_TRANSACTION_BYTES;
use self::buffer::Write;
use self::detached::Detached;
use self::operations::TxnCore;
pub use self::options::{Isolation, Protocol, TxnOptions};
use self::state::{Open, Phase};
use crate::cluster::{ClusterSession, Direction};
use crate::error::Error;
use crate::pending::{Pending, TxnOperation};

/// Reads and writes that take effect together, or not at all.
///
/// Reads see the data at [one timestamp](Self::read_ts), and the transaction's own writes over it. Writes wait in memory until the commit.
/// Clones are the same transaction, and dropping the last one rolls it back. Each result is a future, with
/// [`wait`](Pending::wait) for blocking callers.
///
/// A failed read leaves the transaction open. A failed [`get_for_update`](Self::get_for_update), or a write beyond a limit, ends
/// it: each later read and the commit then return that error.
#[derive(Clone)]
pub struct Transaction(Arc<TxnCore>);

impl Transaction {
    pub(crate) fn new(cluster: ClusterSession, options: TxnOptions, start_ts: Option<Timestamp>) -> Self {
        Self(Arc::new(TxnCore::new(cluster, options, start_ts)))
    }

    /// The value of a key.
    ///
    /// # Errors
    /// Those of a [`Snapshot`](crate::Snapshot), and the error that has ended the transaction. The same holds for all reads.
    pub fn get(&self, key: impl AsRef<[u8]>) -> TxnOperation<'_, Option<Bytes>> {
        Pending(self.0.get(copied(key)))
    }

    /// The values of keys, in the order of the keys.
    pub fn batch_get(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> TxnOperation<'_, Vec<Option<Bytes>>> {
        Pending(self.0.batch_get(keys.into_iter().map(copied).collect()))
    }

    /// The first `limit` pairs of a range, in the order of their keys. Fewer pairs mean that the range has no more.
    pub fn scan(&self, range: KeyRange, limit: usize) -> TxnOperation<'_, Vec<(Bytes, Bytes)>> {
        Pending(self.0.scan(range, limit, Direction::Forward))
    }

    /// The last `limit` pairs of a range, from the largest key down.
    pub fn scan_back(&self, range: KeyRange, limit: usize) -> TxnOperation<'_, Vec<(Bytes, Bytes)>> {
        Pending(self.0.scan(range, limit, Direction::Backward))
    }

    /// Locks a key until the transaction ends, and reads its *newest* value. Later reads of the key give that value too. Writers of
    /// a hot key that use this call wait for each other, and do not fail by conflicts.
    ///
    /// If the value is newer than the snapshot, a serializable transaction moves its snapshot forward, so that all its reads show one
    /// moment. With [`Isolation::Snapshot`] the other reads stay at the start timestamp.
    ///
    /// A leader that keeps locks in memory loses them in a crash or an election. The commit then fails with `Conflict` if another
    /// transaction has written or locked the key since the start. So only a commit proves that the value has held, also without a write.
    ///
    /// # Errors
    /// `Conflict` if an earlier read does not hold at the new moment; `Deadlock`; `Locked` after the timeout; and those of a read.
    /// Each of them ends the transaction, and so does a dropped future.
    pub fn get_for_update(&self, key: impl AsRef<[u8]>) -> TxnOperation<'_, Option<Bytes>> {
        let lock = self.0.lock(copied(key));
        Pending(async move { lock.await.inspect_err(|error| self.0.fail(error.clone())) }.boxed())
    }

    /// Counts a range as read. For a caller that has read it from a [`Snapshot`](crate::Snapshot) at the start timestamp, and takes no
    /// pessimistic lock.
    #[doc(hidden)]
    pub fn depend_on(&self, range: KeyRange) {
        if let Ok(open) = self.0.state.lock().open() {
            open.buffer.note_read(range);
        }
    }

    /// Sets the value of a key.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.0.write(copied(key), Write::Put(copied(value)));
    }

    /// Sets the value of a key that has none. Otherwise the commit fails with [`Error::AlreadyExists`].
    pub fn insert(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.0.write(copied(key), Write::Insert(copied(value)));
    }

    /// Deletes a key. After an [`insert`](Self::insert) of the key, it takes that insert back.
    pub fn delete(&self, key: impl AsRef<[u8]>) {
        self.0.write(copied(key), Write::Delete);
    }

    /// Makes the writes visible, all at the timestamp that it returns. A transaction without writes and locks sends nothing, and
    /// returns its start timestamp, or zero if it has none. The commit goes on if the future is dropped after its first poll.
    ///
    /// # Errors
    /// After [`Error::Undetermined`] the transaction may be committed, now or later. After any other error it never will be.
    pub fn commit(self) -> TxnOperation<'static, Timestamp> {
        // The block delays the `Detached`: a commit that is dropped before its first poll must not begin.
        Pending(
            async move { Detached::new(self.0.cluster.host().executor(), Arc::clone(&self.0).commit()).await }.boxed(),
        )
    }

    /// Drops the writes, and frees the locks. Does nothing after a commit.
    pub fn rollback(self) -> Pending<dyn Future<Output = ()> + Send> {
        let rollback = async move {
            let ended = Phase::Failed(Error::aborted("the transaction was used after its rollback: begin a new one"));
            let open = self.0.state.lock().leave(ended);
            if let Some(release) = open.and_then(Open::release) {
                Detached::new(self.0.cluster.host().executor(), release).await;
            }
        };
        Pending(rollback.boxed())
    }

    /// The timestamp of the first snapshot. A transaction from `transact` takes it at its first read, or at its commit.
    pub fn start_ts(&self) -> Option<Timestamp> {
        self.0.state.lock().start_ts
    }

    /// The timestamp of the snapshot: the start timestamp, unless [`get_for_update`](Self::get_for_update) has moved it forward.
    pub fn read_ts(&self) -> Option<Timestamp> {
        self.0.state.lock().read_ts()
    }

    /// The result of a successful commit, for a clone that outlasts it.
    pub fn commit_ts(&self) -> Option<Timestamp> {
        if let Phase::Committed(commit_ts, _) = self.0.state.lock().phase { Some(commit_ts) } else { None }
    }

    /// The protocol of a successful commit with writes or locks.
    pub fn protocol(&self) -> Option<Protocol> {
        if let Phase::Committed(_, protocol) = self.0.state.lock().phase { protocol } else { None }
    }

    /// Whether a conflict or a deadlock has ended the transaction.
    pub(crate) fn has_lost(&self) -> bool {
        matches!(&self.0.state.lock().phase, Phase::Failed(error) if error.is_conflict())
    }
}
