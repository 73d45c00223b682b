//! What one request knows of its region's locks beside its snapshot, so that it reads less from the engine (T28, T29).
//!
//! The *table* is the leader's in-memory lock table. A *stored* lock is also in the engine, and an *unstored* one is a
//! pessimistic lock that only the table has. A *row* is an encoded key.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use types::Timestamp;

/// What a request knows of locks on one snapshot. The default is a writer's view.
#[derive(Default)]
pub(crate) struct LockView {
    /// A reader's copy from the table. A writer has `None`, and asks the table directly: its latches keep the table's
    /// entries for its rows equal to the snapshot.
    pub(crate) copied: Option<Copied>,
    /// For each row whose history a writer has read, a timestamp above which the row has no version or rollback (T29).
    newest: RefCell<BTreeMap<Bytes, Timestamp>>,
}

/// What a reader has copied from the table before its snapshot. A copy after the snapshot would be too late. A commit
/// could remove a lock from the table in between, and the reader would see neither that lock nor the new version.
pub(crate) struct Copied {
    /// The reader's rows that had a stored lock, sorted. `None` means that any row may have one.
    pub(crate) stored: Option<Vec<Bytes>>,
    /// The unstored locks, sorted by row. They block no read, so only a request that lists locks copies them.
    pub(crate) unstored: Vec<(Bytes, Bytes)>,
}

impl LockView {
    pub(crate) fn of_reader(stored: Option<Vec<Bytes>>, unstored: Vec<(Bytes, Bytes)>) -> Self {
        Self { copied: Some(Copied { stored, unstored }), newest: RefCell::default() }
    }

    pub(crate) fn note_newest(&self, row: &Bytes, newest: Timestamp) {
        self.newest.borrow_mut().insert(row.clone(), newest);
    }

    /// Returns the timestamp that was noted for a row, or `MAX` if the row's history was not read.
    pub(crate) fn newest(&self, row: &[u8]) -> Timestamp {
        self.newest.borrow().get(row).copied().unwrap_or(Timestamp::MAX)
    }
}
