//! How much of a disk is taken.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use super::fault::FaultPoint;
use crate::{DiskSpace, Result};

/// Bytes that each part of a disk holds, those that are reserved, and how many fit. Parts change under locks of their
/// own, so a check is exact on one thread, and may be late by one operation of another part when there are several.
pub(super) struct Space {
    capacity: AtomicU64,
    pub(super) log: AtomicU64,
    pub(super) state: AtomicU64,
    pub(super) files: AtomicU64,
    /// The files of other programs.
    pub(super) foreign: AtomicU64,
    reserved: AtomicU64,
}

impl Default for Space {
    fn default() -> Self {
        let zero = || AtomicU64::new(0);
        let capacity = AtomicU64::new(u64::MAX);
        Self { capacity, log: zero(), state: zero(), files: zero(), foreign: zero(), reserved: zero() }
    }
}

impl Space {
    pub(super) fn set_capacity(&self, bytes: u64) {
        self.capacity.store(bytes, Ordering::Release);
    }

    pub(super) fn used(&self) -> u64 {
        [&self.log, &self.state, &self.files, &self.foreign].iter().map(|part| part.load(Ordering::Acquire)).sum()
    }

    /// What may still be written.
    pub(super) fn free(&self) -> u64 {
        self.capacity.load(Ordering::Acquire).saturating_sub(self.used() + self.reserved())
    }

    /// What [`Disk::space`](crate::Disk::space) tells.
    pub(super) fn space(&self) -> Option<DiskSpace> {
        let capacity = self.capacity.load(Ordering::Acquire);
        (capacity != u64::MAX).then(|| DiskSpace { capacity, available: self.free() })
    }

    pub(super) fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Acquire)
    }

    /// Reserves so many bytes, in place of those that were reserved before.
    pub(super) fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.reserved.store(0, Ordering::Release);
        self.check(FaultPoint::FileWrite, bytes).map_err(|_| io::ErrorKind::StorageFull)?;
        self.reserved.store(bytes, Ordering::Release);
        Ok(())
    }

    /// Refuses when so many more bytes do not fit.
    pub(super) fn check(&self, point: FaultPoint, more: u64) -> Result<()> {
        let used = self.used() + self.reserved();
        let capacity = self.capacity.load(Ordering::Acquire);
        if used.saturating_add(more) > capacity {
            return Err(point.disk_full(format!("{used} of {capacity} bytes are taken, {more} more are needed")));
        }
        Ok(())
    }
}
