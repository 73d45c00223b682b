//! Operations on whole files: ingesting, compacting, and estimating sizes.

use std::sync::Arc;

use bytes::Bytes;
use engine::{Family, IngestFile, IterRange, Result};
use parking_lot::Mutex;
use rocksdb::{DB, LiveFile, Range, ReadTier, properties};
use types::{ColumnFamily, KeyRange};

use super::raw::{Move, RawIterator};
use super::{FAMILIES, blobs, family, options, present, read_error};
use crate::config::StateEngineConfig;
use crate::error::Engine;
use crate::gauges::family_property;

/// Takes files over, one column family after the other, each durable before the next begins: RocksDB could take all at
/// once, the crate cannot. A crash in between is D10's to repair, which clears the range and begins again.
///
/// RocksDB flushes what lies in memtables of the files' keys first, and holds every write up until that is done. Where
/// D10 has cleared the range right before, something does: then it is flushed here, while others write. Gives how many
/// families held writes up for a flush all the same: a flush may return a moment before RocksDB itself sees its end.
pub(super) fn ingest(db: &DB, files: &[IngestFile], flush: impl Fn() -> Result<()>) -> Result<usize> {
    let mut is_flushed = false;
    let mut held_up = 0;
    for of in FAMILIES {
        let paths: Vec<_> = files.iter().filter(|file| file.family == of).map(|file| &file.path).collect();
        if paths.is_empty() {
            continue;
        }
        let take = |options| db.ingest_external_file_cf_opts(family(db, of), &options, paths.clone());
        if take(options::ingest_without_flush()).is_ok() {
            continue;
        }
        // Once: no other writer writes to what is ingested (D6), and each flush is one more file of the first level.
        if !is_flushed {
            is_flushed = true;
            flush()?;
            if take(options::ingest_without_flush()).is_ok() {
                continue;
            }
        }
        take(options::ingest()).map_err(|error| Engine::State.error("ingest", error))?;
        held_up += 1;
    }
    Ok(held_up)
}

/// Compacts the files of a range down to their last level, and that as well. What is in memtables is flushed before, of
/// all column families at one cut, since the database flushes atomically (D2). The crate does not tell how it ended:
/// where it failed, the files are as they were, or the database takes no more writes and says so there.
pub(super) fn compact(db: &DB, range: &KeyRange) {
    if range.is_empty() {
        return;
    }
    for of in present(db, Family::OF_REGIONS) {
        db.compact_range_cf_opt(family(db, of), Some(&range.start[..]), range.end_bound(), &options::compact());
    }
}

/// About how many bytes a range takes in the files and memtables of a column family.
pub(super) fn approximate_bytes(db: &DB, of: Family, range: &KeyRange, config: &StateEngineConfig) -> Result<u64> {
    let in_blobs = if of == blobs::FAMILY { blobs::approximate_bytes(db, range, config)? } else { 0 };
    Ok(table_bytes(db, of, range) + in_blobs + memtable_amount(db, of, range)?.bytes)
}

/// The part of these bytes that lies in tables, in whole blocks.
pub(super) fn table_bytes(db: &DB, of: Family, range: &KeyRange) -> u64 {
    // Keys that begin with sixteen bytes of FF would be left out: they are rare, and this is an estimate.
    let end = range.end_bound().unwrap_or(&[0xFF; 16]);
    if range.start[..] >= *end {
        return 0;
    }
    let sizes = db.get_approximate_sizes_cf(family(db, of), &[Range::new(&range.start, end)]);
    sizes.first().copied().unwrap_or(0)
}

/// About how many keys a range holds in the files and memtables of all user column families.
///
/// A file knows how many entries it has; of one that the range cuts, those count that its share of the bytes stands
/// for. A tombstone counts as less than nothing: it hides a key of an older file. One that covers a range counts as
/// one.
pub(super) fn approximate_keys(db: &DB, list: &FileList, range: &KeyRange) -> Result<u64> {
    let files = list.get(db)?;
    let mut keys: u64 = 0;
    for of in ColumnFamily::ALL {
        let mut put = 0_u64;
        let mut hidden = 0_u64;
        for file in files.iter().filter(|file| file.column_family_name == of.name()) {
            let (entries, deletions) = (file.num_entries, file.num_deletions);
            put += share(db, of.into(), file, range, entries.saturating_sub(deletions));
            hidden += share(db, of.into(), file, range, deletions);
        }
        keys += put.saturating_sub(hidden) + memtable_amount(db, of.into(), range)?.keys;
    }
    Ok(keys)
}

/// About how many keys of a range are deleted in the files of all user column families.
pub(super) fn approximate_deletions(db: &DB, list: &FileList, range: &KeyRange) -> Result<u64> {
    let in_range = |file: &LiveFile| {
        let of = ColumnFamily::ALL.into_iter().find(|of| file.column_family_name == of.name())?;
        Some(share(db, of.into(), file, range, file.num_deletions))
    };
    let files = list.get(db)?;
    let tombstones: u64 = files.iter().filter(|file| file.num_deletions > 0).filter_map(in_range).sum();
    Ok(tombstones.max(hidden_pointers(db, &files, range)?))
}

/// About how many entries of a range lie below range tombstones, in the family with blob files. RocksDB would not
/// compact those by itself (D20).
fn hidden_pointers(db: &DB, files: &[LiveFile], range: &KeyRange) -> Result<u64> {
    let of = blobs::FAMILY;
    let overlaps = |file: &&LiveFile| {
        let bounds = file.start_key.as_ref().zip(file.end_key.as_ref());
        file.column_family_name == of.name()
            && bounds.is_some_and(|(first, last)| range.is_below_end(first) && range.start[..] <= last[..])
    };
    if !files.iter().filter(overlaps).any(|file| file.num_deletions > 0) || blobs::BlobFiles::of(db).count == 0 {
        return Ok(0);
    }
    let sums =
        db.property_value_cf(family(db, of), rocksdb::properties::AGGREGATED_TABLE_PROPERTIES).map_err(read_error)?;
    if sums.is_none_or(|sums| sums.contains("# range deletions=0;")) {
        return Ok(0);
    }
    let mut hidden: u64 = files.iter().filter(overlaps).map(|file| share(db, of, file, range, file.num_entries)).sum();
    let keys = IterRange { key_only: true, skip_cache: true, ..IterRange::new(range.clone()) };
    let mut living = RawIterator::new(db, family(db, of), keys);
    let mut is_on_key = living.go(Move::First)?;
    while is_on_key && hidden > 0 {
        hidden -= 1;
        is_on_key = living.go(Move::Next)?;
    }
    Ok(hidden)
}

/// How many of a file's entries lie in a range, when they lie evenly between its keys.
fn share(db: &DB, of: Family, file: &LiveFile, range: &KeyRange, entries: u64) -> u64 {
    let (Some(first), Some(last)) = (&file.start_key, &file.end_key) else { return 0 };
    let own = KeyRange { start: Bytes::copy_from_slice(first), end: [&last[..], &[0]].concat().into() };
    if range.encloses(&own) {
        return entries;
    }
    let shared = own.intersect(range);
    if entries == 0 || shared.is_empty() {
        return 0;
    }
    // Other files of the same keys count in both estimates, and so cancel out, about.
    let part = table_bytes(db, of, &shared);
    let whole = table_bytes(db, of, &own).max(1);
    (u128::from(entries) * u128::from(part.min(whole)) / u128::from(whole)) as u64
}

/// The engine's files, listed anew when there are others: a store that measures many regions one after the other asks
/// RocksDB, which holds all writes up meanwhile, about once.
#[derive(Default)]
pub(super) struct FileList(Mutex<Option<Listed>>);

struct Listed {
    /// The versions of all column families, which grow with each flush, compaction and ingest.
    versions: u64,
    files: Arc<Vec<LiveFile>>,
}

impl FileList {
    pub(super) fn get(&self, db: &DB) -> Result<Arc<Vec<LiveFile>>> {
        let version =
            |of: &ColumnFamily| family_property(db, family(db, (*of).into()), properties::CURRENT_SUPER_VERSION_NUMBER);
        let versions = ColumnFamily::ALL.iter().map(version).sum();
        if let Some(listed) = &*self.0.lock()
            && listed.versions == versions
        {
            return Ok(Arc::clone(&listed.files));
        }
        let files = Arc::new(db.live_files().map_err(|error| Engine::State.error("list files", error))?);
        *self.0.lock() = Some(Listed { versions, files: Arc::clone(&files) });
        Ok(files)
    }
}

/// What lies in a memtable.
struct MemtableAmount {
    keys: u64,
    bytes: u64,
}

/// The crate's estimate leaves memtables out. Their keys in the range are counted one by one.
fn memtable_amount(db: &DB, of: Family, range: &KeyRange) -> Result<MemtableAmount> {
    let mut options = options::total_order();
    options.set_read_tier(ReadTier::Memtable);
    options.set_iterate_lower_bound(&range.start[..]);
    if let Some(end) = range.end_bound() {
        options.set_iterate_upper_bound(end);
    }
    let mut iter = db.raw_iterator_cf_opt(family(db, of), options);
    let mut amount = MemtableAmount { keys: 0, bytes: 0 };
    iter.seek_to_first();
    while let Some((key, value)) = iter.item() {
        amount.keys += 1;
        amount.bytes += (key.len() + value.len()) as u64;
        iter.next();
    }
    iter.status().map_err(read_error)?;
    Ok(amount)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use engine::{SstWriter, StateBatch, StateEngine, StateRead};
    use slog::{Discard, Logger, o};

    use super::super::RocksStateEngine;
    use super::*;

    /// One file for each user family, with the same key.
    fn files(engine: &RocksStateEngine, directory: &std::path::Path) -> Vec<IngestFile> {
        let write = |of: &ColumnFamily| {
            let file = IngestFile { family: (*of).into(), path: directory.join(format!("{of:?}")) };
            let mut writer: Box<dyn SstWriter> = engine.sst_writer(file.family, &file.path).unwrap();
            writer.put(b"key", b"ingested").unwrap();
            writer.finish().unwrap();
            file
        };
        ColumnFamily::ALL.iter().map(write).collect()
    }

    #[test]
    fn an_ingest_where_nothing_lay_flushes_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state");
        let engine = RocksStateEngine::open(&path, &StateEngineConfig::default(), Logger::root(Discard, o!())).unwrap();
        let mut batch = StateBatch::default();
        batch.put(ColumnFamily::Default, "another key", "unflushed");
        engine.write(&batch).unwrap();
        let files = files(&engine, directory.path());
        assert_eq!(ingest(&engine.db, &files, || panic!("flushed")).unwrap(), 0);
        assert_eq!(engine.get(ColumnFamily::Default.into(), b"key").unwrap().as_deref(), Some(&b"ingested"[..]));
    }

    fn held_up(flushes: bool) -> usize {
        let directory = tempfile::tempdir().unwrap();
        let logger = Logger::root(Discard, o!());
        let path = directory.path().join("state");
        let engine = RocksStateEngine::open(&path, &StateEngineConfig::default(), logger).unwrap();
        let files = files(&engine, directory.path());
        let mut batch = StateBatch::default();
        for of in ColumnFamily::ALL {
            batch.put(of, "key", "older");
            batch.delete_range(of, KeyRange::all());
        }
        engine.write(&batch).unwrap();
        let held_up = ingest(&engine.db, &files, || if flushes { engine.flush() } else { Ok(()) }).unwrap();
        for of in ColumnFamily::ALL {
            assert_eq!(engine.get(of.into(), b"key").unwrap().as_deref(), Some(&b"ingested"[..]));
        }
        held_up
    }

    #[test]
    fn an_ingest_over_what_was_just_cleared_holds_no_write_up() {
        assert_eq!(held_up(true), 0);
    }

    /// RocksDB flushes all families at once.
    #[test]
    fn an_ingest_over_what_is_not_flushed_yet_holds_writes_up_once() {
        assert_eq!(held_up(false), 1);
    }
}
