//! One bound for the bytes that a store has received and not written.
//!
//! Each region bounds its own queues, but a store has thousands of regions. So appends and clients' writes count here
//! from the mailbox until the log engine has them, and committed entries count from their hand-out until the state
//! engine has them. At the bound the store drops appends, which raft sends again, and refuses writes as busy. Messages
//! without entries always pass.
//!
//! Nothing that is counted waits for further input. So the count falls as soon as the engines work.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use observe::StoreMetrics;
use prometheus::{IntCounter, IntGauge};
use slog::{Logger, warn};

/// The count of one store.
pub(super) struct Unwritten {
    bytes: AtomicU64,
    bound: u64,
    gauge: IntGauge,
    refused: IntCounter,
    logger: Logger,
}

/// Bytes that count until this value is dropped. The value travels with the bytes, so no way out of a queue can forget
/// them.
#[derive(Default)]
pub(crate) struct Charge(Option<(Arc<Unwritten>, u64)>);

impl Unwritten {
    pub(super) fn new(bound: u64, metrics: &StoreMetrics, logger: Logger) -> Arc<Self> {
        let (gauge, refused) = (metrics.unwritten_bytes.clone(), metrics.unwritten_refused.clone());
        Arc::new(Self { bytes: AtomicU64::new(0), bound: bound.max(1), gauge, refused, logger })
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Counts new bytes, unless the bound is reached. The last ones may go beyond the bound. So the largest entry
    /// always fits, and small entries cannot keep a large one out.
    pub(super) fn admit(self: &Arc<Self>, bytes: u64) -> Option<Charge> {
        let add = |held: u64| (held < self.bound).then(|| held + bytes);
        if let Err(held) = self.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add) {
            self.refused.inc();
            if self.refused.get().is_power_of_two() {
                warn!(self.logger, "too many bytes wait for the disk: appends are dropped and writes refused; check the disk";
                    "bytes" => held, "max_unwritten_bytes" => self.bound, "count" => self.refused.get());
            }
            return None;
        }
        Some(self.charge(bytes))
    }

    /// Counts bytes that cannot be refused.
    pub(super) fn force(self: &Arc<Self>, bytes: u64) -> Charge {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.charge(bytes)
    }

    fn charge(self: &Arc<Self>, bytes: u64) -> Charge {
        self.gauge.add(bytes.cast_signed());
        Charge(Some((Arc::clone(self), bytes)))
    }
}

impl Charge {
    /// Adds another charge of the same store.
    pub(crate) fn join(&mut self, mut other: Self) {
        if let Some((unwritten, bytes)) = other.0.take() {
            self.0.get_or_insert((unwritten, 0)).1 += bytes;
        }
    }

    /// Ends the charge.
    pub(crate) fn release(&mut self) {
        if let Some((unwritten, bytes)) = self.0.take() {
            let held = unwritten.bytes.fetch_sub(bytes, Ordering::Relaxed);
            assert!(held >= bytes, "a charge of {bytes} bytes ends, and only {held} are counted");
            unwritten.gauge.sub(bytes.cast_signed());
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.release();
    }
}
