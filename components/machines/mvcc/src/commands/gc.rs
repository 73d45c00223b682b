//! MVCC garbage collection in one region: deletes the versions that no read at or above the GC safe point can see
//! (T20).
//!
//! A *row* is an encoded key, and its *records* are its versions and rollbacks. Of a row's records at or below the safe
//! point, only the newest put or delete matters. A put stays. A delete is removed last, after all versions that it
//! hides, or a crash in between would bring an old value back.
//!
//! A request searches for garbage without latches, in *slices* that each read a limited amount. It then latches the
//! rows and writes a batch. It need not read them again under the latches: all locks below the safe point were resolved
//! before that point was set, so these records never change.
//!
//! etcd's keys are collected at the *history point*, an older safe point that follows etcd's compaction. Their versions
//! between the two points stay, and the request measures their size (E15).

use std::time::Duration;

use bytes::Bytes;
use layer::{Step, Turn, WriteBatch};
use proto::txn::{RegionGcRequest, RegionGcResponse};
use types::{ColumnFamily, Instant, KeyRange, Timestamp, etcd_keys, planted};

use crate::context::{Context, Evaluated};
use crate::history::HistorySize;
use crate::key;
use crate::record::{Kind, Record};
use crate::versions::{parts, pass};

/// The most rows, stored keys and bytes of keys in one batch.
const BATCH_ROWS: usize = 256;
const BATCH_KEYS: usize = 1024;
const BATCH_BYTES: u64 = 256 << 10;
/// A request that has read this many bytes ends before the next row.
const REQUEST_BYTES: u64 = 1 << 20;
/// A request ends after this many batches, even inside a row. The next request must then pass the tombstones of that
/// row again.
const REQUEST_BATCHES: usize = 128;
/// A request also ends so long after its first batch.
const REQUEST_WRITE_TIME: Duration = Duration::from_millis(500);
/// Measuring a value in the column family `default` means reading it. Each time a request has read this many bytes
/// more, it halves the share of such values that it reads. An unread value counts with the size of the last one read.
const MEASURED_BYTES: u64 = 16 << 20;

/// The progress of one GC request.
#[derive(Default)]
pub(super) struct GcPass {
    response: RegionGcResponse,
    /// The point at which etcd's keys are collected. It is not above the GC safe point.
    history_point: Timestamp,
    /// The measured history of the finished rows. The next request measures an unfinished row again.
    history: HistorySize,
    /// The next stored key to look at; `None` before the first slice.
    position: Option<Bytes>,
    row: Option<Row>,
    garbage: Garbage,
    /// Whether the garbage is ready to be written, so that the next evaluation runs under its latches.
    is_full: bool,
    batches: usize,
    first_batch: Option<Instant>,
    /// The number of keys in the batch that is being written. They count as deleted after its apply.
    unconfirmed_keys: u64,
    is_over: bool,
}

/// The state of the row that the search is in.
#[derive(Default)]
struct Row {
    row: Bytes,
    /// The point at which this row is collected: the GC safe point, or the history point.
    safe_point: Timestamp,
    /// Whether the newest put or delete at or below the safe point was passed.
    has_newest: bool,
    /// The stored key of that newest version, if it is a delete. It is removed when the row ends.
    delete: Option<Bytes>,
    /// The timestamp of the last put or delete that was measured. The next older put becomes garbage at this timestamp.
    hidden_at: Option<Timestamp>,
    long_values: u64,
    long_value_bytes: usize,
    history: HistorySize,
}

impl Row {
    /// Adds the size of a record to the row's measured history, if GC keeps the record only because the history point
    /// lies below the GC safe point. For a rollback, `record` is `None`.
    fn measure(
        &mut self,
        context: Context<'_>,
        response: &mut RegionGcResponse,
        (timestamp, record): (Timestamp, Option<Record>),
        mut bytes: usize,
    ) -> Result<(), layer::ReadError> {
        let kind = record.as_ref().map(|record| record.kind);
        let until = if kind == Some(Kind::Put) { self.hidden_at } else { Some(timestamp) };
        if kind.is_some_and(Kind::is_data) {
            self.hidden_at = Some(timestamp);
        }
        let Some(until) = until.filter(|until| *until > self.safe_point) else { return Ok(()) };
        if let Some(record) = record.filter(Record::has_long_value) {
            if u64::from(self.long_values.trailing_zeros()) >= response.read_bytes / MEASURED_BYTES {
                self.long_value_bytes = self.row.len() + context.versions().value(&self.row, record)?.len();
                response.read_bytes += self.long_value_bytes as u64;
            }
            self.long_values += 1;
            bytes += self.long_value_bytes;
        }
        self.history.count(until, bytes as u64, Timestamp(response.safe_point));
        Ok(())
    }
}

#[derive(Default)]
struct Garbage {
    batch: WriteBatch,
    rows: Vec<Bytes>,
    bytes: u64,
}

impl Garbage {
    fn add(&mut self, row: &Bytes, family: ColumnFamily, key: Bytes) {
        if self.rows.last() != Some(row) {
            self.rows.push(row.clone());
        }
        self.bytes += key.len() as u64;
        self.batch.delete(family, key);
    }

    fn is_full(&self, turn: &Turn<'_>) -> bool {
        self.rows.len() >= BATCH_ROWS
            || self.batch.mutations.len() >= BATCH_KEYS
            || self.bytes >= turn.max_gc_bytes().clamp(1, BATCH_BYTES)
    }
}

impl GcPass {
    /// Returns the rows to latch for the next evaluation. There are none during the search.
    pub(super) fn rows(&self) -> &[Bytes] {
        if self.is_full { &self.garbage.rows } else { &[] }
    }

    pub(super) fn evaluate(&mut self, context: Context<'_>, request: &RegionGcRequest) -> Evaluated<RegionGcResponse> {
        // The store evaluates the request again only after it has applied the batch, so the keys are deleted now.
        let deleted_keys = std::mem::take(&mut self.unconfirmed_keys);
        self.response.deleted_keys += deleted_keys;
        context.mvcc.metrics().swept_keys.inc_by(deleted_keys);
        if self.is_full {
            return Ok(self.delete(context.turn));
        }
        if self.is_over {
            return Ok(self.answer());
        }
        // On a full disk each batch may wait for a flush (D18). A request with many such waits would outlast its
        // deadline.
        if self.first_batch.is_some_and(|first| context.turn.now().since(first) >= REQUEST_WRITE_TIME) {
            self.batches = REQUEST_BATCHES;
        }
        if self.position.is_none() {
            // Use one safe point for the whole request. With a newer one in the middle of a row, the records that were
            // passed already would have been judged differently.
            let points = context.mvcc.safe_points();
            self.response.safe_point = points.gc.0;
            self.history_point = points.oldest_kept().min(points.gc);
            if self.response.safe_point == 0 {
                return Ok(self.answer());
            }
            // A start inside a row would miss the row's newest version, and keep an older one in its place.
            self.position =
                Some(key::row(&request.start_row).map_or_else(|| request.start_row.clone(), Bytes::copy_from_slice));
        }
        if !context.turn.is_long() {
            return Ok(Step::More);
        }
        self.search(context)?;
        self.is_full = !self.garbage.rows.is_empty() && (self.is_over || self.garbage.is_full(context.turn));
        Ok(match (self.is_full, self.is_over) {
            (true, _) => Step::Again,
            (false, true) => self.answer(),
            (false, false) => Step::More,
        })
    }

    fn answer(&self) -> Step<RegionGcResponse> {
        Step::Answer(RegionGcResponse { history: self.history.parts().collect(), ..self.response.clone() })
    }

    /// Collects garbage until the batch is full, the slice is over, or the request ends.
    fn search(&mut self, context: Context<'_>) -> Result<(), layer::ReadError> {
        let safe_point = Timestamp(self.response.safe_point);
        let start = self.position.clone().unwrap_or_default();
        let mut cursor = context.versions().cursor(ColumnFamily::Write, KeyRange { start, end: Bytes::new() })?;
        cursor.seek_to_first()?;
        loop {
            let entry = cursor.entry();
            let ended = self.row.take_if(|row| entry.is_none_or(|(stored, _)| !stored.starts_with(&row.row)));
            if let Some(Row { row, delete, history, .. }) = ended {
                if let Some(delete) = delete {
                    self.garbage.add(&row, ColumnFamily::Write, delete);
                }
                self.history.add(history.parts());
            }
            let Some((stored, value)) = entry else {
                self.is_over = true;
                return Ok(());
            };
            let (row, timestamp, is_rollback) = parts(stored)?;
            if self.batches >= REQUEST_BATCHES || self.row.is_none() && self.response.read_bytes >= REQUEST_BYTES {
                (self.is_over, self.response.next_row) = (true, Some(Bytes::copy_from_slice(row)));
                return Ok(());
            }
            if self.garbage.is_full(context.turn) || context.turn.is_slice_over() {
                self.position = Some(Bytes::copy_from_slice(stored));
                return Ok(());
            }
            let bytes = stored.len() + value.len();
            self.response.read_bytes += bytes as u64;
            let is_kept = row.starts_with(etcd_keys::KEYS) && !planted!("sweep-ignores-history");
            let state = self.row.get_or_insert_with(|| Row {
                row: Bytes::copy_from_slice(row),
                safe_point: if is_kept { self.history_point } else { safe_point },
                ..Row::default()
            });
            if timestamp > safe_point {
                let is_newer = |stored: &[u8]| {
                    key::version(stored).is_some_and(|(row, timestamp, _)| row == state.row && timestamp > safe_point)
                };
                pass(&mut cursor, is_newer, || key::commit(&state.row, safe_point))?;
                continue;
            }
            let record = (!is_rollback).then(|| Record::decode(value)).transpose()?;
            match record {
                record if timestamp > state.safe_point => {
                    state.measure(context, &mut self.response, (timestamp, record), bytes)?
                }
                Some(record) if record.kind.is_data() && !state.has_newest => {
                    state.has_newest = true;
                    state.delete = (record.kind == Kind::Delete).then(|| Bytes::copy_from_slice(stored));
                    state.measure(context, &mut self.response, (timestamp, Some(record)), bytes)?;
                }
                record => {
                    self.garbage.add(&state.row, ColumnFamily::Write, Bytes::copy_from_slice(stored));
                    if let Some(record) = record.filter(Record::has_long_value) {
                        self.garbage.add(&state.row, ColumnFamily::Default, key::value(&state.row, record.start_ts));
                    }
                }
            }
            cursor.forward()?;
        }
    }

    fn delete(&mut self, turn: &Turn<'_>) -> Step<RegionGcResponse> {
        self.first_batch.get_or_insert(turn.now());
        let batch = std::mem::take(&mut self.garbage).batch;
        self.is_full = false;
        self.batches += 1;
        self.unconfirmed_keys = batch.mutations.len() as u64;
        Step::Write(batch, None)
    }
}
