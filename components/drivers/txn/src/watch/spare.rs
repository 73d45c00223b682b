//! Memory that many readers share for their catch-ups (W18).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The size of a loan, and of the rounds of a reader that needs none (W15).
pub(super) const CATCH_UP_BYTES: usize = 32 << 20;

/// The number of free loans. Clones share them.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct Spare(Arc<AtomicUsize>);

/// Lets a reader's rounds keep [`CATCH_UP_BYTES`], until it is dropped.
pub(super) struct Loan(Spare);

impl Spare {
    /// So many bytes, and at least one loan.
    pub fn new(bytes: usize) -> Self {
        Self(Arc::new((bytes / CATCH_UP_BYTES).max(1).into()))
    }

    pub(super) fn lend(&self) -> Option<Loan> {
        let taken = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1));
        taken.is_ok().then(|| Loan(self.clone()))
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.0.0.fetch_add(1, Ordering::Relaxed);
    }
}
