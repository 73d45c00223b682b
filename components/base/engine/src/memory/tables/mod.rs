//! The space that RocksDB would take for an engine's data (D18).
//!
//! Without this model a delete frees its space at the next flush, and nothing else needs any. RocksDB is less kind. For
//! example, a client deletes a value. The flush writes a tombstone, so the disk gets fuller. A compaction then writes
//! its output beside its input, so the disk gets fuller again. Only when the tombstone has sunk to the value's level
//! do both go.
//!
//! The model keeps the real keys in a memtable, in level 0, and in three sorted levels. No read uses them: they only
//! say how many bytes each flush and compaction writes and frees. The proportions are those of `engine_rocks` on a
//! small disk.
//!
//! The model has no clock. A flush begins a compaction out of level 0 if one is due, and that compaction holds the
//! space of its whole output. All due compactions end with the store's next upkeep, or when level 0 is crowded. After a
//! flush or a compaction that does not fit, the engine takes no more writes until it is opened again.
//!
//! It has no compression and no blob files, and no iterator keeps a deleted table on disk.
//!
//! Reading order: `run`, `levels`, this file, `log`.

mod levels;
mod log;
mod run;

use types::{KeyRange, successor};

use self::levels::Levels;
pub(super) use self::log::LogTables;
use self::run::Run;
use super::file::Pair;
use crate::{EngineError, Family, Result, StateBatch, StateOp};

/// A memtable of the state engine takes one in so many bytes of the disk.
const STATE_MEMTABLE_SHARE: u64 = 1024;

/// Files of level 0 that are compacted together, and the same while the disk is low on space.
const TRIGGER: usize = 4;
const HURRIED_TRIGGER: usize = 1;

/// With so many files in level 0, a write waits for the compactions.
const CROWDED_FILES: usize = 12;

/// The tables of one engine. Each method that writes gets the `free` bytes of the disk.
#[derive(Clone)]
pub(super) struct Tables {
    engine: &'static str,
    pub(super) memtable_bytes: u64,
    families: Vec<Levels>,
    running: Option<Compaction>,
    pub(super) is_low_on_space: bool,
    /// Whether no compaction may begin (H2).
    pub(super) is_held: bool,
    /// The operation that has found no space, and the cause.
    failure: Option<(&'static str, String)>,
}

/// A compaction out of level 0 that has written its output, and has not deleted its input yet.
#[derive(Clone)]
struct Compaction {
    family: usize,
    files: usize,
    output: Run,
}

impl Tables {
    fn new(engine: &'static str, families: usize, memtable_bytes: u64) -> Self {
        let families = vec![Levels::new(memtable_bytes); families];
        Self { engine, memtable_bytes, families, running: None, is_low_on_space: false, is_held: false, failure: None }
    }

    /// The tables of a state engine on a disk of this size.
    pub(super) fn of_state(capacity: u64) -> Self {
        Self::new("state", Family::ALL.len() + 1, (capacity / STATE_MEMTABLE_SHARE).max(1))
    }

    /// All bytes on disk.
    pub(super) fn bytes(&self) -> u64 {
        let output = self.running.as_ref().map_or(0, |compaction| compaction.output.bytes());
        self.families.iter().map(Levels::bytes).sum::<u64>() + output
    }

    /// What the next compactions out of level 0 may write, and one step below them.
    pub(super) fn backlog_bytes(&self) -> u64 {
        let step = self.families.iter().map(Levels::step_bytes).max().unwrap_or(0);
        self.families.iter().map(Levels::backlog_bytes).sum::<u64>() + step
    }

    /// Fails if a flush or a compaction has found no space.
    pub(super) fn check(&self) -> Result<()> {
        let Some((operation, cause)) = self.failure.clone() else { return Ok(()) };
        Err(EngineError::DiskFull { engine: self.engine, operation, cause })
    }

    /// The process has ended. Its compaction's output is gone.
    pub(super) fn end_process(&mut self) {
        (self.running, self.failure) = (None, None);
        self.is_low_on_space = false;
    }

    /// Writes all memtables to level 0, and begins a compaction if one is due.
    pub(super) fn flush(&mut self, free: u64) -> Result<()> {
        self.check()?;
        let limit = self.bytes().saturating_add(free);
        self.claim("flush", self.families.iter().map(|levels| levels.memtable.bytes()).sum(), free);
        self.check()?;
        self.families.iter_mut().for_each(Levels::flush);
        if self.families.iter().any(|levels| levels.files.len() >= CROWDED_FILES) {
            self.compact_due(limit - self.bytes());
        } else {
            self.begin_compaction(limit - self.bytes());
        }
        Ok(())
    }

    /// Ends the running compaction, and runs all that are due.
    pub(super) fn compact_due(&mut self, free: u64) {
        let trigger = self.trigger();
        self.compact(free, |_, levels| levels.compact_due(trigger));
    }

    fn begin_compaction(&mut self, free: u64) {
        if self.running.is_some() || self.is_held {
            return;
        }
        let due = self.families.iter().enumerate().filter(|(_, levels)| levels.files.len() >= self.trigger());
        let Some((family, levels)) = due.max_by_key(|(_, levels)| levels.backlog_bytes()) else { return };
        let compaction = Compaction { family, files: levels.files.len(), output: levels.merged_files() };
        self.claim("compaction", compaction.output.bytes(), free);
        self.running = self.failure.is_none().then_some(compaction);
    }

    fn end_compaction(&mut self) {
        if let Some(Compaction { family, files, output }) = self.running.take() {
            self.families[family].install(files, output);
        }
    }

    /// Lets `compact` work on each family in turn. It returns the most bytes that the family has taken meanwhile.
    fn compact(&mut self, free: u64, compact: impl Fn(usize, &mut Levels) -> u64) {
        let limit = self.bytes().saturating_add(free);
        self.end_compaction();
        for family in 0..self.families.len() {
            if self.is_held || self.failure.is_some() {
                return;
            }
            let mut levels = self.families[family].clone();
            let more = compact(family, &mut levels).saturating_sub(self.families[family].bytes());
            self.claim("compaction", more, limit.saturating_sub(self.bytes()));
            if self.failure.is_none() {
                self.families[family] = levels;
            }
        }
    }

    /// Notes a failure if so many more bytes do not fit.
    fn claim(&mut self, operation: &'static str, more: u64, free: u64) {
        if more > free {
            self.failure.get_or_insert((operation, format!("{free} bytes are free, {more} are needed")));
        }
    }

    fn trigger(&self) -> usize {
        if self.is_low_on_space { HURRIED_TRIGGER } else { TRIGGER }
    }
}

/// What only a state engine needs.
impl Tables {
    pub(super) fn write(&mut self, batch: &StateBatch) {
        for op in batch.ops() {
            let memtable = &mut self.families[usize::from(op.family().number())].memtable;
            match op {
                StateOp::Put(_, key, value) => memtable.put(key.clone(), value.clone()),
                StateOp::Delete(_, key) => memtable.delete(key.clone()),
                StateOp::DeleteRange(_, range) => memtable.delete_range(range),
            }
        }
    }

    /// The memtables are lost, and these batches have reached a table all the same.
    pub(super) fn fall_back<'a>(&mut self, kept: impl Iterator<Item = &'a StateBatch>) {
        self.end_process();
        self.families.iter_mut().for_each(|levels| levels.memtable = Run::default());
        kept.for_each(|batch| self.write(batch));
        self.families.iter_mut().for_each(Levels::flush);
    }

    /// Whether an ingest of these pairs must flush first.
    pub(super) fn has_unflushed(&self, family: Family, pairs: &[Pair]) -> bool {
        span(pairs).is_some_and(|keys| self.family(family).memtable.touches(&keys))
    }

    pub(super) fn ingest(&mut self, family: Family, pairs: &[Pair]) {
        let Some(keys) = span(pairs) else { return };
        let mut table = Run::default();
        pairs.iter().for_each(|(key, value)| table.put(key.clone(), value.clone()));
        // Its output would replace the level into which the table may go.
        self.end_compaction();
        self.families[usize::from(family.number())].ingest(table, &keys);
    }

    /// Compacts a range in the families of regions.
    pub(super) fn compact_range(&mut self, range: &KeyRange, free: u64) {
        let meta = usize::from(Family::Meta.number());
        self.compact(free, |family, levels| if family == meta { 0 } else { levels.compact_range(range) });
    }

    /// The bytes of a range, with all that no compaction has dropped yet.
    pub(super) fn bytes_in(&self, family: Family, range: &KeyRange) -> u64 {
        let levels = self.family(family);
        levels.runs().map(|run| run.bytes_in(range)).sum::<u64>() + levels.memtable.values.amount_in(range).bytes
    }

    /// The values of a range. A tombstone on disk counts against them.
    pub(super) fn keys_in(&self, family: Family, range: &KeyRange) -> u64 {
        let levels = self.family(family);
        let on_disk: u64 = levels.runs().map(|run| run.values.amount_in(range).keys).sum();
        on_disk.saturating_sub(self.deletions_in(family, range)) + levels.memtable.values.amount_in(range).keys
    }

    /// The tombstones of a range's keys on disk.
    pub(super) fn deletions_in(&self, family: Family, range: &KeyRange) -> u64 {
        self.family(family).runs().map(|run| run.deletions.amount_in(range).keys).sum()
    }

    fn family(&self, family: Family) -> &Levels {
        &self.families[usize::from(family.number())]
    }
}

/// From the first key of some sorted pairs to their last one.
fn span(pairs: &[Pair]) -> Option<KeyRange> {
    pairs.first().zip(pairs.last()).map(|(first, last)| KeyRange::new(first.0.clone(), successor(&last.0)))
}
