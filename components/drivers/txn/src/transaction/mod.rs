//! A transaction: reads from a snapshot, buffered writes, pessimistic locks, and a commit (T22 to T24).
//!
//! Invariants: the state's mutex is never held across a request. A transaction leaves the phase `Open` once, and the
//! code that moves it out frees or commits its locks.

mod buffer;
mod commit;
mod counters;
mod cursor;
mod detached;
mod leased;
mod locking;
mod operations;
mod options;
mod owner;
mod prewrite;
mod runs;
mod state;
mod ties;
mod validate;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::FutureExt;
use proto::kvrpcpb::Mutation;
use types::range::copied;
use types::{KeyRange, Timestamp};

pub use self::buffer::MAX_TRANSACTION_BYTES;
use self::buffer::{Add, Write};
pub(crate) use self::cursor::{Cursor, MAX_SKIPPED, Plan};
use self::detached::Detached;
pub(crate) use self::leased::check_grant;
use self::operations::TxnCore;
pub use self::options::{Isolation, Protocol, TxnOptions};
pub use self::runs::Runs;
use self::state::{Open, Phase};
use crate::cluster::{ClusterSession, Direction};
use crate::error::Error;
use crate::pending::{Pending, TxnOperation};
use crate::snapshot::Snapshot;

/// Reads and writes that take effect together, or not at all.
///
/// Reads see the data at [one timestamp](Self::read_ts), and the transaction's own writes over it. Writes wait in
/// memory until the commit. Clones are the same transaction, and dropping the last one rolls it back. Each result is a
/// future, with [`wait`](Pending::wait) for blocking callers.
///
/// A failed read leaves the transaction open. A failed lock or [`add`](Self::add), or a write beyond a limit, ends it:
/// each later read and the commit then return that error.
#[derive(Clone)]
pub struct Transaction(Arc<TxnCore>);

impl Transaction {
    pub(crate) fn new(cluster: ClusterSession, options: TxnOptions, start_ts: Option<Timestamp>) -> Self {
        Self(Arc::new(TxnCore::new(cluster, options, start_ts)))
    }

    /// The value of a key.
    ///
    /// # Errors
    /// Those of a [`Snapshot`], and the error that has ended the transaction. The same holds for all
    /// reads.
    pub fn get(&self, key: impl AsRef<[u8]>) -> TxnOperation<'_, Option<Bytes>> {
        Pending(self.0.get(copied(key)))
    }

    /// The values of keys, in the order of the keys.
    pub fn get_many(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> TxnOperation<'_, Vec<Option<Bytes>>> {
        Pending(self.0.batch_get(keys.into_iter().map(copied).collect()))
    }

    #[doc(hidden)]
    pub fn batch_get(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> TxnOperation<'_, Vec<Option<Bytes>>> {
        self.get_many(keys)
    }

    /// The first `limit` pairs of a range. Released programs use this; the documentation teaches `range`.
    #[doc(hidden)]
    pub fn scan(&self, range: KeyRange, limit: usize) -> TxnOperation<'_, Vec<(Bytes, Bytes)>> {
        Pending(self.0.scan(range, limit, Direction::Forward))
    }

    /// The last `limit` pairs of a range, from the largest key down.
    #[doc(hidden)]
    pub fn scan_back(&self, range: KeyRange, limit: usize) -> TxnOperation<'_, Vec<(Bytes, Bytes)>> {
        Pending(self.0.scan(range, limit, Direction::Backward))
    }

    /// Locks a key until the transaction ends, and reads its *newest* value. Later reads of the key give that value
    /// too. Writers of a hot key that use this call wait for each other, and do not fail by conflicts.
    ///
    /// If the value is newer than the snapshot, a serializable transaction moves its snapshot forward, so that all its
    /// reads show one moment. With [`Isolation::Snapshot`] the other reads stay at the start timestamp.
    ///
    /// A leader that keeps locks in memory loses them in a crash or an election. The commit then fails with `Conflict`
    /// if another transaction has written or locked the key since the start. So only a commit proves that the value has
    /// held, also without a write.
    ///
    /// # Errors
    /// `Conflict` if an earlier read does not hold at the new moment; `Deadlock`; `Locked` after the timeout; and those
    /// of a read. Each of them ends the transaction, and so does a dropped future.
    pub fn get_for_update(&self, key: impl AsRef<[u8]>) -> TxnOperation<'_, Option<Bytes>> {
        Pending(self.0.get_for_update(copied(key)))
    }

    /// Counts a range as read. For a caller that has read it from a [`Snapshot`] at the start
    /// timestamp, and takes no pessimistic lock.
    #[doc(hidden)]
    pub fn depend_on(&self, range: KeyRange) {
        if let Ok(open) = self.0.state.lock().open() {
            open.buffer.note_read(range);
        }
    }

    /// Sets the value of a key.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.write(copied(key), Write::Put(copied(value)));
    }

    /// Sets the value of a key that has none. Otherwise the commit fails with [`Error::AlreadyExists`].
    pub fn insert(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.write(copied(key), Write::Insert(copied(value)));
    }

    /// Deletes a key. After an [`insert`](Self::insert) of the key, it takes that insert back.
    pub fn delete(&self, key: impl AsRef<[u8]>) {
        self.write(copied(key), Write::Delete);
    }

    /// Adds to a counter: an `i64` in 8 big-endian bytes. A missing key counts as zero. Adders of one key do not
    /// conflict: each locks the key for its commit, or earlier if it reads the sum. A leased counter keeps its lease.
    ///
    /// An overflow, or a value of another length, ends the transaction with [`Error::CannotAdd`].
    pub fn add(&self, key: impl AsRef<[u8]>, delta: i64) {
        let key = copied(key);
        self.add_with(key.clone(), Box::new(move |old| sum(&key, old, delta)));
    }

    pub(crate) fn add_with(&self, key: Bytes, add: Add) {
        self.0.change(|buffer| self.check_open(&key).and_then(|()| buffer.add(key, add)));
    }

    fn write(&self, key: Bytes, write: Write) {
        self.0.change(|buffer| self.check_open(&key).and_then(|()| buffer.write(key, write)));
    }

    fn check_open(&self, key: &[u8]) -> Result<(), Error> {
        self.0.cluster.closed.as_ref().map_or(Ok(()), |closed| closed.check(key))
    }

    /// Whether a key is one of the servers' records, and this transaction must not write it.
    pub(crate) fn is_closed(&self, key: &[u8]) -> bool {
        self.0.cluster.closed.as_ref().is_some_and(|closed| closed.prefix_of(key).is_some())
    }

    /// Ends a procedure's transaction without a commit, and gives its writes.
    pub(crate) fn take_mutations(&self) -> Option<Vec<Mutation>> {
        let open = self.0.state.lock().leave(Phase::Committing)?;
        Some(open.buffer.into_mutations().into_iter().map(|(mutation, _)| mutation).collect())
    }

    pub(crate) async fn snapshot(&self) -> Result<Snapshot, Error> {
        self.0.snapshot().await
    }

    /// Ends the transaction with an error.
    pub(crate) fn fail(&self, error: Error) {
        self.0.fail(error);
    }

    /// Makes the writes visible, all at the timestamp that it returns. A transaction without writes and locks sends
    /// nothing, and returns its start timestamp, or zero if it has none. The commit goes on if the future is dropped
    /// after its first poll.
    ///
    /// # Errors
    /// After [`Error::Undetermined`] the transaction may be committed, now or later. After any other error it never
    /// will be.
    pub fn commit(self) -> TxnOperation<'static, Timestamp> {
        // The block delays the `Detached`: a commit that is dropped before its first poll must not begin.
        let commit = async move {
            let _caller = Caller(&self.0);
            Detached::new(self.0.cluster.host().executor(), Arc::clone(&self.0).commit()).await
        };
        Pending(commit.boxed())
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

    /// The timestamp of the snapshot: the start timestamp, unless [`get_for_update`](Self::get_for_update) has moved it
    /// forward.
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

    /// Commits or rolls back, by the result of a closure. `Continue` after a conflict or a deadlock: a new run may
    /// succeed.
    pub(crate) async fn conclude<T, E: From<Error>>(self, result: Result<T, E>) -> ControlFlow<Result<T, E>, E> {
        let error = match result {
            Ok(result) => match self.clone().commit().await {
                Ok(_) => return ControlFlow::Break(Ok(result)),
                Err(error) => E::from(error),
            },
            Err(error) => error,
        };
        // The transaction knows of its conflict, even if the closure has wrapped the error.
        let has_lost = matches!(&self.0.state.lock().phase, Phase::Failed(error) if error.is_conflict());
        self.rollback().await;
        if has_lost { ControlFlow::Continue(error) } else { ControlFlow::Break(Err(error)) }
    }
}

/// The caller of a commit.
struct Caller<'a>(&'a TxnCore);

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        self.0.is_abandoned.store(true, Ordering::Relaxed);
    }
}

fn sum(key: &[u8], old: Option<Bytes>, delta: i64) -> Result<Bytes, Error> {
    let refusal = |reason| Error::CannotAdd { key: format!("\"{}\"", key.escape_ascii()), reason };
    let bytes = old.as_deref().unwrap_or(&[0; 8]);
    let length = |_| refusal(format!("its value has {} bytes: put an i64 in 8 big-endian bytes", bytes.len()));
    let old = i64::from_be_bytes(bytes.try_into().map_err(length)?);
    let new = old.checked_add(delta).ok_or_else(|| refusal(format!("{old} + {delta} does not fit i64")))?;
    Ok(copied(new.to_be_bytes()))
}
