//! The changes of one command, as one batch. Each way to end a lock is written here once.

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

/// A batch that grows. Nothing happens before [`write`](Self::write), so a command may drop its changes.
pub(crate) struct Changes<'a> {
    context: Context<'a>,
    batch: WriteBatch,
    unlocked: Vec<Bytes>,
    commit: Option<CommitMode>,
    /// What [`add`](Self::add) has counted.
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

    /// Whether a row has found no space, so that another batch must follow.
    pub(crate) fn is_full(&self) -> bool {
        self.is_full
    }

    /// Makes the changes of one row. Makes none if they [fill](Self::is_full) the entry, or if it is full (T25). The
    /// first row is always taken: the store refuses it if it is too large.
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

    /// Returns a value that is short enough for its lock or version. A longer one goes into `default`.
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

    pub(crate) fn put_version(&mut self, row: &[u8], commit_ts: Timestamp, record: &Record) -> Result<(), ReadError> {
        // The check of requests does not see a timestamp that the resolver brings from another store.
        check_order(record.start_ts.0, commit_ts.0).map_err(|reason| RequestError::Invalid { reason })?;
        let stored = key::commit(row, commit_ts);
        if !record.kind.is_data() {
            return self.put_unchanged(row, stored, Entry::Lock { start_ts: record.start_ts, last_change: None });
        }
        // Records do not arrive in the order of their timestamps, so the version may lie below the rollback of a later
        // transaction.
        if self.context.may_have_record_above(row, commit_ts) {
            for (stored, entry) in self.context.versions().leading_past(row, commit_ts)? {
                self.batch.put(ColumnFamily::Write, stored, entry.with_last_change(commit_ts).encode());
            }
        }
        self.batch.put(ColumnFamily::Write, stored, record.encode());
        Ok(())
    }

    /// Writes a put or a delete that lies above all records of its row.
    pub(crate) fn put_newest(&mut self, row: &[u8], commit_ts: Timestamp, record: &Record) {
        self.batch.put(ColumnFamily::Write, key::commit(row, commit_ts), record.encode());
    }

    /// Writes a record that changes no value, with its last change.
    fn put_unchanged(&mut self, row: &[u8], stored: Bytes, entry: Entry) -> Result<(), ReadError> {
        let last_change = self.context.versions().last_change(row, &stored)?;
        self.batch.put(ColumnFamily::Write, stored, entry.with_last_change(last_change).encode());
        Ok(())
    }

    /// Removes a lock without a trace.
    pub(crate) fn unlock(&mut self, row: &Bytes) {
        self.batch.delete(ColumnFamily::Lock, row.clone());
        self.unlocked.push(row.clone());
    }

    /// Turns a lock into a version. A pessimistic lock was never prewritten, and only goes.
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

    /// Removes a lock with its value, and keeps its transaction from locking the row again.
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
        // No later async lock may commit below this record: its commit may come to a leader whose release corrects no
        // last change.
        self.context.memory.raise_max_ts(start_ts.0.saturating_sub(1));
        self.put_unchanged(row, key::rollback(row, start_ts), Entry::Rollback { last_change: None })
    }

    /// Keeps a transaction from ever locking a row.
    pub(crate) fn forbid(&mut self, row: &[u8], start_ts: Timestamp) -> Result<(), ReadError> {
        // Another transaction's lock may commit below this record, under a leader whose release corrects no last
        // change.
        if self.context.lock(row)?.is_some_and(|lock| lock.kind.is_data()) {
            let entry = Entry::Rollback { last_change: None };
            self.batch.put(ColumnFamily::Write, key::rollback(row, start_ts), entry.encode());
            return Ok(());
        }
        self.put_rollback(row, start_ts)
    }

    /// Ends a lock as its transaction has ended.
    pub(crate) fn resolve(&mut self, row: &Bytes, lock: &Lock, outcome: Outcome) -> Result<(), ReadError> {
        match outcome {
            Outcome::Committed(commit_ts) => self.commit(row, lock, commit_ts),
            Outcome::RolledBack => self.roll_back(row, lock),
        }
    }

    /// The batch decides a transaction.
    pub(crate) fn count(&mut self, mode: CommitMode) {
        self.commit = Some(mode);
    }

    /// The step that applies the changes, and then answers.
    pub(crate) fn answer<R>(self, answer: R) -> Step<R> {
        self.write(Some(answer))
    }

    /// The step that applies the changes. Wakes the waiters of the locks that go.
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
            // The stored locks bound the number of such batches (T8). A full disk does not stop new locks in memory.
            self.batch.growth = Growth::Ends;
        }
        Step::Write(self.batch, answer)
    }
}
