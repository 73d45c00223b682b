//! The client's side of a transaction: reads from a snapshot, buffered writes, pessimistic locks, and the commit.
//!
//! A region writes atomically only its own keys, so the client makes a transaction atomic across regions, as in
//! Percolator (T22 to T24). For example, a transfer reads `a` and `b` at its start timestamp, and buffers two puts. Its
//! commit *prewrites* both keys, which locks them with their new values. It then takes a commit timestamp, and commits
//! the *primary* key `a`. That one write decides the outcome: if the client dies afterwards, whoever meets the lock on
//! `b` asks `a`, and commits `b` too. Without this, a crash could leave half of the transfer.
//!
//! This file has the public type. `operations` and `state` implement it over `buffer`. `locking` and `owner` take
//! pessimistic locks. `commit`, `prewrite` and `validate` are the commit. `runs` retries after conflicts.
//!
//! Invariants: the state's mutex is never held across a request. A transaction leaves the phase `Open` exactly once,
//! and the code that takes it out of that phase must release or commit its locks.

mod attachments;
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
/// A failed read leaves the transaction open. A failed lock, a failed [`add`](Self::add), or a write beyond a size
/// limit ends the transaction: each later read and the commit then return that error.
#[derive(Clone)]
pub struct Transaction(Arc<TxnCore>);

impl Transaction {
    pub(crate) fn new(cluster: ClusterSession, options: TxnOptions, start_ts: Option<Timestamp>) -> Self {
        Self(Arc::new(TxnCore::new(cluster, options, start_ts)))
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// The errors of a [`Snapshot`], or the error that has ended the transaction. All reads have these errors.
    pub fn get(&self, key: impl AsRef<[u8]>) -> TxnOperation<'_, Option<Bytes>> {
        Pending(self.0.get(copied(key)))
    }

    /// Returns the values of several keys, in the order in which the keys are given.
    pub fn get_many(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> TxnOperation<'_, Vec<Option<Bytes>>> {
        Pending(self.0.batch_get(keys.into_iter().map(copied).collect()))
    }

    #[doc(hidden)]
    pub fn batch_get(&self, keys: impl IntoIterator<Item = impl AsRef<[u8]>>) -> TxnOperation<'_, Vec<Option<Bytes>>> {
        self.get_many(keys)
    }

    /// Returns the first `limit` pairs of a range. It is kept for existing programs; new ones use `range`.
    #[doc(hidden)]
    pub fn scan(&self, range: KeyRange, limit: usize) -> TxnOperation<'_, Vec<(Bytes, Bytes)>> {
        Pending(self.0.scan(range, limit, Direction::Forward))
    }

    /// Returns the last `limit` pairs of a range, from the largest key down.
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
    /// if another transaction has written or locked the key since this one started. So only a successful commit proves
    /// that the value has stayed unchanged. Commit for that proof even if the transaction writes nothing.
    ///
    /// # Errors
    /// `Conflict` if something that the transaction has read earlier has changed before the new snapshot; `Deadlock`;
    /// `Locked` after the timeout; and the errors of a read. Each of them ends the transaction, and so does a dropped
    /// future.
    pub fn get_for_update(&self, key: impl AsRef<[u8]>) -> TxnOperation<'_, Option<Bytes>> {
        Pending(self.0.get_for_update(copied(key)))
    }

    /// Adds a range to the reads that the commit validates. The caller has read the range from a [`Snapshot`] at the
    /// start timestamp, and takes no pessimistic lock in this transaction.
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

    /// Sets the value of a key that has none. If the key has a value, the commit fails with [`Error::AlreadyExists`].
    pub fn insert(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.write(copied(key), Write::Insert(copied(value)));
    }

    /// Deletes a key. After an [`insert`](Self::insert) of the key, it takes that insert back.
    pub fn delete(&self, key: impl AsRef<[u8]>) {
        self.write(copied(key), Write::Delete);
    }

    /// Adds to a counter: an `i64` in 8 big-endian bytes. A missing key counts as zero. A counter that is attached to a
    /// lease (see `put_leased`) stays attached.
    ///
    /// Transactions that add to the same key do not conflict. Each locks the key during its commit, or earlier if it
    /// reads the sum.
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

    /// Returns whether a key is one of the servers' own records, which this transaction must not write (T39).
    pub(crate) fn is_closed(&self, key: &[u8]) -> bool {
        self.0.cluster.closed.as_ref().is_some_and(|closed| closed.prefix_of(key).is_some())
    }

    /// Ends the transaction without a commit, and returns its writes. Returns `None` if the transaction is no longer
    /// open. This is for a *stored procedure*: a transaction that runs at a region's leader, which applies the writes
    /// itself.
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

    /// Makes the writes visible, and returns their common commit timestamp. A transaction without writes and locks
    /// sends nothing, and returns its start timestamp, or zero if it has none. The commit continues in the background
    /// if the future is dropped after its first poll.
    ///
    /// # Errors
    /// After [`Error::Undetermined`] the transaction may be committed, now or later. After any other error it never
    /// will be.
    pub fn commit(self) -> TxnOperation<'static, Timestamp> {
        // Create the `Detached` inside the async block, so that a commit which is dropped before its first poll never
        // begins.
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

    /// Returns the start timestamp, which is that of the first snapshot. A transaction from `transact` has none until
    /// its first read or its commit.
    pub fn start_ts(&self) -> Option<Timestamp> {
        self.0.state.lock().start_ts
    }

    /// Returns the timestamp of the present snapshot. That is the start timestamp, unless
    /// [`get_for_update`](Self::get_for_update) has moved the snapshot forward.
    pub fn read_ts(&self) -> Option<Timestamp> {
        self.0.state.lock().read_ts()
    }

    /// Returns the commit timestamp after a successful commit. `commit` consumes the transaction, so call this on a
    /// clone.
    pub fn commit_ts(&self) -> Option<Timestamp> {
        if let Phase::Committed(commit_ts, _) = self.0.state.lock().phase { Some(commit_ts) } else { None }
    }

    /// Returns the protocol of a successful commit with writes or locks.
    pub fn protocol(&self) -> Option<Protocol> {
        if let Phase::Committed(_, protocol) = self.0.state.lock().phase { protocol } else { None }
    }

    /// Commits if `result`, the result of the user's closure, is `Ok`, and rolls back otherwise. Returns `Continue`
    /// after a conflict or a deadlock, because a retry in a new transaction may succeed.
    pub(crate) async fn conclude<T, E: From<Error>>(self, result: Result<T, E>) -> ControlFlow<Result<T, E>, E> {
        let error = match result {
            Ok(result) => match self.clone().commit().await {
                Ok(_) => return ControlFlow::Break(Ok(result)),
                Err(error) => E::from(error),
            },
            Err(error) => error,
        };
        // Look at the transaction's own state, because the closure may have wrapped the conflict in an error of its
        // own.
        let has_lost = matches!(&self.0.state.lock().phase, Phase::Failed(error) if error.is_conflict());
        self.rollback().await;
        if has_lost { ControlFlow::Continue(error) } else { ControlFlow::Break(Err(error)) }
    }
}

/// Lives as long as a caller waits for the commit. Dropping it marks the commit as abandoned.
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
