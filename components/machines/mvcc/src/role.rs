//! What a store knows of the cluster's role: primary or standby (M8).
//!
//! A standby takes writes only from its replicator, which copies them from the primary. The *epoch* is a timestamp that
//! changes with the role and with each new replicator, and so fences the earlier writers. The role comes from the
//! coordinator (the counterpart of PD) together with the safe points.

use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
pub use types::frozen_words::STANDBY;
use types::{SafePoints, Timestamp};

#[derive(Default)]
pub(crate) struct KnownRole {
    /// The txn safe point and the epoch of the coordinator's newest answer. Answers are ordered by the safe point
    /// first, because a recovery of the coordinator may lose the epoch, but always raises the safe point.
    newest: Mutex<(Timestamp, Timestamp)>,
    epoch: AtomicU64,
    /// The epoch that a prewrite must name. It is zero in a primary cluster.
    writer: AtomicU64,
}

impl KnownRole {
    pub(crate) fn learn(&self, SafePoints { txn, role, .. }: &SafePoints) {
        let mut newest = self.newest.lock();
        if *newest < (*txn, role.epoch) {
            *newest = (*txn, role.epoch);
            self.writer.store(if role.is_standby() { role.epoch.0 } else { 0 }, Ordering::SeqCst);
            // Store the epoch last: a request that sees it relies on older writers being refused already.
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
