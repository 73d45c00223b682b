//! The state engine in memory.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::MutexGuard;
use types::{ColumnFamily, KeyRange, Round};

use super::disk::{Process, locked};
use super::fault::FaultPoint;
use super::file::{self, MemFileReader, MemSstWriter};
use super::state_content::{Moment, StateContent};
use super::tables::Tables;
use super::tree::{Node, Tree};
use crate::polling::refuse_on_poller;
use crate::state::VERSION_BYTES;
use crate::{
    EngineError, Family, FileReader, IngestFile, IterRange, Result, SstWriter, StateBatch, StateEngine, StateIterator,
    StateOp, StateRead, StateStatistics, WriterId, ends,
};

/// A state engine that lives in memory, on a [`MemDisk`](super::MemDisk).
///
/// A flush that fails changes nothing: memory still holds everything. It may be tried again, unless it has found no
/// space for its tables. Dropping the handle ends its process at its last flush, since nothing more is promised; a
/// caller that needs the rest flushes first.
pub struct MemStateEngine {
    process: Process,
}

impl MemStateEngine {
    pub(super) fn open(process: Process) -> Result<Self> {
        let mut content = process.shared.state.lock();
        if content.is_open {
            return Err(locked("state"));
        }
        content.open();
        drop(content);
        Ok(Self { process })
    }

    fn lock(&self, point: FaultPoint) -> Result<MutexGuard<'_, StateContent>> {
        let content = self.process.shared.state.lock();
        self.process.check(point)?;
        Ok(content)
    }

    fn now(&self) -> MemSnapshot {
        let moment = self.process.shared.state.lock().current.clone();
        MemSnapshot { process: self.process.clone(), moment }
    }

    /// Does some work on the tables, if the disk keeps any. `work` also gets the free bytes.
    fn with_tables<T>(&self, work: impl FnOnce(&mut Tables, u64) -> T) -> Option<T> {
        let shared = &self.process.shared;
        let mut content = self.lock(FaultPoint::StateWrite).ok()?;
        let tables = content.tables.as_mut()?;
        tables.is_held = shared.bad_table.are_compactions_held();
        let outcome = work(tables, shared.space.free());
        content.publish(&shared.space);
        Some(outcome)
    }

    /// Finished files as what they hold.
    fn read_files(&self, files: &[IngestFile]) -> Result<Vec<(Family, Vec<file::Pair>)>> {
        let stored = self.process.shared.files.lock();
        let read = |file: &IngestFile| {
            let missing = || FaultPoint::Ingest.io(format!("there is no file {}", file.path.display()));
            let bytes = stored.read(&file.path).ok_or_else(missing)?;
            Ok((file.family, file::decode(&file.path, &bytes, file.family)?))
        };
        files.iter().map(read).collect()
    }
}

impl StateRead for MemStateEngine {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>> {
        refuse_on_poller(family);
        self.process.reach(FaultPoint::StateRead)?;
        self.process.shared.bad_table.read(family, key)?;
        Ok(self.lock(FaultPoint::StateRead)?.current.family(family).get(key).cloned())
    }

    fn iter(&self, family: Family, range: IterRange) -> Result<Box<dyn StateIterator + '_>> {
        self.now().into_iter(family, range)
    }
}

impl StateEngine for MemStateEngine {
    fn write(&self, batch: &StateBatch) -> Result<()> {
        self.process.reach(FaultPoint::StateWrite)?;
        if !self.keeps_ends() && batch.ops().iter().any(|op| matches!(op, StateOp::Put(Family::Expiry, ..))) {
            return Err(ends::not_kept());
        }
        let memtable_bytes = self.with_tables(|tables, _| tables.check().map(|()| tables.memtable_bytes));
        let limit = memtable_bytes.unwrap_or(Ok(self.process.shared.options.write_buffer_bytes))?;
        let unflushed = self.lock(FaultPoint::StateWrite)?.unflushed_bytes();
        if unflushed > 0 && unflushed.saturating_add(batch.bytes() as u64) > limit {
            self.flush()?;
        }
        if !batch.is_empty() {
            self.lock(FaultPoint::StateWrite)?.write(batch);
        }
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn StateRead> {
        Arc::new(self.now())
    }

    fn flush(&self) -> Result<()> {
        self.process.reach(FaultPoint::StateFlush)?;
        self.process.shared.bad_table.flush()?;
        let shared = &self.process.shared;
        let mut content = self.lock(FaultPoint::StateFlush)?;
        content.tables.iter_mut().for_each(|tables| tables.is_held = shared.bad_table.are_compactions_held());
        content.flush(&shared.space)
    }

    fn persisted_round(&self, writer: WriterId) -> Result<Round> {
        self.process.reach(FaultPoint::StateRead)?;
        let content = self.lock(FaultPoint::StateRead)?;
        let Some(bytes) = content.flushed().family(Family::Meta).get(&writer.key()) else { return Ok(Round(0)) };
        let number = bytes[..].try_into().map_err(|_| EngineError::Corruption {
            engine: "state",
            cause: format!("the round of {writer:?} has {} bytes instead of 8", bytes.len()),
        })?;
        Ok(Round(u64::from_be_bytes(number)))
    }

    fn sst_writer(&self, family: Family, path: &Path) -> Result<Box<dyn SstWriter>> {
        self.process.check(FaultPoint::FileFinish)?;
        Ok(Box::new(MemSstWriter::new(self.process.clone(), family, path)))
    }

    fn read_file(&self, file: &IngestFile) -> Result<Box<dyn FileReader>> {
        self.process.check(FaultPoint::Ingest)?;
        let read = self.read_files(std::slice::from_ref(file))?;
        Ok(Box::new(MemFileReader::new(read.into_iter().flat_map(|(_, pairs)| pairs).collect())))
    }

    /// The files stay until [`MemDisk::remove_file`](super::MemDisk::remove_file). They are linked on a disk that keeps
    /// tables, and copied on any other.
    fn ingest(&self, files: &[IngestFile]) -> Result<()> {
        self.process.reach(FaultPoint::Ingest)?;
        if !self.keeps_ends() && files.iter().any(|file| file.family == Family::Expiry) {
            return Err(ends::not_kept());
        }
        let read = self.read_files(files)?;
        let overlaps = |tables: &mut Tables, _| read.iter().any(|(family, pairs)| tables.has_unflushed(*family, pairs));
        if self.with_tables(overlaps) == Some(true) {
            self.flush()?;
        }
        let mut content = self.lock(FaultPoint::Ingest)?;
        let space = &self.process.shared.space;
        if content.tables.is_some() {
            let mut stored = self.process.shared.files.lock();
            files.iter().try_for_each(|file| stored.share_with_tables(&file.path, space))?;
        } else {
            let pairs = read.iter().flat_map(|(_, pairs)| pairs);
            space.check(FaultPoint::Ingest, pairs.map(|(key, value)| (key.len() + value.len()) as u64).sum())?;
        }
        for (family, pairs) in read {
            content.ingest(family, pairs, space);
        }
        Ok(())
    }

    fn approximate_bytes(&self, range: &KeyRange) -> Result<u64> {
        refuse_on_poller(ColumnFamily::Default.into());
        let content = self.lock(FaultPoint::StateRead)?;
        Ok(Family::OF_REGIONS.into_iter().map(|family| content.bytes_in(family, range)).sum())
    }

    fn approximate_bytes_in(&self, family: ColumnFamily, range: &KeyRange) -> Result<u64> {
        refuse_on_poller(family.into());
        Ok(self.lock(FaultPoint::StateRead)?.bytes_in(family.into(), range))
    }

    fn keeps_ends(&self) -> bool {
        self.process.shared.keeps_ends.load(Ordering::Acquire)
    }

    fn has_ends(&self) -> bool {
        self.keeps_ends() && self.process.shared.state.lock().current.family(Family::Expiry).bytes() > 0
    }

    fn is_crowded(&self) -> bool {
        self.process.shared.is_crowded.load(Ordering::Acquire)
    }

    fn compact(&self, range: &KeyRange) {
        if self.with_tables(|tables, _| tables.is_held) == Some(false) && !range.is_empty() && self.flush().is_ok() {
            self.with_tables(|tables, free| tables.compact_range(range, free));
        }
    }

    fn background_errors(&self) -> u64 {
        self.with_tables(|tables, _| tables.check().is_err().into()).unwrap_or(0)
    }

    fn set_low_on_space(&self, is_low: bool) {
        self.with_tables(|tables, _| tables.is_low_on_space = is_low);
    }

    fn adapt(&self) {
        self.with_tables(Tables::compact_due);
    }

    fn compaction_bytes(&self) -> u64 {
        let backlog = self.with_tables(|tables, _| tables.backlog_bytes()).unwrap_or(0);
        self.process.shared.compaction_bytes.load(Ordering::Acquire).saturating_add(backlog)
    }

    fn start_compaction_bytes(&self) -> u64 {
        self.process.shared.start_compaction_bytes.load(Ordering::Acquire)
    }

    /// Exact, unless the disk keeps tables.
    fn approximate_keys(&self, range: &KeyRange) -> Result<u64> {
        refuse_on_poller(ColumnFamily::Default.into());
        let content = self.lock(FaultPoint::StateRead)?;
        Ok(ColumnFamily::ALL.into_iter().map(|family| content.keys_in(family.into(), range)).sum())
    }

    fn approximate_deletions(&self, range: &KeyRange) -> Result<u64> {
        let count = |tables: &mut Tables, _| ColumnFamily::ALL.map(|of| tables.deletions_in(of.into(), range));
        Ok(self.with_tables(count).into_iter().flatten().sum())
    }

    fn data_files(&self) -> Option<&dyn crate::DataFiles> {
        Some(&self.process.shared.bad_table)
    }

    /// All zero once the process has crashed.
    fn statistics(&self) -> StateStatistics {
        self.lock(FaultPoint::StateRead).map_or_else(|_| StateStatistics::default(), |content| content.statistics())
    }
}

impl Drop for MemStateEngine {
    fn drop(&mut self) {
        let shared = &self.process.shared;
        let mut content = shared.state.lock();
        if self.process.is_alive() {
            content.fall_back(0, &shared.space);
        }
    }
}

/// One moment, kept.
struct MemSnapshot {
    process: Process,
    moment: Moment,
}

impl MemSnapshot {
    fn into_iter(self, family: Family, range: IterRange) -> Result<Box<dyn StateIterator + 'static>> {
        refuse_on_poller(family);
        self.process.reach(FaultPoint::StateRead)?;
        let tree = self.moment.family(family).clone();
        Ok(Box::new(MemIterator { process: self.process, family, tree, range, at: None }))
    }
}

impl StateRead for MemSnapshot {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>> {
        refuse_on_poller(family);
        self.process.reach(FaultPoint::StateRead)?;
        self.process.shared.bad_table.read(family, key)?;
        Ok(self.moment.family(family).get(key).cloned())
    }

    fn iter(&self, family: Family, range: IterRange) -> Result<Box<dyn StateIterator + '_>> {
        Self { process: self.process.clone(), moment: self.moment.clone() }.into_iter(family, range)
    }
}

/// A position in one column family of a moment.
struct MemIterator {
    process: Process,
    family: Family,
    tree: Tree,
    range: IterRange,
    at: Option<Arc<Node>>,
}

impl MemIterator {
    fn place_forward(&mut self, from: Bound<&[u8]>) -> Result<bool> {
        self.process.check(FaultPoint::StateRead)?;
        let found = self.tree.first_from(from).filter(|node| self.range.range.contains(&node.key));
        self.stand_on(found.cloned())
    }

    fn place_backward(&mut self, to: Bound<&[u8]>) -> Result<bool> {
        self.process.check(FaultPoint::StateRead)?;
        let found = self.tree.last_to(to).filter(|node| self.range.range.contains(&node.key));
        self.stand_on(found.cloned())
    }

    fn stand_on(&mut self, node: Option<Arc<Node>>) -> Result<bool> {
        self.at = None;
        node.iter().try_for_each(|node| self.process.shared.bad_table.read(self.family, &node.key))?;
        self.at = node;
        Ok(self.at.is_some())
    }

    fn current(&self) -> &Arc<Node> {
        self.at.as_ref().expect("the caller moves and reads an iterator only while it stands on a key")
    }
}

impl StateIterator for MemIterator {
    fn seek_to_first(&mut self) -> Result<bool> {
        self.seek(&[])
    }

    fn seek_to_last(&mut self) -> Result<bool> {
        let end = self.range.range.end.clone();
        self.place_backward(if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(&end) })
    }

    fn seek(&mut self, key: &[u8]) -> Result<bool> {
        let start = self.range.range.start.clone();
        let from = key.max(&start[..]);
        let is_on_key = self.place_forward(Bound::Included(from))?;
        if is_on_key && self.range.is_one_row {
            // An engine with a filter would miss this key, and only at times.
            let row = |key: &[u8]| key[..key.len().saturating_sub(VERSION_BYTES)].to_vec();
            assert_eq!(row(from), row(self.key()), "a seek within one row names a whole key of the row");
        }
        Ok(is_on_key)
    }

    fn seek_for_prev(&mut self, key: &[u8]) -> Result<bool> {
        if self.range.range.is_below_end(key) {
            return self.place_backward(Bound::Included(key));
        }
        self.seek_to_last()
    }

    fn next(&mut self) -> Result<bool> {
        let from = Arc::clone(self.current());
        self.place_forward(Bound::Excluded(&from.key))
    }

    fn prev(&mut self) -> Result<bool> {
        let from = Arc::clone(self.current());
        self.place_backward(Bound::Excluded(&from.key))
    }

    fn key(&self) -> &[u8] {
        &self.current().key
    }

    fn value(&self) -> &[u8] {
        if self.range.key_only { &[] } else { &self.current().value }
    }
}
