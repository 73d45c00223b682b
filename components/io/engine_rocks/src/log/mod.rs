//! The log engine: one RocksDB with one column family and an fsynced write-ahead log.
//!
//! Reading order: [`table`] (what is in memory), [`stage`] (how a batch is laid out), this file, [`flushes`], [`wal`],
//! [`recover`].

pub(crate) mod entry;
mod flushes;
pub(crate) mod options;
mod record_batch;
mod recover;
mod stage;
mod table;
mod wal;

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use engine::log::decode_membership_list;
use engine::{
    Durability, EngineError, Entry, HeartbeatAnswer, LogBatch, LogEngine, LogOp, LogStatistics, RegionLog, Result,
    SnapshotMarker, StoreIdent,
};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rocksdb::statistics::{Histogram, Ticker};
use rocksdb::{
    ColumnFamilyDescriptor, DB, DEFAULT_COLUMN_FAMILY_NAME, FlushOptions, Options, WriteOptions, properties,
};
use slog::{Logger, warn};
use types::{InstanceId, LogIndex, PeerId, RegionId, StoreId, Term};

use self::recover::{corruption, decoded, item, iterate, read_number};
use self::stage::Staged;
use self::table::{RegionRecord, RegionTable};
use self::wal::{Mark, ReachNotes, Zeros};
use crate::config::{LOG_MEMTABLES_PER_COMPACTION, LogEngineConfig};
use crate::data_files::RocksFiles;
use crate::database::Database;
use crate::error::Engine;
use crate::gauges::{compaction_bytes, file_bytes, property, step_bytes};
use crate::keys::{
    IDENT_KEY, INSTANCE_KEYS, MARKER_KEYS, MEMBERSHIP_KEY, TOLD_KEY, entry_key, marker_key, parse_entry_key,
    parse_instance_key,
};
use crate::manifest::{Manifest, ManifestNotes};
use crate::options::{COMPACTION_TRIGGER, HURRIED_TRIGGER, TRIGGER_OPTION};
use crate::{format, in_use};

/// The version of the records that this module lays out itself.
const LOG_RECORD_VERSION: u8 = 1;

/// Deleted entries are worth a compaction from so many bytes on, and when they take one in so many bytes of the engine.
/// So the cost of all such compactions stays in proportion to the bytes that were written.
const LEAST_DEAD_BYTES: u64 = 1 << 20;
const DEAD_SHARE: u64 = 4;

/// Raft logs of all regions of a store, on RocksDB.
pub struct RocksLogEngine {
    db: Arc<Database>,
    files: RocksFiles,
    config: LogEngineConfig,
    /// The options that the database was opened with; they hold its statistics.
    options: Options,
    synced: WriteOptions,
    buffered: WriteOptions,
    table: RegionTable,
    /// Which database a write's [`Mark`] is of.
    database: u32,
    /// Up to which sequence number, included, the log is on disk.
    synced_to: AtomicU64,
    reach: ReachNotes,
    zeros: Zeros,
    manifest: ManifestNotes,
    /// Held shared by writers that write to regions of their own and wait for the disk. Two others hold it alone.
    /// Clean-up does not own the regions that it cleans: from the copy of a region's record to its publication no other
    /// writer may change the record. And a write that does not wait for the disk must not be under way when a synced
    /// one returns: the synced one then knows that all visible writes are on disk.
    regions_in_use: RwLock<()>,
    /// The first write that failed: what it left on disk is unknown (D15).
    poison: OnceLock<String>,
    /// About how many bytes of deleted entries may still be on disk.
    dead_bytes: AtomicU64,
    /// The size of all logs at the last call of `tidy`.
    logs_before: AtomicU64,
    is_low_on_space: AtomicBool,
    /// Held while the `FORMAT` file is replaced.
    format: Mutex<()>,
    logger: Logger,
}

impl RocksLogEngine {
    /// Opens the engine in a directory, which is made when it is missing.
    ///
    /// # Errors
    /// `Locked` when it is in use, `Record` when a newer build or another engine made it, `Corruption` when the
    /// write-ahead log or the manifest is damaged anywhere but at an unfinished end (D15).
    pub fn open(path: &Path, config: &LogEngineConfig, logger: Logger) -> Result<Self> {
        format::claim(Engine::Log, path)?;
        in_use::refuse(Engine::Log, path)?;
        if let Some(manifest) = Manifest::check(Engine::Log, path)? {
            // First: the log may show that the end of the manifest was on disk.
            wal::repair(path, manifest.last_sequence, &logger)?;
            manifest.repair(&logger)?;
        }
        fail_point!("log-checked");
        let options = options::database(config, path, &logger);
        let family = ColumnFamilyDescriptor::new(DEFAULT_COLUMN_FAMILY_NAME, options::entries(config));
        let db =
            DB::open_cf_descriptors(&options, path, [family]).map_err(|error| Engine::Log.open_error(path, error))?;
        fail_point!("log-opened");
        let regions = recover::load_regions(&db)?;
        let entry_bytes = regions.values().map(RegionRecord::bytes).sum();
        let dead_bytes = AtomicU64::new(property(&db, properties::TOTAL_SST_FILES_SIZE).saturating_sub(entry_bytes));
        let table = RegionTable::new(regions);
        let database = crc32fast::hash(&db.get_db_identity().map_err(|error| Engine::Log.error("open", error))?);
        // Recovery has flushed the whole log.
        let synced_to = AtomicU64::new(db.latest_sequence_number());
        let synced = options::synced();
        let buffered = WriteOptions::default();
        let regions_in_use = RwLock::default();
        let poison = OnceLock::new();
        let is_low_on_space = AtomicBool::new(false);
        let db = Arc::new(db.into());
        Ok(Self {
            files: RocksFiles::new(&db, Engine::Log, config.holds_compactions, &logger),
            db,
            config: config.clone(),
            options,
            synced,
            buffered,
            table,
            database,
            synced_to,
            reach: ReachNotes::default(),
            zeros: Zeros::default(),
            manifest: ManifestNotes::begin(path, &logger),
            regions_in_use,
            poison,
            dead_bytes,
            logs_before: AtomicU64::new(0),
            is_low_on_space,
            format: Mutex::default(),
            logger,
        })
    }

    /// The size of all tables.
    pub fn table_bytes(&self) -> u64 {
        property(&self.db, properties::TOTAL_SST_FILES_SIZE)
    }

    fn check_poison(&self) -> Result<()> {
        match self.poison.get() {
            None => Ok(()),
            Some(cause) => Err(EngineError::Poisoned { engine: Engine::Log.name(), cause: cause.clone() }),
        }
    }

    /// The write-ahead log may hold a part of a failed write, and trying again could succeed over a hole.
    fn poison(&self, error: rocksdb::Error) -> EngineError {
        let cause = error.to_string();
        slog::crit!(self.logger, "log engine takes no more writes"; "cause" => &cause);
        let _first_one_stays = self.poison.set(cause);
        Engine::Log.error("write", error)
    }

    /// Deleted entries keep their space until their deletion is in a table. The write-ahead log that holds them too
    /// goes with the memtable.
    fn flush(&self) -> Result<()> {
        let families: Vec<_> = self.db.cf_handle(DEFAULT_COLUMN_FAMILY_NAME).into_iter().collect();
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.db.flush_cfs_opt(&families, &options).map_err(|error| Engine::Log.error("flush", error))?;
        // The next file of the log may stay empty, and then cannot show that the manifest has lost this flush.
        self.manifest.note();
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<rocksdb::DBPinnableSlice<'_>>> {
        self.db.get_pinned(key).map_err(|error| Engine::Log.error("read", error))
    }
}

impl LogEngine for RocksLogEngine {
    fn write(&self, batch: LogBatch, durability: Durability) -> Result<()> {
        self.check_poison()?;
        let frees_space = durability == Durability::Buffered && self.is_low_on_space.load(Ordering::Acquire);
        let regions = RegionsInUse::by(&batch, durability, &self.regions_in_use);
        let mark = Mark { database: self.database, synced: self.synced_to.load(Ordering::Acquire) };
        let Staged { batch, records } = stage::stage(batch, &self.table, mark)?;
        let options = match durability {
            Durability::Synced => &self.synced,
            Durability::Buffered => &self.buffered,
        };
        if batch.is_empty() && durability == Durability::Buffered {
            return Ok(());
        }
        let bytes = batch.bytes();
        crate::perf::stop_counting();
        self.db.write_opt(batch.into_write_batch(), options).map_err(|error| self.poison(error))?;
        if durability == Durability::Synced {
            self.synced_to.fetch_max(self.db.latest_sequence_number(), Ordering::AcqRel);
            self.reach.synced(self.db.path(), self.synced_to());
            if !self.is_low_on_space.load(Ordering::Acquire) {
                self.zeros.synced(self.db.path(), bytes);
            }
        }
        self.dead_bytes.fetch_add(self.table.publish(&records), Ordering::Relaxed);
        drop(regions);
        if frees_space { self.flush() } else { Ok(()) }
    }

    fn synced_to(&self) -> u64 {
        self.synced_to.load(Ordering::Acquire)
    }

    fn ident(&self) -> Result<Option<StoreIdent>> {
        self.get(&IDENT_KEY)?.map(|bytes| decoded(StoreIdent::decode(&bytes))).transpose()
    }

    fn instances(&self) -> Result<Vec<(StoreId, InstanceId)>> {
        let mut instances = Vec::new();
        let mut iter = iterate(&self.db, &INSTANCE_KEYS.0, &INSTANCE_KEYS.1);
        iter.seek_to_first();
        while let Some((key, value)) = item(&iter)? {
            instances.push((parse_instance_key(key)?, InstanceId(read_number("instance", value)?)));
            iter.next();
        }
        Ok(instances)
    }

    fn told(&self) -> Result<Option<HeartbeatAnswer>> {
        self.get(&TOLD_KEY)?.map(|bytes| decoded(HeartbeatAnswer::decode(&bytes))).transpose()
    }

    fn membership_list(&self) -> Result<Option<Bytes>> {
        self.get(&MEMBERSHIP_KEY)?.map(|bytes| decoded(decode_membership_list(&bytes))).transpose()
    }

    fn raise_format(&self) -> Result<()> {
        let _one_writer = self.format.lock();
        format::raise(Engine::Log, self.db.path(), format::LOG_ENGINE_FORMAT)
    }

    fn markers(&self) -> Result<Vec<SnapshotMarker>> {
        let mut markers = Vec::new();
        let mut iter = iterate(&self.db, &MARKER_KEYS.0, &MARKER_KEYS.1);
        iter.seek_to_first();
        while let Some((key, value)) = item(&iter)? {
            let marker = decoded(SnapshotMarker::decode(value))?;
            if key != marker_key(marker.region()) {
                return Err(corruption(format!(
                    "the snapshot marker of region {} is under another key",
                    marker.region()
                )));
            }
            markers.push(marker);
            iter.next();
        }
        Ok(markers)
    }

    fn regions(&self) -> Result<Vec<RegionLog>> {
        Ok(self.table.all())
    }

    fn region(&self, region: RegionId) -> Result<Option<RegionLog>> {
        Ok(self.table.get(region).map(|record| record.region_log(region)))
    }

    fn entries(
        &self,
        region: RegionId,
        peer: PeerId,
        low: LogIndex,
        high: LogIndex,
        max_bytes: u64,
    ) -> Result<Vec<Entry>> {
        self.table.get(region).map_or(Ok(()), |record| record.check_peer(region, peer))?;
        if low >= high {
            return Ok(Vec::new());
        }
        let mut iter = iterate(&self.db, &entry_key(region, low), &entry_key(region, high));
        iter.seek_to_first();
        let mut entries = Vec::new();
        let mut bytes = 0;
        for wanted in (low.0..high.0).map(LogIndex) {
            let Some((key, value)) = item(&iter)? else { break };
            let (_, found) = parse_entry_key(key)?;
            if found != wanted {
                // What begins above `low` was compacted up to there. A gap between two entries cannot be: an iterator
                // sees one moment, and at every moment a log is without a gap.
                return if entries.is_empty() { Ok(entries) } else { Err(gap(region, wanted, found)) };
            }
            let entry = entry::decode(found, value)?;
            bytes += entry.data.len() as u64;
            entries.push(entry);
            if bytes >= max_bytes {
                break;
            }
            iter.next();
        }
        Ok(entries)
    }

    fn term(&self, region: RegionId, peer: PeerId, index: LogIndex) -> Result<Option<Term>> {
        self.table.get(region).map_or(Ok(()), |record| record.check_peer(region, peer))?;
        self.get(&entry_key(region, index))?.map(|value| entry::decode_term(&value)).transpose()
    }

    fn approximate_bytes(&self, region: RegionId, low: LogIndex, high: LogIndex) -> Result<u64> {
        let span = self.table.get(region).and_then(|record| record.span);
        Ok(span.map_or(0, |span| span.bytes_between(low, high)))
    }

    fn set_low_on_space(&self, is_short: bool) {
        let trigger = if is_short { HURRIED_TRIGGER } else { COMPACTION_TRIGGER };
        let was_short = self.is_low_on_space.swap(is_short, Ordering::AcqRel);
        if was_short == is_short {
            return;
        }
        if let Err(error) = self.db.set_options(&[(TRIGGER_OPTION, &trigger.to_string())]) {
            warn!(self.logger, "compactions of the log engine go on as before"; "cause" => %error);
        }
    }

    fn tidy(&self) -> Result<()> {
        if self.config.max_memtable_bytes <= self.config.memtable_bytes {
            return Ok(());
        }
        let memtable = property(&self.db, properties::CUR_SIZE_ACTIVE_MEM_TABLE);
        // A small memtable is not worth a walk over all regions.
        let logs = if memtable < self.config.memtable_bytes { 0 } else { self.table.bytes() };
        let sizes = flushes::Sizes { memtable, logs, logs_before: self.logs_before.swap(logs, Ordering::Relaxed) };
        if flushes::is_due(&self.config, sizes) { self.flush() } else { Ok(()) }
    }

    fn memtable_bytes(&self) -> u64 {
        self.config.memtable_bytes.max(self.config.max_memtable_bytes)
    }

    fn reclaim(&self) -> Result<()> {
        let dead = self.dead_bytes.load(Ordering::Relaxed);
        if self.files.is_held() || dead < LEAST_DEAD_BYTES || dead < self.statistics().disk_bytes / DEAD_SHARE {
            return Ok(());
        }
        self.dead_bytes.fetch_sub(dead, Ordering::Relaxed);
        self.flush()?;
        self.db.compact_range_opt(None::<&[u8]>, None::<&[u8]>, &options::compact());
        // The compaction flushes too.
        self.manifest.note();
        Ok(())
    }

    fn compaction_bytes(&self) -> u64 {
        let Some(family) = self.db.cf_handle(DEFAULT_COLUMN_FAMILY_NAME) else { return 0 };
        let memtable_bytes = self.config.memtable_bytes;
        compaction_bytes(&self.db, family, memtable_bytes)
            + step_bytes(&self.db, family, LOG_MEMTABLES_PER_COMPACTION * memtable_bytes)
    }

    fn data_files(&self) -> Option<&dyn engine::DataFiles> {
        Some(&self.files)
    }

    fn statistics(&self) -> LogStatistics {
        LogStatistics {
            bytes_written: self.options.get_ticker_count(Ticker::WalFileBytes),
            syncs: self.options.get_ticker_count(Ticker::WalFileSynced),
            sync_micros: self.options.get_histogram_data(Histogram::WalFileSyncMicros).sum(),
            disk_bytes: self.table_bytes() + file_bytes(self.db.path(), "log"),
        }
    }
}

impl std::fmt::Debug for RocksLogEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RocksLogEngine").field("path", &self.db.path()).finish_non_exhaustive()
    }
}

/// A writer's hold on the records of the regions that it writes to.
#[expect(dead_code, reason = "a guard is held, not read")]
enum RegionsInUse<'a> {
    Own(RwLockReadGuard<'a, ()>),
    Everyones(RwLockWriteGuard<'a, ()>),
}

impl<'a> RegionsInUse<'a> {
    fn by(batch: &LogBatch, durability: Durability, lock: &'a RwLock<()>) -> Self {
        let cleans_up = batch.ops.iter().any(|op| matches!(op, LogOp::DeleteTo { .. }));
        if cleans_up || durability == Durability::Buffered {
            Self::Everyones(lock.write())
        } else {
            Self::Own(lock.read())
        }
    }
}

fn gap(region: RegionId, wanted: LogIndex, found: LogIndex) -> EngineError {
    recover::corruption(format!("region {region}: entry {wanted} is missing in front of entry {found}"))
}
