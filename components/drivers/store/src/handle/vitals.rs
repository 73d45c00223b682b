//! The evidence that a store gives for the health of its cluster. Collecting it wakes no region and waits for no poller or disk.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use types::{RegionId, StoreId};

use crate::handle::StoreHandle;
use crate::liveness::watchdog::Watchdog;
use crate::regions::trouble::Trouble;
use crate::shared::Shared;

/// The newest write of the log has one part in so many of the mean.
const MEAN_WEIGHT: u32 = 16;

/// A longer write counts as so long, so that a single stall does not make a disk slow.
const LONGEST_WRITE: Duration = Duration::from_millis(500);

/// After so long without a write, the mean says nothing about the disk.
const MEAN_LASTS: Duration = Duration::from_secs(30);

/// How a store does.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    /// The regions that the store leads.
    pub led: Vec<RegionId>,
    /// The regions in trouble.
    pub troubles: BTreeMap<RegionId, Trouble>,
    /// The other stores that have members of the store's regions, and for how long each has been silent. Zero for a store that is
    /// heard, or takes no beats.
    pub neighbours: BTreeMap<StoreId, Duration>,
    /// See [`StoreHandle::hangs_for`].
    pub hangs_for: Duration,
    /// A moving mean of the recent writes of the log, with their fsync. A write counts as half a second at most.
    pub log_write: Duration,
}

impl Vitals {
    /// The regions that are in this trouble.
    pub fn regions(&self, trouble: Trouble) -> impl Iterator<Item = RegionId> {
        self.troubles.iter().filter(move |(_, found)| **found == trouble).map(|(region, _)| *region)
    }
}

/// Measures how long the store's threads wait for the disk.
#[derive(Default)]
pub(crate) struct Delays {
    /// Watches the apply pollers. Unlike a raft poller, one that hangs does not stop the beats.
    pub(crate) apply: Watchdog,
    /// Ticks of the longest unfinished round.
    hung_ticks: AtomicU32,
    /// The mean of the log's writes, and the store's age in ticks at the last write.
    log_write: Mutex<(Duration, u64)>,
}

impl Delays {
    /// One tick passed. The longest unfinished round of raft or the log has lasted `raft_ticks`.
    pub(crate) fn tick(&self, raft_ticks: u32) {
        self.hung_ticks.store(raft_ticks.max(self.apply.tick()), Ordering::Relaxed);
    }
}

impl Shared {
    /// A write of the log has ended.
    pub(crate) fn note_log_write(&self, took: Duration) {
        let mean = (self.log_write_mean() * (MEAN_WEIGHT - 1) + took.min(LONGEST_WRITE)) / MEAN_WEIGHT;
        *self.delays.log_write.lock() = (mean, self.beats.neighbours.age());
    }

    fn log_write_mean(&self) -> Duration {
        let (mean, at) = *self.delays.log_write.lock();
        let idle_ticks = u32::try_from(self.beats.neighbours.age().saturating_sub(at)).unwrap_or(u32::MAX);
        if self.config.tick.saturating_mul(idle_ticks) < MEAN_LASTS { mean } else { Duration::ZERO }
    }
}

impl StoreHandle {
    /// How the store does now.
    pub fn vitals(&self) -> Vitals {
        let shared = &*self.shared;
        let silence = |store| shared.config.tick.saturating_mul(shared.beats.neighbours.silence(store).unwrap_or(0));
        let others = shared.table.hosts().into_iter().filter(|store| *store != shared.ident.store);
        Vitals {
            led: shared.table.led(),
            troubles: shared.totals.troubles(),
            neighbours: others.map(|store| (store, silence(store))).collect(),
            hangs_for: self.hangs_for(),
            log_write: shared.log_write_mean(),
        }
    }

    /// How long the oldest unfinished round of a poller or of the log writer has lasted, in whole ticks. A round that lasts
    /// usually waits for the disk.
    pub fn hangs_for(&self) -> Duration {
        self.shared.config.tick.saturating_mul(self.shared.delays.hung_ticks.load(Ordering::Relaxed))
    }
}
