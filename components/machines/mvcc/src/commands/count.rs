//! Counts keys without returning them, as etcd's `count` needs (G5). A scan with `skip` does this first, before it
//! reads any pairs.
//!
//! The leader keeps *cached counts*. Each says how many keys of a range had a value at a timestamp, and lists the rows
//! (encoded keys) that have changed since. A count adds these up, corrects them by their changed rows, and reads only
//! the rows between them. It leaves new cached counts for the next request.

use std::sync::Arc;

use bytes::Bytes;
use layer::ReadError;
use observe::metrics::txn::GapEvent;
use proto::kvrpcpb::{IsolationLevel, ScanRequest};
use types::{KeyRange, Timestamp, planted};

use super::access::scan_range;
use super::read::{Meaning, Reader};
use super::walk::{Direction, NO_ROWS, Query, Row, Walk};
use crate::context::Context;
use crate::gaps::{CachedCount, CachedCountWatch};
use crate::history;
use crate::record::Lock;
use crate::tenure::Memory;
use crate::versions::{Version, plain};

/// What a count keeps between its slices, the pieces in which a long read is evaluated.
pub(super) struct Count {
    watch: CachedCountWatch,
    range: KeyRange,
    /// Whether the range has only etcd's keys, whose versions stay until etcd's compaction (E15).
    is_kept: bool,
    /// The most keys to read. Keys that come from cached counts are not limited.
    max_read: u64,
    /// How many keys were counted by reading them.
    pub(super) read: u64,
    /// How many keys were taken from cached counts.
    pub(super) cached_keys: u64,
    /// The cached count for the keys that were counted last. It may still grow.
    open: Option<(Arc<CachedCount>, Source)>,
    /// The new cached counts of this slice.
    found: Vec<Arc<CachedCount>>,
    is_over: bool,
}

/// Where a cached count comes from.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    /// This request has read all its rows.
    Rows,
    /// The leader had it already, and it is unchanged.
    Known,
    /// The leader had it, and this request has corrected it, or has joined it with its neighbour.
    Renewed,
}

impl Count {
    /// Begins a count. Returns `None` unless the scan asks for one with `skip`, goes forward, and reads a snapshot that
    /// later commits cannot change (T9). Call this after max_ts is raised, and before the snapshot.
    pub(super) fn of(memory: &Memory, request: &ScanRequest) -> Option<Box<Self>> {
        let at = Timestamp(request.version);
        let is_isolated = || request.context.as_ref().is_none_or(|sent| sent.isolation_level() == IsolationLevel::Si);
        if request.skip == 0 || request.limit == 0 || request.reverse || !at.is_finite() || !is_isolated() {
            return None;
        }
        Some(Box::new(Self {
            watch: memory.gaps.watch_cached_counts(at)?,
            range: scan_range(request),
            is_kept: history::encloses(&request.start_key, &request.end_key),
            max_read: request.skip.into(),
            read: 0,
            cached_keys: 0,
            open: None,
            found: Vec::new(),
            is_over: false,
        }))
    }

    /// Counts keys from the start of `rest`, and moves that start along. Stops at the end of `rest`, at a lock that
    /// matters to the reader, or after `max_read` keys. Returns `false` if the slice is over before that.
    pub(super) fn run(
        &mut self,
        context: Context<'_>,
        reader: &Reader<'_>,
        walk: &mut Walk,
        rest: &mut KeyRange,
    ) -> Result<bool, ReadError> {
        let known = self.watch.known();
        while !self.is_over && !context.turn.is_slice_over() {
            if rest.is_empty() || self.read >= self.max_read {
                self.is_over = true;
                break;
            }
            let mut ahead =
                known.starting_at(&rest.start).iter().take_while(|cached| rest.encloses(&cached.range)).peekable();
            let here = ahead.next_if(|cached| cached.range.start == rest.start);
            let end = ahead.next().map_or(&rest.end, |next| &next.range.start).clone();
            *rest = match here.map(|cached| self.correct(context, reader, cached)).transpose()?.flatten() {
                Some((cached, source)) => {
                    let behind = behind(rest, &cached.range.end);
                    context.mvcc.metrics().tallies[GapEvent::Skipped].inc();
                    self.take(cached, source, reader.at);
                    behind
                }
                None => self.read_chunk(context, reader, walk, rest, end)?,
            };
        }
        if self.is_over {
            self.close();
        }
        // Hand the new cached counts over after each slice, so that even a count that times out helps the next one.
        self.watch.leave(std::mem::take(&mut self.found), context.mvcc.shared_by_gaps());
        Ok(self.is_over)
    }

    /// Brings a cached count to the reader's timestamp, by reading its changed rows. Returns `None` if its whole range
    /// must be read.
    fn correct(
        &self,
        context: Context<'_>,
        reader: &Reader<'_>,
        known: &Arc<CachedCount>,
    ) -> Result<Option<(Arc<CachedCount>, Source)>, ReadError> {
        let is_too_new = known.newest > reader.at && !planted!("tally-for-older-reader");
        // A cached count is of no use if it includes a version above the reader's timestamp. A cached count that has
        // grown large is also read again, which divides it. Otherwise each request whose range ends inside it would
        // have to read many rows.
        if is_too_new || known.keys > 2 * self.watch.bounds().cached_count_keys {
            return Ok(None);
        }
        if known.changed.is_empty() {
            return Ok(Some((Arc::clone(known), Source::Known)));
        }
        // The correction reads the changed rows at the old timestamp of the cached count. GC must not have passed that
        // timestamp, and this is checked after the snapshot, as for any read (T18).
        if known.at < history::oldest(context.mvcc.safe_points(), self.is_kept) && !planted!("tally-below-safe-point") {
            return Ok(None);
        }
        let versions = context.versions();
        let mut cached = CachedCount { at: reader.at, changed: Vec::new(), range: known.range.clone(), ..**known };
        for row in &known.changed {
            let lock = context.lock(row)?;
            if matters(reader, row, lock.as_ref())? && !planted!("tally-passes-lock") {
                return Ok(None);
            }
            let (last, _) = versions.newest(row)?;
            let is_above = |at| last.as_ref().is_some_and(|version| version.commit_ts > at);
            let visible = |at| if is_above(at) { versions.visible(row, at) } else { Ok(last.clone()) };
            let (before, now) = (visible(known.at)?, visible(reader.at)?);
            planted!("tally-knows-only-its-rows", now = now.filter(|_| before.is_some()));
            let keys = |version: &Option<Version>| u64::from(version.as_ref().is_some_and(Version::has_value));
            let Some(sum) = (cached.keys + keys(&now)).checked_sub(keys(&before)) else { return Ok(None) };
            cached.keys = sum;
            cached.newest = now.map_or(cached.newest, |version| version.commit_ts.max(cached.newest));
            if lock.is_some() || is_above(reader.at) {
                cached.change(row);
            }
        }
        Ok(Some((Arc::new(cached), Source::Renewed)))
    }

    /// Adds a cached count to the result. Small neighbours are joined, or the cached counts of deleted keys would pile
    /// up.
    fn take(&mut self, cached: Arc<CachedCount>, source: Source, at: Timestamp) {
        self.cached_keys += cached.keys;
        let size = self.watch.bounds().cached_count_keys;
        if let Some((open, source)) = self.open.as_mut().filter(|(open, _)| open.keys + cached.keys <= size) {
            let open = Arc::make_mut(open);
            open.range.end = cached.range.end.clone();
            open.keys += cached.keys;
            open.at = at;
            open.newest = open.newest.max(cached.newest);
            open.changed.extend_from_slice(&cached.changed);
            *source = Source::Renewed;
        } else {
            self.close();
            self.open = Some((cached, source));
        }
    }

    /// Reads rows from the start of `rest`, at most up to `end`, and until their cached count is full. Returns what
    /// remains of `rest`.
    fn read_chunk(
        &mut self,
        context: Context<'_>,
        reader: &Reader<'_>,
        walk: &mut Walk,
        rest: &KeyRange,
        end: Bytes,
    ) -> Result<KeyRange, ReadError> {
        let size = self.watch.bounds().cached_count_keys;
        if self.open.as_ref().is_some_and(|(open, source)| *source != Source::Rows || open.keys >= size) {
            self.close();
        }
        let missing = size - self.open.as_ref().map_or(0, |(open, _)| open.keys);
        let values = Some(missing.min(self.max_read - self.read) as usize);
        let query = Query { direction: Direction::Forward, at: reader.at, changed_after: reader.at, values };
        let mut part = KeyRange::new(rest.start.clone(), end);
        let chunk = walk.next(context, &part, query)?;
        if !chunk.rest.is_empty() {
            part.end = chunk.rest.start;
        }
        let mut keys = 0;
        let mut changed = if planted!("tally-forgets-newer-rows") { Vec::new() } else { chunk.newer };
        for Row { row, version, lock } in chunk.rows {
            if matters(reader, &row, lock.as_ref())? {
                part.end = row;
                self.is_over = true;
                break;
            }
            keys += u64::from(version.is_some());
            changed.extend(lock.filter(|_| !planted!("tally-forgets-locked-rows")).map(|_| row));
        }
        self.read += keys;
        if !part.is_empty() {
            let new = || CachedCount {
                range: part.clone(),
                keys: 0,
                at: reader.at,
                newest: chunk.newest,
                changed: Vec::new(),
            };
            let open = Arc::make_mut(&mut self.open.get_or_insert_with(|| (Arc::new(new()), Source::Rows)).0);
            // Copy the key: a row shares a buffer with the other rows of its chunk, and would keep it alive.
            open.range.end = Bytes::copy_from_slice(&part.end);
            open.keys += keys;
            open.newest = open.newest.max(chunk.newest);
            // The cache refuses a count with too many changed rows. One row above its limit is enough for that.
            let room = (self.watch.bounds().max_changed_rows + 1).saturating_sub(open.changed.len());
            changed.retain(|row| part.contains(row));
            changed.sort();
            changed.dedup();
            changed.iter().take(room).for_each(|row| open.change(row));
        }
        Ok(behind(rest, &part.end))
    }

    /// Ends the open cached count, and keeps it if it is new. A small one at either end of the request's range is not
    /// kept. It would replace a cached count that reaches across that end, and a few keys are cheap to read again.
    fn close(&mut self) {
        let Some((cached, source)) = self.open.take() else { return };
        let is_edge = cached.range.start == self.range.start || cached.range.end == self.range.end;
        let is_new = match source {
            Source::Rows => !is_edge || cached.keys >= self.watch.bounds().cached_count_keys,
            Source::Known => false,
            Source::Renewed => true,
        };
        if is_new {
            self.found.push(cached);
        }
    }
}

/// Returns whether a row's lock blocks the reader, or is known to be committed and so counts as the newest version.
fn matters(reader: &Reader<'_>, row: &[u8], lock: Option<&Lock>) -> Result<bool, ReadError> {
    let Some(lock) = lock else { return Ok(false) };
    Ok(!matches!(reader.meaning(&plain(row)?, lock), Meaning::Nothing))
}

/// Returns the part of a range from `end` on. An empty `end` means "unbounded", so nothing remains.
fn behind(range: &KeyRange, end: &Bytes) -> KeyRange {
    if end.is_empty() { NO_ROWS } else { KeyRange::new(end.clone(), range.end.clone()) }
}
