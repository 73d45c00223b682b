//! The iteration over a range that all scans share (G1). It returns the range in pieces, called *chunks*.
//!
//! A *row* is an encoded key. A row is *dead* if it has no value at the read's timestamp, and no record above it. Until
//! GC removes them, many dead rows make a scan slow, as at the head of a queue. So the leader caches ranges of dead
//! rows as *gaps*. A walk skips the known gaps, and reports the new ones that it finds. A gap may have a few *holes*:
//! rows that the walk must still read. A *slice* is the amount of reading that one evaluation of a request may do.
//!
//! Each chunk reads versions first, and then only the locks in the range that it has covered. So a short scan does not
//! pass the tombstones of the locks in the whole region.

use bytes::{Bytes, BytesMut};
use engine::EngineError;
use layer::{Cursor, ReadError};
use observe::metrics::txn::GapEvent;
use types::{ColumnFamily, KeyRange, Timestamp, planted};

use super::runs::Runs;
use crate::context::Context;
use crate::gaps::{Chain, Watch};
use crate::key;
use crate::record::Lock;
use crate::versions::{RowState, Version, parts, pass, pass_back, read_row, read_row_back};

/// The most locks in one chunk, and their most bytes.
const CHUNK_LOCKS: usize = 4096;
const CHUNK_LOCK_BYTES: usize = 1 << 20;
/// The rows of a chunk share buffers of this size.
const ROW_BUFFER_BYTES: usize = 1024;

/// A range that no key lies in.
pub(super) const NO_ROWS: KeyRange = KeyRange { start: Bytes::from_static(&[0]), end: Bytes::from_static(&[0]) };

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Direction {
    Forward,
    Reverse,
}

impl Direction {
    fn start(self, cursor: &mut Cursor<'_>) -> Result<(), ReadError> {
        if self == Self::Forward { cursor.seek_to_first() } else { cursor.seek_to_last() }
    }

    /// Turns a pair in the order of the keys into one in the order of the walk, and back.
    pub(super) fn order<T>(self, first: T, second: T) -> (T, T) {
        if self == Self::Forward { (first, second) } else { (second, first) }
    }

    /// Returns the part of a range that the walk has covered when it has read `row`.
    fn through(self, range: &KeyRange, row: &[u8]) -> KeyRange {
        match self {
            Self::Forward => KeyRange::new(range.start.clone(), key::behind(row)),
            Self::Reverse => KeyRange::new(Bytes::copy_from_slice(row), range.end.clone()),
        }
    }

    /// Returns the two parts of `range` outside of `inner`, which overlaps it, in the order of the walk.
    fn around(self, range: &KeyRange, inner: &KeyRange) -> (KeyRange, KeyRange) {
        let low =
            if inner.start <= range.start { NO_ROWS } else { KeyRange::new(range.start.clone(), inner.start.clone()) };
        let high = if inner.end.is_empty() { NO_ROWS } else { KeyRange::new(inner.end.clone(), range.end.clone()) };
        self.order(low, high)
    }
}

/// What a walk looks for. Only `values` may differ between its chunks.
#[derive(Clone, Copy)]
pub(super) struct Query {
    pub(super) direction: Direction,
    /// The timestamp at which the versions are read.
    pub(super) at: Timestamp,
    /// Each version above this timestamp is wanted, even a delete.
    pub(super) changed_after: Timestamp,
    /// A chunk ends when it has this many values. `None` means that only changes are wanted, and no other values.
    pub(super) values: Option<usize>,
}

impl Query {
    /// Returns whether the walk returns a row with this version.
    fn wants(&self, version: &Version) -> bool {
        version.commit_ts > self.changed_after || version.has_value() && self.values.is_some()
    }
}

/// A row with a wanted version, or a lock, or both.
pub(super) struct Row {
    pub(super) row: Bytes,
    pub(super) version: Option<Version>,
    pub(super) lock: Option<Lock>,
}

/// The next rows of a range, in the order of the walk.
pub(super) struct Chunk {
    pub(super) rows: Vec<Row>,
    /// The part of the range that follows the chunk.
    pub(super) rest: KeyRange,
    /// No put or delete that the query sees in the chunk lies above this timestamp. Dead rows and gaps count too.
    pub(super) newest: Timestamp,
    /// The rows with a version or a rollback above the query's timestamp. Some may lie beyond the end of the chunk.
    pub(super) newer: Vec<Bytes>,
    /// Whether the rows are holes of a gap, so that a cursor would pass many deleted keys between them.
    pub(super) is_sparse: bool,
}

impl Chunk {
    fn empty(rest: KeyRange, newest: Timestamp) -> Self {
        Self { rows: Vec::new(), rest, newest, newer: Vec::new(), is_sparse: true }
    }
}

/// What a walk keeps between its chunks, which all read one snapshot.
pub(super) struct Walk {
    /// The walk's view of the leader's gaps (not a watch of a change feed). It gives the gaps that are valid for the
    /// snapshot, and takes the new ones.
    watch: Watch,
    /// A cursor gives up when it meets too many of the engine's tombstones, and the chunk is then read again. After
    /// such an attempt, this is the number of the run of dead rows (see `Runs`) in which the cursor gave up. The next
    /// attempt makes that run a gap.
    crowded: Option<usize>,
}

impl Walk {
    pub(super) fn new(watch: Watch) -> Self {
        Self { watch, crowded: None }
    }

    /// Returns the next chunk of `range`. Passes one gap, or the rows before it, and stops early when the query has its
    /// values or the slice is over. The chunk's `rest` is always shorter than `range`.
    pub(super) fn next(&mut self, context: Context<'_>, range: &KeyRange, query: Query) -> Result<Chunk, ReadError> {
        let direction = query.direction;
        let overlaps = |gap: &&Chain| gap.range.is_below_end(&range.start) && range.is_below_end(&gap.range.start);
        let mut gaps = self.watch.skippable(query.changed_after).iter().filter(overlaps);
        let gap = if direction == Direction::Forward { gaps.next() } else { gaps.next_back() };
        // End the cursors before the gap. One move could otherwise pass all tombstones in it.
        let part = gap.map_or_else(|| range.clone(), |gap| direction.around(range, &gap.range).0);
        if part.is_empty() {
            let Some(gap) = gap else { return Ok(Chunk::empty(NO_ROWS, Timestamp::ZERO)) };
            let (chunk, dead_holes) = pass_gap(context, gap, range, query)?;
            // A query may have a made-up timestamp that lies far in the future.
            self.watch.close_holes(dead_holes, query.changed_after.min(context.memory.max_ts()));
            self.watch.drop_outdated(context.mvcc.safe_points().gc);
            return Ok(chunk);
        }

        let mut runs = Runs::new(&self.watch, direction, &part, context.memory.max_ts(), self.crowded.take());
        let read = read_versions(context, &part, query, &mut runs);
        if let Err(ReadError::Engine(EngineError::Unfinished)) = read {
            self.crowded = Some(runs.number);
        }
        let Stretch { mut rows, mut covered, newest, newer } = read?;
        let mut gaps = runs.finish();

        let (locks, last) = read_locks(context, &covered, direction)?;
        if let Some(last) = last {
            covered = direction.through(&covered, &last);
            rows.retain(|row| covered.contains(&row.row));
        }
        for gap in &mut gaps {
            gap.narrow(&covered);
            locks.iter().for_each(|(row, _)| gap.cut(row));
        }
        self.watch.learn(gaps, context.mvcc.shared_by_gaps());
        let rest = direction.around(range, &covered).1;
        Ok(Chunk { rows: merge(rows, locks, direction), rest, newest, newer, is_sparse: false })
    }
}

/// Passes a gap at the beginning of `range`, and reads only its holes (G7). Also returns the holes that are dead in the
/// snapshot, each with the timestamp of its delete.
fn pass_gap(
    context: Context<'_>,
    gap: &Chain,
    range: &KeyRange,
    query: Query,
) -> Result<(Chunk, Vec<(Timestamp, Bytes)>), ReadError> {
    let direction = query.direction;
    context.mvcc.metrics().gaps[GapEvent::Skipped].inc();
    let newest = if planted!("tally-forgets-gaps") { Timestamp::ZERO } else { gap.since };
    let mut chunk = Chunk::empty(direction.around(range, &gap.range).1, newest);
    let mut dead = Vec::new();
    let mut missing = query.values.unwrap_or(usize::MAX);
    let mut holes = gap.holes_in(range);
    while let Some(row) = if direction == Direction::Forward { holes.next() } else { holes.next_back() } {
        let RowState { version, has_newer } = context.versions().state(row, query.at)?;
        let lock = context.locks(&KeyRange::new(row.clone(), key::behind(row)), false)?.next()?;
        let lock = lock.map(|(_, lock)| lock).filter(|_| !planted!("hole-lacks-lock"));
        let has_value = version.as_ref().is_some_and(Version::has_value);
        let commit_ts = version.as_ref().map_or(Timestamp::ZERO, |version| version.commit_ts);
        let version = version.filter(|version| query.wants(version));
        chunk.newest = chunk.newest.max(commit_ts);
        chunk.newer.extend(has_newer.then(|| row.clone()));
        let is_locked = lock.is_some() && !planted!("hole-closes-under-lock");
        let has_newer = has_newer && !planted!("hole-closes-below-version");
        if !has_value && !has_newer && !is_locked && version.is_none() {
            dead.push((commit_ts, row.clone()));
        }
        missing -= usize::from(has_value && version.is_some());
        if version.is_some() || lock.is_some() {
            chunk.rows.push(Row { row: row.clone(), version, lock });
        }
        if missing == 0 || context.turn.is_slice_over() {
            chunk.rest = direction.around(range, &direction.through(range, row)).1;
            break;
        }
    }
    Ok((chunk, dead))
}

/// The versions of a [`Chunk`], before its locks are read.
struct Stretch {
    rows: Vec<Row>,
    /// The part of the range that was read.
    covered: KeyRange,
    newest: Timestamp,
    newer: Vec<Bytes>,
}

/// Reads the first rows of a range that have a wanted version. Reports each row that it passes to `runs`.
fn read_versions(
    context: Context<'_>,
    range: &KeyRange,
    query: Query,
    runs: &mut Runs<'_>,
) -> Result<Stretch, ReadError> {
    let open = || context.versions().cursor(ColumnFamily::Write, range.clone());
    let mut cursor = open()?;
    let mut seeker = None;
    let mut rows = Vec::new();
    let mut newest = Timestamp::ZERO;
    let mut newer = Vec::new();
    let mut missing = query.values.unwrap_or(usize::MAX);
    let mut buffer = BytesMut::with_capacity(ROW_BUFFER_BYTES);
    let mut record = Vec::new();
    query.direction.start(&mut cursor)?;
    while let Some(stored) = cursor.key() {
        buffer.clear();
        buffer.extend_from_slice(parts(stored)?.0);
        let state = match query.direction {
            Direction::Forward => Some(read_row(&mut cursor, &buffer, query.at)?),
            // This may be the last row of a short walk. Reading it backwards steps out of the row, and that step may
            // pass any number of tombstones. So read it forwards, with a second cursor.
            Direction::Reverse if missing == 1 && !runs.is_long() => None,
            Direction::Reverse => read_row_back(&mut cursor, &buffer, query.at, &mut record)?,
        };
        let RowState { version, has_newer } = match state {
            Some(state) => state,
            None => {
                let seeker = match &mut seeker {
                    Some(seeker) => seeker,
                    None => seeker.insert(open()?),
                };
                seeker.seek(&buffer)?;
                read_row(seeker, &buffer, query.at)?
            }
        };
        let has_value = version.as_ref().is_some_and(Version::has_value);
        let commit_ts = version.as_ref().map_or(Timestamp::ZERO, |version| version.commit_ts);
        let is_wanted = version.as_ref().is_some_and(|version| query.wants(version));
        let kept = if is_wanted || has_value || has_newer { Some(buffer.split().freeze()) } else { None };
        if has_value || !planted!("tally-forgets-deletes") {
            newest = newest.max(commit_ts);
        }
        if has_newer {
            newer.extend(kept.clone());
        }
        match &kept {
            Some(row) => runs.end_at(row),
            None => runs.add(&buffer, commit_ts),
        }
        let row: &[u8] = match kept {
            Some(row) if is_wanted => {
                missing -= usize::from(has_value);
                rows.push(Row { row, version, lock: None });
                &rows[rows.len() - 1].row
            }
            _ => kept.as_deref().unwrap_or(&buffer),
        };
        if missing == 0 || context.turn.is_slice_over() {
            let covered = query.direction.through(range, row);
            return Ok(Stretch { rows, covered, newest, newer });
        }
        match query.direction {
            Direction::Forward => pass(&mut cursor, |stored| stored.starts_with(row), || key::behind(row))?,
            Direction::Reverse => pass_back(&mut cursor, row)?,
        }
    }
    Ok(Stretch { rows, covered: range.clone(), newest, newer })
}

/// Rows with their locks.
type Locks = Vec<(Bytes, Lock)>;

/// Reads the first locks of a range. If it stops at the limit of a chunk, it also returns the row of the last lock.
fn read_locks(
    context: Context<'_>,
    range: &KeyRange,
    direction: Direction,
) -> Result<(Locks, Option<Bytes>), ReadError> {
    let mut source = context.locks(range, direction == Direction::Reverse)?;
    let mut locks = Vec::new();
    let mut bytes = 0;
    while let Some((row, lock)) = source.next()? {
        bytes += row.len() + lock.bytes();
        locks.push((row.clone(), lock));
        if locks.len() >= CHUNK_LOCKS || bytes >= CHUNK_LOCK_BYTES {
            return Ok((locks, Some(row)));
        }
    }
    Ok((locks, None))
}

/// Merges the locks into the rows. Both lists are in the order of the walk.
fn merge(rows: Vec<Row>, locks: Locks, direction: Direction) -> Vec<Row> {
    if locks.is_empty() {
        return rows;
    }
    let mut merged = Vec::with_capacity(rows.len() + locks.len());
    let mut rows = rows.into_iter().peekable();
    for (row, lock) in locks {
        let is_before = |other: &Row| if direction == Direction::Forward { other.row < row } else { other.row > row };
        merged.extend(std::iter::from_fn(|| rows.next_if(is_before)));
        let version = rows.next_if(|other| other.row == row).and_then(|same| same.version);
        merged.push(Row { row, version, lock: Some(lock) });
    }
    merged.extend(rows);
    merged
}
