//! How a request reads locks: from the leader's in-memory lock table where that is certain to be right, and otherwise
//! from the snapshot (T28).
//!
//! A *row* is an encoded key. A *stored* lock lies in the column family `lock`, and the table's *index* has a copy of
//! it. An *unstored* lock is a pessimistic lock that exists only in the table. A writer asks the table directly,
//! because it holds the latches. A reader uses what it has copied from the table before its snapshot.

use bytes::Bytes;
use layer::{Cursor, ReadError};
use types::{ColumnFamily, KeyRange, Timestamp};

use crate::context::Context;
use crate::key::within;
use crate::lock_table::{Known, Load};
use crate::lock_view::Copied;
use crate::record::Lock;
use crate::versions::History;

impl<'a> Context<'a> {
    /// Returns the lock of a row. The request must have declared the row, as one that it reads or latches. For other
    /// rows, a reader has copied nothing from the table, and a writer holds no latch.
    pub(crate) fn lock(self, row: &[u8]) -> Result<Option<Lock>, ReadError> {
        let known = match &self.view.copied {
            None => self.memory.locks.lock(row),
            Some(Copied { stored: Some(rows), .. }) if rows.binary_search_by(|it| it[..].cmp(row)).is_err() => {
                Known::Free
            }
            Some(_) => Known::Nothing,
        };
        match known {
            Known::Locked(lock) => Ok(Some(Lock::decode(&lock)?)),
            Known::Free => Ok(None),
            Known::Nothing => self.stored_lock(row),
        }
    }

    /// Returns the lock of a row, if it belongs to the transaction with this start timestamp.
    pub(crate) fn own_lock(self, row: &[u8], start_ts: Timestamp) -> Result<Option<Lock>, ReadError> {
        Ok(self.lock(row)?.filter(|lock| lock.start_ts == start_ts))
    }

    /// Returns an iterator over the locks in a range, in the order of their rows or in reverse. The range must lie in
    /// those that the reader has declared.
    pub(crate) fn locks(self, range: &KeyRange, is_reverse: bool) -> Result<RangeLocks<'a>, ReadError> {
        let copied = self.view.copied.as_ref();
        let stored = match copied.and_then(|copied| copied.stored.as_deref()) {
            Some(rows) => Stored::Rows(within(rows, range, |row| row)),
            None => {
                let cursor = self.versions().cursor(ColumnFamily::Lock, range.clone())?;
                Stored::Family { cursor, has_begun: false }
            }
        };
        let unstored = copied.map_or(&[][..], |copied| within(&copied.unstored, range, |(row, _)| row));
        Ok(RangeLocks { context: self, is_reverse, stored, next_stored: None, unstored })
    }

    /// Reads what has happened since `start_ts` to a row that is about to get a lock or a version. Also remembers the
    /// timestamp of the row's newest record, so that the commit need not read the row again (T29).
    pub(crate) fn history_for_write(self, row: &Bytes, start_ts: Timestamp) -> Result<History, ReadError> {
        let history = self.versions().history(row, start_ts)?;
        self.view.note_newest(row, history.newest_record.unwrap_or(start_ts));
        Ok(history)
    }

    /// Returns whether a latched row may have a version or a rollback above a timestamp. Reads nothing from the engine
    /// (T29).
    pub(crate) fn may_have_record_above(self, row: &[u8], timestamp: Timestamp) -> bool {
        self.view.newest(row) > timestamp && self.memory.locks.newest(row) > timestamp
    }

    /// Reads stored locks from the snapshot into the index. Returns `true` if the load has ended. Returns `false` if
    /// this evaluation has read as much as it may, so that the caller must call again.
    pub(crate) fn load_index(self, load: &mut Load) -> Result<bool, ReadError> {
        let mut cursor = self.versions().cursor(ColumnFamily::Lock, load.rest.clone())?;
        cursor.seek_to_first()?;
        while let Some((row, lock)) = cursor.entry() {
            let goes_on = load.add(row, lock);
            if !goes_on || self.turn.is_slice_over() {
                return Ok(!goes_on);
            }
            cursor.forward()?;
        }
        load.finish();
        Ok(true)
    }

    fn stored_lock(self, row: &[u8]) -> Result<Option<Lock>, ReadError> {
        Ok(self.turn.get(ColumnFamily::Lock, row)?.map(|bytes| Lock::decode(&bytes)).transpose()?)
    }
}

/// An iterator over the locks of a range. It merges the stored and the unstored ones.
pub(crate) struct RangeLocks<'a> {
    context: Context<'a>,
    is_reverse: bool,
    stored: Stored<'a>,
    /// A stored lock that was read already, but is not returned yet, because an unstored lock comes before it.
    next_stored: Option<(Bytes, Lock)>,
    unstored: &'a [(Bytes, Bytes)],
}

/// Where the stored locks of a range come from.
enum Stored<'a> {
    /// The index has named the rows that may have a lock, and only these are read.
    Rows(&'a [Bytes]),
    /// A cursor reads the column family. It also passes the tombstones of deleted locks, so a move may give up with
    /// `Unfinished`.
    Family { cursor: Cursor<'a>, has_begun: bool },
}

impl RangeLocks<'_> {
    /// Returns the next row with its lock.
    pub(crate) fn next(&mut self) -> Result<Option<(Bytes, Lock)>, ReadError> {
        if self.next_stored.is_none() {
            self.next_stored = self.read_stored()?;
        }
        let Some(((row, lock), rest)) = split(self.unstored, self.is_reverse) else {
            return Ok(self.next_stored.take());
        };
        match &self.next_stored {
            // The lock was unstored when the reader copied it from the table, and was stored before the snapshot. The
            // stored one is newer.
            Some((stored, _)) if stored == row => self.unstored = rest,
            Some((stored, _)) if (stored < row) != self.is_reverse => {}
            _ => {
                self.unstored = rest;
                return Ok(Some((row.clone(), Lock::decode(lock)?)));
            }
        }
        Ok(self.next_stored.take())
    }

    fn read_stored(&mut self) -> Result<Option<(Bytes, Lock)>, ReadError> {
        match &mut self.stored {
            Stored::Rows(rows) => {
                while let Some((row, rest)) = split(rows, self.is_reverse) {
                    *rows = rest;
                    if let Some(lock) = self.context.stored_lock(row)? {
                        return Ok(Some((row.clone(), lock)));
                    }
                }
                Ok(None)
            }
            Stored::Family { cursor, has_begun } => {
                match (*has_begun, self.is_reverse) {
                    (false, false) => cursor.seek_to_first()?,
                    (false, true) => cursor.seek_to_last()?,
                    (true, false) => cursor.forward()?,
                    (true, true) => cursor.back()?,
                }
                *has_begun = true;
                cursor.entry().map(|(row, lock)| Ok((Bytes::copy_from_slice(row), Lock::decode(lock)?))).transpose()
            }
        }
    }
}

/// Splits the next item in the direction of the iteration from the other items.
fn split<T>(items: &[T], is_reverse: bool) -> Option<(&T, &[T])> {
    if is_reverse { items.split_last() } else { items.split_first() }
}
