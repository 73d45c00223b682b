//! Builds the write batch of one request. Each way to end a lock (commit, rollback, release) is written here once.
//!
//! A *row* is an encoded key. A *record* is a version or a rollback in the column family `write`. A record that changes
//! no value may have a *last change*: a timestamp that lets a reader seek directly to the previous put or delete.

use bytes::Bytes;
use layer::{Mutation, ReadError, Step, WriteBatch};
use observe::metrics::txn::CommitMode;
use types::limits::MAX_BATCH_OPERATIONS;
use types::{ColumnFamily, Growth, RequestError, Timestamp, planted};

use crate::context::Context;
use crate::key;
use crate::limits::check_order;
use crate::record::{Entry, Kind, Lock, Record};
use crate::tasks::Outcome;

/// A write batch under construction. Nothing happens before [`write`](Self::write), so a request may drop its changes.
pub(crate) struct Changes<'a> {
    context: Context<'a>,
    batch: WriteBatch,
    /// The rows whose locks the batch removes.
    unlocked: Vec<Bytes>,
    /// The protocol by which the batch commits a transaction, if it commits one.
    commit: Option<CommitMode>,
    /// The bytes of the mutations that were made through [`add`](Self::add).
    bytes: usize,
    is_full: bool,
}

impl<'a> Changes<'a> {
    pub(crate) fn new(context: Context<'a>, growth: Growth) -> Self {
        Self {
            context,
            batch: WriteBatch::marked(growth),
            unlocked: Vec::new(),
            commit: None,
            bytes: 0,
            is_full: false,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.batch.is_empty()
    }

    /// Returns whether the changes of a row did not fit into the raft entry, so that another batch must follow.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Adds the changes of one row, either all or none. If they do not fit into the raft entry, they are undone, the
    /// batch is [full](Self::is_full), and later calls do nothing (T25). The first row is always taken: the store
    /// refuses the batch if that row alone is too large.
    pub(crate) fn add(&mut self, change: impl FnOnce(&mut Self) -> Result<(), ReadError>) -> Result<(), ReadError> {
        if self.is_full {
            return Ok(());
        }
        let mutations_before = self.batch.mutations.len();
        let unlocked_before = self.unlocked.len();
        let commit_before = self.commit;
        change(self)?;
        self.bytes += self.batch.mutations[mutations_before..].iter().map(Mutation::bytes).sum::<usize>();
        let fits =
            self.bytes <= self.context.turn.max_batch_bytes() && self.batch.mutations.len() <= MAX_BATCH_OPERATIONS;
        self.is_full = !fits && mutations_before > 0;
        if self.is_full {
            self.batch.mutations.truncate(mutations_before);
            self.unlocked.truncate(unlocked_before);
            self.commit = commit_before;
        }
        Ok(())
    }

    pub(crate) fn put_lock(&mut self, row: &Bytes, lock: &Lock) {
        self.batch.put(ColumnFamily::Lock, row.clone(), lock.encode());
    }

    /// Returns the value if it has at most `longest` bytes, so that the caller puts it into the lock or the version.
    /// Writes a longer value into the column family `default`, and returns `None`.
    pub(crate) fn place_value(
        &mut self,
        row: &[u8],
        start_ts: Timestamp,
        value: &Bytes,
        longest: usize,
    ) -> Option<Bytes> {
        if value.len() > longest {
            self.batch.put(ColumnFamily::Default, key::value(row, start_ts), value.clone());
            return None;
        }
        Some(value.clone())
    }

    /// Writes a version at any commit timestamp, and corrects the last changes of the row's records above it.
    pub(crate) fn put_version(&mut self, row: &[u8], commit_ts: Timestamp, record: &Record) -> Result<(), ReadError> {
        // The commit timestamp may come from the store's resolver of locks, which got it from the primary key's store.
        // The check of incoming requests has not seen such a timestamp, so check it here.
        check_order(record.start_ts.0, commit_ts.0).map_err(|reason| RequestError::Invalid { reason })?;
        let stored = key::commit(row, commit_ts);
        if !record.kind.is_data() {
            return self.put_unchanged(row, stored, Entry::Lock { start_ts: record.start_ts, last_change: None });
        }
        // Records do not arrive in the order of their timestamps, so the version may lie below the rollback of a later
        // transaction. The last change of that rollback would make readers skip the version.
        if self.context.may_have_record_above(row, commit_ts) {
            for (stored, entry) in self.context.versions().leading_past(row, commit_ts)? {
                self.batch.put(ColumnFamily::Write, stored, entry.with_last_change(commit_ts).encode());
            }
        }
        self.batch.put(ColumnFamily::Write, stored, record.encode());
        Ok(())
    }

    /// Writes a put or a delete. The caller guarantees that it lies above all records of its row.
    pub(crate) fn put_newest(&mut self, row: &[u8], commit_ts: Timestamp, record: &Record) {
        self.batch.put(ColumnFamily::Write, key::commit(row, commit_ts), record.encode());
    }

    /// Writes a record that changes no value. Looks up the record's last change first.
    fn put_unchanged(&mut self, row: &[u8], stored: Bytes, entry: Entry) -> Result<(), ReadError> {
        let last_change = self.context.versions().last_change(row, &stored)?;
        self.batch.put(ColumnFamily::Write, stored, entry.with_last_change(last_change).encode());
        Ok(())
    }

    /// Removes a lock, and writes no record for it.
    pub(crate) fn unlock(&mut self, row: &Bytes) {
        self.batch.delete(ColumnFamily::Lock, row.clone());
        self.unlocked.push(row.clone());
    }

    /// Turns a lock into a version. A pessimistic lock was never prewritten, so it is only removed.
    pub(crate) fn commit(&mut self, row: &Bytes, lock: &Lock, commit_ts: Timestamp) -> Result<(), ReadError> {
        if lock.kind != Kind::Pessimistic {
            self.put_version(row, commit_ts, &lock.to_record())?;
            if self.commit.is_none() && key::encode(&lock.primary) == row {
                self.count(if lock.is_async { CommitMode::Async } else { CommitMode::TwoPhase });
            }
        }
        self.unlock(row);
        Ok(())
    }

    /// Removes a lock with its value, and writes a rollback record, so that the transaction cannot lock the row again.
    pub(crate) fn roll_back(&mut self, row: &Bytes, lock: &Lock) -> Result<(), ReadError> {
        if lock.to_record().has_long_value() {
            self.batch.delete(ColumnFamily::Default, key::value(row, lock.start_ts));
        }
        self.unlock(row);
        if planted!("rollback-collapsed") {
            return Ok(());
        }
        self.put_rollback(row, lock.start_ts)
    }

    /// Writes a rollback with its last change.
    fn put_rollback(&mut self, row: &[u8], start_ts: Timestamp) -> Result<(), ReadError> {
        // Raise max_ts, so that no later async commit gets a commit timestamp below this rollback. The `Commit` request
        // of that transaction may reach a leader of an older release, which would not correct the rollback's last
        // change. Readers would then skip the version.
        self.context.memory.raise_max_ts(start_ts.0.saturating_sub(1));
        self.put_unchanged(row, key::rollback(row, start_ts), Entry::Rollback { last_change: None })
    }

    /// Writes a rollback record for a transaction that has no lock on the row, so that its late prewrite fails.
    pub(crate) fn forbid(&mut self, row: &[u8], start_ts: Timestamp) -> Result<(), ReadError> {
        // Another transaction's lock may commit below this record, and a leader of an older release would not correct
        // the record's last change. So the record gets no last change while such a lock exists.
        if self.context.lock(row)?.is_some_and(|lock| lock.kind.is_data()) {
            let entry = Entry::Rollback { last_change: None };
            self.batch.put(ColumnFamily::Write, key::rollback(row, start_ts), entry.encode());
            return Ok(());
        }
        self.put_rollback(row, start_ts)
    }

    /// Commits a lock or rolls it back, according to the outcome of its transaction.
    pub(crate) fn resolve(&mut self, row: &Bytes, lock: &Lock, outcome: Outcome) -> Result<(), ReadError> {
        match outcome {
            Outcome::Committed(commit_ts) => self.commit(row, lock, commit_ts),
            Outcome::RolledBack => self.roll_back(row, lock),
        }
    }

    /// Notes that this batch commits a transaction, and by which protocol. The metrics count it at the write.
    pub(crate) fn count(&mut self, mode: CommitMode) {
        self.commit = Some(mode);
    }

    /// Returns the step that applies the changes, and then answers.
    pub(crate) fn answer<R>(self, answer: R) -> Step<R> {
        self.write(Some(answer))
    }

    /// Returns the step that applies the changes, and wakes the requests that wait for the removed locks. Without an
    /// answer, the request is evaluated again after the write.
    pub(crate) fn write<R>(mut self, answer: Option<R>) -> Step<R> {
        let Context { mvcc, memory, turn, .. } = self.context;
        self.unlocked.iter().for_each(|row| memory.waiters.wake(row, turn.now()));
        if let Some(mode) = self.commit {
            mvcc.metrics().commits[mode].inc();
        }
        if self.batch.growth == Growth::Frees
            && self.commit != Some(CommitMode::OnePhase)
            && self.unlocked.iter().any(|row| !memory.locks.is_unstored(row))
        {
            // With `Growth::Ends`, the store accepts the batch even when its disk is full. That is safe if the batch
            // removes a lock from the engine, because the number of such locks bounds such batches (T8). Pessimistic
            // locks that are only in memory give no such bound: a full disk does not stop new ones.
            self.batch.growth = Growth::Ends;
        }
        Step::Write(self.batch, answer)
    }
}
