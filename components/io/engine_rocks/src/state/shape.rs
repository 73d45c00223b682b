//! The sizes of the memtables and of the first levels follow the amount of data.
//!
//! Small memtables stay in the processor's caches, and hold few overwritten values for a scan to pass. But compactions
//! rewrite a byte more often the smaller the first levels are beside the last. So a family gets large ones once it
//! holds much data. One full memtable flushes all families (D2), so the others then get large memtables too. The files
//! are the same in each shape.
//!
//! Where keys are deleted, as by the GC of old versions, most of a large level 0 would be dead values. So there the
//! memtables grow only with the data below level 0.

use rocksdb::{DB, properties};
use slog::{Logger, warn};

use super::blobs::{self, BlobFiles};
use super::{FAMILIES, family, present};
use crate::config::StateEngineConfig;
use crate::gauges::{family_property, level_bytes};
use crate::options::{COMPACTION_TRIGGER, HURRIED_TRIGGER, TRIGGER_OPTION};

/// A family holds much data from so many small memtables below level 0, and until it has less than half as many. So the
/// first compaction of new keys decides. Level 0 does not count: its files may all hold the same keys. Blobs count.
const LARGE_FROM_MEMTABLES: u64 = 2;

/// Files of level 0 that a large family compacts together. More would save writes, but a scan seeks in each of them.
const LARGE_TRIGGER: i32 = 8;

/// The least size of a level of pointers while the disk is low on space. RocksDB weighs a deletion by the pointers that
/// it hides, and not by their blobs. In a level of the usual size it would rest above gigabytes of them.
const POINTER_LEVEL_BYTES: u64 = 64 << 10;

/// An engine is idle when it has got less than this part of a small memtable in so many passes of the upkeep.
const IDLE_SHARE: u64 = 16;
const IDLE_PASSES: u32 = 30;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Shape {
    /// What a family is opened with.
    #[default]
    Small,
    /// Large memtables above small levels: the tables of this family hold a small part of much data.
    LargeMemtables,
    Large,
    /// Small, for a disk that is low on space (D18).
    Hurried,
    /// The same for tables that point to blobs.
    HurriedPointers,
}

/// The bytes of each family: in its tables below level 0, and in its live blobs.
struct Sizes {
    tables: [u64; FAMILIES.len()],
    blobs: [u64; FAMILIES.len()],
}

impl Sizes {
    fn of(db: &DB) -> Self {
        Self {
            tables: FAMILIES.map(|of| db.cf_handle(of.name()).map_or(0, |family| level_bytes(db, family, 1..))),
            blobs: FAMILIES.map(|of| if of == blobs::FAMILY { BlobFiles::of(db).live_bytes() } else { 0 }),
        }
    }
}

/// The shapes of all families.
#[derive(Debug, Default)]
pub(super) struct Shapes {
    families: [Shape; FAMILIES.len()],
    /// The present size of a large memtable.
    large_bytes: u64,
    /// For each family, its bytes below level 0 when it last had a deletion in its memtable.
    bytes_at_deletion: [Option<u64>; FAMILIES.len()],
    pub is_low_on_space: bool,
    /// The families that compact their level 0 because the engine is idle.
    settling: [bool; FAMILIES.len()],
    /// The written bytes at the last busy pass, and the passes since.
    written: u64,
    quiet_passes: u32,
}

impl Shapes {
    /// Counts a pass, with all bytes that the engine has got.
    pub(super) fn note_written(&mut self, written: u64, config: &StateEngineConfig) {
        self.quiet_passes = self.quiet_passes.saturating_add(1);
        if written >= self.written + config.memtable_bytes / IDLE_SHARE {
            self.written = written;
            self.quiet_passes = 0;
        }
    }

    /// Gives each family the shape that fits it now.
    pub(super) fn adapt(&mut self, db: &DB, config: &StateEngineConfig, logger: &Logger) {
        let sizes = Sizes::of(db);
        let (small, large) = (config.memtable_bytes, self.wanted_large_bytes(db, &sizes, config));
        let is_resized = std::mem::replace(&mut self.large_bytes, large) != large;
        let wanted = self.wanted(db, &sizes, config);
        for (at, (of, wanted)) in present(db, FAMILIES).zip(wanted).enumerate() {
            // A scan seeks in each file of level 0. A few small files are not worth a rewrite of the level below.
            let settles = self.quiet_passes >= IDLE_PASSES && level_bytes(db, family(db, of), ..1) >= small;
            let has_other_size = is_resized && matches!(wanted, Shape::LargeMemtables | Shape::Large);
            if (self.families[at], self.settling[at]) == (wanted, settles) && !has_other_size {
                continue;
            }
            self.families[at] = wanted;
            self.settling[at] = settles;
            let small_level = small * COMPACTION_TRIGGER as u64;
            let (memtable, trigger, level) = match wanted {
                Shape::Small => (small, COMPACTION_TRIGGER, small_level),
                Shape::LargeMemtables => (large, COMPACTION_TRIGGER, small_level),
                Shape::Large => (large, LARGE_TRIGGER, large * LARGE_TRIGGER as u64),
                Shape::Hurried => (small, HURRIED_TRIGGER, small_level),
                Shape::HurriedPointers => (small, HURRIED_TRIGGER, POINTER_LEVEL_BYTES),
            };
            let trigger = if settles { HURRIED_TRIGGER } else { trigger };
            let [memtable, trigger, level] = [memtable, trigger as u64, level].map(|number| number.to_string());
            let options =
                [("write_buffer_size", &*memtable), (TRIGGER_OPTION, &trigger), ("max_bytes_for_level_base", &level)];
            if let Err(error) = db.set_options_cf(family(db, of), &options) {
                warn!(logger, "compactions of the state engine go on as before"; "cause" => %error);
            }
        }
    }

    /// The largest family decides, because it fills the memtable that flushes all (D2). If it gets deletions, its level
    /// 0 is about as large as the data that it is merged into. A family that only grows gets the full size at once.
    fn wanted_large_bytes(&mut self, db: &DB, sizes: &Sizes, config: &StateEngineConfig) -> u64 {
        let mut largest = (0, false);
        for (at, (of, at_deletion)) in present(db, FAMILIES).zip(&mut self.bytes_at_deletion).enumerate() {
            let bytes = sizes.tables[at] + sizes.blobs[at];
            if family_property(db, family(db, of), properties::NUM_DELETES_ACTIVE_MEM_TABLE) > 0 {
                *at_deletion = Some(bytes);
            }
            // A family that has grown fourfold since its last deletion counts as one that only grows.
            largest = largest.max((bytes, at_deletion.is_some_and(|before| bytes <= 4 * before)));
        }
        let (bytes, true) = largest else { return config.max_memtable_bytes };
        // A power of two, so that few compactions change the size.
        (bytes / LARGE_TRIGGER as u64).next_power_of_two().max(config.memtable_bytes).min(config.max_memtable_bytes)
    }

    fn wanted(&self, db: &DB, Sizes { tables, blobs }: &Sizes, config: &StateEngineConfig) -> [Shape; FAMILIES.len()] {
        if self.is_low_on_space {
            let has_blobs = |of| of == blobs::FAMILY && BlobFiles::of(db).count > 0;
            return FAMILIES.map(|of| if has_blobs(of) { Shape::HurriedPointers } else { Shape::Hurried });
        }
        if config.max_memtable_bytes <= config.memtable_bytes {
            return [Shape::Small; _];
        }
        let is_much = |bytes, was_much| bytes >= (LARGE_FROM_MEMTABLES * config.memtable_bytes) >> u8::from(was_much);
        let are_memtables_large = matches!(self.families[0], Shape::LargeMemtables | Shape::Large);
        if !tables.iter().zip(blobs).any(|(tables, blobs)| is_much(tables + blobs, are_memtables_large)) {
            return [Shape::Small; _];
        }
        std::array::from_fn(|at| {
            let was_large = self.families[at] == Shape::Large;
            // A flush of blobs makes a small table, and a large first level would be rewritten for a few pointers.
            let is_large = is_much(tables[at], was_large) && tables[at] >= blobs[at] >> u8::from(was_large);
            if is_large { Shape::Large } else { Shape::LargeMemtables }
        })
    }
}

/// What level 0 and the level below may hold in large families at rest, beyond that of small ones. A start on a full
/// disk compacts both at once.
pub(super) fn start_compaction_bytes(db: &DB, config: &StateEngineConfig) -> u64 {
    if config.max_memtable_bytes <= config.memtable_bytes {
        return 0;
    }
    let small = 2 * COMPACTION_TRIGGER as u64 * config.memtable_bytes;
    let large = 2 * LARGE_TRIGGER as u64 * config.max_memtable_bytes;
    // By the data and not by the shape: a full disk changes the shape, and would then no longer be full.
    present(db, FAMILIES).map(|of| level_bytes(db, family(db, of), ..).min(large).saturating_sub(small)).sum()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::path::Path;

    use engine::conformance::sample::{batch, noise};
    use engine::{Family, IterRange, StateEngine, StateIterator, StateRead};
    use rocksdb::WaitForCompactOptions;
    use slog::{Discard, o};
    use types::{ColumnFamily, KeyRange};

    use super::super::RocksStateEngine;
    use super::super::options::MEMTABLE_DEAD_ENTRIES;
    use super::Shape::{Hurried, Large, LargeMemtables, Small};
    use super::*;
    use crate::config::MEMTABLES_PER_COMPACTION;

    const MEMTABLE: u64 = 256 << 10;

    fn open(path: &Path, max_memtable_bytes: u64) -> RocksStateEngine {
        let config = StateEngineConfig { memtable_bytes: MEMTABLE, max_memtable_bytes, ..StateEngineConfig::default() };
        RocksStateEngine::open(path, &config, Logger::root(Discard, o!())).unwrap()
    }

    /// An engine with much data, after one flush: a memtable with a filter keeps the size with which it began.
    fn open_large(path: &Path, max_memtable_bytes: u64) -> RocksStateEngine {
        fill(&open(path, 0), 16);
        let engine = open(path, max_memtable_bytes);
        batch(&engine, |batch| batch.put(ColumnFamily::Default, "first", ""));
        engine.flush().unwrap();
        engine
    }

    /// Writes so many small memtables of scattered keys. Compactions keep up.
    fn fill(engine: &RocksStateEngine, memtables: u64) {
        fill_from(engine, 0, memtables);
    }

    /// The same with the keys behind those of so many memtables.
    fn fill_from(engine: &RocksStateEngine, first: u64, memtables: u64) {
        for seed in first * 16..(first + memtables) * 16 {
            batch(engine, |batch| {
                batch.put(ColumnFamily::Default, noise(seed, 8), noise(seed, MEMTABLE as usize / 16))
            });
            engine.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            engine.adapt();
        }
    }

    #[test]
    fn an_idle_engine_compacts_its_level_0() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), 0);
        let files_after = |puts: u64, bytes: usize, passes: u32| {
            for seed in 0..puts {
                batch(&engine, |batch| batch.put(ColumnFamily::Default, "key", noise(seed, bytes)));
                engine.flush().unwrap();
            }
            for _ in 0..passes {
                engine.adapt();
                engine.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            }
            engine.level0_files()
        };
        assert_eq!(files_after(2, 400 << 10, IDLE_PASSES), 2);
        assert_eq!(files_after(0, 0, 2), 0);
        assert_eq!(files_after(2, 100, IDLE_PASSES), 2, "small files stay");
    }

    #[test]
    fn a_large_family_rewrites_less() {
        let [small, large] = [0, 4 * MEMTABLE].map(|most| {
            let directory = tempfile::tempdir().unwrap();
            let engine = open(directory.path(), most);
            fill(&engine, 64);
            engine.statistics().compacted_bytes
        });
        assert!(2 * large < small, "{large} and {small} bytes");
    }

    /// A lock and its deletion take more of a memtable than the version that stays.
    #[test]
    fn locks_do_not_end_the_flush_period_of_a_large_family() {
        const VALUES: u64 = 3_000;
        let directory = tempfile::tempdir().unwrap();
        let engine = open_large(directory.path(), 8 * MEMTABLE);
        for seed in 0..VALUES {
            batch(&engine, |batch| batch.put(ColumnFamily::Lock, noise(seed, 27), noise(seed, 270)));
            batch(&engine, |batch| {
                batch.put(ColumnFamily::Default, noise(seed, 36), noise(seed, 211));
                batch.delete(ColumnFamily::Lock, noise(seed, 27));
            });
        }
        assert_eq!(engine.statistics().flushes, 1, "only the flush before the locks");
    }

    #[test]
    fn the_memtables_of_all_families_have_one_bound() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open_large(directory.path(), 8 * MEMTABLE);
        let flushes_after = |seeds: std::ops::Range<u64>| {
            for seed in seeds {
                let value = noise(seed, MEMTABLE as usize / 4);
                batch(&engine, |batch| Family::ALL.into_iter().for_each(|of| batch.put(of, "key", value.clone())));
            }
            engine.statistics().flushes - 1
        };
        assert_eq!(flushes_after(0..14), 0);
        assert_eq!(flushes_after(14..20), 1, "no memtable is full, but together they exceed two large ones");
    }

    #[test]
    fn the_shape_follows_the_data_and_the_disk() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open_large(directory.path(), 64 * MEMTABLE);
        let shapes = || *engine.shapes.lock().families.first_chunk::<4>().unwrap();
        assert_eq!(shapes(), [Large, LargeMemtables, LargeMemtables, LargeMemtables]);

        engine.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        engine.adapt();
        let before = engine.compaction_bytes();
        fill(&engine, 16);
        assert!(engine.compaction_bytes() >= before + 12 * MEMTABLE, "the flush of a large memtable needs space (D18)");

        engine.set_low_on_space(true);
        assert_eq!(shapes(), [Hurried; 4]);
        engine.set_low_on_space(false);
        assert_eq!(shapes()[0], Large);

        batch(&engine, |batch| batch.delete_range(ColumnFamily::Default, KeyRange::all()));
        engine.compact(&KeyRange::all());
        engine.adapt();
        assert_eq!(shapes(), [Small; 4]);
    }

    #[test]
    fn with_deletions_the_memtables_follow_the_data() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open_large(directory.path(), 64 * MEMTABLE);
        let large_bytes = || {
            engine.compact(&KeyRange::all());
            engine.adapt();
            engine.shapes.lock().large_bytes / MEMTABLE
        };
        assert_eq!(large_bytes(), 64, "a family that only grows");
        batch(&engine, |batch| batch.delete(ColumnFamily::Default, "first"));
        engine.adapt();
        assert_eq!(large_bytes(), 2, "an eighth of the data");
        fill_from(&engine, 16, 32);
        assert_eq!(large_bytes(), 8);
        fill_from(&engine, 48, 32);
        assert_eq!(large_bytes(), 64, "a load long after the last deletion");
    }

    #[test]
    fn blobs_get_large_memtables_above_small_levels() {
        let directory = tempfile::tempdir().unwrap();
        let sizes =
            StateEngineConfig { memtable_bytes: MEMTABLE, max_memtable_bytes: 4 * MEMTABLE, ..Default::default() };
        let config = StateEngineConfig { format_version: 2, ..sizes };
        let engine = RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
        fill(&engine, 8);
        assert_eq!(engine.shapes.lock().families[..4], [LargeMemtables; 4]);
    }

    #[test]
    fn on_a_full_disk_a_deletion_sinks_to_its_blobs() {
        let directory = tempfile::tempdir().unwrap();
        let sizes = StateEngineConfig { memtable_bytes: MEMTABLE, max_memtable_bytes: 0, ..Default::default() };
        let config = StateEngineConfig { format_version: 2, min_blob_bytes: 64, ..sizes };
        let engine = RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
        // Long keys, so that a level lies above the last.
        for seed in 0..6 * MEMTABLE / 2000 {
            batch(&engine, |batch| batch.put(ColumnFamily::Default, noise(seed, 2000), noise(seed, 100)));
        }
        engine.compact(&KeyRange::all());
        let live_bytes = || {
            engine.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
            BlobFiles::of(&engine.db).live_bytes()
        };
        let before = live_bytes();
        engine.set_low_on_space(true);
        batch(&engine, |batch| batch.delete_range(ColumnFamily::Default, KeyRange::new("", "P")));
        engine.flush().unwrap();
        assert!(live_bytes() < before / 8 * 7, "{} of {before}", live_bytes());
    }

    #[test]
    fn a_start_has_space_for_the_first_levels_of_a_large_family() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), 4 * MEMTABLE);
        assert_eq!(engine.start_compaction_bytes(), 0);
        let mut most = 0;
        for first in (0..80).step_by(8) {
            fill_from(&engine, first, 8);
            let backlog = engine.compaction_bytes().saturating_sub(MEMTABLES_PER_COMPACTION * MEMTABLE);
            // Beside one step further down, the usual reserve holds 16 small memtables.
            assert!(backlog <= 16 * MEMTABLE + engine.start_compaction_bytes(), "{backlog}");
            most = most.max(backlog);
        }
        assert!(most > 16 * MEMTABLE, "{most}");
        engine.set_low_on_space(true);
        assert_eq!(engine.start_compaction_bytes(), (64 - 8) * MEMTABLE);
        drop(engine);
        assert_eq!(open(directory.path(), 0).start_compaction_bytes(), 0);
    }

    /// Lets a scan pass a memtable's deletions between the keys `a` and `z`, and demands a flush.
    fn ends_a_large_memtable(scan: impl FnOnce(&mut dyn StateIterator)) {
        let directory = tempfile::tempdir().unwrap();
        let config = StateEngineConfig { memtable_bytes: 128 << 20, ..StateEngineConfig::default() };
        let engine = RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
        let keys = (0..=MEMTABLE_DEAD_ENTRIES).map(|number| [&b"m"[..], &number.to_be_bytes()].concat());
        batch(&engine, |batch| {
            keys.for_each(|key| batch.delete(ColumnFamily::Default, key));
            ["a", "z"].into_iter().for_each(|key| batch.put(ColumnFamily::Default, key, ""));
        });
        scan(&mut *engine.iter(ColumnFamily::Default.into(), IterRange::default()).unwrap());
        for key in ["one write asks for the flush", "the next one begins it"] {
            batch(&engine, |batch| {
                batch.put(ColumnFamily::Default, key, "");
                batch.set_round(engine::WriterId::Apply(0), types::Round(7));
            });
        }
        engine.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        assert_eq!(engine.persisted_round(engine::WriterId::Apply(0)).unwrap().0, 7, "all families are flushed (D2)");
    }

    #[test]
    fn a_scan_over_many_deletions_ends_a_large_memtable() {
        ends_a_large_memtable(|keys| assert!(keys.seek(b"b").unwrap() && keys.key() == b"z"));
    }

    #[test]
    fn a_reverse_scan_over_many_deletions_ends_a_large_memtable() {
        ends_a_large_memtable(|keys| {
            assert!(keys.seek_to_last().unwrap() && keys.prev().unwrap());
            assert_eq!(keys.key(), b"a");
            assert!(!keys.prev().unwrap());
        });
    }
}
