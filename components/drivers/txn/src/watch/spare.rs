//! Memory that many readers share for their catch-ups (W18).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The size of a loan, and of the plans of a reader that needs none (W15).
pub(super) const CATCH_UP_BYTES: usize = 32 << 20;

/// Some loans. Clones share them.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Spare {
    free: Arc<AtomicUsize>,
    /// Those of this [account](Self::account).
    lent: Arc<AtomicUsize>,
}

/// Lets a reader's plan keep [`CATCH_UP_BYTES`], until it is dropped.
pub(super) struct Loan(Spare);

impl Spare {
    /// So many bytes, and at least one loan.
    pub fn new(bytes: usize) -> Self {
        Self { free: Arc::new((bytes / CATCH_UP_BYTES).max(1).into()), lent: Arc::default() }
    }

    /// The same loans, for one borrower.
    #[must_use]
    pub fn account(&self) -> Self {
        Self { free: Arc::clone(&self.free), lent: Arc::default() }
    }

    /// Whether this account has a loan.
    pub fn has_lent(&self) -> bool {
        self.lent.load(Ordering::Relaxed) > 0
    }

    pub(super) fn lend(&self) -> Option<Loan> {
        self.free.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1)).ok()?;
        self.lent.fetch_add(1, Ordering::Relaxed);
        Some(Loan(self.clone()))
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.0.lent.fetch_sub(1, Ordering::Relaxed);
        self.0.free.fetch_add(1, Ordering::Relaxed);
    }
}
