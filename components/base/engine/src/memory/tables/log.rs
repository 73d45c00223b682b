//! The space of a log engine: an entry lies in the write-ahead log, and in a table too if it outlives its memtable.

use bytes::Bytes;
use types::{KeyRange, RegionId};

use super::Tables;
use crate::memory::log_content::LogContent;
use crate::{LogOp, Result};

/// A memtable takes one in so many bytes of the disk.
const MEMTABLE_SHARE: u64 = 512;

/// Deleted entries are worth a compaction when they take one in so many bytes of the engine, and of a memtable.
const DEAD_SHARE: u64 = 4;

/// A write that a crash takes back keeps its space here, until its entries are written again or deleted.
#[derive(Clone)]
pub(in crate::memory) struct LogTables {
    pub(in crate::memory) tables: Tables,
    /// All that was written since the last flush.
    wal_bytes: u64,
}

impl LogTables {
    /// For a disk of this size.
    pub(in crate::memory) fn new(capacity: u64) -> Self {
        Self { tables: Tables::new("log", 1, (capacity / MEMTABLE_SHARE).max(1)), wal_bytes: 0 }
    }

    /// All bytes on disk. The write-ahead log takes the space of a whole memtable in advance.
    pub(in crate::memory) fn bytes(&self) -> u64 {
        self.tables.bytes() + self.wal_bytes.max(self.tables.memtable_bytes)
    }

    /// Takes down the operations of a write of so many bytes, before `content` has them.
    pub(in crate::memory) fn write(&mut self, ops: &[LogOp], bytes: u64, content: &LogContent) {
        self.wal_bytes += bytes;
        let memtable = &mut self.tables.families[0].memtable;
        let owner = |region| content.region(region).and_then(|log| log.state).map(|state| state.peer);
        for op in ops {
            match op {
                LogOp::Append { region, entries, .. } => {
                    entries.iter().for_each(|entry| memtable.put(key(*region, entry.index), entry.data.clone()));
                }
                LogOp::DeleteTo { region, peer, end } if owner(*region) == Some(*peer) => {
                    memtable.delete_range(&KeyRange::new(key(*region, 0), key(*region, end.0)));
                }
                LogOp::Remove { region, .. } => {
                    memtable.delete_range(&KeyRange::new(key(*region, 0), key(*region, u64::MAX)));
                }
                _ => {}
            }
        }
    }

    /// Whether a flush follows a write. While the disk is low on space, one follows each clean-up.
    pub(in crate::memory) fn is_flush_due(&self, is_clean_up: bool) -> bool {
        self.wal_bytes >= self.tables.memtable_bytes || is_clean_up && self.tables.is_low_on_space
    }

    /// Writes the entries of the memtable a second time, and then deletes the write-ahead log.
    pub(in crate::memory) fn flush(&mut self, free: u64) -> Result<()> {
        self.tables.flush(free)?;
        self.wal_bytes = 0;
        Ok(())
    }

    /// Compacts everything, if much of it is deleted.
    pub(in crate::memory) fn reclaim(&mut self, live_bytes: u64, free: u64) -> Result<()> {
        let bytes = self.tables.bytes() + self.wal_bytes;
        if bytes.saturating_sub(live_bytes) < bytes.max(self.tables.memtable_bytes) / DEAD_SHARE {
            return Ok(());
        }
        let limit = self.bytes().saturating_add(free);
        self.flush(free)?;
        let free = limit.saturating_sub(self.bytes());
        self.tables.compact(free, |_, levels| levels.compact_range(&KeyRange::all()));
        Ok(())
    }
}

fn key(region: RegionId, index: u64) -> Bytes {
    [region.0.to_be_bytes(), index.to_be_bytes()].concat().into()
}
