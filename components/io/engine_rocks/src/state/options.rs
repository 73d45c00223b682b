//! RocksDB options of the state engine: no write-ahead log, all column families flushed at one cut.

use std::path::Path;

use engine::Family;
use engine::state::VERSION_BYTES;
use rocksdb::{AsRawPtr, WriteOptions};
use rocksdb::{
    BlockBasedIndexType, BottommostLevelCompaction, Cache, ColumnFamilyDescriptor, CompactOptions, FlushOptions,
    IngestExternalFileOptions, Options, ReadOptions, ReadTier, SliceTransform,
};
use slog::Logger;
use types::ColumnFamily;

use super::filters::Filters;
use super::{FAMILIES, blobs, pace};
use crate::config::StateEngineConfig;
use crate::format::EXPIRY_FORMAT;
use crate::options::{self, FileSystem};

/// Bits of filter for each key: one lookup in a hundred reads a block for nothing.
const FILTER_BITS_PER_KEY: f64 = 10.0;

/// One key in so many of a block is stored whole. A read decodes each key from there on.
const RESTART_INTERVAL: i32 = 4;

/// Most ranges that are deleted in one memtable: with more it is flushed, and the others with it (D2). Each read behind
/// a new one sorts them all again, which takes a third of a millisecond for a thousand. Fewer would make more and
/// smaller files.
const MEMTABLE_RANGE_DELETIONS: u32 = 2_000;

/// A memtable is flushed when one move of an iterator passes so many deleted or overwritten entries in it. A small
/// memtable holds about as many in all, so a large one makes no scan much slower. RocksDB counts only forwards:
/// `iterator` has the other direction.
pub(super) const MEMTABLE_DEAD_ENTRIES: u32 = 200_000;

/// All families are flushed when their memtables together reach the size of so many large ones. Transactions fill two:
/// locks and versions.
const LARGE_MEMTABLES: u64 = 2;

/// A file is compacted soon when so many of so many neighbours in it are deletions: a scan passes over each of them.
const CROWDED_DELETIONS: usize = 10_000;
const CROWDED_NEIGHBOURS: usize = 2 * CROWDED_DELETIONS;

/// Files in level 0 of a column family from which on few more should be added: each one [slows writes](pace).
pub(crate) const CROWDED_LEVEL0_FILES: u64 = 12;

/// Share of a memtable that its filter takes: about ten bits for an entry of 60 bytes.
const MEMTABLE_FILTER_SHARE: f64 = 0.02;

/// When a compaction has deleted a file, its blocks leave the cache. RocksDB looks them up one by one, and gives up
/// when it finds too few. With this value it goes on while the cache has about one block in twenty.
const UNCACHE_AGGRESSIVENESS: u32 = 300;

/// Stands in each file. A reader with another name for its prefixes does not use the file's filter for seeks.
const ROW_PREFIX_NAME: &str = "raftyard.without-last-9";

/// What the keys of a state engine look like. The choice changes only speed, so an engine may be opened either way at
/// any start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// Any keys.
    Raw,
    /// The rows of a layer. Filters then let a seek within [one row](engine::IterRange::is_one_row) of `write` skip
    /// files and memtables, and let a get in `lock` skip memtables.
    Rows,
}

/// Options of the database.
pub(crate) fn database(config: &StateEngineConfig, path: &Path, logger: &Logger) -> Options {
    let mut options = options::database(config.background_jobs, FileSystem::of(path), logger);
    // D2: in each flush, all column families fall together, and come back together after a crash.
    options.set_atomic_flush(true);
    // D3: with it, a flush could persist a writer's round before an older batch of the same writer.
    options.set_unordered_write(false);
    options.set_max_subcompactions(config.subcompactions);
    count_without_timers(&options);
    if config.max_memtable_bytes > config.memtable_bytes {
        // RocksDB flushes at seven eighths of this size.
        options.set_db_write_buffer_size((LARGE_MEMTABLES * config.max_memtable_bytes / 7 * 8) as usize);
    }
    options
}

/// Keeps only the tickers of the statistics. Timers and histograms would cost each get and each seek. The crate's level
/// of this name has the number of the next one, which keeps the histograms.
fn count_without_timers(options: &Options) {
    let level = librocksdb_sys::rocksdb_statistics_level_except_histogram_or_timers;
    // SAFETY: the options live during the call, which keeps no pointer.
    unsafe { librocksdb_sys::rocksdb_options_set_statistics_level(options.as_raw_ptr(), level as _) };
}

/// A hit in this cache takes no lock. Its table grows with its entries, in addresses that are reserved for a fifth of
/// its size. A process that the kernel refuses these addresses is aborted, so the cache is never larger than the
/// machine's memory.
fn cache(bytes: u64) -> Cache {
    const GROWING_TABLE: usize = 0;
    // SAFETY: the call takes and gives only numbers.
    let pages = unsafe { libc::sysconf(libc::_SC_PHYS_PAGES) };
    let memory = usize::try_from(pages).map_or(usize::MAX, |pages| pages.saturating_mul(rustix::param::page_size()));
    Cache::new_hyper_clock_cache(memory.min(bytes as usize), GROWING_TABLE)
}

/// The column families of a format, each with options of its own; they share one block cache.
pub(crate) fn families(
    keys: Keys,
    format: u8,
    filters: Filters,
    config: &StateEngineConfig,
) -> Vec<ColumnFamilyDescriptor> {
    let cache = cache(config.block_cache_bytes);
    let descriptor = |of: Family| {
        let mut options = family(base(keys, of), filters, config, &cache);
        if of == blobs::FAMILY {
            blobs::set_options(&mut options, format, config, &cache);
        }
        if (keys, of) == (Keys::Rows, Family::User(ColumnFamily::Lock)) {
            // A flush writes a deletion for each lock that has ended. Bare keys compress well, and are seldom read.
            options.set_compression_per_level(&[options::compression_type(config.compression)]);
        }
        ColumnFamilyDescriptor::new(of.name(), options)
    };
    FAMILIES.into_iter().filter(|of| *of != Family::Expiry || format >= EXPIRY_FORMAT).map(descriptor).collect()
}

/// The options in which the column families differ.
fn base(keys: Keys, of: Family) -> Options {
    let mut options = if of == Family::Meta { options::keyed_by_region() } else { Options::default() };
    match (keys, of) {
        (Keys::Rows, Family::User(ColumnFamily::Write)) => {
            let row = SliceTransform::create(ROW_PREFIX_NAME, without_version, Some(|key| key.len() > VERSION_BYTES));
            options.set_prefix_extractor(row);
            options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
        }
        // Most values lie in files. A transaction that looks for a lock nearly always finds none, and most keys have no
        // end.
        (_, Family::User(ColumnFamily::Default) | Family::Expiry) | (Keys::Rows, Family::User(ColumnFamily::Lock)) => {
            options.set_memtable_whole_key_filtering(true);
            options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_SHARE);
        }
        _ => {}
    }
    options
}

fn without_version(key: &[u8]) -> &[u8] {
    &key[..key.len().saturating_sub(VERSION_BYTES)]
}

fn family(base: Options, filters: Filters, config: &StateEngineConfig, cache: &Cache) -> Options {
    let mut table = options::table(config.block_bytes, cache);
    table.set_bloom_filter(FILTER_BITS_PER_KEY, false);
    if filters == Filters::Partitioned {
        table.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
        table.set_partition_filters(true);
    }
    table.set_pin_top_level_index_and_filter(true);
    table.set_block_restart_interval(RESTART_INTERVAL);
    let bounded = options::with(base, &format!("memtable_max_range_deletions={MEMTABLE_RANGE_DELETIONS}"));
    let bounded = options::with(bounded, &format!("memtable_op_scan_flush_trigger={MEMTABLE_DEAD_ENTRIES}"));
    let bounded = options::with(bounded, &format!("uncache_aggressiveness={UNCACHE_AGGRESSIVENESS}"));
    let mut options = options::column_family(bounded, config.memtable_bytes, &table);
    options.set_disable_auto_compactions(config.holds_compactions);
    options.set_level_zero_slowdown_writes_trigger(pace::SLOWDOWN_FILES);
    options.set_level_zero_stop_writes_trigger(pace::STOP_FILES);
    options.add_compact_on_deletion_collector_factory(CROWDED_NEIGHBOURS, CROWDED_DELETIONS, 0.0);
    options.set_compression_per_level(&options::compression_per_level(config.compression));
    options.set_bottommost_compression_type(options::compression_type(config.bottommost_compression));
    options
}

/// Options of a file that is written to be ingested: it lands in the last level more often than not.
pub(crate) fn file(keys: Keys, of: Family, config: &StateEngineConfig) -> Options {
    let cache = Cache::new_lru_cache(0);
    let mut options = family(base(keys, of), Filters::Partitioned, config, &cache);
    options.set_compression_type(options::compression_type(config.bottommost_compression));
    options.set_compression_per_level(&[]);
    options
}

/// How every write is made (D2).
pub(crate) fn write() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

/// How every flush is made: it returns when everything written before it is durable.
pub(crate) fn flush() -> FlushOptions {
    let mut options = FlushOptions::default();
    options.set_wait(true);
    options
}

/// How an iterator reads that may leave a row. Without this, a seek in `write` skips the files that lack the row of its
/// key.
pub(crate) fn total_order() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_total_order_seek(true);
    options
}

/// Reads what no crash can take any more (D3).
pub(crate) fn persisted() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(ReadTier::Persisted);
    options
}

/// By hand: the last level as well, where most of what is dead lies. Automatic compactions take turns with its pieces,
/// and go on beside it as soon as files pile up.
pub(crate) fn compact() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    options
}

/// Files are linked rather than copied where the file system can.
pub(crate) fn ingest() -> IngestExternalFileOptions {
    let mut options = IngestExternalFileOptions::default();
    options.set_move_files(true);
    options
}

/// The same, and refused where memtables hold any of the files' keys: RocksDB would hold every write up while it
/// flushes.
pub(crate) fn ingest_without_flush() -> IngestExternalFileOptions {
    let mut options = ingest();
    options.set_allow_blocking_flush(false);
    options
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::atomic::{AtomicBool, Ordering};
    use std::sync::{Arc, Mutex, mpsc};
    use std::thread;
    use std::time::Duration;

    use engine::conformance::sample::noise;
    use engine::{IterRange, StateBatch, StateEngine, StateRead};
    use rocksdb::statistics::{Histogram, Ticker};
    use rocksdb::{CompactionDecision, DB, WaitForCompactOptions, properties};
    use slog::{Discard, Logger, o};
    use types::KeyRange;

    use super::super::{RocksStateEngine, family as handle};
    use super::*;

    fn open(directory: &Path) -> RocksStateEngine {
        RocksStateEngine::open(directory, &StateEngineConfig::default(), Logger::root(Discard, o!())).unwrap()
    }

    #[test]
    fn deleted_ranges_leave_the_memtable_by_their_number() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path());
        for number in 0..3 * MEMTABLE_RANGE_DELETIONS {
            let mut batch = StateBatch::default();
            batch.delete_range(ColumnFamily::Default, KeyRange::new(format!("{number:06}"), format!("{number:06}~")));
            engine.write(&batch).unwrap();
        }
        let default = handle(&engine.db, ColumnFamily::Default.into());
        let in_memtable = engine.db.property_int_value_cf(default, properties::NUM_ENTRIES_ACTIVE_MEM_TABLE);
        let in_memtable = in_memtable.unwrap().unwrap();
        assert!((1..=u64::from(MEMTABLE_RANGE_DELETIONS)).contains(&in_memtable), "{in_memtable}");
    }

    /// All else that a read brings into the cache pushes data out of it.
    #[test]
    fn a_read_of_much_data_takes_little_of_filters_and_indexes_into_the_cache() {
        let directory = tempfile::tempdir().unwrap();
        let read = || {
            let engine = open(directory.path());
            assert!(engine.get(ColumnFamily::Default.into(), b"050000").unwrap().is_some());
            let taken = [Ticker::BlockCacheFilterBytesInsert, Ticker::BlockCacheIndexBytesInsert];
            (taken.map(|bytes| engine.options.get_ticker_count(bytes)), engine)
        };
        // The engine opens empty, and outgrows this cache while it runs.
        let config = StateEngineConfig { block_cache_bytes: 64 << 10, ..StateEngineConfig::default() };
        let engine = RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
        let mut batch = StateBatch::default();
        (0..100_000).for_each(|number| batch.put(ColumnFamily::Default, format!("{number:06}"), noise(number, 16)));
        engine.write(&batch).unwrap();
        engine.flush().unwrap();
        engine.adapt();
        engine.compact(&KeyRange::all());
        drop(engine);
        let (taken, engine) = read();
        assert!(taken[0] > 0 && taken[1] > 0);
        assert!(taken[0] + taken[1] < 32 << 10, "a filter of 125,000 bytes, and an index: {taken:?}");
        let first = engine.statistics();
        assert!(first.cache_bytes > 0 && first.cache_misses > 0, "{first:?}");
        engine.get(ColumnFamily::Default.into(), b"050000").unwrap();
        let second = engine.statistics();
        assert!(second.cache_hits > first.cache_hits && second.cache_misses == first.cache_misses, "{second:?}");

        engine.compact(&KeyRange::all());
        drop(engine);
        assert!(read().0[0] >= 125_000, "beside a large cache the filter is whole");
    }

    #[test]
    fn a_cache_of_any_size_begins_empty_and_keeps_its_bound() {
        const MIB: u64 = 1 << 20;
        for block_cache_bytes in [MIB, 1 << 44] {
            let directory = tempfile::tempdir().unwrap();
            let config = StateEngineConfig { block_cache_bytes, ..StateEngineConfig::default() };
            let engine = RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
            assert!(engine.statistics().cache_bytes < MIB / 2);
            let mut batch = StateBatch::default();
            (0..400).for_each(|number| batch.put(ColumnFamily::Default, noise(number, 8), noise(number, 10_000)));
            engine.write(&batch).unwrap();
            engine.flush().unwrap();
            assert!(
                (0..400).all(|number| engine.get(ColumnFamily::Default.into(), &noise(number, 8)).unwrap().is_some())
            );
            let cached = engine.statistics().cache_bytes;
            assert!((MIB / 2..block_cache_bytes + MIB / 8).contains(&cached), "{cached}");
            let histograms = [Histogram::DbGet, Histogram::BytesPerRead];
            assert_eq!(histograms.map(|of| engine.options.get_histogram_data(of).count()), [0, 0], "reads only count");
        }
    }

    #[test]
    fn the_blocks_of_deleted_files_leave_the_cache() {
        const BYTES: u64 = 4_000_000;
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path());
        for _ in 0..5 {
            let mut batch = StateBatch::default();
            (0..400).for_each(|number| batch.put(ColumnFamily::Default, noise(number, 8), noise(number, 10_000)));
            engine.write(&batch).unwrap();
            engine.compact(&KeyRange::all());
            for number in 0..400 {
                engine.get(ColumnFamily::Default.into(), &noise(number, 8)).unwrap().unwrap();
            }
        }
        let cached = engine.statistics().cache_bytes;
        assert!((BYTES..2 * BYTES).contains(&cached), "{cached}");
    }

    #[test]
    fn a_flush_compresses_the_deletions_of_locks() {
        let [plain, compressed] = [Keys::Raw, Keys::Rows].map(|keys| {
            let directory = tempfile::tempdir().unwrap();
            let config = StateEngineConfig::default();
            let engine =
                RocksStateEngine::open_for(keys, directory.path(), &config, Logger::root(Discard, o!())).unwrap();
            let mut batch = StateBatch::default();
            (0..5000).for_each(|number| batch.delete(ColumnFamily::Lock, [noise(number, 8), vec![0; 19]].concat()));
            engine.write(&batch).unwrap();
            engine.flush().unwrap();
            engine.statistics().flushed_bytes
        });
        assert!(3 * compressed < 2 * plain, "{compressed} and {plain} bytes");
    }

    #[test]
    fn a_seek_within_one_row_reads_no_file_without_the_row() {
        let directory = tempfile::tempdir().unwrap();
        let config = StateEngineConfig::default();
        let path = directory.path().join("state");
        let engine = RocksStateEngine::open_for(Keys::Rows, &path, &config, Logger::root(Discard, o!())).unwrap();
        let write = Family::User(ColumnFamily::Write);
        let key = |row: u32| format!("{row:06}123456789");
        let file = engine::IngestFile { family: write, path: directory.path().join("file") };
        let mut writer = engine.sst_writer(write, &file.path).unwrap();
        (0..1000).for_each(|number| writer.put(key(3 * number).as_bytes(), b"ingested").unwrap());
        writer.finish().unwrap();
        engine.ingest(&[file]).unwrap();
        let mut batch = StateBatch::default();
        (0..1000).for_each(|number| batch.put(write, key(3 * number + 1), "flushed"));
        engine.write(&batch).unwrap();
        engine.flush().unwrap();
        let blocks_read = |is_one_row| {
            let blocks = || {
                [Ticker::BlockCacheDataHit, Ticker::BlockCacheDataMiss].map(|of| engine.options.get_ticker_count(of))
            };
            let before: u64 = blocks().iter().sum();
            for row in (0..1000).map(|number| 3 * number + 2) {
                let range = KeyRange::new(key(row), format!("{row:06}~"));
                let mut iter = engine.iter(write, IterRange { is_one_row, ..IterRange::new(range) }).unwrap();
                assert!(!iter.seek(key(row).as_bytes()).unwrap());
            }
            blocks().iter().sum::<u64>() - before
        };
        let filtered = blocks_read(true);
        let unfiltered = blocks_read(false);
        assert!(filtered < 100 && unfiltered > 1500, "{filtered} blocks with the filter, {unfiltered} without");
    }

    /// What is flushed during a compaction by hand must not pile up until writes stand still.
    #[test]
    #[expect(clippy::disallowed_methods, reason = "a compaction by hand takes the thread that asks for it")]
    fn a_compaction_by_hand_does_not_stop_the_others() {
        const TIMEOUT: Duration = Duration::from_secs(60);
        let directory = tempfile::tempdir().unwrap();
        let holds = Arc::new(AtomicBool::default());
        let (seen, sees) = mpsc::channel();
        let (release, released) = mpsc::channel();
        let is_held = Arc::clone(&holds);
        let released = Mutex::new(released);
        let config = StateEngineConfig::default();
        let mut options = family(Options::default(), Filters::Partitioned, &config, &Cache::new_lru_cache(1 << 20));
        options.set_compaction_filter("holds", move |_, key: &[u8], _: &[u8]| {
            if is_held.load(Ordering::Acquire) {
                let _ = seen.send(key.to_vec());
                if key == b"by hand" {
                    let _ = released.lock().unwrap().recv_timeout(TIMEOUT);
                }
            }
            CompactionDecision::Keep
        });
        let descriptor = ColumnFamilyDescriptor::new("default", options);
        let database = database(&config, directory.path(), &Logger::root(Discard, o!()));
        let db = DB::open_cf_descriptors(&database, directory.path(), [descriptor]).unwrap();
        let put = |key: &str| {
            db.put_opt(key, "value", &write()).unwrap();
            db.flush_cfs_opt(&[db.cf_handle("default").unwrap()], &flush()).unwrap();
        };
        let by_hand = || db.compact_range_opt(Some("by hand"), Some("by hand"), &compact());
        put("by hand");
        by_hand();
        holds.store(true, Ordering::Release);
        thread::scope(|scope| {
            scope.spawn(by_hand);
            assert_eq!(sees.recv_timeout(TIMEOUT).unwrap(), b"by hand");
            (0..3 * options::COMPACTION_TRIGGER).for_each(|_| put("flushed"));
            let other = sees.recv_timeout(TIMEOUT / 2);
            release.send(()).unwrap();
            assert_eq!(other.expect("no other compaction has begun"), b"flushed");
        });
    }

    #[test]
    fn the_backlog_of_compactions_is_what_the_first_two_levels_hold() {
        const MIB: u64 = 1 << 20;
        let directory = tempfile::tempdir().unwrap();
        let config = StateEngineConfig { memtable_bytes: 2 * MIB, ..StateEngineConfig::default() };
        let engine = RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
        let default = handle(&engine.db, ColumnFamily::Default.into());
        engine.db.set_options_cf(default, &[("disable_auto_compactions", "true")]).unwrap();
        let write = |numbers: std::ops::Range<u64>| {
            for number in numbers {
                let mut batch = StateBatch::default();
                batch.put(ColumnFamily::Default, format!("{number:02}"), noise(number, MIB as usize));
                engine.write(&batch).unwrap();
                engine.flush().unwrap();
            }
        };
        write(0..3);
        assert_eq!(engine.compaction_bytes(), 3 * MIB);
        engine.compact(&KeyRange::all());
        write(3..10);
        assert_eq!(engine.compaction_bytes(), 10 * MIB, "a small database has one level below level 0");
        engine.compact(&KeyRange::all());
        assert_eq!(engine.compaction_bytes(), 10 * MIB, "an empty level lies between, and one step may take the rest");

        drop(engine);
        let small = StateEngineConfig { memtable_bytes: MIB / 2, ..config };
        let engine = RocksStateEngine::open(directory.path(), &small, Logger::root(Discard, o!())).unwrap();
        assert_eq!(engine.compaction_bytes(), 6 * MIB, "a step has twelve memtables");
        drop(engine);
        for (memtable_bytes, kept) in [(MIB / 8, 3 * 12 * MIB / 8), (MIB, 10 * MIB)] {
            let backlog = |background_jobs| {
                let config = StateEngineConfig { memtable_bytes, background_jobs, ..StateEngineConfig::default() };
                let engine = RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
                engine.compaction_bytes()
            };
            assert_eq!(backlog(8) - backlog(4), kept, "three more compactions, but not more than the data");
        }
    }

    /// A queue that was consumed: a scan for its next entry passes over all deletions that are still there.
    #[test]
    fn files_of_deletions_are_compacted_by_themselves() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path());
        let flushed = |change: &dyn Fn(&mut StateBatch, String)| {
            let mut batch = StateBatch::default();
            (0..CROWDED_DELETIONS).for_each(|number| change(&mut batch, format!("queue/{number:06}")));
            engine.write(&batch).unwrap();
            engine.flush().unwrap();
        };
        flushed(&|batch, key| batch.put(ColumnFamily::Default, key, "entry"));
        flushed(&|batch, key| batch.delete(ColumnFamily::Default, key));
        engine.db.wait_for_compact(&WaitForCompactOptions::default()).unwrap();
        let deletions: u64 = engine.db.live_files().unwrap().iter().map(|file| file.num_deletions).sum();
        assert_eq!(deletions, 0);
    }
}
