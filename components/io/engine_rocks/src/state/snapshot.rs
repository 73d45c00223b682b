//! Snapshots that keep their database open, and that readers share (V7).
//!
//! RocksDB takes and releases a snapshot under the database's one mutex, which flushes and compactions hold too. But a
//! snapshot is only a sequence number: while that number is the newest, an earlier snapshot reads exactly like a new
//! one.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use engine::{Family, IterRange, Result, StateIterator, StateRead};
use parking_lot::Mutex;

use super::iterator::{NoKeys, RocksIterator};
use super::kept::{Keeper, Kind};
use super::raw::RawSnapshot;
use super::user_read;
use crate::database::Database;

thread_local! {
    static LAST: RefCell<Option<Last>> = const { RefCell::new(None) };
}

/// The snapshot that a thread has got last, of any engine.
struct Last {
    /// Only compared. No other database gets this address while the snapshot lives.
    db: *const Database,
    /// Weak, so an idle thread keeps no snapshot.
    snapshot: Weak<RocksSnapshot>,
}

impl Last {
    /// Compares first: even a short hold on another engine's snapshot could keep that engine open beyond its close.
    fn snapshot_of(&self, db: &Arc<Database>) -> Option<Arc<RocksSnapshot>> {
        if self.db == Arc::as_ptr(db) { self.snapshot.upgrade() } else { None }
    }
}

/// The newest snapshot of an engine, until the next write. So it keeps no old value from a compaction.
#[derive(Default)]
pub(super) struct SharedSnapshot(Mutex<Snapshots>);

#[derive(Default)]
struct Snapshots {
    newest: Option<Arc<RocksSnapshot>>,
    /// All that may keep iterators.
    keepers: Vec<Weak<RocksSnapshot>>,
}

impl SharedSnapshot {
    /// A snapshot with all writes that are visible now. A thread takes the lock only for its first call after a write.
    pub(super) fn get(&self, db: &Arc<Database>) -> Arc<RocksSnapshot> {
        let last = LAST.try_with(|last| last.borrow().as_ref()?.snapshot_of(db)).ok().flatten();
        if let Some(snapshot) = last.filter(|snapshot| snapshot.is_current()) {
            return snapshot;
        }
        let mut snapshots = self.0.lock();
        let Snapshots { newest, keepers } = &mut *snapshots;
        let outdated = newest.take_if(|snapshot| !snapshot.is_current());
        // Under the lock: a write that the snapshot lacks has not called `release_outdated` yet.
        let snapshot = Arc::clone(newest.get_or_insert_with(|| {
            let snapshot = Arc::new(RocksSnapshot::new(db));
            keepers.retain(|keeper| keeper.strong_count() > 0);
            keepers.push(Arc::downgrade(&snapshot));
            snapshot
        }));
        drop(snapshots);
        drop(outdated);
        // The destructors of a thread that ends remember nothing.
        let _ =
            LAST.try_with(|last| last.replace(Some(Last { db: Arc::as_ptr(db), snapshot: Arc::downgrade(&snapshot) })));
        snapshot
    }

    /// Must follow each change of the data. The snapshot then lives only as long as its readers.
    pub(super) fn release_outdated(&self) {
        let outdated = self.0.lock().newest.take_if(|snapshot| !snapshot.is_current());
        // Outside of the lock, because the release waits for RocksDB's mutex.
        drop(outdated);
    }

    /// Ends the sharing of all snapshots so far, and their kept iterators. Those would hold memtables and deleted files
    /// of an idle store for ever, and miss a file whose ingest has not raised the sequence number.
    pub(super) fn retire(&self) {
        let mut snapshots = self.0.lock();
        let all = Vec::from_iter(snapshots.keepers.drain(..).filter_map(|keeper| keeper.upgrade()));
        // Under the lock: a second caller finds no snapshot, and must not return before this.
        all.iter().for_each(|snapshot| snapshot.is_retired.store(true, Ordering::Release));
        snapshots.newest = None;
        drop(snapshots);
        all.iter().for_each(|snapshot| snapshot.keeper.release());
    }
}

/// Everything as it was at one moment.
pub(super) struct RocksSnapshot {
    keeper: Keeper,
    sequence_number: u64,
    is_retired: AtomicBool,
}

impl RocksSnapshot {
    fn new(db: &Arc<Database>) -> Self {
        let snapshot = RawSnapshot::new(db);
        Self { sequence_number: snapshot.sequence_number(), keeper: Keeper::new(snapshot), is_retired: false.into() }
    }

    /// Asks RocksDB, and no counter of ours: a get can see a batch before the call that writes the batch has returned.
    fn is_current(&self) -> bool {
        self.sequence_number == self.keeper.snapshot.db().latest_sequence_number()
            && !self.is_retired.load(Ordering::Acquire)
    }
}

impl StateRead for RocksSnapshot {
    fn get(&self, of: Family, key: &[u8]) -> Result<Option<Bytes>> {
        user_read(of);
        let Some(family) = self.keeper.snapshot.db().cf_handle(of.name()) else { return Ok(None) };
        self.keeper.snapshot.get(family, key)
    }

    fn iter(&self, of: Family, range: IterRange) -> Result<Box<dyn StateIterator + '_>> {
        user_read(of);
        let Some(family) = self.keeper.snapshot.db().cf_handle(of.name()) else { return Ok(Box::new(NoKeys)) };
        Ok(Box::new(match Kind::of(of, &range) {
            Some(kind) => RocksIterator::kept(&self.keeper, kind, family, range),
            None => RocksIterator::new(range.key_only, self.keeper.snapshot.iter(family, range)),
        }))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::path::Path;

    use engine::{EngineError, IngestFile, StateBatch, StateEngine};
    use rocksdb::properties;
    use rocksdb::statistics::Ticker;
    use slog::{Discard, Logger, o};
    use types::{ColumnFamily, KeyRange};

    use super::super::{RocksStateEngine, family, options};
    use super::*;
    use crate::config::StateEngineConfig;
    use crate::gauges::property;

    const DATA: Family = Family::User(ColumnFamily::Default);

    fn open(directory: &Path, name: &str) -> RocksStateEngine {
        let logger = Logger::root(Discard, o!());
        RocksStateEngine::open(&directory.join(name), &StateEngineConfig::default(), logger).unwrap()
    }

    fn put(engine: &RocksStateEngine, value: &'static str) {
        let mut batch = StateBatch::default();
        batch.put(DATA, "key", value);
        engine.write(&batch).unwrap();
    }

    fn value(read: &dyn StateRead) -> Bytes {
        read.get(DATA, b"key").unwrap().unwrap()
    }

    fn open_snapshots(engine: &RocksStateEngine) -> u64 {
        property(&engine.db, properties::NUM_SNAPSHOTS)
    }

    #[test]
    fn a_thousand_reads_take_one_snapshot_for_each_write() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), "state");
        let mut reads = Vec::new();
        for written in ["first", "second"] {
            put(&engine, written);
            reads.push(engine.snapshot());
            // A later read that took the lock would wait for ever.
            let _locked = engine.snapshots.0.lock();
            reads.extend((1..500).map(|_| engine.snapshot()));
        }
        assert_eq!(open_snapshots(&engine), 2);
        assert_eq!([499, 500].map(|read| value(&*reads[read])), ["first", "second"]);
        drop(reads);
        assert_eq!(open_snapshots(&engine), 1);
        put(&engine, "third");
        assert_eq!(open_snapshots(&engine), 0, "a thread that reads nothing keeps no old snapshot");
    }

    #[test]
    fn a_snapshot_has_a_write_whose_call_has_not_returned() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), "state");
        put(&engine, "old");
        let before = engine.snapshot();
        engine.db.put_cf_opt(family(&engine.db, DATA), "key", "new", &options::write()).unwrap();
        assert_eq!([value(&*before), value(&*engine.snapshot())], ["old", "new"]);
    }

    #[test]
    fn a_snapshot_has_the_files_that_were_ingested_before_it() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), "state");
        // The first file overlaps no data, and the second one does.
        for written in ["first", "second"] {
            drop(engine.snapshot());
            let file = IngestFile { family: DATA, path: directory.path().join(written) };
            let mut writer = engine.sst_writer(DATA, &file.path).unwrap();
            writer.put(b"key", written.as_bytes()).unwrap();
            writer.finish().unwrap();
            engine.ingest(&[file]).unwrap();
            assert_eq!(open_snapshots(&engine), 0);
            assert_eq!(value(&*engine.snapshot()), written);
        }
    }

    fn row(read: &dyn StateRead, start: &str, end: &str, max_dead: u64) -> Result<String> {
        let range = KeyRange::new(start.to_owned(), end.to_owned());
        let mut iter = read.iter(DATA, IterRange { is_one_row: true, max_dead, ..IterRange::new(range) })?;
        let mut keys = Vec::new();
        let mut is_on_key = iter.seek_to_first()?;
        while is_on_key {
            keys.push(String::from_utf8_lossy(iter.key()).into_owned());
            is_on_key = iter.next()?;
        }
        Ok(keys.join(" "))
    }

    #[test]
    fn a_thousand_rows_take_one_iterator_of_each_kind_until_the_upkeep() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), "state");
        let count = |ticker| engine.options.get_ticker_count(ticker);
        let open_iterators = || count(Ticker::NoIteratorCreated) - count(Ticker::NoIteratorDeleted);
        let mut batch = StateBatch::default();
        ["a1", "a2", "b1", "d1"].into_iter().for_each(|key| batch.put(DATA, key, "value"));
        (0..100).for_each(|number| batch.delete(DATA, format!("c{number:02}")));
        engine.write(&batch).unwrap();
        let snapshot = engine.snapshot();
        let before = count(Ticker::NoIteratorCreated);
        for _ in 0..250 {
            // The dead keys behind `b` do not count: each row has its own bound.
            let rows = [("d", "e"), ("a2", "b"), ("b", "c"), ("a", "b")];
            assert_eq!(rows.map(|(start, end)| row(&*snapshot, start, end, 10).unwrap()), ["d1", "a2", "b1", "a1 a2"]);
        }
        assert_eq!(row(&*snapshot, "c", "d", 0).unwrap(), "");
        assert_eq!((count(Ticker::NoIteratorCreated) - before, open_iterators()), (2, 2));
        assert!(matches!(row(&*snapshot, "c", "d", 10), Err(EngineError::Unfinished)));
        assert_eq!(open_iterators(), 1, "an iterator that has failed is not kept");

        put(&engine, "newer");
        engine.adapt();
        assert_eq!((row(&*snapshot, "b", "c", 0).unwrap().as_str(), open_iterators()), ("b1", 0));
    }

    /// An ingest without an open snapshot keeps the sequence number, and a snapshot may begin during the ingest.
    #[test]
    fn a_retired_snapshot_is_not_shared_even_while_it_has_readers() {
        let directory = tempfile::tempdir().unwrap();
        let engine = open(directory.path(), "state");
        let before = engine.snapshots.get(&engine.db);
        engine.ingest(&[]).unwrap();
        assert!(!Arc::ptr_eq(&before, &engine.snapshots.get(&engine.db)));
    }

    #[test]
    fn a_thread_keeps_the_snapshots_of_two_engines_apart() {
        let directory = tempfile::tempdir().unwrap();
        let names = ["left", "right"];
        let engines = names.map(|name| open(directory.path(), name));
        engines.iter().zip(names).for_each(|(engine, name)| put(engine, name));
        assert_eq!(engines.each_ref().map(|engine| value(&*engine.snapshot())), names);
    }
}
