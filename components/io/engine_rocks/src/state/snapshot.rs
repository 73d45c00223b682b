//! Snapshots that keep their database open, and that readers share (V7).
//!
//! RocksDB takes and releases a snapshot under the database's one mutex, which flushes and compactions hold too. But a
//! snapshot is only a sequence number: while that number is the newest, an earlier snapshot reads exactly like a new
//! one.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use engine::{Family, IterRange, Result, StateIterator, StateRead};
use parking_lot::Mutex;

use super::iterator::{NoKeys, RocksIterator};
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
pub(super) struct SharedSnapshot(Mutex<Option<Arc<RocksSnapshot>>>);

impl SharedSnapshot {
    /// A snapshot with all writes that are visible now. A thread takes the lock only for its first call after a write.
    pub(super) fn get(&self, db: &Arc<Database>) -> Arc<RocksSnapshot> {
        let last = LAST.try_with(|last| last.borrow().as_ref()?.snapshot_of(db)).ok().flatten();
        if let Some(snapshot) = last.filter(|snapshot| snapshot.is_current()) {
            return snapshot;
        }
        let mut newest = self.0.lock();
        let outdated = newest.take_if(|snapshot| !snapshot.is_current());
        // Under the lock: a write that the snapshot lacks has not called `release_outdated` yet.
        let snapshot = Arc::clone(newest.get_or_insert_with(|| Arc::new(RocksSnapshot::new(db))));
        drop(newest);
        drop(outdated);
        // The destructors of a thread that ends remember nothing.
        let _ =
            LAST.try_with(|last| last.replace(Some(Last { db: Arc::as_ptr(db), snapshot: Arc::downgrade(&snapshot) })));
        snapshot
    }

    /// Must follow each change of the data. The snapshot then lives only as long as its readers.
    pub(super) fn release_outdated(&self) {
        let outdated = self.0.lock().take_if(|snapshot| !snapshot.is_current());
        // Outside of the lock, because the release waits for RocksDB's mutex.
        drop(outdated);
    }
}

/// Everything as it was at one moment.
pub(super) struct RocksSnapshot {
    snapshot: RawSnapshot,
    sequence_number: u64,
}

impl RocksSnapshot {
    fn new(db: &Arc<Database>) -> Self {
        let snapshot = RawSnapshot::new(db);
        Self { sequence_number: snapshot.sequence_number(), snapshot }
    }

    /// Asks RocksDB, and no counter of ours: a get can see a batch before the call that writes the batch has returned.
    /// An ingested file either raises the number, or is visible in all snapshots.
    fn is_current(&self) -> bool {
        self.sequence_number == self.snapshot.db().latest_sequence_number()
    }
}

impl StateRead for RocksSnapshot {
    fn get(&self, of: Family, key: &[u8]) -> Result<Option<Bytes>> {
        user_read(of);
        let Some(family) = self.snapshot.db().cf_handle(of.name()) else { return Ok(None) };
        self.snapshot.get(family, key)
    }

    fn iter(&self, of: Family, range: IterRange) -> Result<Box<dyn StateIterator + '_>> {
        user_read(of);
        let Some(family) = self.snapshot.db().cf_handle(of.name()) else { return Ok(Box::new(NoKeys)) };
        Ok(Box::new(RocksIterator { key_only: range.key_only, iter: self.snapshot.iter(family, range) }))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::path::Path;

    use engine::{IngestFile, StateBatch, StateEngine};
    use rocksdb::properties;
    use slog::{Discard, Logger, o};
    use types::ColumnFamily;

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

    #[test]
    fn a_thread_keeps_the_snapshots_of_two_engines_apart() {
        let directory = tempfile::tempdir().unwrap();
        let names = ["left", "right"];
        let engines = names.map(|name| open(directory.path(), name));
        engines.iter().zip(names).for_each(|(engine, name)| put(engine, name));
        assert_eq!(engines.each_ref().map(|engine| value(&*engine.snapshot())), names);
    }
}
