//! The safe points, below which GC deletes old versions.

use crate::{ClusterRole, Timestamp};

/// The safe points of a cluster. They only advance, and `gc` never passes `txn`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SafePoints {
    /// Versions that were overwritten at or before this timestamp may be gone.
    pub gc: Timestamp,
    /// Reads below this timestamp are refused, and so are new locks at or below it.
    pub txn: Timestamp,
    /// The keys of the etcd port keep their versions from here on, also below the other two points (E15).
    pub history: Option<Timestamp>,
    /// It travels with the points, so each new tenure knows it (M8).
    pub role: ClusterRole,
}

impl SafePoints {
    /// Reads of the etcd port's keys below this timestamp are refused.
    pub fn oldest_kept(&self) -> Timestamp {
        self.history.map_or(self.txn, |history| history.min(self.txn))
    }

    /// The points after a loss of data, which no read and no watch may span (U12).
    #[must_use]
    pub fn after_loss(self, txn: Timestamp) -> Self {
        Self { gc: self.gc, txn, history: self.history.map(|_| txn), role: self.role.after_loss(txn) }
    }
}
