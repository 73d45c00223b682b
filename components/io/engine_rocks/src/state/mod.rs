//! The state engine: one RocksDB with four or five column families, no write-ahead log, atomic flush (D2).
//!
//! Reading order: [`options`], this file, [`shape`], [`compression`], [`filters`], [`pace`], [`batch`], [`files`],
//! [`blobs`], then [`snapshot`], [`kept`] and [`iterator`], [`sst`] and [`reader`].

mod batch;
mod blobs;
mod compression;
mod files;
mod filters;
mod iterator;
mod kept;
pub(crate) mod options;
mod pace;
mod raw;
mod reader;
mod shape;
mod snapshot;
mod sst;
mod steps;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engine::{
    BlobGarbage, EngineError, Family, FileReader, IngestFile, IterRange, Result, SstWriter, StateBatch, StateEngine,
    StateIterator, StateOp, StateRead, StateStatistics, WriterId, ends,
};
use parking_lot::Mutex;
use rocksdb::statistics::Ticker;
use rocksdb::{ColumnFamily, DB, FlushOptions, Options, ReadOptions, WriteOptions, properties};
use slog::{Logger, info};
use types::{KeyRange, Round};

use self::blobs::{BlobFiles, Collector};
use self::compression::Compressions;
use self::files::FileList;
use self::filters::Filters;
use self::iterator::{NoKeys, RocksIterator};
pub use self::options::Keys;
use self::pace::Pace;
use self::raw::RawIterator;
use self::reader::RocksFileReader;
use self::shape::Shapes;
use self::snapshot::SharedSnapshot;
use self::sst::RocksSstWriter;
use self::steps::LargestStep;
use crate::config::{MEMTABLES_PER_COMPACTION, StateEngineConfig};
use crate::data_files::RocksFiles;
use crate::database::Database;
use crate::error::Engine;
use crate::gauges::{compaction_bytes, family_property, level_bytes, level0_files, property, step_bytes};
use crate::manifest::{Manifest, ManifestNotes};
use crate::{format, in_use};

/// RocksDB counts the flushes of all families by their reasons.
const FLUSHES: [Ticker; 4] = [
    Ticker::AtomicFlushRequestReasonWriteBufferFull,
    Ticker::AtomicFlushRequestReasonWriteBufferManager,
    Ticker::AtomicFlushRequestReasonMemtableMaxRangeDeletions,
    Ticker::AtomicFlushRequestReasonOther,
];

/// The data of a store, on RocksDB.
pub struct RocksStateEngine {
    db: Arc<Database>,
    files: RocksFiles,
    /// The options that the database was opened with; they hold its statistics.
    options: Options,
    write_options: WriteOptions,
    flush_options: FlushOptions,
    read_options: ReadOptions,
    persisted: ReadOptions,
    snapshots: SharedSnapshot,
    /// For each column family, the options of a file that is written to be ingested.
    file_options: [(Family, Arc<Options>); FAMILIES.len()],
    file_list: FileList,
    largest_step: LargestStep,
    manifest: ManifestNotes,
    flushing: Mutex<()>,
    config: StateEngineConfig,
    /// The version in the directory's `FORMAT` file.
    format: u8,
    has_ends: AtomicBool,
    collector: Collector,
    shapes: Mutex<Shapes>,
    compressions: Mutex<Compressions>,
    filters: Mutex<Filters>,
    pace: Pace,
    logger: Logger,
}

impl RocksStateEngine {
    /// [`open_for`](Self::open_for) raw keys.
    ///
    /// # Errors
    /// As `open_for`.
    pub fn open(path: &Path, config: &StateEngineConfig, logger: Logger) -> Result<Self> {
        Self::open_for(Keys::Raw, path, config, logger)
    }

    /// Opens the engine in a directory, which is made when it is missing.
    ///
    /// # Errors
    /// `Locked` when it is in use, `Record` when a newer build or another engine made it, `Corruption` when its
    /// files do not hang together.
    pub fn open_for(keys: Keys, path: &Path, config: &StateEngineConfig, logger: Logger) -> Result<Self> {
        let found = format::claim(Engine::State, path)?;
        in_use::refuse(Engine::State, path)?;
        Manifest::check(Engine::State, path)?.map_or(Ok(()), |manifest| manifest.repair(&logger))?;
        let format = found.max(config.format_version.min(format::EXPIRY_FORMAT));
        if format > found {
            // Before RocksDB may write a blob or add a family: an earlier release would take their records for damage
            // (D20, X7).
            format::raise(Engine::State, path, format)?;
            info!(logger, "the state engine's format is raised: earlier releases refuse this directory"; "version" => format);
        }
        let options = options::database(config, path, &logger);
        fail_point!("state-claimed");
        let filters = Filters::at_start(path, config);
        let db = DB::open_cf_descriptors(&options, path, options::families(keys, format, filters, config))
            .map_err(|error| Engine::State.open_error(path, error))?;
        fail_point!("state-opened");
        let db = Arc::new(db.into());
        let engine = Self {
            files: RocksFiles::new(&db, Engine::State, config.holds_compactions, &logger),
            db,
            options,
            write_options: options::write(),
            flush_options: options::flush(),
            read_options: ReadOptions::default(),
            persisted: options::persisted(),
            snapshots: SharedSnapshot::default(),
            file_options: FAMILIES.map(|of| (of, Arc::new(options::file(keys, of, config)))),
            file_list: FileList::default(),
            largest_step: LargestStep::default(),
            manifest: ManifestNotes::begin(path, &logger),
            flushing: Mutex::default(),
            config: config.clone(),
            format,
            has_ends: AtomicBool::new(false),
            collector: Collector::default(),
            shapes: Mutex::default(),
            compressions: Mutex::default(),
            filters: Mutex::new(filters),
            pace: Pace::default(),
            logger,
        };
        let has_ends = engine.iter(Family::Expiry, IterRange::default())?.seek_to_first()?;
        engine.has_ends.store(has_ends, Ordering::Release);
        engine.adapt();
        Ok(engine)
    }

    /// Looks for the damage that [`open`](Self::open) would find, and changes nothing. A store asks before it opens its
    /// other engine, so a start that refuses leaves both directories as they were.
    ///
    /// # Errors
    /// As `open`. Some errors appear only there.
    pub fn check(path: &Path) -> Result<()> {
        if !matches!(Manifest::check(Engine::State, path), Err(EngineError::Corruption { .. })) {
            return Ok(());
        }
        // The files of another format, or of a running store, may only look damaged.
        format::claim(Engine::State, path)?;
        in_use::refuse(Engine::State, path)?;
        Manifest::check(Engine::State, path).map(drop)
    }

    /// The files that wait for a compaction in level 0, in the column family that has most.
    fn level0_files(&self) -> u64 {
        // A write or an ingest would wait in vain for compactions that are held (H2).
        if self.files.is_held() {
            return 0;
        }
        self.families().map(|family| level0_files(&self.db, family)).max().unwrap_or(0)
    }

    fn watch_steps(&self) {
        self.largest_step.adapt(&self.db, &self.file_list, MEMTABLES_PER_COMPACTION * self.config.memtable_bytes);
    }

    fn families(&self) -> impl Iterator<Item = &ColumnFamily> {
        FAMILIES.into_iter().filter_map(|of| self.db.cf_handle(of.name()))
    }

    /// Must come before a record of `expiry` becomes visible.
    fn note_ends(&self) -> Result<()> {
        if !self.keeps_ends() {
            return Err(ends::not_kept());
        }
        self.has_ends.store(true, Ordering::Release);
        Ok(())
    }
}

/// All column families. The last one exists only in the newest format.
pub(crate) const FAMILIES: [Family; 5] =
    [Family::ALL[0], Family::ALL[1], Family::ALL[2], Family::ALL[3], Family::Expiry];

/// Those of some column families that a database has.
fn present<const N: usize>(db: &DB, families: [Family; N]) -> impl Iterator<Item = Family> {
    families.into_iter().filter(|of| db.cf_handle(of.name()).is_some())
}

/// The handle of a column family that is [`present`].
fn family(db: &DB, of: Family) -> &ColumnFamily {
    db.cf_handle(of.name()).expect("the database was opened with all column families")
}

/// A column family is about to be read. The tests of whole processes hold that no raft poller does so with a user's
/// (V5).
fn user_read(_of: Family) {
    crate::perf::stop_counting();
    #[cfg(feature = "failpoints")]
    engine::polling::refuse_on_poller(_of);
}

fn read_error(error: rocksdb::Error) -> EngineError {
    Engine::State.error("read", error)
}

impl StateRead for RocksStateEngine {
    fn get(&self, of: Family, key: &[u8]) -> Result<Option<Bytes>> {
        user_read(of);
        let Some(family) = self.db.cf_handle(of.name()) else { return Ok(None) };
        let value = self.db.get_cf_opt(family, key, &self.read_options).map_err(read_error)?;
        Ok(value.map(Bytes::from))
    }

    fn iter(&self, of: Family, range: IterRange) -> Result<Box<dyn StateIterator + '_>> {
        user_read(of);
        let Some(family) = self.db.cf_handle(of.name()) else { return Ok(Box::new(NoKeys)) };
        Ok(Box::new(RocksIterator::new(range.key_only, RawIterator::new(&self.db, family, range))))
    }
}

impl StateEngine for RocksStateEngine {
    fn write(&self, batch: &StateBatch) -> Result<()> {
        self.pace.wait(batch.bytes() as u64, || self.level0_files());
        if !self.has_ends() && batch.ops().iter().any(|op| matches!(op, StateOp::Put(Family::Expiry, ..))) {
            self.note_ends()?;
        }
        let batch = batch::write_batch(&self.db, batch)?;
        crate::perf::stop_counting();
        let written = self.db.write_opt(batch, &self.write_options);
        self.snapshots.release_outdated();
        written.map_err(|error| Engine::State.error("write", error))
    }

    fn snapshot(&self) -> Arc<dyn StateRead> {
        self.snapshots.get(&self.db)
    }

    fn flush(&self) -> Result<()> {
        // Two at a time gain nothing, and were seen to return before what they wrote could be read.
        let _one_at_a_time = self.flushing.lock();
        let flushed = self.db.flush_cfs_opt(&Vec::from_iter(self.families()), &self.flush_options);
        flushed.map_err(|error| Engine::State.error("flush", error))?;
        self.manifest.note();
        Ok(())
    }

    fn persisted_round(&self, writer: WriterId) -> Result<Round> {
        let meta = family(&self.db, Family::Meta);
        let value = self.db.get_pinned_cf_opt(meta, writer.key(), &self.persisted).map_err(read_error)?;
        // Behind the read: the note must include the flush on which the caller will rely.
        self.manifest.note();
        let Some(value) = value else { return Ok(Round(0)) };
        let bytes: [u8; 8] = value[..].try_into().map_err(|_| EngineError::Corruption {
            engine: Engine::State.name(),
            cause: format!("the round of {writer:?} has {} bytes instead of 8", value.len()),
        })?;
        Ok(Round(u64::from_be_bytes(bytes)))
    }

    fn sst_writer(&self, of: Family, path: &Path) -> Result<Box<dyn SstWriter>> {
        let (_, options) = self.file_options.iter().find(|(family, _)| *family == of).expect("all families are listed");
        Ok(Box::new(RocksSstWriter::create(Arc::clone(options), path)?))
    }

    fn read_file(&self, file: &IngestFile) -> Result<Box<dyn FileReader>> {
        Ok(Box::new(RocksFileReader::open(file)?))
    }

    fn ingest(&self, files: &[IngestFile]) -> Result<()> {
        if files.iter().any(|file| file.family == Family::Expiry) {
            self.note_ends()?;
        }
        let ingested = files::ingest(&self.db, files, || self.flush());
        self.snapshots.retire();
        self.watch_steps();
        ingested.map(drop)
    }

    fn is_crowded(&self) -> bool {
        self.level0_files() >= options::CROWDED_LEVEL0_FILES
    }

    fn compact(&self, range: &KeyRange) {
        if !self.files.is_held() {
            files::compact(&self.db, range);
        }
    }

    fn background_errors(&self) -> u64 {
        property(&self.db, properties::BACKGROUND_ERRORS)
    }

    fn set_low_on_space(&self, is_short: bool) {
        let was_short = std::mem::replace(&mut self.shapes.lock().is_low_on_space, is_short);
        if was_short != is_short {
            self.adapt();
        }
    }

    fn adapt(&self) {
        self.snapshots.retire();
        self.filters.lock().adapt(&self.db, &self.config, &self.logger);
        self.watch_steps();
        self.shapes.lock().note_written(self.options.get_ticker_count(Ticker::BytesWritten), &self.config);
        self.shapes.lock().adapt(&self.db, &self.config, &self.logger);
        let is_low_on_space = self.shapes.lock().is_low_on_space;
        self.collector.adapt(&self.db, is_low_on_space, &self.config, &self.logger);
        let written =
            [Ticker::FlushWriteBytes, Ticker::CompactWriteBytes].map(|bytes| self.options.get_ticker_count(bytes));
        self.compressions.lock().adapt(&self.db, written.iter().sum(), &self.config, &self.logger);
    }

    fn keeps_ends(&self) -> bool {
        self.format >= format::EXPIRY_FORMAT
    }

    fn has_ends(&self) -> bool {
        self.has_ends.load(Ordering::Acquire)
    }

    fn has_blobs(&self) -> bool {
        BlobFiles::of(&self.db).count > 0
    }

    fn blob_garbage(&self) -> Option<BlobGarbage> {
        self.collector.garbage()
    }

    fn rest(&self) {
        self.collector.end(&self.db, &self.logger);
    }

    fn compaction_bytes(&self) -> u64 {
        let backlog = self.families().map(|family| compaction_bytes(&self.db, family, self.config.memtable_bytes));
        let data = self.families().map(|family| level_bytes(&self.db, family, ..));
        let further = self.config.further_compaction_bytes().min(data.sum());
        let step = self
            .families()
            .map(|family| step_bytes(&self.db, family, MEMTABLES_PER_COMPACTION * self.config.memtable_bytes))
            .fold(self.largest_step.bytes(), u64::max);
        backlog.sum::<u64>() + step + further + self.collector.backlog_bytes()
    }

    fn start_compaction_bytes(&self) -> u64 {
        shape::start_compaction_bytes(&self.db, &self.config)
    }

    fn approximate_bytes(&self, range: &KeyRange) -> Result<u64> {
        user_read(types::ColumnFamily::Default.into());
        if range.is_empty() {
            return Ok(0);
        }
        present(&self.db, Family::OF_REGIONS)
            .map(|of| files::approximate_bytes(&self.db, of, range, &self.config))
            .sum()
    }

    fn approximate_bytes_in(&self, of: types::ColumnFamily, range: &KeyRange) -> Result<u64> {
        user_read(of.into());
        if range.is_empty() { Ok(0) } else { files::approximate_bytes(&self.db, of.into(), range, &self.config) }
    }

    fn approximate_keys(&self, range: &KeyRange) -> Result<u64> {
        user_read(types::ColumnFamily::Default.into());
        if range.is_empty() { Ok(0) } else { files::approximate_keys(&self.db, &self.file_list, range) }
    }

    fn approximate_deletions(&self, range: &KeyRange) -> Result<u64> {
        files::approximate_deletions(&self.db, &self.file_list, range)
    }

    fn data_files(&self) -> Option<&dyn engine::DataFiles> {
        Some(&self.files)
    }

    fn statistics(&self) -> StateStatistics {
        let sum = |name| self.families().map(|family| family_property(&self.db, family, name)).sum::<u64>();
        let count = |tickers: &[Ticker]| tickers.iter().map(|ticker| self.options.get_ticker_count(*ticker)).sum();
        let blobs = BlobFiles::of(&self.db);
        StateStatistics {
            flushed_bytes: self.options.get_ticker_count(Ticker::FlushWriteBytes),
            compacted_bytes: self.options.get_ticker_count(Ticker::CompactWriteBytes),
            flushes: count(&FLUSHES),
            unflushed_bytes: sum(properties::CUR_SIZE_ALL_MEM_TABLES),
            pending_compaction_bytes: sum(properties::ESTIMATE_PENDING_COMPACTION_BYTES),
            stall_micros: self.options.get_ticker_count(Ticker::StallMicros) + self.pace.waited_micros(),
            cache_bytes: property(&self.db, properties::BLOCK_CACHE_USAGE),
            cache_hits: count(&[Ticker::BlockCacheHit, Ticker::BlobDbCacheHit]),
            cache_misses: count(&[Ticker::BlockCacheMiss, Ticker::BlobDbCacheMiss]),
            disk_bytes: sum(properties::TOTAL_SST_FILES_SIZE) + blobs::disk_bytes(&self.db),
            blob_bytes: blobs.bytes,
            blob_garbage_bytes: blobs.garbage_bytes,
            format_version: self.format,
        }
    }
}

impl std::fmt::Debug for RocksStateEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RocksStateEngine").field("path", &self.db.path()).finish_non_exhaustive()
    }
}
