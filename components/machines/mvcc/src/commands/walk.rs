//! The iteration over a range that all scans share (G1). It returns the range in pieces, called *chunks*.
//!
//! A *row* is an encoded key. A row is *dead* if it has no value at the read's timestamp, and no record above it. Until
//! GC removes them, many dead rows make a scan slow, as at the head of a queue. So the leader caches ranges of dead
//! rows as *gaps*. A walk skips the known gaps, and reports the new ones that it finds. A *slice* is the amount of
//! reading that one evaluation of a request may do.
//!
//! Each chunk reads versions first, and then only the locks in the range that it has covered. So a short scan does not
//! pass the tombstones of the locks in the whole region.

use bytes::{Bytes, BytesMut};
use engine::EngineError;
use layer::{Cursor, ReadError};
use observe::metrics::txn::GapEvent;
use types::{ColumnFamily, KeyRange, Timestamp, planted};

use crate::context::Context;
use crate::gaps::{Chain, Gap, Watch};
use crate::key;
use crate::record::Lock;
use crate::versions::{QUICK_DEAD, RowState, Version, parts, pass, pass_back, read_row, read_row_back};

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
    fn order<T>(self, first: T, second: T) -> (T, T) {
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

    /// Returns the next chunk of `range`. Skips one gap, or reads until the query has its values, the slice is over, or
    /// a gap begins. The chunk's `rest` is always shorter than `range`.
    pub(super) fn next(&mut self, context: Context<'_>, range: &KeyRange, query: Query) -> Result<Chunk, ReadError> {
        let direction = query.direction;
        let metrics = context.mvcc.metrics();
        let overlaps = |gap: &&Chain| gap.range.is_below_end(&range.start) && range.is_below_end(&gap.range.start);
        let mut gaps = self.watch.skippable(query.changed_after).iter().filter(overlaps);
        let gap = if direction == Direction::Forward { gaps.next() } else { gaps.next_back() };
        // End the cursors before the gap. One move could otherwise pass all tombstones in it.
        let (part, behind_gap) =
            gap.map_or_else(|| (range.clone(), NO_ROWS), |gap| direction.around(range, &gap.range));
        if part.is_empty() {
            metrics.gaps[GapEvent::Skipped].inc_by(gap.is_some().into());
            let newest = gap.filter(|_| !planted!("tally-forgets-gaps")).map_or(Timestamp::ZERO, |gap| gap.since);
            return Ok(Chunk { rows: Vec::new(), rest: behind_gap, newest, newer: Vec::new() });
        }

        let mut runs = Runs::new(&self.watch, direction, &part, self.crowded.take());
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
            gap.range = gap.range.intersect(&covered);
            locks.iter().for_each(|(row, _)| gap.cut(row));
        }
        self.watch.learn(gaps, context.mvcc.shared_by_gaps());
        Ok(Chunk { rows: merge(rows, locks, direction), rest: direction.around(range, &covered).1, newest, newer })
    }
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
        let is_wanted = commit_ts > query.changed_after || has_value && query.values.is_some();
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

/// Finds the gaps of one chunk. A *run* is the range between two neighbouring rows that are not dead. A run with many
/// dead rows becomes a gap. The first and the last run may become gaps even if they are short, because they may extend
/// a known gap.
struct Runs<'a> {
    range: &'a KeyRange,
    direction: Direction,
    min_rows: u64,
    wants_outer: bool,
    crowded: Option<usize>,
    gaps: Vec<Gap>,
    /// The number of the present run in its chunk. The next fields describe that run, and go into its [`Gap`].
    number: usize,
    /// The row before the run.
    before: Option<Bytes>,
    /// How many dead rows the run has.
    rows: u64,
    /// The timestamp of the run's newest delete.
    since: Timestamp,
    /// A dead row of the run. When a write cuts the gap in two, the side with this row stays.
    anchor: Vec<u8>,
}

impl<'a> Runs<'a> {
    fn new(watch: &Watch, direction: Direction, range: &'a KeyRange, crowded: Option<usize>) -> Self {
        Self {
            range,
            direction,
            min_rows: watch.min_rows(),
            wants_outer: watch.has_gaps(),
            crowded,
            gaps: Vec::new(),
            number: 0,
            before: None,
            rows: 0,
            since: Timestamp::ZERO,
            anchor: Vec::new(),
        }
    }

    fn is_long(&self) -> bool {
        self.rows >= self.min_rows
    }

    /// Adds a dead row to the present run. `commit_ts` is the timestamp of its delete.
    fn add(&mut self, row: &[u8], commit_ts: Timestamp) {
        self.rows += 1;
        self.since = self.since.max(commit_ts);
        // Move the anchor of a long run away from the run's border, because writes are most likely at the border.
        if self.rows == 1 || self.rows == self.min_rows {
            row.clone_into(&mut self.anchor);
        }
    }

    /// Ends the present run at a row that is not dead, and begins the next run.
    fn end_at(&mut self, row: &Bytes) {
        self.end(Some(row));
        self.number += 1;
        self.before = Some(row.clone());
        self.rows = 0;
        self.since = Timestamp::ZERO;
        self.anchor.clear();
    }

    /// Ends the last run, and returns the gaps. That run reaches to the end of the range, even if the chunk has ended
    /// earlier, so the caller must cut it to the part that was read.
    fn finish(mut self) -> Vec<Gap> {
        self.end(None);
        self.gaps
    }

    fn end(&mut self, behind: Option<&Bytes>) {
        // A run in which a cursor has given up among tombstones counts as long, so that it becomes a gap. Going
        // backwards, the cursor steps out of a row before that row has ended its run. So the tombstones may lie in the
        // next run, which then counts as long too.
        let later = usize::from(self.direction == Direction::Reverse);
        if self.crowded.is_some_and(|crowded| (crowded..=crowded + later).contains(&self.number)) {
            self.rows += QUICK_DEAD;
        }
        let is_outer = self.before.is_none() || behind.is_none();
        if self.is_long() || is_outer && self.wants_outer {
            let (low, high) = self.direction.order(self.before.as_ref(), behind);
            let start = low.map_or_else(|| self.range.start.clone(), |row| key::behind(row));
            let end = high.map_or_else(|| self.range.end.clone(), |row| Bytes::copy_from_slice(row));
            let anchor = if self.anchor.is_empty() { start.clone() } else { Bytes::copy_from_slice(&self.anchor) };
            self.gaps.push(Gap { range: KeyRange { start, end }, since: self.since, rows: self.rows, anchor });
        }
    }
}
