//! The compactions below the first two levels that are larger than usual (D18).
//!
//! RocksDB cuts its own files so that such a *step* stays within `max_compaction_bytes`. Ingested files are not cut.
//! For example, two snapshots of 100 MiB land in the last level, below one small file whose keys lie on both sides of
//! them. The compaction of that small file rewrites 200 MiB, and it may begin hours later. So the store must keep that
//! much space free. More snapshots would make the step ever larger, so the engine has RocksDB run a large step early.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use rocksdb::{DB, LiveFile, properties};

use super::files::FileList;
use super::raw::suggest_compaction;
use crate::gauges::{family_property, free_bytes};

/// Writes wait while RocksDB lists its files. So each so many files delay the next list by one pass of the upkeep.
const FILES_PER_PASS: usize = 500;

/// A step runs early if it overlaps so many times the bytes of a usual step. That is half of a small disk's reserve.
const EARLY_FROM_STEPS: u64 = 4;

/// A step runs early only if the disk has so many times its bytes free, because other work goes on meanwhile.
const FREE_PER_STEP_BYTE: u64 = 2;

/// Watches the largest step.
#[derive(Debug, Default)]
pub(super) struct LargestStep {
    bytes: AtomicU64,
    last: Mutex<LastLook>,
}

#[derive(Debug, Default)]
struct LastLook {
    passes_to_skip: usize,
    /// The name of the last file whose compaction was suggested to RocksDB.
    suggested: String,
}

/// The compaction of one file with all files of the next level that overlap it.
struct Step<'a> {
    file: &'a LiveFile,
    /// Zero in the base level, into which level 0 is compacted. That level counts as backlog anyway.
    own_bytes: u64,
    overlapped_bytes: u64,
}

impl Step<'_> {
    fn bytes(&self) -> u64 {
        self.own_bytes + self.overlapped_bytes
    }
}

impl LargestStep {
    /// The space to keep for the largest step, as of the last look.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Counts a pass, and looks at the files if that is due. A usual step has up to `usual_bytes`.
    pub(super) fn adapt(&self, db: &DB, list: &FileList, usual_bytes: u64) {
        let mut last = self.last.lock();
        if last.passes_to_skip > 0 {
            last.passes_to_skip -= 1;
            return;
        }
        let Ok(files) = list.get(db) else { return };
        last.passes_to_skip = files.len() / FILES_PER_PASS;
        let steps = steps(db, &files);
        let early_bytes = EARLY_FROM_STEPS * usual_bytes;
        // Earlier releases may have left a step of half of the data. To keep so much free would refuse even deletes.
        let largest_file = files.iter().map(|file| file.size as u64).max().unwrap_or(0);
        let most_bytes = 2 * early_bytes.max(largest_file);
        self.bytes.store(steps.iter().map(Step::bytes).max().unwrap_or(0).min(most_bytes), Ordering::Relaxed);

        if let Some(step) = steps.iter().max_by_key(|step| step.overlapped_bytes)
            && step.overlapped_bytes > early_bytes
            && step.file.name != last.suggested
            && free_bytes(db) / FREE_PER_STEP_BYTE >= step.bytes()
            && let Some((family, key)) = db.cf_handle(&step.file.column_family_name).zip(step.file.start_key.as_ref())
            && suggest_compaction(db, family, key).is_ok()
        {
            last.suggested.clone_from(&step.file.name);
        }
    }
}

/// The step of each file below level 0.
fn steps<'a>(db: &DB, files: &'a [LiveFile]) -> Vec<Step<'a>> {
    let mut levels: BTreeMap<(&str, i32), Vec<&LiveFile>> = BTreeMap::new();
    for file in files.iter().filter(|file| file.level > 0) {
        levels.entry((&file.column_family_name, file.level)).or_default().push(file);
    }
    levels.values_mut().for_each(|files| files.sort_by_key(|file| &file.start_key));
    let mut steps = Vec::new();
    for (&(family, level), files) in &levels {
        let base_level = db.cf_handle(family).map_or(0, |family| family_property(db, family, properties::BASE_LEVEL));
        let is_below_base = u64::from(level.unsigned_abs()) > base_level;
        let next = levels.get(&(family, level + 1)).map_or(&[][..], Vec::as_slice);
        for &file in files {
            let from_first = &next[next.partition_point(|below| below.end_key < file.start_key)..];
            let overlapped = from_first.iter().take_while(|below| below.start_key <= file.end_key);
            let own_bytes = if is_below_base { file.size as u64 } else { 0 };
            steps.push(Step { file, own_bytes, overlapped_bytes: overlapped.map(|below| below.size as u64).sum() });
        }
    }
    steps
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::path::Path;

    use engine::conformance::sample::{batch, noise};
    use engine::{IngestFile, StateEngine};
    use rocksdb::{CompactOptions, WaitForCompactOptions};
    use slog::{Discard, Logger, o};
    use types::{ColumnFamily, KeyRange};

    use super::super::{RocksStateEngine, family};
    use crate::config::StateEngineConfig;

    const MIB: u64 = 1 << 20;

    /// A usual step of this engine has 3 MiB. It compacts only on request if `holds_compactions`.
    fn open(directory: &Path, holds_compactions: bool) -> RocksStateEngine {
        let config = StateEngineConfig { memtable_bytes: MIB / 4, holds_compactions, ..StateEngineConfig::default() };
        RocksStateEngine::open(&directory.join("state"), &config, Logger::root(Discard, o!())).unwrap()
    }

    /// Ingests a file of 10 MiB, and returns the backlog in MiB.
    fn ingest(engine: &RocksStateEngine, directory: &Path, prefix: &str) -> u64 {
        let (family, path) = (ColumnFamily::Default.into(), directory.join(prefix));
        let mut writer = engine.sst_writer(family, &path).unwrap();
        for number in 0..100 {
            writer.put(format!("{prefix}{number:02}").as_bytes(), &noise(number, MIB as usize / 10)).unwrap();
        }
        writer.finish().unwrap();
        engine.ingest(&[IngestFile { family, path }]).unwrap();
        engine.compaction_bytes() / MIB
    }

    #[test]
    fn the_backlog_counts_an_ingested_file_until_it_is_rewritten() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(ingest(&open(directory.path(), false), directory.path(), "x"), 10);
        let engine = open(directory.path(), false);
        assert_eq!(engine.compaction_bytes() / MIB, 10);
        engine.compact(&KeyRange::all());
        engine.adapt();
        assert_eq!(engine.compaction_bytes() / MIB, 3);
    }

    #[test]
    fn a_small_file_above_many_ingested_ones_counts_within_a_bound_and_is_compacted_early() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), true);
        batch(&engine, |batch| ["a", "e"].into_iter().for_each(|key| batch.put(ColumnFamily::Default, key, "")));
        engine.flush().unwrap();
        let mut above_the_last = CompactOptions::default();
        above_the_last.set_change_level(true);
        above_the_last.set_target_level(5);
        let default = family(&engine.db, ColumnFamily::Default.into());
        engine.db.compact_range_cf_opt(default, Some("a"), Some("e"), &above_the_last);
        assert_eq!(["x", "b", "c", "d"].map(|prefix| ingest(&engine, directory.path(), prefix)), [10, 10, 20, 24]);
        drop(engine);

        let engine = open(directory.path(), false);
        engine.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        engine.adapt();
        assert_eq!(engine.compaction_bytes() / MIB, 10, "only the file beside the small one is still large");
    }
}
