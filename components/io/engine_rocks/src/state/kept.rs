//! The iterators that a snapshot keeps for the next row (V7).
//!
//! Most reads of a layer are one seek within one row. To build and to destroy an iterator costs more than that seek.

use engine::IterRange;
use parking_lot::Mutex;
use rocksdb::ColumnFamily;

use super::raw::{RawIterator, RawSnapshot};

/// One for each thread that reads at a time.
const MAX_KEPT: usize = 64;

/// All that an iterator cannot change later.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Kind {
    of: engine::Family,
    skips_blobs: bool,
    skip_cache: bool,
    max_dead: u64,
}

impl Kind {
    /// `None` for an iterator that is not kept.
    pub(super) fn of(of: engine::Family, wanted: &IterRange) -> Option<Self> {
        let IterRange { key_only, skip_blobs, skip_cache, max_dead, is_one_row, ref range } = *wanted;
        let kind = Self { of, skips_blobs: key_only || skip_blobs, skip_cache, max_dead };
        (is_one_row && !range.end.is_empty()).then_some(kind)
    }
}

/// A snapshot with its idle iterators.
pub(super) struct Keeper {
    /// `None` when it keeps no more. They borrow from `snapshot`, so this field is dropped first.
    idle: Mutex<Option<Vec<(Kind, RawIterator<'static>)>>>,
    pub(super) snapshot: RawSnapshot,
}

impl Keeper {
    pub(super) fn new(snapshot: RawSnapshot) -> Self {
        Self { idle: Mutex::new(Some(Vec::new())), snapshot }
    }

    /// An iterator for one row. Only [`keep`](Self::keep) of this keeper may get it.
    pub(super) fn take(&self, kind: Kind, family: &ColumnFamily, wanted: IterRange) -> RawIterator<'_> {
        let found = self.idle.lock().as_mut().and_then(|idle| {
            let at = idle.iter().rposition(|(own, _)| *own == kind)?;
            Some(idle.swap_remove(at).1)
        });
        match found {
            Some(iter) => iter.for_row(wanted.range),
            None => self.snapshot.iter(family, wanted),
        }
    }

    /// # Safety
    /// The iterator is from [`take`](Self::take) of this keeper.
    pub(super) unsafe fn keep(&self, kind: Kind, iter: RawIterator<'_>) {
        if let Some(idle) = self.idle.lock().as_mut().filter(|idle| idle.len() < MAX_KEPT) {
            // SAFETY: it borrows only from `self.snapshot`, which outlives `idle`, and `take` shortens the lifetime.
            idle.push((kind, unsafe { std::mem::transmute::<RawIterator<'_>, RawIterator<'static>>(iter) }));
        }
    }

    /// An iterator holds the memtables and the files of its beginning. This lets them go, for good.
    pub(super) fn release(&self) {
        let idle = self.idle.lock().take();
        // Outside of the lock, because the last iterator of a memtable waits for RocksDB's mutex.
        drop(idle);
    }
}
