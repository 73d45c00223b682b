//! The levels of one column family, and the compactions between them.
//!
//! Each compaction returns its *peak*: the most bytes that the family has taken on the way, because an output is
//! written before its input is deleted.

use types::KeyRange;

use super::run::Run;

/// The first level below level 0 holds so many memtables.
const BASE_MEMTABLES: u64 = 4;

/// A level holds one in so many bytes of the next one.
const LEVEL_FACTOR: u64 = 10;

/// One step of a compaction below level 0 takes so many memtables of the upper level, and so many of the lower one.
const STEP_MEMTABLES: (u64, u64) = (2, 10);

/// The indexes of the levels below level 0.
const BASE: usize = 0;
const MIDDLE: usize = 1;
const LAST: usize = 2;

#[derive(Clone)]
pub(super) struct Levels {
    memtable_bytes: u64,
    pub(super) memtable: Run,
    /// Level 0: one table for each flush, the oldest first.
    pub(super) files: Vec<Run>,
    sorted: [Run; LAST + 1],
}

impl Levels {
    pub(super) fn new(memtable_bytes: u64) -> Self {
        Self { memtable_bytes, memtable: Run::default(), files: Vec::new(), sorted: Default::default() }
    }

    /// All runs on disk.
    pub(super) fn runs(&self) -> impl Iterator<Item = &Run> {
        self.files.iter().chain(&self.sorted)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.runs().map(Run::bytes).sum()
    }

    /// The input of the next compaction out of level 0.
    pub(super) fn backlog_bytes(&self) -> u64 {
        self.files.iter().chain([&self.sorted[BASE]]).map(Run::bytes).sum()
    }

    /// What one step of a compaction below the first levels may write.
    pub(super) fn step_bytes(&self) -> u64 {
        let below: u64 = self.sorted[MIDDLE..].iter().map(Run::bytes).sum();
        below.min((STEP_MEMTABLES.0 + STEP_MEMTABLES.1) * self.memtable_bytes)
    }

    pub(super) fn flush(&mut self) {
        let table = std::mem::take(&mut self.memtable);
        if !table.is_empty() {
            self.files.push(table);
        }
    }

    /// Puts a table into the lowest level that has none of its keys in it or above it.
    pub(super) fn ingest(&mut self, table: Run, keys: &KeyRange) {
        let is_below_files = self.files.iter().all(|file| !file.touches(keys));
        let clear = self.sorted.iter_mut().take_while(|level| is_below_files && !level.touches(keys));
        match clear.last() {
            Some(level) => level.absorb(&table),
            None => self.files.push(table),
        }
    }

    /// The output of a compaction out of level 0. It takes all of level 0 and all of the level below.
    pub(super) fn merged_files(&self) -> Run {
        let mut output = self.sorted[BASE].clone();
        self.files.iter().for_each(|file| output.absorb(file));
        if self.is_empty_below(BASE) {
            output.drop_tombstones();
        }
        output
    }

    /// Replaces the oldest files of level 0 by [their output](Self::merged_files).
    pub(super) fn install(&mut self, files: usize, output: Run) {
        self.files.drain(..files);
        self.sorted[BASE] = output;
    }

    /// The compactions that RocksDB begins by itself. Level 0 is due at `trigger` files.
    pub(super) fn compact_due(&mut self, trigger: usize) -> u64 {
        let mut peak = if self.files.len() >= trigger { self.compact_files() } else { 0 };
        let base_bytes = BASE_MEMTABLES * self.memtable_bytes;
        for (level, most) in [(BASE, base_bytes), (MIDDLE, base_bytes.max(self.sorted[LAST].bytes() / LEVEL_FACTOR))] {
            if self.weight(level) > most {
                peak = peak.max(self.sink(level, &KeyRange::all()));
            }
        }
        peak
    }

    /// A compaction by hand: it takes a range down to the last level, and rewrites that level too.
    pub(super) fn compact_range(&mut self, range: &KeyRange) -> u64 {
        let of_files = if self.files.iter().any(|file| file.touches(range)) { self.compact_files() } else { 0 };
        let of_levels = self.sink(BASE, range).max(self.sink(MIDDLE, range));
        let step = self.sorted[LAST].bytes_in(range).min(STEP_MEMTABLES.1 * self.memtable_bytes);
        of_files.max(of_levels).max(self.bytes() + step)
    }

    fn compact_files(&mut self) -> u64 {
        let output = self.merged_files();
        let peak = self.bytes() + output.bytes();
        self.install(self.files.len(), output);
        peak
    }

    /// Moves a range of a level into the next level, step by step.
    fn sink(&mut self, level: usize, range: &KeyRange) -> u64 {
        let mut start = Some(range.start.clone());
        let mut peak = 0;
        while let Some(from) = start {
            let upper = self.sorted[level].end_of_piece(&from, STEP_MEMTABLES.0 * self.memtable_bytes);
            let lower = self.sorted[level + 1].end_of_piece(&from, STEP_MEMTABLES.1 * self.memtable_bytes);
            start = upper.into_iter().chain(lower).min().filter(|end| range.is_below_end(end));
            let piece = KeyRange::new(from, start.clone().unwrap_or_else(|| range.end.clone()));
            if self.sorted[level].touches(&piece) {
                peak = peak.max(self.sink_piece(level, &piece));
            }
        }
        peak
    }

    fn sink_piece(&mut self, level: usize, piece: &KeyRange) -> u64 {
        let before = self.bytes();
        let is_lowest = self.is_empty_below(level + 1);
        let moved = self.sorted[level].take(piece);
        let lower = &mut self.sorted[level + 1];
        lower.absorb(&moved);
        if is_lowest {
            lower.drop_tombstones();
        }
        before + lower.bytes_in(piece)
    }

    fn is_empty_below(&self, level: usize) -> bool {
        self.sorted[level + 1..].iter().all(Run::is_empty)
    }

    /// RocksDB's *compensated size* of a level. Each deletion beyond the number of values counts as two average values,
    /// and a range tombstone as all that it hides. So a few deletions rest above their values for long.
    fn weight(&self, level: usize) -> u64 {
        let all = KeyRange::all();
        let (run, below) = (&self.sorted[level], &self.sorted[level + 1..]);
        let values: u64 = self.sorted.iter().map(|run| run.values.amount_in(&all).keys).sum();
        let value_bytes = self.sorted.iter().map(|run| run.values.bytes()).sum::<u64>() / values.max(1);
        let excess = run.deletions.amount_in(&all).keys.saturating_sub(run.values.amount_in(&all).keys);
        let hidden: u64 = run.ranges.iter().flat_map(|range| below.iter().map(|run| run.bytes_in(range))).sum();
        run.bytes() + 2 * excess * value_bytes + hidden
    }
}
