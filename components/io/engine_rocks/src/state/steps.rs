//! The largest compaction below the first two levels, by the files that the engine has (D18).
//!
//! RocksDB cuts its own files so that such a *step* stays within `max_compaction_bytes`. Ingested files are not cut.
//! For example, two snapshots of 100 MiB land in the last level, below one small file whose keys lie on both sides of
//! them. The compaction of that small file rewrites 200 MiB, and it may begin hours later.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use rocksdb::{DB, LiveFile, properties};

use super::files::FileList;
use crate::gauges::family_property;

/// Writes wait while RocksDB lists its files. So each so many files delay the next list by one pass of the upkeep.
const FILES_PER_PASS: usize = 500;

/// The size of the largest step at the last look.
#[derive(Debug, Default)]
pub(super) struct LargestStep {
    bytes: AtomicU64,
    passes_to_skip: AtomicUsize,
}

impl LargestStep {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Counts a pass, and looks at the files if that is due.
    pub(super) fn adapt(&self, db: &DB, list: &FileList) {
        if self.passes_to_skip.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok() {
            return;
        }
        let Ok(files) = list.get(db) else { return };
        let base_level =
            |name: &str| db.cf_handle(name).map_or(0, |of| family_property(db, of, properties::BASE_LEVEL));
        self.bytes.store(largest_step(&files, base_level), Ordering::Relaxed);
        self.passes_to_skip.store(files.len() / FILES_PER_PASS, Ordering::Relaxed);
    }
}

/// A step takes one file, and all files of the next level that overlap it. The files of the base level, into which
/// level 0 is compacted, count as backlog anyway, so they add nothing here.
fn largest_step(files: &[LiveFile], base_level: impl Fn(&str) -> u64) -> u64 {
    let mut levels: BTreeMap<(&str, i32), Vec<&LiveFile>> = BTreeMap::new();
    for file in files.iter().filter(|file| file.level > 0) {
        levels.entry((&file.column_family_name, file.level)).or_default().push(file);
    }
    levels.values_mut().for_each(|files| files.sort_by_key(|file| &file.start_key));
    let mut largest = 0;
    for (&(family, level), files) in &levels {
        let is_below_base = u64::from(level.unsigned_abs()) > base_level(family);
        let next = levels.get(&(family, level + 1)).map_or(&[][..], Vec::as_slice);
        for file in files {
            let from_first = &next[next.partition_point(|below| below.end_key < file.start_key)..];
            let overlapped = from_first.iter().take_while(|below| below.start_key <= file.end_key);
            let own = if is_below_base { file.size } else { 0 };
            largest = largest.max(own + overlapped.map(|below| below.size).sum::<usize>());
        }
    }
    largest as u64
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::conformance::sample::{batch, noise};
    use engine::{IngestFile, StateEngine};
    use rocksdb::CompactOptions;
    use slog::{Discard, Logger, o};
    use types::{ColumnFamily, KeyRange};

    use super::super::{RocksStateEngine, family};
    use crate::config::StateEngineConfig;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_backlog_counts_the_ingested_files_that_one_step_would_rewrite() {
        let directory = tempfile::tempdir().unwrap();
        let config = StateEngineConfig { memtable_bytes: MIB / 4, ..StateEngineConfig::default() };
        let open = || RocksStateEngine::open(&directory.path().join("state"), &config, Logger::root(Discard, o!()));
        let engine = open().unwrap();
        let of = ColumnFamily::Default.into();
        let backlog_mib = |engine: &RocksStateEngine| {
            engine.adapt();
            engine.compaction_bytes() / MIB
        };
        let ingest = |prefix: &str| {
            let path = directory.path().join(prefix);
            let mut writer = engine.sst_writer(of, &path).unwrap();
            for number in 0..100 {
                writer.put(format!("{prefix}{number:02}").as_bytes(), &noise(number, MIB as usize / 10)).unwrap();
            }
            writer.finish().unwrap();
            engine.ingest(&[IngestFile { family: of, path }]).unwrap();
        };
        ingest("x");
        assert_eq!(backlog_mib(&engine), 10, "twelve memtables would be 3 MiB");

        let default = family(&engine.db, of);
        engine.db.set_options_cf(default, &[("disable_auto_compactions", "true")]).unwrap();
        batch(&engine, |batch| ["a", "e"].into_iter().for_each(|key| batch.put(ColumnFamily::Default, key, "")));
        engine.flush().unwrap();
        let mut above_the_last = CompactOptions::default();
        above_the_last.set_change_level(true);
        above_the_last.set_target_level(5);
        engine.db.compact_range_cf_opt(default, Some("a"), Some("e"), &above_the_last);
        ["b", "c", "d"].into_iter().for_each(ingest);
        assert_eq!(backlog_mib(&engine), 30, "one small file lies above three snapshots");
        drop(engine);

        let engine = open().unwrap();
        assert_eq!(engine.compaction_bytes() / MIB, 30);
        engine.compact(&KeyRange::all());
        assert_eq!(backlog_mib(&engine), 3);
    }
}
