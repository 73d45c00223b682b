//! Large values of the family `default` lie in blob files, and its tables hold pointers to them (D20).
//!
//! A flush writes a blob once, and compactions move only its pointer. A blob becomes *garbage* when a compaction drops
//! its pointer. RocksDB deletes a file that holds only garbage. The [`collector`] frees the other files.
//!
//! Reading order: this file, [`collector`], [`sizes`].

mod collector;
mod sizes;

use engine::Family;
use rocksdb::{Cache, DB, Options};
use types::ColumnFamily;

pub(super) use self::collector::Collector;
pub(super) use self::sizes::approximate_bytes;
use super::family;
use crate::config::StateEngineConfig;
use crate::gauges::family_property;
use crate::options::compression_type;

/// The only family with blobs. Layers keep their long values here, and scan the short ones in the other families.
pub(super) const FAMILY: Family = Family::User(ColumnFamily::Default);

/// The first format of the state engine that may have blob files.
pub(super) const FORMAT: u8 = 2;

/// A compaction that moves blobs reads so far ahead in each of their files.
const READAHEAD_BYTES: u64 = 64 << 10;

/// Sets the options of [`FAMILY`] in a directory of a format.
pub(super) fn set_options(options: &mut Options, format: u8, config: &StateEngineConfig, cache: &Cache) {
    options.set_enable_blob_files(format >= FORMAT && config.min_blob_bytes > 0);
    options.set_min_blob_size(config.min_blob_bytes);
    options.set_blob_file_size(file_bytes(config));
    options.set_blob_compression_type(compression_type(config.compression));
    options.set_blob_cache(cache);
    options.set_blob_compaction_readahead_size(READAHEAD_BYTES);
}

/// The size at which a blob file ends: a flush makes one file.
fn file_bytes(config: &StateEngineConfig) -> u64 {
    config.memtable_bytes.max(config.max_memtable_bytes)
}

/// The blob files that the tables point to.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlobFiles {
    pub count: u64,
    /// Garbage included.
    pub bytes: u64,
    pub garbage_bytes: u64,
}

impl BlobFiles {
    pub(super) fn of(db: &DB) -> Self {
        let number = |name| family_property(db, family(db, FAMILY), name);
        Self {
            count: number(c"rocksdb.num-blob-files"),
            bytes: number(c"rocksdb.live-blob-file-size"),
            garbage_bytes: number(c"rocksdb.live-blob-file-garbage-size"),
        }
    }

    pub(super) fn live_bytes(self) -> u64 {
        self.bytes.saturating_sub(self.garbage_bytes)
    }
}

/// The size of all blob files, with those that only an iterator still needs.
pub(super) fn disk_bytes(db: &DB) -> u64 {
    family_property(db, family(db, FAMILY), c"rocksdb.total-blob-file-size")
}
