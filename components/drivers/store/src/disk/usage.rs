//! The free space of the store's disk, and its consequences: see [`engine::disk`].
//!
//! The store looks at the disk with every [upkeep](crate::upkeep), and also when it may have written half of the space
//! that was free at the last look. So a fast writer meets the same limit as a slow one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use engine::{Disk, DiskSpace, DiskUsage, Reserve};
use observe::StoreMetrics;
use parking_lot::Mutex;
use slog::{Logger, info, warn};
use snapshot::{Direction, TransferStatus};

use crate::shared::Engines;

/// What a byte of the log may come to on the disk: itself, and later the same in the state engine.
const BYTES_PER_BYTE_LOGGED: u64 = 2;

/// A store's disk at the last look.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStatus {
    /// Its size in bytes; zero when unknown.
    pub capacity: u64,
    /// What it still takes in data, in bytes: nothing when it is full. What is kept back is not part of it.
    pub available: u64,
    /// Whether it is full: the store takes nothing that makes its data grow, but deletes.
    pub is_full: bool,
}

/// Gives the reserve of a disk up if the start of a store may need its room: before the engines are opened.
pub fn make_room(disk: &dyn Disk, logger: &Logger) {
    match engine::disk::make_room(disk) {
        Ok(false) => {}
        Ok(true) => warn!(logger, "the disk is full: the store starts in the room that it had kept back for this"),
        Err(error) => warn!(logger, "the room that was kept back for a start cannot be used"; "cause" => %error),
    }
}

/// Watches the disk.
pub(crate) struct DiskWatch {
    disk: Arc<dyn Disk>,
    reserve: Reserve,
    refuses_growth: bool,
    /// What was found at the last look.
    found: AtomicU8,
    /// Bytes that may be written to the log before the next look.
    allowance: AtomicU64,
    /// About how much it still takes in data.
    free: AtomicU64,
    last: Mutex<Last>,
}

#[derive(Default)]
struct Last {
    status: DiskStatus,
    /// Whether the disk could not hold a reserve although it had room: it is not asked again.
    has_no_reserve: bool,
}

const ROOMS: [DiskUsage; 3] = [DiskUsage::Ample, DiskUsage::Full, DiskUsage::Spent];

impl DiskWatch {
    pub(crate) fn new(disk: Arc<dyn Disk>, reserve: Reserve, refuses_growth: bool) -> Self {
        let (found, allowance) = (AtomicU8::new(DiskUsage::Ample as u8), AtomicU64::new(0));
        let free = AtomicU64::new(u64::MAX);
        Self { disk, reserve, refuses_growth, found, allowance, free, last: Mutex::default() }
    }

    fn found(&self) -> DiskUsage {
        ROOMS[usize::from(self.found.load(Ordering::Acquire))]
    }

    /// What the store's regions may write.
    pub(crate) fn room(&self) -> DiskUsage {
        if self.refuses_growth { self.found() } else { DiskUsage::Ample }
    }

    /// About how much the disk still takes in data: a power of two, so that regions hear of a change when it matters.
    pub(crate) fn free(&self) -> u64 {
        self.free.load(Ordering::Acquire)
    }

    /// The disk at the last look.
    pub(crate) fn status(&self) -> DiskStatus {
        self.last.lock().status
    }

    /// So many bytes were written to the log. True when it is time for a look.
    pub(crate) fn wrote(&self, bytes: u64) -> bool {
        let spend = |left: u64| Some(left.saturating_sub(bytes));
        let before = self.allowance.fetch_update(Ordering::AcqRel, Ordering::Acquire, spend);
        before.unwrap_or_else(|left| left) <= bytes
    }

    /// Looks at the disk and at the engines' backlog of compactions, and sees to the reserve.
    pub(crate) fn look(&self, engines: &Engines, metrics: &StoreMetrics, logger: &Logger) {
        // One thread at a time. Another thread skips the look and uses this thread's result.
        let Some(mut last) = self.last.try_lock() else { return };
        let Some(DiskSpace { capacity, available }) = self.disk.space() else {
            last.status = DiskStatus::default();
            self.allowance.store(u64::MAX, Ordering::Release);
            self.free.store(u64::MAX, Ordering::Release);
            return self.enter(DiskUsage::Ample, last.status, 0, metrics, logger);
        };
        // A compaction that has begun cannot be held back, so new data must leave its room free.
        let backlog = engines.log.compaction_bytes().saturating_add(engines.state.compaction_bytes());
        let (kept_back, reserved) = (self.reserve.with_backlog(capacity, backlog), self.disk.reserved());
        let free = available.saturating_add(reserved);
        let room = self.found().next(free, kept_back);
        let for_data = free.saturating_sub(kept_back);
        let is_full = room != DiskUsage::Ample;
        last.status = DiskStatus { capacity, available: if is_full { 0 } else { for_data }, is_full };
        // A full disk is looked at as often as it takes to see that it gets fuller.
        let allowance = if room == DiskUsage::Ample { for_data / 2 } else { self.reserve.of(capacity) / 16 };
        self.allowance.store(allowance / BYTES_PER_BYTE_LOGGED, Ordering::Release);
        self.free.store(last.status.available.checked_ilog2().map_or(0, |power| 1 << power), Ordering::Release);
        self.enter(room, last.status, backlog, metrics, logger);
        let wanted = self.reserve.real(capacity);
        // The size of some disks changes a little all the time.
        let is_as_wanted = (wanted / 2..=wanted * 2 + 4096).contains(&reserved);
        if !is_as_wanted && (room == DiskUsage::Ample || reserved > wanted) && !last.has_no_reserve {
            let made = self.disk.reserve(wanted);
            if made.is_err() || self.disk.reserved() < wanted / 2 {
                last.has_no_reserve = true;
                let cause = made.err().map_or_else(|| "the file takes no room".to_owned(), |error| error.to_string());
                warn!(logger, "no room can be reserved: once others have filled this disk, the store cannot start";
                    "bytes" => wanted, "cause" => cause);
            }
        }
    }

    fn enter(&self, room: DiskUsage, status: DiskStatus, backlog: u64, metrics: &StoreMetrics, logger: &Logger) {
        metrics.disk_full.set(i64::from(room != DiskUsage::Ample));
        let before = ROOMS[usize::from(self.found.swap(room as u8, Ordering::AcqRel))];
        let (capacity, available) = (status.capacity, status.available);
        match (before, room) {
            (DiskUsage::Ample, DiskUsage::Full | DiskUsage::Spent) => {
                warn!(logger, "the disk is full: delete data, or make room on it";
                    "capacity" => capacity, "needed_by_compactions" => backlog);
            }
            (DiskUsage::Full, DiskUsage::Spent) => {
                warn!(logger, "more than half of what was kept back on the full disk is gone"; "capacity" => capacity);
            }
            (DiskUsage::Full | DiskUsage::Spent, DiskUsage::Ample) => {
                info!(logger, "the disk has room again"; "available" => available);
            }
            _ => {}
        }
    }

    /// How many bytes of snapshots may come in beside those that are on their way.
    pub(crate) fn for_snapshots(&self, transfers: &[TransferStatus]) -> u64 {
        let status = self.status();
        if status.capacity == 0 {
            return u64::MAX;
        }
        let incoming = transfers.iter().filter(|transfer| transfer.direction == Direction::Incoming);
        let coming: u64 = incoming.map(|transfer| transfer.bytes_total.saturating_sub(transfer.bytes_done)).sum();
        status.available.saturating_sub(coming)
    }

    /// Whether a file of so many bytes may be written for a while: what moves a region away from a full disk may take half of
    /// what is kept back.
    pub(crate) fn takes_for_a_while(&self, bytes: u64) -> bool {
        let Some(DiskSpace { capacity, available }) = self.disk.space() else { return true };
        bytes.saturating_add(self.reserve.of(capacity) / 2) <= available
    }
}
