//! Finds the gaps in the rows that a scan passes (G4, G7). A *gap* is a range of dead rows that later scans skip.
//!
//! A *row* is an encoded key. A row is *dead* if it has no value at the read's timestamp, and no record above it. A
//! *run* is the range between two neighbouring rows that are not dead. A run with many dead rows becomes a gap. A few
//! rows between two such runs do not end the gap, but become its *holes*, which later scans read one by one.

use bytes::Bytes;
use types::{KeyRange, Timestamp};

use super::walk::Direction;
use crate::gaps::{Gap, GapBounds, Holes, Watch};
use crate::key;
use crate::versions::QUICK_DEAD;

/// A gap ends if so many rows follow it without enough dead rows between them, as at the head of an ordered queue.
const MAX_PENDING_HOLES: usize = 16;

/// Some dead rows of a chunk.
#[derive(Default)]
struct Dead {
    rows: u64,
    /// The timestamp of the newest delete.
    since: Timestamp,
    /// The first and the last of the rows, in the order of the walk. Tombstones have no rows, and leave these empty.
    first: Vec<u8>,
    last: Vec<u8>,
}

impl Dead {
    /// Takes over the rows that follow in the walk.
    fn take(&mut self, later: &mut Self) {
        self.rows += later.rows;
        self.since = self.since.max(later.since);
        if self.first.is_empty() {
            self.first.clone_from(&later.first);
        }
        if !later.last.is_empty() {
            self.last.clone_from(&later.last);
        }
        later.clear();
    }

    /// Forgets the rows, and keeps the buffers.
    fn clear(&mut self) {
        (self.rows, self.since) = (0, Timestamp::ZERO);
        self.first.clear();
        self.last.clear();
    }
}

/// A gap that may still grow.
#[derive(Default)]
struct OpenGap {
    /// The row before the gap, unless the gap begins the chunk.
    before: Option<Bytes>,
    dead: Dead,
    holes: Holes,
    /// The rows behind the gap that are not dead. They become holes if enough dead rows follow them.
    pending_holes: Vec<Bytes>,
    /// The dead rows among them.
    pending_dead: Dead,
}

/// Finds the gaps of one chunk. The first and the last run may become gaps even if they are short, because they may
/// extend a known gap.
pub(super) struct Runs<'a> {
    range: &'a KeyRange,
    direction: Direction,
    bounds: GapBounds,
    wants_outer: bool,
    /// The newest read timestamp of the tenure.
    now: Timestamp,
    /// The number of the run in which an earlier cursor has given up among the engine's tombstones.
    crowded: Option<usize>,
    gaps: Vec<Gap>,
    open: Option<OpenGap>,
    /// The number of the present run in its chunk.
    pub(super) number: usize,
    /// The row before the present run.
    before: Option<Bytes>,
    /// The rows of the present run.
    dead: Dead,
}

impl<'a> Runs<'a> {
    pub(super) fn new(
        watch: &Watch,
        direction: Direction,
        range: &'a KeyRange,
        now: Timestamp,
        crowded: Option<usize>,
    ) -> Self {
        Self {
            range,
            direction,
            bounds: watch.bounds(),
            wants_outer: watch.has_gaps(),
            now,
            crowded,
            gaps: Vec::new(),
            open: None,
            number: 0,
            before: None,
            dead: Dead::default(),
        }
    }

    /// Returns whether the present run is enough for a gap.
    pub(super) fn is_long(&self) -> bool {
        self.dead.rows >= self.bounds.min_rows
    }

    /// Adds a dead row to the present run. `commit_ts` is the timestamp of its delete.
    pub(super) fn add(&mut self, row: &[u8], commit_ts: Timestamp) {
        let dead = &mut self.dead;
        if dead.rows == 0 {
            row.clone_into(&mut dead.first);
        }
        row.clone_into(&mut dead.last);
        dead.rows += 1;
        dead.since = dead.since.max(commit_ts);
    }

    /// Ends the present run at a row that is not dead, and begins the next run.
    pub(super) fn end_at(&mut self, row: &Bytes) {
        self.end_run(false);
        if let Some(open) = &mut self.open {
            open.pending_holes.push(row.clone());
            // A new gap leaves room for the holes that later writes add.
            let is_full = open.holes.len() + open.pending_holes.len() > self.bounds.max_holes / 2;
            if is_full || open.pending_holes.len() > MAX_PENDING_HOLES {
                self.close();
            }
        }
        self.number += 1;
        self.before = Some(row.clone());
    }

    /// Ends the last run, and returns the gaps. That run reaches to the end of the range, even if the chunk has ended
    /// earlier, so the caller must cut it to the part that was read.
    pub(super) fn finish(mut self) -> Vec<Gap> {
        self.end_run(true);
        self.close();
        self.gaps
    }

    /// Adds the present run to the open gap, or opens a gap with it, or forgets it.
    fn end_run(&mut self, is_last: bool) {
        // A run in which a cursor has given up among tombstones counts as long, so that it becomes a gap. Going
        // backwards, the cursor steps out of a row before that row has ended its run. So the tombstones may lie in the
        // next run, which then counts as long too.
        let later = usize::from(self.direction == Direction::Reverse);
        if self.crowded.is_some_and(|crowded| (crowded..=crowded + later).contains(&self.number)) {
            self.dead.rows += QUICK_DEAD;
        }
        let is_outer = self.wants_outer && (self.before.is_none() || is_last);
        let is_needed = is_outer || self.is_long();
        if let Some(open) = &mut self.open {
            let wanted = self.bounds.rows_per_hole * open.pending_holes.len() as u64;
            if open.pending_dead.rows + self.dead.rows >= wanted {
                open.pending_dead.take(&mut self.dead);
                open.dead.take(&mut open.pending_dead);
                return open.pending_holes.drain(..).for_each(|row| open.holes.insert(&row));
            }
            if !is_needed {
                return open.pending_dead.take(&mut self.dead);
            }
            self.close();
        }
        if is_needed || self.dead.rows >= self.bounds.rows_per_hole {
            let dead = std::mem::take(&mut self.dead);
            self.open = Some(OpenGap { before: self.before.clone(), dead, ..OpenGap::default() });
        } else {
            self.dead.clear();
        }
    }

    /// Ends the open gap before its pending rows, and keeps it if it may be of use.
    fn close(&mut self) {
        let Some(OpenGap { before, dead, holes, pending_holes, .. }) = self.open.take() else { return };
        let behind = pending_holes.first();
        let is_outer = self.wants_outer && (before.is_none() || behind.is_none());
        if dead.rows < self.bounds.min_rows && !is_outer {
            return;
        }
        let (low, high) = self.direction.order(before.as_ref(), behind);
        let start = low.map_or_else(|| self.range.start.clone(), |row| key::behind(row));
        let end = high.map_or_else(|| self.range.end.clone(), |row| Bytes::copy_from_slice(row));
        let or_start = |row: Vec<u8>| if row.is_empty() { start.clone() } else { Bytes::copy_from_slice(&row) };
        let (lowest, highest) = self.direction.order(or_start(dead.first), or_start(dead.last));
        let range = KeyRange { start, end };
        self.gaps.push(Gap {
            range,
            since: dead.since,
            rows: dead.rows,
            core: lowest..=highest,
            holes,
            found_at: self.now,
        });
    }
}
