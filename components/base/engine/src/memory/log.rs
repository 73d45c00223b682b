//! The log engine in memory.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::MutexGuard;
use types::{InstanceId, LogIndex, PeerId, RegionId, StoreId, Term, planted};

use super::disk::{CrashPoint, Process, locked};
use super::fault::FaultPoint;
use super::log_content::{LogContent, Undo, op_bytes};
use super::space::Space;
use super::tables::LogTables;
use super::tail::{Tail, UnsyncedWrite};
use crate::{
    Durability, EngineError, Entry, HeartbeatAnswer, LogBatch, LogEngine, LogStatistics, RegionLog, Result,
    SnapshotMarker, StoreIdent,
};

/// The log engine's part of a disk.
#[derive(Clone, Default)]
pub(super) struct LogDisk {
    content: LogContent,
    /// Each write that no sync covers yet, with the content that the write replaced, the oldest first.
    unsynced: VecDeque<Unsynced>,
    /// The number of the newest write that did not wait for a sync of its own.
    written: u64,
    /// The syncs since the disk was new.
    syncs: u64,
    /// The first failure of a write or sync.
    poison: Option<String>,
    /// What the last crash left behind the content.
    tail: Tail,
    /// `None` on a disk that holds only the live entries.
    pub(super) tables: Option<LogTables>,
    /// Whether any write was ever made durable.
    has_durable: bool,
    is_damaged: bool,
    /// See [`LogEngine::raise_format`]. No crash undoes it.
    pub(super) is_format_raised: bool,
    is_open: bool,
    /// Since it was opened.
    statistics: LogStatistics,
}

#[derive(Clone)]
struct Unsynced {
    number: u64,
    write: UnsyncedWrite,
    undo: Undo,
}

impl LogDisk {
    pub(super) fn unsynced_writes(&self) -> usize {
        self.unsynced.len()
    }

    pub(super) fn content(&self) -> &LogContent {
        &self.content
    }

    pub(super) fn damage(&mut self) -> bool {
        self.is_damaged |= self.has_durable;
        self.has_durable
    }

    pub(super) fn crash(&mut self, point: CrashPoint, space: &Space) {
        let mut lost = VecDeque::new();
        while self.unsynced.len() > point.log_writes {
            let Unsynced { write, undo, .. } = self.unsynced.pop_back().expect("there are more than survive");
            self.content.take_back(undo);
            lost.push_front(write);
        }
        // An opening that the crash has ended leaves the gap of the one before.
        if point.torn_tail && !lost.is_empty() {
            self.tail = Tail::of(lost);
        }
        // What a crash left lies on the disk.
        self.has_durable |= !self.unsynced.is_empty();
        self.unsynced.clear();
        self.close(space);
    }

    fn close(&mut self, space: &Space) {
        self.tables.iter_mut().for_each(|log| log.tables.end_process());
        self.poison = None;
        self.is_open = false;
        self.publish(space);
    }

    fn check_openable(&self) -> Result<()> {
        if self.is_open {
            return Err(locked("log"));
        }
        if self.is_damaged {
            let cause = "a record in the middle of the log does not fit its checksum".to_owned();
            return Err(EngineError::Corruption { engine: "log", cause });
        }
        Ok(())
    }

    fn open(&mut self, space: &Space) -> Result<()> {
        self.check_openable()?;
        // What is found is made durable, as RocksDB does by its recovery.
        self.has_durable |= !self.unsynced.is_empty();
        self.unsynced.clear();
        if let Some(log) = &mut self.tables {
            log.tables.end_process();
            log.flush(space.free())?;
        }
        self.is_open = true;
        self.statistics = LogStatistics::default();
        self.publish(space);
        Ok(())
    }

    fn publish(&self, space: &Space) {
        let bytes = self.tables.as_ref().map_or_else(|| self.content.bytes() + self.tail.bytes(), LogTables::bytes);
        space.log.store(bytes, Ordering::Release);
    }

    /// Fails if so many more bytes do not fit, or if a flush or a compaction has found no space.
    fn check_space(&self, bytes: u64, space: &Space) -> Result<()> {
        self.tables.iter().try_for_each(|log| log.tables.check())?;
        space.check(FaultPoint::LogWrite, bytes)
    }

    /// Counts the space of a write, before the content has it.
    fn take_space(&mut self, batch: &LogBatch, bytes: u64, durability: Durability, space: &Space) {
        let Some(log) = &mut self.tables else { return };
        log.write(&batch.ops, bytes, &self.content);
        space.log.store(log.bytes(), Ordering::Release);
        if log.is_flush_due(durability == Durability::Buffered) {
            // The flush runs in the background, so only the next write meets its error.
            _ = log.flush(space.free());
        }
    }

    fn check_poison(&self) -> Result<()> {
        match &self.poison {
            Some(cause) => Err(EngineError::Poisoned { engine: "log", cause: cause.clone() }),
            None => Ok(()),
        }
    }

    /// Notes the first failure: what is on disk behind it is unknown, so nothing may be written behind it (D15).
    fn poison(&mut self, error: EngineError) -> EngineError {
        self.poison.get_or_insert_with(|| error.to_string());
        error
    }

    fn write_synced(&mut self, batch: LogBatch, bytes: u64) {
        self.content.apply(batch.ops, None);
        self.statistics.bytes_written += bytes;
        self.sync_to(self.written);
    }

    /// Writes without waiting for the disk. Returns the number of the write, for [`sync_to`](Self::sync_to).
    fn write_unsynced(&mut self, batch: LogBatch, bytes: u64, max_unsynced: usize) -> u64 {
        self.written += 1;
        self.statistics.bytes_written += bytes;
        let mut undo = Undo::default();
        let write = UnsyncedWrite { ops: batch.ops.clone(), bytes };
        self.content.apply(batch.ops, Some(&mut undo));
        self.unsynced.push_back(Unsynced { number: self.written, write, undo });
        while self.unsynced.len() > max_unsynced {
            self.unsynced.pop_front();
            self.has_durable = true;
        }
        self.written
    }

    fn sync_to(&mut self, write: u64) {
        while self.unsynced.front().is_some_and(|unsynced| unsynced.number <= write) {
            self.unsynced.pop_front();
        }
        self.syncs += 1;
        self.statistics.syncs += 1;
        self.has_durable = true;
    }
}

/// A log engine that lives in memory, on a [`MemDisk`](super::MemDisk).
///
/// A write that fails before it reached the disk is not seen. One whose sync fails is seen, and a crash may lose it or
/// keep it: its fate is unknown, as the trait says. After either the engine takes no more writes.
pub struct MemLogEngine {
    process: Process,
}

impl MemLogEngine {
    pub(super) fn open(process: Process) -> Result<Self> {
        let shared = &process.shared;
        shared.log.lock().check_openable()?;
        if planted!("gap-passed-over") {
            let mut disk = shared.log.lock();
            let behind = std::mem::take(&mut disk.tail).into_behind().collect();
            disk.content.apply(behind, None);
        }
        // No sync covered the writes from the gap on, so none of them was acknowledged (D15). A crash between two steps
        // leaves the rest to the next opening.
        while !shared.log.lock().tail.is_nothing() {
            if planted!("gap-taken-for-damage") {
                let cause = "a record does not fit its checksum".to_owned();
                return Err(EngineError::Corruption { engine: "log", cause });
            }
            process.reach(FaultPoint::LogCut)?;
            let mut disk = shared.log.lock();
            process.check(FaultPoint::LogCut)?;
            disk.tail.cut();
        }
        shared.log.lock().open(&shared.space)?;
        Ok(Self { process })
    }

    fn read(&self) -> Result<MutexGuard<'_, LogDisk>> {
        self.process.reach(FaultPoint::LogRead)?;
        self.lock(FaultPoint::LogRead)
    }

    fn lock(&self, point: FaultPoint) -> Result<MutexGuard<'_, LogDisk>> {
        let disk = self.process.shared.log.lock();
        self.process.check(point)?;
        Ok(disk)
    }

    /// Does some work on the tables, if the disk keeps any. `work` also gets the free bytes.
    fn with_tables<T>(&self, work: impl FnOnce(&mut LogTables, u64) -> T) -> Option<T> {
        let space = &self.process.shared.space;
        let mut disk = self.lock(FaultPoint::LogWrite).ok()?;
        let outcome = work(disk.tables.as_mut()?, space.free());
        disk.publish(space);
        Some(outcome)
    }

    fn sync(&self, write: u64) -> Result<()> {
        let covers_many = self.process.shared.log.lock().unsynced.len() > 1;
        let first = if covers_many { self.process.reach(FaultPoint::LogSyncOfMany) } else { Ok(()) };
        let reached = first.and_then(|()| self.process.reach(FaultPoint::LogSync));
        let mut disk = self.lock(FaultPoint::LogSync)?;
        disk.check_poison()?;
        match reached {
            Ok(()) => disk.sync_to(write),
            Err(error) => return Err(disk.poison(error)),
        }
        Ok(())
    }
}

impl LogEngine for MemLogEngine {
    /// # Panics
    /// When entries have a gap among them or to the log's end; nothing is written then. Raft numbers entries without a
    /// gap, so the caller has a bug that no error could be answered with.
    fn write(&self, batch: LogBatch, durability: Durability) -> Result<()> {
        // Faults strike with no lock held, so that a stall stops no other thread.
        let reached = self.process.reach(FaultPoint::LogWrite);
        let shared = &self.process.shared;
        let mut disk = self.lock(FaultPoint::LogWrite)?;
        disk.check_poison()?;
        disk.content.check(&batch.ops)?;
        let bytes = batch.ops.iter().map(op_bytes).sum();
        if let Err(error) = reached.and_then(|()| disk.check_space(bytes, &shared.space)) {
            return Err(disk.poison(error));
        }
        disk.take_space(&batch, bytes, durability, &shared.space);
        if durability == Durability::Synced && !shared.faults.are_waiting() {
            disk.write_synced(batch, bytes);
            disk.publish(&shared.space);
            return Ok(());
        }
        let write = disk.write_unsynced(batch, bytes, shared.options.max_unsynced_writes);
        disk.publish(&shared.space);
        drop(disk);
        match durability {
            Durability::Synced => self.sync(write),
            Durability::Buffered => Ok(()),
        }
    }

    fn synced_to(&self) -> u64 {
        self.process.shared.log.lock().syncs
    }

    fn ident(&self) -> Result<Option<StoreIdent>> {
        Ok(self.read()?.content.ident())
    }

    fn instances(&self) -> Result<Vec<(StoreId, InstanceId)>> {
        Ok(self.read()?.content.instances())
    }

    fn told(&self) -> Result<Option<HeartbeatAnswer>> {
        Ok(self.read()?.content.told())
    }

    fn membership_list(&self) -> Result<Option<Bytes>> {
        Ok(self.read()?.content.membership_list())
    }

    fn raise_format(&self) -> Result<()> {
        self.lock(FaultPoint::LogWrite)?.is_format_raised = true;
        Ok(())
    }

    fn markers(&self) -> Result<Vec<SnapshotMarker>> {
        Ok(self.read()?.content.markers())
    }

    fn regions(&self) -> Result<Vec<RegionLog>> {
        Ok(self.read()?.content.regions())
    }

    fn region(&self, region: RegionId) -> Result<Option<RegionLog>> {
        Ok(self.read()?.content.region(region))
    }

    fn entries(
        &self,
        region: RegionId,
        peer: PeerId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>> {
        self.read()?.content.entries(region, peer, low, high, max_bytes)
    }

    fn term(&self, region: RegionId, peer: PeerId, index: LogIndex) -> Result<Option<Term>> {
        self.read()?.content.term(region, peer, index)
    }

    fn approximate_bytes(&self, region: RegionId, low: LogIndex, high: LogIndex) -> Result<u64> {
        Ok(self.read()?.content.approximate_bytes(region, low, high))
    }

    fn set_low_on_space(&self, is_low: bool) {
        self.with_tables(|log, _| log.tables.is_low_on_space = is_low);
    }

    fn tidy(&self) -> Result<()> {
        self.with_tables(|log, free| log.tables.compact_due(free));
        Ok(())
    }

    fn memtable_bytes(&self) -> u64 {
        self.with_tables(|log, _| log.tables.memtable_bytes).unwrap_or(u64::MAX)
    }

    fn reclaim(&self) -> Result<()> {
        let live_bytes = self.process.shared.log.lock().content.bytes();
        self.with_tables(|log, free| log.reclaim(live_bytes, free)).unwrap_or(Ok(()))
    }

    fn compaction_bytes(&self) -> u64 {
        self.with_tables(|log, _| log.tables.backlog_bytes()).unwrap_or(0)
    }

    /// All zero once the process has crashed.
    fn statistics(&self) -> LogStatistics {
        match self.lock(FaultPoint::LogRead) {
            Ok(disk) => {
                let disk_bytes = disk.tables.as_ref().map_or(disk.content.bytes(), LogTables::bytes);
                LogStatistics { disk_bytes, ..disk.statistics }
            }
            Err(_) => LogStatistics::default(),
        }
    }
}

impl Drop for MemLogEngine {
    fn drop(&mut self) {
        let mut disk = self.process.shared.log.lock();
        if self.process.is_alive() {
            disk.close(&self.process.shared.space);
        }
    }
}
