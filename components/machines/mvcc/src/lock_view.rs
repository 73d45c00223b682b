//! What a request knows of its region's locks beside its snapshot (T28, T29).

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use types::Timestamp;

/// What a request knows of locks on one snapshot. The default is a writer's view.
#[derive(Default)]
pub(crate) struct LockView {
    /// `None` for a writer: its latches keep the table's entries of its rows equal to the snapshot.
    pub(crate) copied: Option<Copied>,
    /// For the rows whose history a writer has read: a timestamp above which the row has no record (T29).
    newest: RefCell<BTreeMap<Bytes, Timestamp>>,
}

/// What a reader has copied from the table before its snapshot. Afterwards a commit may remove a lock that the snapshot
/// still has.
pub(crate) struct Copied {
    /// Those of the reader's rows that had a stored lock, sorted; `None` if any row may have one.
    pub(crate) stored: Option<Vec<Bytes>>,
    /// The unstored locks, sorted. They block no read, so only a request that lists locks copies them.
    pub(crate) unstored: Vec<(Bytes, Bytes)>,
}

impl LockView {
    pub(crate) fn of_reader(stored: Option<Vec<Bytes>>, unstored: Vec<(Bytes, Bytes)>) -> Self {
        Self { copied: Some(Copied { stored, unstored }), newest: RefCell::default() }
    }

    pub(crate) fn note_newest(&self, row: &Bytes, newest: Timestamp) {
        self.newest.borrow_mut().insert(row.clone(), newest);
    }

    /// `MAX` for a row whose history was not read.
    pub(crate) fn newest(&self, row: &[u8]) -> Timestamp {
        self.newest.borrow().get(row).copied().unwrap_or(Timestamp::MAX)
    }
}
