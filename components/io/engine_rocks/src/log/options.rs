//! RocksDB options of the log engine: entries come in order, are written and synced once, are seldom read and die
//! young.

use std::path::Path;

use rocksdb::{
    BlockBasedOptions, BottommostLevelCompaction, Cache, CompactOptions, DBRecoveryMode, Options, WriteOptions,
};
use slog::Logger;

use crate::config::{Compression, LOG_MEMTABLES_PER_COMPACTION, LogEngineConfig};
use crate::options::{self, FileSystem};

/// Larger than the state engine's: the log is read in runs.
const BLOCK_BYTES: u64 = 32 << 10;

/// Options of the database.
pub(crate) fn database(config: &LogEngineConfig, path: &Path, logger: &Logger) -> Options {
    let mut options = options::database(config.background_jobs, FileSystem::of(path), logger);
    // D15: an unfinished record at the end of the log was never acknowledged; damage before it stops the store.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    // D15: with recycled files one bad byte in the middle ends the recovery there, silently.
    options.set_recycle_log_file_num(0);
    // The manifest then knows how long each finished file of the log is: a missing or shortened one is noticed.
    options.set_track_and_verify_wals_in_manifest(true);
    // A record is in the file when the write returns, so that a synced one makes the buffered ones before it durable.
    options.set_manual_wal_flush(false);
    options.set_unordered_write(false);
    // With one column family this only bounds the space that a file of the log takes in advance. A whole large
    // memtable's worth would use up the space that a start on a full disk has (D18).
    options.set_max_total_wal_size(config.memtable_bytes + config.memtable_bytes / 10);
    options
}

/// Options of the only column family.
pub(crate) fn entries(config: &LogEngineConfig) -> Options {
    let cache = Cache::new_lru_cache(config.block_cache_bytes as usize);
    let table: BlockBasedOptions = options::table(BLOCK_BYTES, &cache);
    let mut options = options::column_family(options::keyed_by_region(), config.memtable_bytes, &table);
    options.set_disable_auto_compactions(config.holds_compactions);
    options.set_write_buffer_size(config.memtable_bytes.max(config.max_memtable_bytes) as usize);
    options.set_max_compaction_bytes(LOG_MEMTABLES_PER_COMPACTION * config.memtable_bytes);
    // What sinks below the second level was kept back for a member that is away; it compresses well.
    options.set_compression_per_level(&options::compression_per_level(Compression::Lz4));
    options
}

/// How a write that waits for the disk is made.
pub(crate) fn synced() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(true);
    options
}

/// How all tables are compacted. Automatic compactions go on beside it.
pub(crate) fn compact() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_exclusive_manual_compaction(false);
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    options
}
