//! RocksDB options that both engines share.

use std::path::Path;

use rocksdb::{BlockBasedOptions, Cache, DBCompressionType, InfoLogger, LogLevel, Options};
use slog::Logger;

use crate::config::{Compression, MEMTABLES, MEMTABLES_PER_COMPACTION};
use crate::open_files;

/// RocksDB's levels; its default.
const LEVELS: i32 = 7;

/// A manifest gets a record for each flush and compaction. RocksDB replaces it when it is twice as large as its list of
/// the living files, but not below this size. By default it would grow to 1 GiB, in space that nobody has booked (D18).
const LEAST_MANIFEST_BYTES: usize = 256 << 10;

/// A manifest takes its space in steps of this size. The default of 4 MiB is more than the room of a small, full disk.
const MANIFEST_STEP_BYTES: usize = 64 << 10;

/// The kind of file system that a directory lies on, as `statfs` numbers it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FileSystem(u32);

impl FileSystem {
    const BTRFS: Self = Self(0x9123_683e);

    /// The default stands for a kind that is not known.
    pub(crate) fn of(directory: &Path) -> Self {
        rustix::fs::statfs(directory).map_or_else(|_| Self::default(), |found| Self(found.f_type as u32))
    }
}

/// Options of the database as a whole.
pub(crate) fn database(background_jobs: u32, file_system: FileSystem, logger: &Logger) -> Options {
    // RocksDB allocates more than it writes to a file, and btrfs never takes the rest back.
    let mut options = with(Options::default(), &format!("allow_fallocate={}", file_system != FileSystem::BTRFS));
    options = with(options, "max_manifest_space_amp_pct=100");
    options.set_max_manifest_file_size(LEAST_MANIFEST_BYTES);
    options.set_manifest_preallocation_size(MANIFEST_STEP_BYTES);
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    // Damage is reported, never skipped (D15).
    options.set_paranoid_checks(true);
    options.set_max_background_jobs(background_jobs as i32);
    // Tables beyond these are opened when they are read.
    options.set_max_open_files(open_files::tables());
    // The kernel writes a new file out little by little rather than all at its fsync, which would hold up the log's.
    options.set_bytes_per_sync(1 << 20);
    // A file is deleted by a background thread, never by the poller that dropped the last iterator on it.
    options.set_avoid_unnecessary_blocking_io(true);
    options.enable_statistics();
    options.set_stats_dump_period_sec(0);
    options.set_stats_persist_period_sec(0);
    options.set_info_logger(info_logger(logger.clone()));
    options
}

/// Files of the first level that are compacted together.
pub(crate) const COMPACTION_TRIGGER: i32 = 4;

/// The same while the disk is low on space. Each file is compacted at once: what it deletes then counts in the size of
/// its level, and sinks until it has met what it hides.
pub(crate) const HURRIED_TRIGGER: i32 = 1;

/// RocksDB's name of this number.
pub(crate) const TRIGGER_OPTION: &str = "level0_file_num_compaction_trigger";

/// Options of one column family, over others that are its engine's own.
pub(crate) fn column_family(mut options: Options, memtable_bytes: u64, table: &BlockBasedOptions) -> Options {
    options.set_write_buffer_size(memtable_bytes as usize);
    options.set_max_write_buffer_number(MEMTABLES);
    options.set_num_levels(LEVELS);
    options.set_level_compaction_dynamic_level_bytes(true);
    // The first level is as large as what triggers a compaction into it, so that each byte is rewritten once there.
    options.set_level_zero_file_num_compaction_trigger(COMPACTION_TRIGGER);
    options.set_max_bytes_for_level_base(4 * memtable_bytes);
    options.set_target_file_size_base(memtable_bytes.min(32 << 20));
    // Bounds each step of a compaction below the first two levels, also of one by hand. The store counts the others
    // (D18).
    options.set_max_compaction_bytes(MEMTABLES_PER_COMPACTION * memtable_bytes);
    options.set_block_based_table_factory(table);
    options
}

/// Sets an option for which the crate has no setter. Call it before a logger is set: the result would not keep the
/// logger's callback alive.
pub(crate) fn with(mut options: Options, setting: &str) -> Options {
    options.get_options_from_string(setting).expect("RocksDB knows this option")
}

/// Options for keys that begin with a tag and a region's id. The memtable remembers the place of each region's last
/// insert. The region's next key belongs beside that place, so the insert needs no search from the top of the skip
/// list.
pub(crate) fn keyed_by_region() -> Options {
    with(Options::default(), "memtable_insert_with_hint_prefix_extractor=fixed:9")
}

/// Options of a table's blocks.
pub(crate) fn table(block_bytes: u64, cache: &Cache) -> BlockBasedOptions {
    let mut options = BlockBasedOptions::default();
    options.set_block_size(block_bytes as usize);
    options.set_block_cache(cache);
    // The cache's size then bounds all memory of reads; what the newest files need stays in it.
    options.set_cache_index_and_filter_blocks(true);
    options.set_cache_index_and_filter_blocks_with_high_priority(true);
    options.set_pin_l0_filter_and_index_blocks_in_cache(true);
    options.set_format_version(6);
    options
}

/// The compression of each level: none for the first two, whose files live short.
pub(crate) fn compression_per_level(lower: Compression) -> [DBCompressionType; LEVELS as usize] {
    let mut levels = [compression_type(lower); LEVELS as usize];
    levels[..2].fill(DBCompressionType::None);
    levels
}

/// RocksDB's name of a compression.
pub(crate) fn compression_type(compression: Compression) -> DBCompressionType {
    match compression {
        Compression::None => DBCompressionType::None,
        Compression::Lz4 => DBCompressionType::Lz4,
        Compression::Zstd => DBCompressionType::Zstd,
    }
}

/// What RocksDB warns of at each file that it takes in, though nothing is wrong.
const IDLE_WARNING: &str = "Tail prefetch size";
/// An ingest that must flush first begins again, and RocksDB warns of the first try.
const INGEST_WARNING: &str = "File ingestion handle destroyed";

/// RocksDB's warnings and errors go to our log instead of a file of its own.
pub(crate) fn info_logger(logger: Logger) -> InfoLogger {
    InfoLogger::new_callback_logger(LogLevel::Warn, move |level, message| {
        let message = message.trim_end();
        match level {
            LogLevel::Debug | LogLevel::Info | LogLevel::Header => slog::debug!(logger, "{message}"),
            LogLevel::Warn if message.contains(IDLE_WARNING) || message.contains(INGEST_WARNING) => {
                slog::debug!(logger, "{message}")
            }
            LogLevel::Warn => slog::warn!(logger, "{message}"),
            LogLevel::Error | LogLevel::Fatal => slog::error!(logger, "{message}"),
        }
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::MetadataExt;

    use engine::conformance::sample::batch;
    use engine::{StateEngine, StateRead};
    use rocksdb::{ColumnFamilyDescriptor, DB};
    use slog::{Discard, o};
    use types::ColumnFamily;

    use super::*;
    use crate::{RocksStateEngine, StateEngineConfig};

    /// A full disk is flushed every few seconds, for as long as it stays full.
    #[test]
    fn many_flushes_leave_a_small_manifest() {
        let directory = tempfile::tempdir().unwrap();
        let config = StateEngineConfig::default();
        let open = || RocksStateEngine::open(directory.path(), &config, Logger::root(Discard, o!())).unwrap();
        let engine = open();
        // Each record of the manifest has a table's first and last key.
        let key = "k".repeat(8 << 10);
        for number in 0..100 {
            batch(&engine, |batch| batch.put(ColumnFamily::Default, key.clone(), number.to_string()));
            engine.flush().unwrap();
        }
        drop(engine);
        let files = directory.path().read_dir().unwrap().map(Result::unwrap);
        let manifests = files.filter(|file| file.file_name().to_string_lossy().starts_with("MANIFEST-"));
        let bytes: u64 = manifests.map(|file| file.metadata().unwrap().blocks() * 512).sum();
        assert!((1..1 << 20).contains(&bytes), "{bytes}");
        assert_eq!(open().get(ColumnFamily::Default.into(), key.as_bytes()).unwrap().unwrap(), "99");
    }

    #[test]
    fn files_are_preallocated_except_on_btrfs() {
        const PROC: FileSystem = FileSystem(0x9fa0);
        assert_eq!(FileSystem::of(Path::new("/proc")), PROC);
        for (file_system, setting) in [(PROC, "allow_fallocate=true"), (FileSystem::BTRFS, "allow_fallocate=false")] {
            let directory = tempfile::tempdir().unwrap();
            let options = database(2, file_system, &Logger::root(Discard, o!()));
            let family = ColumnFamilyDescriptor::new("default", Options::default());
            drop(DB::open_cf_descriptors(&options, directory.path(), [family]).unwrap());
            let files = directory.path().read_dir().unwrap().map(|file| file.unwrap().path());
            let mut texts = files.filter_map(|path| std::fs::read_to_string(path).ok());
            assert!(texts.any(|text| text.contains(setting)), "{setting}");
        }
    }
}
