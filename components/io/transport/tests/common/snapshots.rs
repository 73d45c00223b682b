//! Snapshots of the real kind between the stores of these tests.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use engine::conformance::sample::noise;
use engine::memory::MemDisk;
use engine::{ApplyState, Family, StateBatch, StateEngine, meta};
use observe::metrics::{SnapshotOutcome, SnapshotPhase};
use observe::{Registry, SnapshotMetrics};
use parking_lot::{Condvar, Mutex};
use region::RegionMessage;
use runtime::clock::{Clock, MonotonicClock};
use snapshot::{
    Announced, BuildConfig, BuildStep, Builder, Delivery, Direction, MemoryFiles, Offer, RateLimiter, Received,
    Reception, ReceptionConfig, Receptions, Refusal, SendConfig, SharedFiles, SnapshotNumbers, SnapshotSource,
    Transfer, TransferLimits, Transfers,
};
use types::{ColumnFamily, Instant, KeyRange, Peer, RegionDescriptor, RegionEpoch, RegionId, StoreId};

use super::message;

pub const CHUNK_BYTES: usize = 10_000;
pub const WINDOW_BYTES: u64 = 30_000;
const INDEX: u64 = 1042;
const TERM: u64 = 6;

/// The clock of all stores.
pub fn now() -> Instant {
    static CLOCK: LazyLock<MonotonicClock> = LazyLock::new(MonotonicClock::new);
    CLOCK.now()
}

/// The snapshot side of one store.
#[derive(Clone)]
pub struct Snapshots {
    store: u64,
    pub engine: Arc<dyn StateEngine>,
    pub files: SharedFiles,
    pub disk: MemDisk,
    pub transfers: Transfers,
    pub receptions: Receptions,
    /// The rate at which this store receives. It has no limit at first.
    pub limiter: RateLimiter,
    /// The length of the chunks that this store sends.
    pub chunk_bytes: usize,
    pub metrics: SnapshotMetrics,
    numbers: SnapshotNumbers,
    /// What was received.
    pub received: Arc<Mutex<Vec<RegionMessage>>>,
    pub gate: Arc<Gate>,
}

/// Holds up those who take chunks while it is closed.
#[derive(Default)]
pub struct Gate {
    closed: Mutex<bool>,
    changed: Condvar,
}

impl Gate {
    pub fn close(&self) {
        *self.closed.lock() = true;
    }

    pub fn open(&self) {
        *self.closed.lock() = false;
        self.changed.notify_all();
    }

    pub fn pass(&self) {
        let mut closed = self.closed.lock();
        self.changed.wait_while(&mut closed, |closed| *closed);
    }
}

impl Snapshots {
    pub fn new(store: u64) -> Self {
        Self::with_limits(store, TransferLimits::default())
    }

    pub fn with_limits(store: u64, limits: TransferLimits) -> Self {
        let disk = MemDisk::default();
        let engine: Arc<dyn StateEngine> = Arc::new(disk.open_state().expect("the disk is new"));
        let files: SharedFiles = Arc::new(MemoryFiles::open(&disk));
        let metrics = SnapshotMetrics::new(&Registry::new(), store.into());
        let transfers = Transfers::new(limits, metrics.clone());
        let numbers = SnapshotNumbers::new(0);
        let limiter = RateLimiter::new(0);
        let receptions = Receptions::new(
            Arc::clone(&engine),
            Arc::clone(&files),
            numbers.clone(),
            transfers.clone(),
            limiter.clone(),
            ReceptionConfig::default(),
        );
        let (received, gate) = (Arc::default(), Arc::default());
        Self {
            store,
            engine,
            files,
            disk,
            transfers,
            receptions,
            limiter,
            chunk_bytes: CHUNK_BYTES,
            metrics,
            numbers,
            received,
            gate,
        }
    }

    /// Writes a region of about so many bytes.
    pub fn fill(&self, region: u64, bytes: usize) {
        let mut batch = StateBatch::default();
        let state = ApplyState { applied: INDEX.into(), applied_term: TERM.into(), ..ApplyState::default() };
        batch.put(Family::Meta, meta::descriptor_key(region.into()), meta::encode_descriptor(&descriptor(region)));
        batch.put(Family::Meta, meta::apply_state_key(region.into()), state.encode());
        for number in 0..bytes / 1000 {
            let key = format!("{region:04}-{number:06}");
            batch.put(ColumnFamily::ALL[number % 3], key, noise(region + number as u64, 1000));
        }
        self.engine.write(&batch).expect("memory takes a batch");
    }

    /// Builds a region's snapshot and makes it ready to go.
    pub fn source(&self, region: u64, to: u64) -> Source {
        let now = now();
        let transfer = self.transfers.begin(Direction::Outgoing, region.into(), to.into(), now).expect("a permit");
        let moment = SnapshotSource::read(region.into(), self.engine.snapshot()).expect("the region is there");
        let config = BuildConfig { max_file_bytes: 60_000, inline_bytes: 64 };
        let key = self.numbers.key(Direction::Outgoing, region.into(), INDEX.into());
        let mut builder = Builder::new(Arc::clone(&self.engine), Arc::clone(&self.files), key, moment, config);
        let built = loop {
            if let BuildStep::Built(built) = builder.step(1 << 20).expect("the disk is sound") {
                break Arc::new(built);
            }
        };
        let config = SendConfig { chunk_bytes: self.chunk_bytes, window_bytes: WINDOW_BYTES, ..SendConfig::default() };
        let delivery = Delivery::begin(built, transfer, RateLimiter::new(0), config, now);
        let message = snapshot_message(region, self.store, to);
        Source { delivery, message }
    }

    /// Judges an offer as a store does, but for the region's part.
    pub fn offer(&self, from: StoreId, message: &RegionMessage, manifest: Bytes) -> Result<Reception, Refusal> {
        let metadata = message.raft.get_snapshot().get_metadata();
        let announced = Announced {
            region: message.region,
            store: self.store.into(),
            peer: message.to.id,
            index: metadata.index.into(),
            term: metadata.term.into(),
        };
        let offer = Offer { announced, from_store: from, manifest, free_bytes: u64::MAX };
        self.receptions.offer(&offer, now()).map_err(|error| error.refusal())
    }

    pub fn install(&self, message: RegionMessage, mut received: Received, transfer: Transfer) {
        let files = received.ingest_files().expect("the disk is sound");
        self.engine.ingest(&files).expect("the files are sound");
        received.remove().expect("the disk is sound");
        transfer.finish(SnapshotOutcome::Received, now());
        self.received.lock().push(message);
    }

    /// All keys of the user's column families.
    pub fn content(&self) -> Vec<usize> {
        let families = ColumnFamily::ALL.into_iter();
        families.map(|of| engine::conformance::sample::scan(&*self.engine, of.into(), KeyRange::all()).len()).collect()
    }

    pub fn files_left(&self) -> usize {
        self.files.list().expect("the disk is sound").len()
    }

    pub fn sent_bytes(&self) -> u64 {
        self.metrics.bytes[SnapshotPhase::Send].get()
    }
}

pub fn descriptor(region: u64) -> RegionDescriptor {
    let range = KeyRange::new(format!("{region:04}"), format!("{:04}", region + 1));
    let peers = [1, 2, 3].map(|store: u64| Peer::voter((store * 10).into(), store.into())).into();
    RegionDescriptor { id: region.into(), range, epoch: RegionEpoch { conf_ver: 1, version: 1 }, peers }
}

pub fn snapshot_message(region: u64, from: u64, to: u64) -> RegionMessage {
    let mut message = message(from, to, 0);
    message.region = RegionId(region);
    message.raft.mut_snapshot().mut_metadata().index = INDEX;
    message.raft.mut_snapshot().mut_metadata().term = TERM;
    message
}

/// A snapshot that is ready to go.
pub struct Source {
    pub delivery: Delivery,
    pub message: RegionMessage,
}
