//! A small store writes each file's filter and index in one piece, and a large one in partitions (V7).
//!
//! A partition costs each read one more look into the cache. But whole filters of much data would push the data out of
//! the cache. Each file names its own kind, so both kinds mix.

use std::path::Path;

use rocksdb::{DB, properties};
use slog::{Logger, warn};

use super::{FAMILIES, family, present};
use crate::config::StateEngineConfig;
use crate::gauges::{family_property, file_bytes};

/// Filters and indexes take at most a twentieth of the tables, and so half of the cache.
const TABLES_PER_CACHE: u64 = 10;

/// The kind of new files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Filters {
    Whole,
    Partitioned,
}

impl Filters {
    /// For an engine that is not open yet.
    pub(super) fn at_start(directory: &Path, config: &StateEngineConfig) -> Self {
        Self::Whole.next(file_bytes(directory, "sst"), config)
    }

    /// The way back begins lower, so a store at the bound does not change with each compaction.
    fn next(self, table_bytes: u64, config: &StateEngineConfig) -> Self {
        let most = config.block_cache_bytes.saturating_mul(TABLES_PER_CACHE);
        if table_bytes < if self == Self::Whole { most } else { most / 4 * 3 } {
            Self::Whole
        } else {
            Self::Partitioned
        }
    }

    pub(super) fn adapt(&mut self, db: &DB, config: &StateEngineConfig, logger: &Logger) {
        let families = || present(db, FAMILIES).map(|of| family(db, of));
        let table_bytes = families().map(|of| family_property(db, of, properties::LIVE_SST_FILES_SIZE)).sum();
        let wanted = self.next(table_bytes, config);
        if std::mem::replace(self, wanted) == wanted {
            return;
        }
        let setting = match wanted {
            Self::Whole => "{partition_filters=false;index_type=kBinarySearch}",
            Self::Partitioned => "{partition_filters=true;index_type=kTwoLevelIndexSearch}",
        };
        for of in families() {
            if let Err(error) = db.set_options_cf(of, &[("block_based_table_factory", setting)]) {
                warn!(logger, "new files may keep their kind of filters"; "cause" => %error);
            }
        }
    }
}
