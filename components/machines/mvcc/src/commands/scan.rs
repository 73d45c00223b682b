//! Reads of ranges: scans in both directions, and the validation of a serializable transaction (T24).
//!
//! A range is read in chunks. Each chunk reads versions first, and then only the locks between them. So a short scan does not pass
//! the deleted locks of the whole region.

use std::collections::BTreeMap;

use bytes::Bytes;
use layer::{Cursor, ReadError, Step};
use proto::kvrpcpb::write_conflict::Reason;
use proto::kvrpcpb::{KvPair, ScanRequest, ScanResponse};
use proto::txn::{ValidateRequest, ValidateResponse};
use types::{ColumnFamily, KeyRange, Timestamp};

use super::access::scan_range;
use super::progress::CommandProgress;
use super::read::{Meaning, Reader, blocked};
use crate::context::{Context, Evaluated, Stop};
use crate::record::Lock;
use crate::versions::{Version, first_data, parts, pass, pass_back, plain};
use crate::{errors, key};

/// Most locks in one chunk, and most bytes of them.
const CHUNK_LOCKS: usize = 4096;
const CHUNK_LOCK_BYTES: usize = 1 << 20;

/// A range that no key lies in.
const NO_ROWS: KeyRange = KeyRange { start: Bytes::from_static(&[0]), end: Bytes::from_static(&[0]) };

/// The next rows of a range, each with its newest put or delete and its lock.
struct Chunk {
    rows: BTreeMap<Bytes, (Option<Version>, Option<Lock>)>,
    /// The part of the range behind the chunk.
    rest: KeyRange,
}

#[derive(Clone, Copy, PartialEq)]
enum Direction {
    Forward,
    Reverse,
}

impl Direction {
    fn start(self, cursor: &mut Cursor<'_>) -> Result<(), ReadError> {
        if self == Self::Forward { cursor.seek_to_first() } else { cursor.seek_to_last() }
    }

    /// Cuts a range behind a row: the part with the row, and the rest.
    fn cut(self, range: &KeyRange, row: &Bytes) -> (KeyRange, KeyRange) {
        let border = if self == Self::Forward { key::behind(row) } else { row.clone() };
        let low = KeyRange { end: border.clone(), ..range.clone() };
        let high = KeyRange { start: border, ..range.clone() };
        if self == Self::Forward { (low, high) } else { (high, low) }
    }
}

/// Reads until `wanted` rows have a value, or the slice is over. A chunk has at least one row, unless the range has none.
fn read_chunk(
    context: Context<'_>,
    range: &KeyRange,
    at: Timestamp,
    direction: Direction,
    wanted: usize,
) -> Result<Chunk, ReadError> {
    let versions = context.versions();
    let mut covered = range.clone();
    let mut chunk = Chunk { rows: BTreeMap::new(), rest: NO_ROWS };
    let mut cursor = versions.cursor(ColumnFamily::Write, range.clone())?;
    // Backwards the cursor meets the oldest version of a row first, so another cursor finds the visible one.
    let mut seeker =
        (direction == Direction::Reverse).then(|| versions.cursor(ColumnFamily::Write, range.clone())).transpose()?;
    direction.start(&mut cursor)?;
    let mut found = 0;
    while let Some(stored) = cursor.key() {
        let row = Bytes::copy_from_slice(parts(stored)?.0);
        let version = if let Some(seeker) = &mut seeker {
            seeker.seek(&key::commit(&row, at))?;
            first_data(seeker, &row)?
        } else {
            let is_newer = |stored: &[u8]| {
                key::version(stored).is_some_and(|(other, timestamp, _)| other == row && timestamp > at)
            };
            pass(&mut cursor, is_newer, || key::commit(&row, at))?;
            first_data(&mut cursor, &row)?
        };
        if let Some(version) = version {
            found += usize::from(version.has_value());
            chunk.rows.insert(row.clone(), (Some(version), None));
        }
        if found >= wanted || context.turn.is_slice_over() {
            (covered, chunk.rest) = direction.cut(range, &row);
            break;
        }
        match direction {
            Direction::Forward => pass(&mut cursor, |stored| stored.starts_with(&row), || key::behind(&row))?,
            Direction::Reverse => pass_back(&mut cursor, &row)?,
        }
    }

    let mut cursor = versions.cursor(ColumnFamily::Lock, covered)?;
    direction.start(&mut cursor)?;
    let mut count = 0;
    let mut bytes = 0;
    while let Some((row, value)) = cursor.entry() {
        let row = Bytes::copy_from_slice(row);
        chunk.rows.entry(row.clone()).or_default().1 = Some(Lock::decode(value)?);
        count += 1;
        bytes += row.len() + value.len();
        if count >= CHUNK_LOCKS || bytes >= CHUNK_LOCK_BYTES {
            let (covered, rest) = direction.cut(range, &row);
            chunk.rows.retain(|row, _| covered.contains(row));
            chunk.rest = rest;
            break;
        }
        if direction == Direction::Forward { cursor.forward()? } else { cursor.back()? }
    }
    Ok(chunk)
}

pub(super) fn scan(
    context: Context<'_>,
    request: &ScanRequest,
    progress: &mut CommandProgress,
) -> Evaluated<ScanResponse> {
    let reader = Reader::new(request.version, request.context.as_ref(), false);
    context.check_read(reader.at)?;
    super::delete_range::check_backup(context, request)?;
    let limit = request.limit as usize;
    let direction = if request.reverse { Direction::Reverse } else { Direction::Forward };
    let rest = progress.rest.get_or_insert_with(|| scan_range(request));
    let pairs = &mut progress.pairs;
    // A short page tells the client that the region has no more keys, so the page is filled.
    while pairs.len() < limit && !rest.is_empty() {
        if context.turn.is_slice_over() {
            return Ok(Step::More);
        }
        let chunk = read_chunk(context, rest, reader.horizon(), direction, limit - pairs.len())?;
        let mut rows = chunk.rows.into_iter();
        while pairs.len() < limit
            && let Some((row, (version, lock))) = if request.reverse { rows.next_back() } else { rows.next() }
        {
            pairs.extend(pair(context, &reader, &row, version, lock, request.key_only)?);
        }
        *rest = chunk.rest;
    }
    Ok(Step::Answer(ScanResponse { pairs: std::mem::take(pairs), ..ScanResponse::default() }))
}

fn pair(
    context: Context<'_>,
    reader: &Reader<'_>,
    row: &[u8],
    version: Option<Version>,
    lock: Option<Lock>,
    key_only: bool,
) -> Result<Option<KvPair>, Stop> {
    let key = plain(row)?;
    let version = match lock.map_or(Meaning::Nothing, |lock| reader.meaning(&key, &lock)) {
        Meaning::Nothing => version,
        Meaning::Committed(version) => Some(version),
        Meaning::Blocks(error) => return blocked(context, error).map(Some),
    };
    let pair = version.map_or(Ok(None), |version| reader.pair(context, row, key, version, key_only))?;
    Ok(pair.map(|pair| KvPair { commit_ts: 0, ..pair }))
}

/// A read at the commit timestamp that fails on each change since the start. It never waits for a lock.
pub(super) fn validate(
    context: Context<'_>,
    request: &ValidateRequest,
    progress: &mut CommandProgress,
) -> Evaluated<ValidateResponse> {
    let start_ts = Timestamp(request.start_ts);
    let reader = Reader::new(request.commit_ts, None, false);
    // A delete between both timestamps may be collected as soon as the safe point has passed the start.
    context.check_read(start_ts)?;
    while let Some(range) = request.ranges.get(progress.done) {
        if context.turn.is_slice_over() {
            return Ok(Step::More);
        }
        let rest = progress.rest.get_or_insert_with(|| key::encode_range(&range.start_key, &range.end_key));
        let chunk = read_chunk(context, rest, reader.at, Direction::Forward, usize::MAX)?;
        for (row, (version, lock)) in chunk.rows {
            if let Some(version) =
                version.filter(|version| version.commit_ts > start_ts && version.record.start_ts != start_ts)
            {
                return Err(errors::conflict(
                    &plain(&row)?,
                    &Bytes::new(),
                    start_ts,
                    version.as_conflict(),
                    Reason::Optimistic,
                )
                .into());
            }
            if let Some(lock) = lock.filter(|lock| lock.start_ts != start_ts)
                && let Meaning::Blocks(error) = reader.meaning(&plain(&row)?, &lock)
            {
                return Err(Stop::Key(error));
            }
        }
        progress.rest = Some(chunk.rest).filter(|rest| !rest.is_empty());
        progress.done += usize::from(progress.rest.is_none());
    }
    Ok(Step::Answer(ValidateResponse::default()))
}
