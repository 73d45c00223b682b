//! The memory bounds of the journal, which is a store's in-memory index of new versions and locks for watches (W10).

use crate::record::LockHead;

/// An estimate of the memory that an entry needs beside its row (its encoded key).
const ENTRY_BYTES: usize = 96;
/// The most memory that a store's budget gives to the journal.
const MAX_BYTES: u64 = 1 << 30;

/// The bounds of the memory that serves watches, in bytes. An entry counts with its row and 96 bytes more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalBounds {
    /// The bound for the queue of changes that apply has written, and that the journal has not taken yet. At the bound,
    /// a new change is dropped, and the journal must scan the locks of that change's region again.
    pub queue_bytes: usize,
    /// The bound for the list of versions. At the bound, the oldest versions are dropped.
    pub journal_bytes: usize,
    /// The bound for the table of locks. A region whose locks do not fit is not served from the journal.
    pub lock_bytes: usize,
}

impl JournalBounds {
    /// Returns the bounds for a store with this memory budget. Together they are 1/32 of the budget, and at most 1 GiB.
    pub fn within(budget_bytes: u64) -> Self {
        let quarter = ((budget_bytes / 32).min(MAX_BYTES) / 4) as usize;
        Self { queue_bytes: quarter, journal_bytes: 2 * quarter, lock_bytes: quarter }
    }

    /// Returns the sum of the three bounds.
    pub fn bytes(&self) -> usize {
        self.queue_bytes + self.journal_bytes + self.lock_bytes
    }
}

/// The default is 32 MiB, for a store without a memory budget.
impl Default for JournalBounds {
    fn default() -> Self {
        Self::within(1 << 30)
    }
}

pub(super) fn entry_bytes(row: &[u8]) -> usize {
    row.len() + ENTRY_BYTES
}

/// Returns the memory of a lock's entry, which also holds the transaction's primary key.
pub(super) fn lock_entry_bytes(row: &[u8], head: Option<&LockHead>) -> usize {
    entry_bytes(row) + head.map_or(0, |head| head.primary.len())
}
