//! What may be tuned about the engines. Everything else is fixed in `log/options.rs` and `state/options.rs`, each with
//! its reason. `etc/raftyard.toml` explains every key to operators.

use serde::{Deserialize, Serialize};

use crate::format::{EXPIRY_FORMAT, FIRST_FORMAT, STATE_ENGINE_FORMAT};

/// A setting that the engines cannot run with.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("[{section}] {key} = {value}: must be from {least} to {most}")]
pub struct ConfigError {
    /// The section of the configuration file.
    pub section: &'static str,
    /// The key.
    pub key: &'static str,
    /// What it was set to.
    pub value: u64,
    /// The smallest value that is taken.
    pub least: u64,
    /// The largest value that is taken.
    pub most: u64,
}

/// Settings of the log engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct LogEngineConfig {
    /// Size of a memtable, in bytes. Entries that are compacted away before their memtable is flushed never reach a
    /// file; a restart replays up to [`MEMTABLES`] times as many bytes.
    pub memtable_bytes: u64,
    /// Size up to which a memtable grows while it waits for the deletion of its entries. No effect up to
    /// `memtable_bytes`.
    pub max_memtable_bytes: u64,
    /// Size of the block cache, in bytes. The log is read at restarts and for followers that fell behind the entry
    /// cache; it needs little.
    pub block_cache_bytes: u64,
    /// Threads for flushes and compactions, a quarter of them for flushes. All engines of a process share one set of
    /// threads, as large as the largest of their settings. With 2 a single compaction holds all others up, those of the
    /// other engine, too.
    pub background_jobs: u32,
    /// No setting: whether the engine opens without compactions, because its store is damaged (H2).
    #[serde(skip)]
    pub holds_compactions: bool,
}

/// Settings of the state engine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct StateEngineConfig {
    /// Size of a memtable of each column family, in bytes. Small ones stay in the processor's caches: with sorted
    /// batches, 16 MiB took a tenth off the CPU of a write.
    pub memtable_bytes: u64,
    /// Size of a memtable once a column family holds much data. The memtables of all families together have twice this
    /// size. No effect up to `memtable_bytes`.
    pub max_memtable_bytes: u64,
    /// Size of the block cache that all column families share, in bytes.
    pub block_cache_bytes: u64,
    /// Size of a block before compression, in bytes. Smaller ones read less for a point lookup and compress worse.
    pub block_bytes: u64,
    /// Compression of the levels between the first two, which stay uncompressed, and the last. Also of blobs, and of
    /// locks.
    pub compression: Compression,
    /// Compression of the last level, which holds most of the data.
    pub bottommost_compression: Compression,
    /// Threads for flushes and compactions; see [`LogEngineConfig::background_jobs`].
    pub background_jobs: u32,
    /// Threads that share one compaction out of level 0, or one by hand. All but one are in addition to
    /// `background_jobs`.
    pub subcompactions: u32,
    /// The format to which a start raises the directory, for good: earlier releases then refuse it. Format 2 allows
    /// blob files.
    pub format_version: u8,
    /// In format 2, values of `default` with at least so many bytes lie in blob files. Zero for none.
    pub min_blob_bytes: u64,
    /// No setting: whether the engine opens without compactions, because its store is damaged (H2).
    #[serde(skip)]
    pub holds_compactions: bool,
}

/// How blocks are compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Compression {
    /// Not at all.
    None,
    /// Fast.
    Lz4,
    /// Small.
    Zstd,
}

/// Most memtables of one column family, the one being written included; a write waits while all are full.
pub const MEMTABLES: i32 = 4;

const MIB: u64 = 1 << 20;

impl Default for LogEngineConfig {
    fn default() -> Self {
        Self {
            memtable_bytes: 64 * MIB,
            max_memtable_bytes: 0,
            block_cache_bytes: 16 * MIB,
            background_jobs: 4,
            holds_compactions: false,
        }
    }
}

impl Default for StateEngineConfig {
    fn default() -> Self {
        Self {
            memtable_bytes: 16 * MIB,
            max_memtable_bytes: 0,
            block_cache_bytes: 64 * MIB,
            block_bytes: 16 << 10,
            compression: Compression::Lz4,
            bottommost_compression: Compression::Zstd,
            background_jobs: 4,
            subcompactions: 1,
            format_version: FIRST_FORMAT,
            min_blob_bytes: 4 << 10,
            holds_compactions: false,
        }
    }
}

/// How many times the size of a memtable a compaction writes before it deletes anything, unless it has a backlog.
pub(crate) const MEMTABLES_PER_COMPACTION: u64 = 12;

/// The same in the log engine, whose memtables are larger. One step of each engine must fit into the quarter of the
/// reserve that is meant for compactions (D18).
pub(crate) const LOG_MEMTABLES_PER_COMPACTION: u64 = 4;

/// Share of a disk that a memtable of the log engine may have at most, and one of the state engine. A compaction, and
/// the flush of all memtables meanwhile, must fit into what a store [keeps back](engine::disk). So there is one
/// compaction of each engine at a time, too.
const MEMTABLE_SHARES: (u64, u64) = (512, 1024);

/// Compactions at a time for which the reserve has space.
const USUAL_COMPACTIONS: u32 = 3;

/// One flush and one compaction.
const JOBS_ON_SMALL_DISK: u32 = 2;

/// The smallest memtable that a small disk leads to.
const SMALLEST_MEMTABLE: u64 = 256 << 10;

fn share_of(disk_bytes: u64, share: u64) -> u64 {
    (disk_bytes / share).max(SMALLEST_MEMTABLE)
}

/// Size of a memtable and number of jobs, where a memtable may have so many bytes.
fn for_disk(memtable_bytes: u64, background_jobs: u32, share: u64) -> (u64, u32) {
    if memtable_bytes <= share {
        (memtable_bytes, background_jobs)
    } else {
        (share, background_jobs.min(JOBS_ON_SMALL_DISK))
    }
}

impl LogEngineConfig {
    /// The same for a disk of this size, if that is a small one: with smaller memtables, and fewer jobs.
    #[must_use]
    pub fn for_disk(&self, bytes: u64) -> Self {
        let share = share_of(bytes, MEMTABLE_SHARES.0);
        let (memtable_bytes, background_jobs) = for_disk(self.memtable_bytes, self.background_jobs, share);
        Self { memtable_bytes, max_memtable_bytes: self.max_memtable_bytes.min(share), background_jobs, ..self.clone() }
    }

    /// Checks every value.
    ///
    /// # Errors
    /// The first one that is out of bounds.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let section = Section("log-engine");
        section.within("memtable-bytes", self.memtable_bytes, MEMTABLE_BYTES)?;
        section.within("max-memtable-bytes", self.max_memtable_bytes, (0, MEMTABLE_BYTES.1))?;
        section.within("block-cache-bytes", self.block_cache_bytes, BLOCK_CACHE_BYTES)?;
        section.within("background-jobs", self.background_jobs.into(), BACKGROUND_JOBS)
    }
}

impl StateEngineConfig {
    /// The same for an engine that gets the family `expiry`, if `is_wanted` (X7). Its format also allows blob files.
    #[must_use]
    pub fn with_expiry(&self, is_wanted: bool) -> Self {
        Self { format_version: if is_wanted { EXPIRY_FORMAT } else { self.format_version }, ..self.clone() }
    }

    /// What the compactions of more than the usual jobs may write (D18). Subcompactions share the input of their
    /// compaction, but each takes the space of a whole file in advance.
    pub(crate) fn further_compaction_bytes(&self) -> u64 {
        let compactions = self.background_jobs - self.background_jobs / 4;
        let further = u64::from(compactions.saturating_sub(USUAL_COMPACTIONS)) * MEMTABLES_PER_COMPACTION;
        let open_files = u64::from(compactions) * u64::from(self.subcompactions.saturating_sub(1));
        (further + open_files) * self.memtable_bytes
    }

    /// The same for a disk of this size, if that is a small one: with smaller memtables, and fewer jobs.
    #[must_use]
    pub fn for_disk(&self, bytes: u64) -> Self {
        let share = share_of(bytes, MEMTABLE_SHARES.1);
        let (memtable_bytes, background_jobs) = for_disk(self.memtable_bytes, self.background_jobs, share);
        let max_memtable_bytes = self.max_memtable_bytes.min(share);
        let subcompactions = if self.memtable_bytes <= share { self.subcompactions } else { 1 };
        Self { memtable_bytes, max_memtable_bytes, background_jobs, subcompactions, ..self.clone() }
    }

    /// Checks every value.
    ///
    /// # Errors
    /// The first one that is out of bounds.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let section = Section("state-engine");
        section.within("memtable-bytes", self.memtable_bytes, MEMTABLE_BYTES)?;
        section.within("max-memtable-bytes", self.max_memtable_bytes, (0, MEMTABLE_BYTES.1))?;
        section.within("block-cache-bytes", self.block_cache_bytes, BLOCK_CACHE_BYTES)?;
        section.within("block-bytes", self.block_bytes, BLOCK_BYTES)?;
        section.within("subcompactions", self.subcompactions.into(), SUBCOMPACTIONS)?;
        section.within("format-version", self.format_version.into(), FORMAT_VERSION)?;
        section.within("min-blob-bytes", self.min_blob_bytes, BLOB_BYTES)?;
        section.within("background-jobs", self.background_jobs.into(), BACKGROUND_JOBS)
    }
}

const MEMTABLE_BYTES: (u64, u64) = (MIB, 4096 * MIB);
const BLOCK_CACHE_BYTES: (u64, u64) = (MIB, 1 << 44);
const BLOCK_BYTES: (u64, u64) = (1 << 10, 4 * MIB);
const BACKGROUND_JOBS: (u64, u64) = (2, 256);
const SUBCOMPACTIONS: (u64, u64) = (1, 16);
const FORMAT_VERSION: (u64, u64) = (FIRST_FORMAT as u64, STATE_ENGINE_FORMAT as u64);
const BLOB_BYTES: (u64, u64) = (0, 4096 * MIB);

struct Section(&'static str);

impl Section {
    fn within(&self, key: &'static str, value: u64, (least, most): (u64, u64)) -> Result<(), ConfigError> {
        if (least..=most).contains(&value) {
            return Ok(());
        }
        Err(ConfigError { section: self.0, key, value, least, most })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn an_unknown_key_is_an_error() {
        assert!(toml::from_str::<LogEngineConfig>("memtable-byte = 5").is_err());
        assert!(toml::from_str::<StateEngineConfig>("compression = \"snappy\"").is_err());
        let config: StateEngineConfig = toml::from_str("compression = \"none\"").unwrap();
        assert_eq!(config, StateEngineConfig { compression: Compression::None, ..StateEngineConfig::default() });
    }

    #[test]
    fn small_disks_get_small_memtables() {
        let log = LogEngineConfig::default();
        let state = StateEngineConfig::default();
        assert_eq!((log.for_disk(32 << 30), state.for_disk(32 << 30)), (log.clone(), state.clone()));
        assert_eq!((log.for_disk(4 << 30).memtable_bytes, state.for_disk(4 << 30).memtable_bytes), (8 << 20, 4 << 20));
        assert_eq!((log.for_disk(4 << 30).background_jobs, state.for_disk(4 << 30).background_jobs), (2, 2));
        assert_eq!((log.for_disk(0).memtable_bytes, state.for_disk(0).memtable_bytes), (256 << 10, 256 << 10));
        let log = LogEngineConfig { max_memtable_bytes: 1 << 30, ..log }.for_disk(64 << 30);
        let state = StateEngineConfig { max_memtable_bytes: 1 << 30, ..state }.for_disk(64 << 30);
        assert_eq!((log.max_memtable_bytes, state.max_memtable_bytes, state.background_jobs), (128 << 20, 64 << 20, 4));
    }

    #[test]
    fn subcompactions_need_space() {
        let state = StateEngineConfig { subcompactions: 4, ..StateEngineConfig::default() };
        assert_eq!(state.further_compaction_bytes(), 3 * 3 * state.memtable_bytes);
        assert_eq!([4 << 30, 32 << 30].map(|bytes| state.for_disk(bytes).subcompactions), [1, 4]);
    }

    #[test]
    fn values_out_of_bounds_are_named() {
        assert_eq!(LogEngineConfig::default().validate(), Ok(()));
        assert_eq!(StateEngineConfig::default().validate(), Ok(()));
        let refused = LogEngineConfig { background_jobs: 1, ..LogEngineConfig::default() }.validate().unwrap_err();
        assert_eq!(refused.to_string(), "[log-engine] background-jobs = 1: must be from 2 to 256");
        let refused =
            StateEngineConfig { block_bytes: 5 << 20, ..StateEngineConfig::default() }.validate().unwrap_err();
        assert_eq!((refused.section, refused.key), ("state-engine", "block-bytes"));
    }
}
