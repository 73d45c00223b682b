//! What a store knows of the cluster's role (M8).

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use types::{SafePoints, Timestamp};

/// The refusal of a client's write. Our client knows it by this text, so the text never changes.
pub const STANDBY: &str = "RY-TXN-024: this cluster is a standby, and takes no writes: use the primary cluster";

#[derive(Default)]
pub(crate) struct KnownRole {
    /// The txn safe point and the epoch of the newest answer. A recovery may lose the epoch, but raises the point.
    newest: Mutex<(Timestamp, Timestamp)>,
    epoch: AtomicU64,
    /// The epoch that a prewrite must name: zero in a primary.
    writer: AtomicU64,
}

impl KnownRole {
    pub(crate) fn learn(&self, SafePoints { txn, role, .. }: &SafePoints) {
        let mut newest = self.newest.lock();
        if *newest < (*txn, role.epoch) {
            *newest = (*txn, role.epoch);
            self.writer.store(if role.is_standby() { role.epoch.0 } else { 0 }, Ordering::SeqCst);
            // Last: a request that sees the epoch relies on the refusals.
            self.epoch.store(role.epoch.0, Ordering::SeqCst);
        }
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    pub(crate) fn writer(&self) -> u64 {
        self.writer.load(Ordering::SeqCst)
    }

    pub(crate) fn is_standby(&self) -> bool {
        self.writer() != 0
    }
}
