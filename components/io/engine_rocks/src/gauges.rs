//! RocksDB's own numbers, as they are at one moment.

use std::ops::RangeBounds;
use std::path::Path;

use rocksdb::properties::{self, PropName};
use rocksdb::{CStrLike, ColumnFamily, DB};

use crate::config::MEMTABLES;

/// A number of the database, or of its default column family. Zero if RocksDB does not tell it.
pub(crate) fn property(db: &DB, name: &PropName) -> u64 {
    db.property_int_value(name).ok().flatten().unwrap_or(0)
}

/// The same of a column family.
pub(crate) fn family_property(db: &DB, family: &ColumnFamily, name: impl CStrLike) -> u64 {
    db.property_int_value_cf(family, name).ok().flatten().unwrap_or(0)
}

/// Files in level 0 of a column family.
pub(crate) fn level0_files(db: &DB, family: &ColumnFamily) -> u64 {
    // This one is a text even though it is a number.
    let files = db.property_value_cf(family, &*properties::num_files_at_level(0)).ok().flatten();
    files.and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// About how many bytes the next compaction out of level 0 may write in a column family. It takes all of level 0 and
/// all of the level below, and no option bounds it. Under steady writes both levels grow far beyond their target sizes.
///
/// The reserve has room for the flushes of memtables of `memtable_bytes`. The excess of larger ones counts here too
/// (D18).
pub(crate) fn compaction_bytes(db: &DB, family: &ColumnFamily, memtable_bytes: u64) -> u64 {
    let of = |name| family_property(db, family, name);
    let excess = of(properties::CUR_SIZE_ALL_MEM_TABLES).saturating_sub(MEMTABLES as u64 * memtable_bytes);
    level_bytes(db, family, ..=of(properties::BASE_LEVEL)) + excess
}

/// About how many bytes one compaction further down may write in a column family, if its limit is `most_bytes`. Such a
/// step may begin at any time.
pub(crate) fn step_bytes(db: &DB, family: &ColumnFamily, most_bytes: u64) -> u64 {
    let base = family_property(db, family, properties::BASE_LEVEL);
    level_bytes(db, family, base.saturating_add(1)..).min(most_bytes)
}

/// The size of some levels of a column family. Each is rounded to a MiB.
pub(crate) fn level_bytes(db: &DB, family: &ColumnFamily, levels: impl RangeBounds<u64>) -> u64 {
    // Only this table has the levels' sizes without a list of all files. A row is: level, files, MiB.
    let table = db.property_value_cf(family, properties::LEVELSTATS).ok().flatten().unwrap_or_default();
    let bytes_of = |row: &str| {
        let mut numbers = row.split_whitespace().map(|number| number.parse::<u64>().ok());
        let level = numbers.next()??;
        let mebibytes = numbers.nth(1)??;
        levels.contains(&level).then_some(mebibytes << 20)
    };
    table.lines().filter_map(bytes_of).sum()
}

/// The free bytes of the database's disk, or the largest number if they are unknown.
pub(crate) fn free_bytes(db: &DB) -> u64 {
    rustix::fs::statvfs(db.path()).map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// The size of the files in a directory whose names have an ending.
pub(crate) fn file_bytes(directory: &Path, ending: &str) -> u64 {
    let Ok(files) = directory.read_dir() else { return 0 };
    files
        .flatten()
        .filter(|file| file.path().extension().is_some_and(|extension| extension == ending))
        .filter_map(|file| file.metadata().ok())
        .map(|metadata| metadata.len())
        .sum()
}
