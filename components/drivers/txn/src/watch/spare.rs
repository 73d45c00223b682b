//! A shared memory budget for watches that catch up, in permits of 32 MiB (W18). A watch that is far behind needs the
//! memory for its *plan*: the list of versions that it must read.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The size of a memory permit. It is also the default size of a plan, for watches that use no shared budget (W15).
pub(super) const CATCH_UP_BYTES: usize = 32 << 20;

/// A shared memory budget for watch catch-ups, in permits of 32 MiB. Clones share the budget.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Spare {
    free: Arc<AtomicUsize>,
    /// The number of permits that this [account](Self::account) holds.
    lent: Arc<AtomicUsize>,
}

/// A memory permit. It lets the plan of one watch use [`CATCH_UP_BYTES`], until the permit is dropped.
pub(super) struct MemoryPermit(Spare);

impl Spare {
    /// Returns a budget of `bytes`, with at least one permit.
    pub fn new(bytes: usize) -> Self {
        Self { free: Arc::new((bytes / CATCH_UP_BYTES).max(1).into()), lent: Arc::default() }
    }

    /// Returns a handle to the same budget, which separately counts the permits taken through it.
    #[must_use]
    pub fn account(&self) -> Self {
        Self { free: Arc::clone(&self.free), lent: Arc::default() }
    }

    /// Whether this account holds a permit.
    pub fn has_lent(&self) -> bool {
        self.lent.load(Ordering::Relaxed) > 0
    }

    pub(super) fn lend(&self) -> Option<MemoryPermit> {
        self.free.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1)).ok()?;
        self.lent.fetch_add(1, Ordering::Relaxed);
        Some(MemoryPermit(self.clone()))
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.0.lent.fetch_sub(1, Ordering::Relaxed);
        self.0.free.fetch_add(1, Ordering::Relaxed);
    }
}
