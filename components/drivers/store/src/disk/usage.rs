//! The free space of the store's disk, and its consequences: see [`engine::disk`].
//!
//! The store checks the disk with every pass of upkeep, and also when it may have written half of the space
//! that was free at the last check. So a fast writer meets the same limit as a slow one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use engine::{Disk, DiskSpace, DiskUsage};
use parking_lot::Mutex;
use slog::{Logger, info, warn};
use snapshot::{Direction, TransferStatus};

use super::garbage::GarbageWatch;
use crate::env::Env;
use crate::liveness::Liveness;

/// What a byte of the log may come to on the disk: itself, and later the same in the state engine.
const BYTES_PER_BYTE_LOGGED: u64 = 2;

/// Entries take at most one in so many bytes of their space at a time. Their copies in both engines count as backlog
/// too, and the state engine gets its copies later.
const SHARE_OF_ENTRY_SPACE: u64 = 4 * BYTES_PER_BYTE_LOGGED;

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
    env: Arc<Env>,
    liveness: Arc<Liveness>,
    /// What was found at the last check.
    found: AtomicU8,
    /// Bytes that may be written to the log before the next check.
    allowance: AtomicU64,
    /// About how much it still takes in data.
    free: AtomicU64,
    /// Bytes of entries that may still come from leaders before this space is renewed.
    for_entries: AtomicU64,
    /// Bytes of log for each busy region.
    log_share: AtomicU64,
    last: Mutex<Last>,
    pub(crate) garbage: GarbageWatch,
}

#[derive(Default)]
struct Last {
    status: DiskStatus,
    /// Bytes of entries for which the disk had space.
    for_entries: u64,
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
        let for_entries = AtomicU64::new(0);
        let log_share = AtomicU64::new(u64::MAX);
        let env = Arc::clone(env);
        let liveness = Arc::clone(liveness);
        Self {
            env,
            liveness,
            found,
            allowance,
            free,
            for_entries,
            log_share,
            last: Mutex::default(),
            garbage: GarbageWatch::default(),
        }
    }

    fn found(&self) -> DiskUsage {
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

    /// Bytes of entries that may still come from leaders.
    pub(crate) fn for_entries(&self) -> u64 {
        self.for_entries.load(Ordering::Acquire)
    }

    /// Counts bytes of entries that a follower has taken.
    pub(crate) fn took_entries(&self, bytes: u64) {
        spend(&self.for_entries, bytes);
    }

    /// Checks the disk, and renews the space for entries. On a full disk a check after a write does not renew it: the
    /// state engine has not got those entries yet.
    pub(crate) fn begin_pass(&self) {
        self.refresh();
        let last = self.last.lock();
        self.for_entries.store(last.for_entries, Ordering::Release);
    }

    /// Checks the disk, and wakes all regions if they may now write more or less than before.
    fn refresh(&self) {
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
        let reserve = &self.env.config.reserve;
        // One thread at a time. Another thread skips the check and uses this thread's result.
        let Some(mut last) = self.last.try_lock() else { return };
        let Some(DiskSpace { capacity, available }) = engines.disk.space() else {
            (last.status, last.for_entries) = (DiskStatus::default(), u64::MAX);
            self.allowance.store(u64::MAX, Ordering::Release);
            self.free.store(u64::MAX, Ordering::Release);
            self.env.deletes.set_headroom(u64::MAX);
            self.env.deletes.set_max_request_bytes(u64::MAX);
            return self.enter(DiskUsage::Ample, last.status, 0);
        };
        // A compaction that has begun cannot be held back, so new data must leave its space free.
        let backlog = engines.log.compaction_bytes().saturating_add(engines.state.compaction_bytes());
        let real = reserve.real(capacity);
        let reserved = engines.disk.reserved();
        let for_start = if real == 0 { 0 } else { engines.state.start_compaction_bytes() };
        let kept_back = reserve.with_backlog(capacity, backlog);
        // A running store cannot use the bytes for its next start, so they count like data.
        let free = available.saturating_add(reserved).saturating_sub(for_start);
        let usage = self.found().next(free, kept_back);
        let headroom = reserve.headroom(DiskSpace { capacity, available });
        let until_spent = reserve.for_entries(capacity, free, 0);
        self.env.deletes.set_headroom(headroom);
        // The other half of the headroom is for the memtables, and for the writes that always pass.
        self.env.deletes.set_max_request_bytes(until_spent.saturating_add(headroom / 2) / BYTES_PER_BYTE_LOGGED);
        // Not only when it is spent: flushes and compactions write the tombstones again, long after the log has them.
        if usage != DiskUsage::Ample {
            self.env.deletes.note_full_disk(self.env.clock.now());
        }
        let for_data = free.saturating_sub(kept_back);
        let is_full = usage != DiskUsage::Ample;
        last.status = DiskStatus { capacity, available: if is_full { 0 } else { for_data }, is_full };
        last.for_entries = match self.env.config.refuses_growth && kept_back > 0 {
            true => reserve.for_entries(capacity, free, backlog) / SHARE_OF_ENTRY_SPACE,
            false => u64::MAX,
        };
        let allowance = if is_full {
            self.for_entries.fetch_min(last.for_entries, Ordering::AcqRel);
            // A full disk is checked as often as it takes to see that it gets fuller, and at once when it is spent: the
            // space behind that border is for the memtables, and for the writes that always pass.
            (reserve.of(capacity) / 16).min(if usage == DiskUsage::Full { until_spent } else { u64::MAX })
        } else {
            // The next check comes before this space is used up, so that it does not slow a follower that keeps up.
            self.for_entries.store(last.for_entries, Ordering::Release);
            (for_data / 2).min(last.for_entries)
        };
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

    /// How many bytes a snapshot may have beside those that are on their way.
    pub(crate) fn for_snapshot(&self, transfers: &[TransferStatus], replaces_data: bool) -> u64 {
        let status = self.status();
        if status.capacity == 0 {
            return u64::MAX;
        }
        let incoming = transfers.iter().filter(|transfer| transfer.direction == Direction::Incoming);
        let coming: u64 = incoming.map(|transfer| transfer.bytes_total.saturating_sub(transfer.bytes_done)).sum();
        let left = status.available.saturating_sub(coming);
        if !replaces_data {
            return left;
        }
        // A compaction rewrites a snapshot that lies over old data, and frees nothing before its end.
        left.min(left.saturating_add(self.env.config.reserve.for_compactions(status.capacity)) / 2)
    }

    /// Whether a file of so many bytes may be written for a while: what moves a region away from a full disk may take
    /// half of what is kept back.
    pub(crate) fn fits_temporary_file(&self, bytes: u64) -> bool {
        let Some(DiskSpace { capacity, available }) = self.env.engines.disk.space() else { return true };
        bytes.saturating_add(self.env.config.reserve.of(capacity) / 2) <= available
    }

    /// Whether each step of a compaction of so many bytes fits. A step takes the first levels, or one piece of the
    /// others. The reserve has room for several pieces.
    pub(crate) fn fits_compaction(&self, bytes: u64) -> bool {
        let DiskStatus { capacity, is_full, .. } = self.status();
        let step = self.env.engines.state.compaction_bytes() + self.env.config.reserve.for_compactions(capacity);
        !is_full || self.fits_temporary_file(bytes.min(step))
    }
}
