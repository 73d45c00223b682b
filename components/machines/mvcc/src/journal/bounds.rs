//! The bounds of the journal's memory (W10).

use crate::record::LockHead;

/// What an entry costs beside its row.
const ENTRY_BYTES: usize = 96;
/// The most memory that a store's budget gives to the journal.
const MAX_BYTES: u64 = 1 << 30;

/// The bounds of the memory that serves watches, in bytes. An entry counts with its row and 96 bytes more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalBounds {
    /// For the changes that the tap has brought, and that the journal has not taken. At the bound their regions begin
    /// anew.
    pub queue_bytes: usize,
    /// For the versions. At the bound the oldest ones go.
    pub journal_bytes: usize,
    /// For the locks. A region whose locks do not fit is not served from the journal.
    pub lock_bytes: usize,
}

impl JournalBounds {
    /// The bounds for a store with this budget of memory: together 1/32 of it, and at most 1 GiB.
    pub fn within(budget_bytes: u64) -> Self {
        let quarter = ((budget_bytes / 32).min(MAX_BYTES) / 4) as usize;
        Self { queue_bytes: quarter, journal_bytes: 2 * quarter, lock_bytes: quarter }
    }

    /// The sum of the bounds.
    pub fn bytes(&self) -> usize {
        self.queue_bytes + self.journal_bytes + self.lock_bytes
    }
}

/// 32 MiB, for a store without a budget.
impl Default for JournalBounds {
    fn default() -> Self {
        Self::within(1 << 30)
    }
}

pub(super) fn entry_bytes(row: &[u8]) -> usize {
    row.len() + ENTRY_BYTES
}

/// A lock has its primary key too.
pub(super) fn lock_entry_bytes(row: &[u8], head: Option<&LockHead>) -> usize {
    entry_bytes(row) + head.map_or(0, |head| head.primary.len())
}
