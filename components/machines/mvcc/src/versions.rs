//! Reads the versions and values of keys from a snapshot.
//!
//! A *row* is an encoded key. Its *records* are its versions and rollbacks in the column family `write`, the newest
//! first. A *long value* lies in the column family `default`, and not in its version. A record that changes no value
//! may have a *last change*: a timestamp that lets a reader seek directly to the previous put or delete. A request
//! reads in *slices*: a short first one, and further ones on a worker for long reads.

use bytes::Bytes;
use engine::{EngineError, IterRange};
use layer::{Cursor, ReadError, Turn};
use types::codec::DecodeError;
use types::{ColumnFamily, KeyRange, Timestamp};

use crate::errors::ConflictingWrite;
use crate::key;
use crate::record::{Entry, Kind, Record};
use crate::tasks::Outcome;

/// The most tombstones that one move of a cursor passes in a request's first slice. With more, the request continues on
/// a worker for long reads.
pub(crate) const QUICK_DEAD: u64 = 4096;
/// This many steps of a cursor cost about as much as one seek.
const STEPS_PER_SEEK: usize = 8;

/// The limits of `load_values`. A cursor is cheaper than single gets from `CURSOR_VALUES` long values on. But it reads
/// each value that it passes, so it stops at a value above `CURSOR_VALUE_BYTES`, and after `CURSOR_BYTES` in all.
const CURSOR_VALUES: usize = 8;
const CURSOR_VALUE_BYTES: usize = 16 << 10;
const CURSOR_BYTES: usize = 4 << 20;

/// A committed version with its timestamp.
#[derive(Clone, Debug)]
pub(crate) struct Version {
    pub(crate) commit_ts: Timestamp,
    pub(crate) record: Record,
}

impl Version {
    pub(crate) fn has_value(&self) -> bool {
        self.record.kind == Kind::Put
    }

    pub(crate) fn as_conflict(&self) -> ConflictingWrite {
        ConflictingWrite { start_ts: self.record.start_ts, commit_ts: self.commit_ts }
    }
}

/// What has happened to a key since a transaction's start.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// How the transaction itself has ended at this key.
    pub(crate) own: Option<Outcome>,
    /// The newest version at or after the start, of any kind.
    pub(crate) newest: Option<Version>,
    /// The timestamp of the newest version or rollback at or after the start.
    pub(crate) newest_record: Option<Timestamp>,
}

/// Reads versions from the snapshot of one evaluation.
#[derive(Clone, Copy)]
pub(crate) struct Versions<'a>(pub(crate) &'a Turn<'a>);

impl<'a> Versions<'a> {
    /// Returns what has happened to a row since `start_ts`. Reads from the newest record down, because a transaction
    /// with an early start may have a late commit.
    pub(crate) fn history(self, row: &[u8], start_ts: Timestamp) -> Result<History, ReadError> {
        let end =
            start_ts.0.checked_sub(1).map_or_else(|| key::behind(row), |before| key::commit(row, Timestamp(before)));
        let mut cursor = self.row_cursor(key::commit(row, Timestamp::MAX), end)?;
        let mut history = History::default();
        while history.own.is_none()
            && let Some((stored, value)) = cursor.entry()
        {
            let record_key = parts(stored)?;
            history.newest_record.get_or_insert(record_key.1);
            match record_key {
                (_, timestamp, true) => history.own = (timestamp == start_ts).then_some(Outcome::RolledBack),
                (_, commit_ts, false) => {
                    let record = Record::decode(value)?;
                    history.own = (record.start_ts == start_ts).then_some(Outcome::Committed(commit_ts));
                    history.newest.get_or_insert(Version { commit_ts, record });
                }
            }
            cursor.forward()?;
        }
        Ok(history)
    }

    /// Returns the newest put or delete at or before a timestamp.
    pub(crate) fn visible(self, row: &[u8], at: Timestamp) -> Result<Option<Version>, ReadError> {
        first_data(&mut self.row_cursor(key::commit(row, at), key::behind(row))?, row)
    }

    /// Returns the row's newest put or delete, and the timestamp of its newest record of any kind. That timestamp is
    /// zero if the row has no record.
    pub(crate) fn newest(self, row: &[u8]) -> Result<(Option<Version>, Timestamp), ReadError> {
        let mut cursor = self.row_cursor(key::commit(row, Timestamp::MAX), key::behind(row))?;
        let newest = cursor.key().map(parts).transpose()?.map_or(Timestamp::ZERO, |(_, timestamp, _)| timestamp);
        Ok((first_data(&mut cursor, row)?, newest))
    }

    /// Returns the state of a row at a timestamp.
    pub(crate) fn state(self, row: &[u8], at: Timestamp) -> Result<RowState, ReadError> {
        read_row(&mut self.row_cursor(key::commit(row, Timestamp::MAX), key::behind(row))?, row, at)
    }

    /// Returns the last change for a new record that will be written at the key `stored`. The result is zero if the row
    /// has no older put or delete.
    pub(crate) fn last_change(self, row: &[u8], stored: &Bytes) -> Result<Timestamp, ReadError> {
        let mut cursor = self.writer_cursor(stored.clone(), key::behind(row))?;
        while let Some((stored, value)) = cursor.entry() {
            match entry(stored, value)? {
                (commit_ts, Entry::Data(_)) => return Ok(commit_ts),
                (_, entry) => match entry.last_change() {
                    Some(last_change) => return Ok(last_change),
                    None => cursor.forward()?,
                },
            }
        }
        Ok(Timestamp::ZERO)
    }

    /// Returns the records whose last change would make a reader skip a new put or delete at `commit_ts`, each with its
    /// stored key. The caller must correct them.
    pub(crate) fn leading_past(self, row: &[u8], commit_ts: Timestamp) -> Result<Vec<(Bytes, Entry)>, ReadError> {
        let mut cursor = self.writer_cursor(key::commit(row, Timestamp::MAX), key::commit(row, commit_ts))?;
        let mut found = Vec::new();
        while let Some((stored, value)) = cursor.entry() {
            let (_, entry) = entry(stored, value)?;
            if entry.last_change().is_some_and(|last_change| last_change < commit_ts) {
                found.push((Bytes::copy_from_slice(stored), entry));
            }
            cursor.forward()?;
        }
        Ok(found)
    }

    /// Returns the value of a put, from the record itself or from the column family `default`.
    pub(crate) fn value(self, row: &[u8], record: Record) -> Result<Bytes, ReadError> {
        match record.value {
            Some(value) => Ok(value),
            None => self.0.get(ColumnFamily::Default, &key::value(row, record.start_ts))?.ok_or_else(|| {
                DecodeError::Value {
                    record: "version",
                    field: "start_ts of a missing long value",
                    value: record.start_ts.0,
                }
                .into()
            }),
        }
    }

    /// Reads the long values of many records with one cursor, and puts them into the records. These must be sorted by
    /// row. A step of a cursor costs much less than a get. This stops when it has read values of `wanted_bytes`, or
    /// if the values lie too far apart. It leaves the rest to [`value`](Self::value).
    pub(crate) fn load_values(
        self,
        records: Vec<(&Bytes, &mut Record)>,
        mut wanted_bytes: usize,
    ) -> Result<(), ReadError> {
        let [(first, _), .., (last, _)] = &records[..] else { return Ok(()) };
        if records.len() < CURSOR_VALUES {
            return Ok(());
        }
        let mut cursor = self.cursor(ColumnFamily::Default, KeyRange::new(Bytes::clone(first), key::behind(last)))?;
        let mut moved = cursor.seek_to_first();
        let mut steps = STEPS_PER_SEEK;
        let mut bytes = 0;
        let mut records = records.into_iter().peekable();
        while let (Some((stored, value)), Some((row, record))) = (cursor.entry(), records.peek_mut()) {
            if key::is_value(stored, row, record.start_ts) {
                record.value = Some(Bytes::copy_from_slice(value));
                records.next();
                wanted_bytes = wanted_bytes.saturating_sub(value.len());
                steps += STEPS_PER_SEEK / 2;
            }
            bytes += value.len();
            if steps == 0 || wanted_bytes == 0 || value.len() > CURSOR_VALUE_BYTES || bytes > CURSOR_BYTES {
                break;
            }
            steps -= 1;
            moved = cursor.forward();
        }
        // If the cursor has given up among tombstones, the gets do the rest: a get passes no tombstones.
        if matches!(moved, Err(ReadError::Engine(EngineError::Unfinished))) { Ok(()) } else { moved }
    }

    /// Opens a cursor over many rows.
    pub(crate) fn cursor(self, family: ColumnFamily, range: KeyRange) -> Result<Cursor<'a>, ReadError> {
        self.0.iter(family, self.options(range))
    }

    /// Opens a cursor over some records of one row, and puts it on the first of them.
    fn row_cursor(self, start: Bytes, end: Bytes) -> Result<Cursor<'a>, ReadError> {
        self.open_row(self.options(KeyRange { start, end }))
    }

    /// Like `row_cursor`, but passes any number of tombstones (`max_dead: 0` means no limit). This is for a writer
    /// whose batch is half built, and which therefore cannot go on in another slice.
    fn writer_cursor(self, start: Bytes, end: Bytes) -> Result<Cursor<'a>, ReadError> {
        self.open_row(IterRange { max_dead: 0, ..self.options(KeyRange { start, end }) })
    }

    fn open_row(self, options: IterRange) -> Result<Cursor<'a>, ReadError> {
        let start = options.range.start.clone();
        let mut cursor = self.0.iter(ColumnFamily::Write, IterRange { is_one_row: true, ..options })?;
        cursor.seek(&start)?;
        Ok(cursor)
    }

    fn options(self, range: KeyRange) -> IterRange {
        let max_dead = if self.0.is_long() { 0 } else { QUICK_DEAD };
        IterRange { max_dead, skip_cache: self.0.is_background(), ..IterRange::new(range) }
    }
}

/// Splits a key of the column family `write`: see [`key::version`].
pub(crate) fn parts(stored: &[u8]) -> Result<(&[u8], Timestamp, bool), ReadError> {
    key::version(stored).ok_or_else(|| damaged(stored))
}

/// Decodes a key and a value of the column family `write` into the timestamp and the record.
fn entry(stored: &[u8], value: &[u8]) -> Result<(Timestamp, Entry), ReadError> {
    let (_, timestamp, is_rollback) = parts(stored)?;
    Ok((timestamp, Entry::decode(value, is_rollback)?))
}

/// Decodes a stored row into the key that the client knows.
pub(crate) fn plain(row: &[u8]) -> Result<Bytes, ReadError> {
    key::decode(row).ok_or_else(|| damaged(row))
}

fn damaged(stored: &[u8]) -> ReadError {
    DecodeError::Value { record: "stored key", field: "form, in a key of this length,", value: stored.len() as u64 }
        .into()
}

/// The state of a row at a timestamp.
pub(crate) struct RowState {
    /// The newest put or delete at or before the timestamp.
    pub(crate) version: Option<Version>,
    /// Whether the row has a record of any kind above the timestamp.
    pub(crate) has_newer: bool,
}

/// Reads a row with a cursor that stands on the row's first key. Allocates nothing for a delete.
pub(crate) fn read_row(cursor: &mut Cursor<'_>, row: &[u8], at: Timestamp) -> Result<RowState, ReadError> {
    let is_newer =
        |stored: &[u8]| key::version(stored).is_some_and(|(other, timestamp, _)| timestamp > at && other == row);
    let has_newer = cursor.key().is_some_and(is_newer);
    if has_newer {
        pass(cursor, is_newer, || key::commit(row, at))?;
    }
    Ok(RowState { version: first_data(cursor, row)?, has_newer })
}

/// Like `read_row`, but backwards: the cursor stands on the row's last key, and ends before the row. Returns `None` if
/// the row has too many records, so that the caller's seek is quicker. The cursor meets the oldest version first, and
/// cannot know whether a newer one follows. So each version is copied into `buffer`.
pub(crate) fn read_row_back(
    cursor: &mut Cursor<'_>,
    row: &[u8],
    at: Timestamp,
    buffer: &mut Vec<u8>,
) -> Result<Option<RowState>, ReadError> {
    let mut newest = None;
    let mut has_newer = false;
    for _ in 0..STEPS_PER_SEEK {
        let Some((stored, value)) = cursor.entry().filter(|(stored, _)| stored.starts_with(row)) else {
            let decode = |commit_ts| Record::decode(buffer).map(|record| Version { commit_ts, record });
            return Ok(Some(RowState { version: newest.map(decode).transpose()?, has_newer }));
        };
        let (_, timestamp, is_rollback) = parts(stored)?;
        if timestamp > at {
            has_newer = true;
        } else if !is_rollback && Record::kind_of(value)?.is_data() {
            newest = Some(timestamp);
            value.clone_into(buffer);
        }
        cursor.back()?;
    }
    cursor.seek_for_prev(row)?;
    Ok(None)
}

/// Moves a cursor to the row's next put or delete, and reads that version.
fn first_data(cursor: &mut Cursor<'_>, row: &[u8]) -> Result<Option<Version>, ReadError> {
    while let Some((stored, value)) = cursor.entry().filter(|(stored, _)| stored.starts_with(row)) {
        let (timestamp, entry) = entry(stored, value)?;
        if let Entry::Data(record) = entry {
            return Ok(Some(Version { commit_ts: timestamp, record }));
        }
        // Follow a last change only if it is older than its record, so that the cursor always moves forward.
        match entry.last_change().filter(|last_change| *last_change < timestamp) {
            Some(last_change) => cursor.seek(&key::commit(row, last_change))?,
            None => cursor.forward()?,
        }
    }
    Ok(None)
}

/// Moves a cursor forward while `passes` holds for its key. After a few steps it seeks the key that `target` gives.
pub(crate) fn pass(
    cursor: &mut Cursor<'_>,
    passes: impl Fn(&[u8]) -> bool,
    target: impl FnOnce() -> Bytes,
) -> Result<(), ReadError> {
    for _ in 0..STEPS_PER_SEEK {
        if !cursor.key().is_some_and(&passes) {
            return Ok(());
        }
        cursor.forward()?;
    }
    cursor.seek(&target())
}

/// Moves a cursor back to the last key before a row.
pub(crate) fn pass_back(cursor: &mut Cursor<'_>, row: &[u8]) -> Result<(), ReadError> {
    for _ in 0..STEPS_PER_SEEK {
        if !cursor.key().is_some_and(|stored| stored.starts_with(row)) {
            return Ok(());
        }
        cursor.back()?;
    }
    cursor.seek_for_prev(row)
}
