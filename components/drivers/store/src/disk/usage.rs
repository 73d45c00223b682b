//! The free space of the store's disk, and its consequences: see [`engine::disk`].
//!
//! The store checks the disk with every pass of upkeep, and also when it may have written half of the space
//! that was free at the last check. So a fast writer meets the same limit as a slow one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use engine::{Disk, DiskSpace, DiskUsage};
use lease::{Accounts, BOOKED_PER_BYTE, Room};
use observe::metrics::SnapshotPhase;
use parking_lot::Mutex;
use slog::{Logger, info, warn};
use snapshot::Transfers;
use types::{ColumnFamily, KeyRange};

use super::garbage::GarbageWatch;
use super::room::{self, Measurement, Rooms};
use crate::env::Env;
use crate::liveness::Liveness;

/// What a byte of the log may come to on the disk: itself, and later the same in the state engine.
const BYTES_PER_BYTE_LOGGED: u64 = 2;

/// A batch of GC or expiry has one in so many bytes of the reserve's last part. Its booking then takes half of that
/// part.
const GC_BATCH_SHARE: u64 = 2 * BOOKED_PER_BYTE;

/// After their compactions, the logs of all busy regions take at most one in so many bytes of the log engine's
/// memtable. A flush writes these entries a second time (D5).
const SHARE_OF_MEMTABLE: u64 = 8;

/// A store's disk at the last check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStatus {
    /// Its size in bytes; zero when unknown.
    pub capacity: u64,
    /// What it still takes in data, in bytes: nothing when it is full. What is kept back is not part of it.
    pub available: u64,
    /// Whether it is full: the store takes nothing that makes its data grow, but deletes.
    pub is_full: bool,
}

/// Gives the reserve of a disk up if the start of a store may need this space. Call it before the engines are opened.
pub fn make_room(disk: &dyn Disk, logger: &Logger) {
    match engine::disk::make_room(disk) {
        Ok(false) => {}
        Ok(true) => warn!(logger, "the disk is full: the store starts in the space that it had reserved for this"),
        Err(error) => warn!(logger, "the space that was reserved for a start cannot be used"; "cause" => %error),
    }
}

/// Watches the disk.
pub(crate) struct DiskWatch {
    pub(super) env: Arc<Env>,
    liveness: Arc<Liveness>,
    /// What was found at the last check.
    found: AtomicU8,
    /// Bytes that may be written to the log before the next check.
    allowance: AtomicU64,
    /// About how much it still takes in data.
    free: AtomicU64,
    /// The bytes of the stored locks, up to those of one entry. They are measured only while the disk is full.
    locks: AtomicU64,
    /// Bytes of log for each busy region.
    log_share: AtomicU64,
    last: Mutex<Last>,
    pub(crate) garbage: GarbageWatch,
    /// The store's snapshots in flight.
    pub(crate) transfers: Transfers,
}

#[derive(Default)]
struct Last {
    status: DiskStatus,
    rooms: Rooms,
    /// Whether the disk could not hold a reserve although it had free space: it is not asked again.
    has_no_reserve: bool,
}

const USAGES: [DiskUsage; 3] = [DiskUsage::Ample, DiskUsage::Full, DiskUsage::Spent];

/// Takes so many bytes from an amount, or all that is left. Returns the amount before.
fn spend(amount: &AtomicU64, bytes: u64) -> u64 {
    let before = amount.fetch_update(Ordering::AcqRel, Ordering::Acquire, |left| Some(left.saturating_sub(bytes)));
    before.unwrap_or_else(|left| left)
}

impl DiskWatch {
    pub(crate) fn new(env: &Arc<Env>, liveness: &Arc<Liveness>) -> Self {
        let found = AtomicU8::new(DiskUsage::Ample as u8);
        let allowance = AtomicU64::new(0);
        let free = AtomicU64::new(u64::MAX);
        let log_share = AtomicU64::new(u64::MAX);
        let transfers = Transfers::new(env.config.snapshots.limits, env.metrics.snapshots.clone());
        let env = Arc::clone(env);
        let liveness = Arc::clone(liveness);
        Self {
            env,
            liveness,
            found,
            allowance,
            free,
            locks: AtomicU64::new(0),
            log_share,
            last: Mutex::default(),
            garbage: GarbageWatch::default(),
            transfers,
        }
    }

    /// What the last check has found, also if the store refuses no growth.
    pub(crate) fn found(&self) -> DiskUsage {
        USAGES[usize::from(self.found.load(Ordering::Acquire))]
    }

    /// What the store's regions may write.
    pub(crate) fn usage(&self) -> DiskUsage {
        if self.env.config.refuses_growth { self.found() } else { DiskUsage::Ample }
    }

    /// About how much the disk still takes in data: a power of two, so that regions hear of a change when it matters.
    pub(crate) fn free(&self) -> u64 {
        self.free.load(Ordering::Acquire)
    }

    /// The length from which a busy region compacts its log.
    pub(crate) fn log_share(&self) -> u64 {
        self.log_share.load(Ordering::Relaxed)
    }

    /// Divides the space for logs among the regions that are awake. Followers count too: their leaders' stores are
    /// about as busy.
    pub(crate) fn share_log(&self) {
        let Env { engines, config, metrics, .. } = &*self.env;
        let all = engines.log.memtable_bytes().min(config.max_unflushed_log_bytes) / SHARE_OF_MEMTABLE;
        let regions = metrics.awake_regions.get().max(1).unsigned_abs();
        self.log_share.store(all / regions, Ordering::Relaxed);
    }

    /// The disk at the last check.
    pub(crate) fn status(&self) -> DiskStatus {
        self.last.lock().status
    }

    /// Counts bytes that were written to the log, and checks the disk when the allowance is used up.
    pub(crate) fn wrote(&self, bytes: u64) {
        if spend(&self.allowance, bytes) <= bytes {
            self.refresh();
        }
    }

    /// The accounts in which work books its space.
    pub(crate) fn accounts(&self) -> &Arc<Accounts> {
        self.liveness.neighbours().accounts()
    }

    /// Checks the disk, and counts the stored locks too. A poller must not call this.
    pub(crate) fn begin_pass(&self) {
        let measure = || self.env.engines.state.approximate_bytes_in(ColumnFamily::Lock, &KeyRange::all()).ok();
        let locks = self.status().is_full.then(measure).flatten().unwrap_or(0);
        self.locks.store(locks.min(self.env.config.region.max_entry_bytes), Ordering::Relaxed);
        self.refresh();
    }

    /// Checks the disk, and wakes all regions if they may now write more or less than before.
    pub(crate) fn refresh(&self) {
        let before = self.usage();
        self.measure();
        if self.usage() != before {
            // After the new usage is stored: a woken peer reads it, and tells its leader or transfers its leadership
            // (D18).
            self.liveness.wake_all();
        }
    }

    /// Measures the free space and the engines' backlog of compactions, and adjusts the reserve.
    fn measure(&self) {
        let engines = &self.env.engines;
        let config = &self.env.config;
        let reserve = config.reserve;
        // One thread at a time. Another thread skips the check and uses this thread's result.
        let Some(mut last) = self.last.try_lock() else { return };
        let Some(DiskSpace { capacity, available }) = engines.disk.space() else {
            last.status = DiskStatus::default();
            self.allowance.store(u64::MAX, Ordering::Release);
            self.free.store(u64::MAX, Ordering::Release);
            self.env.set_max_gc_bytes(u64::MAX);
            self.accounts().set_room(Room::ENDLESS, 0);
            return self.enter(DiskUsage::Ample, last.status, 0);
        };
        let available = available.saturating_sub(self.bytes_yet_to_come());
        // A compaction that has begun cannot be held back, so new data must leave its space free.
        let backlog = engines.log.compaction_bytes().saturating_add(engines.state.compaction_bytes());
        let real = reserve.real(capacity);
        let reserved = engines.disk.reserved();
        let for_start = if real == 0 { 0 } else { engines.state.start_compaction_bytes() };
        let kept_back = reserve.with_backlog(capacity, backlog);
        // A running store cannot use the bytes for its next start, so they count like data.
        let free = available.saturating_add(reserved).saturating_sub(for_start);
        let usage = self.found().next(free, kept_back);
        let locks = self.locks.load(Ordering::Relaxed);
        // The file for the next start may be larger or smaller than it should be.
        let usable = free.saturating_sub(real).min(available);
        let (room, gc_bytes) = match config.refuses_growth && kept_back > 0 {
            true => (
                last.rooms.next(Measurement { capacity, usable, backlog, locks, usage }, reserve, self.env.clock.now()),
                reserve.for_ends(capacity).min(available) / GC_BATCH_SHARE,
            ),
            false => (Room::ENDLESS, u64::MAX),
        };
        self.accounts().set_room(room, config.region.max_entry_bytes);
        self.env.set_max_gc_bytes(gc_bytes);
        let for_data = free.saturating_sub(kept_back);
        let is_full = usage != DiskUsage::Ample;
        last.status = DiskStatus { capacity, available: if is_full { 0 } else { for_data }, is_full };
        // A full disk is checked as often as it takes to see that it gets fuller.
        let allowance = if is_full { reserve.of(capacity) / 16 } else { for_data / 2 };
        self.allowance.store(allowance / BYTES_PER_BYTE_LOGGED, Ordering::Release);
        self.free.store(last.status.available.checked_ilog2().map_or(0, |power| 1 << power), Ordering::Release);
        self.enter(usage, last.status, backlog);
        let wanted = real + for_start;
        // The amount of data changes a little all the time, and so does the size of some disks.
        let is_as_wanted = (for_start + real / 2..=wanted + real + 4096).contains(&reserved);
        if !is_as_wanted && (usage == DiskUsage::Ample || reserved > wanted) && !last.has_no_reserve {
            let made = engines.disk.reserve(wanted);
            if made.is_err() || engines.disk.reserved() < wanted / 2 {
                last.has_no_reserve = true;
                let cause = made.err().map_or_else(|| "the file takes no space".to_owned(), |error| error.to_string());
                warn!(self.env.logger, "no space can be reserved: once others have filled this disk, the store cannot start";
                    "bytes" => wanted, "cause" => cause);
            }
        }
    }

    /// What the incoming snapshots have not written yet. Puts must leave this space free.
    fn bytes_yet_to_come(&self) -> u64 {
        let receptions = self.transfers.list().into_iter().filter(|transfer| transfer.phase == SnapshotPhase::Receive);
        receptions.map(|transfer| transfer.bytes_total.saturating_sub(transfer.bytes_done)).sum()
    }

    fn enter(&self, usage: DiskUsage, status: DiskStatus, backlog: u64) {
        let Env { metrics, logger, .. } = &*self.env;
        metrics.disk_full.set(i64::from(usage != DiskUsage::Ample));
        let before = USAGES[usize::from(self.found.swap(usage as u8, Ordering::AcqRel))];
        let (capacity, available) = (status.capacity, status.available);
        match (before, usage) {
            (DiskUsage::Ample, DiskUsage::Full | DiskUsage::Spent) => {
                warn!(logger, "the disk is full: delete data, or free space on it";
                    "capacity" => capacity, "needed_by_compactions" => backlog);
            }
            (DiskUsage::Full, DiskUsage::Spent) => {
                warn!(logger, "more than half of the reserve on the full disk is gone"; "capacity" => capacity);
            }
            (DiskUsage::Full | DiskUsage::Spent, DiskUsage::Ample) => {
                info!(logger, "the disk has free space again"; "available" => available);
            }
            _ => {}
        }
    }

    /// The usual size of the reserve.
    pub(super) fn reserve_bytes(&self) -> u64 {
        self.env.config.reserve.of(self.status().capacity)
    }

    /// The space for a further incoming snapshot. It makes the data grow, so it takes nothing of the reserve.
    pub(crate) fn for_incoming(&self) -> u64 {
        let status = self.status();
        if status.capacity == 0 { u64::MAX } else { status.available }
    }

    /// How many bytes passing files may have together, if so many bytes of them are on the disk now. They may take a
    /// part of the reserve. Such files are the outgoing snapshots, and the output of an incoming snapshot's compaction.
    pub(crate) fn for_passing_files(&self, written: u64) -> u64 {
        self.refresh();
        // Without a reserve the room has no end, but the disk has one.
        let available = self.env.engines.disk.space().map_or(u64::MAX, |space| space.available);
        room::for_lasting_files(
            self.accounts().room_for_files().min(available).saturating_add(written),
            self.reserve_bytes(),
        )
    }

    /// The size of an outgoing snapshot that fits the reserve's last part.
    pub(crate) fn small_snapshot_bytes(&self) -> u64 {
        room::small_file_bytes(self.reserve_bytes())
    }
}
