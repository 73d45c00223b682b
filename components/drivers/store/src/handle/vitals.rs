//! The evidence that a store gives for the health of its cluster. Collecting it wakes no region and waits for no poller
//! or disk.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::BlobGarbage;
use types::{RegionId, StoreId};

use super::StoreHandle;
use crate::parts::StoreParts;
use crate::regions::RegionProblem;
use crate::repair::Soundness;

/// The health of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    /// The regions that the store leads.
    pub led: Vec<RegionId>,
    /// The regions with a problem.
    pub troubles: BTreeMap<RegionId, RegionProblem>,
    /// The other stores that have members of the store's regions, and for how long each has been silent. Zero for a
    /// store that is heard, or takes no liveness heartbeats.
    pub neighbours: BTreeMap<StoreId, Duration>,
    /// See [`StoreHandle::hangs_for`].
    pub hangs_for: Duration,
    /// A moving mean of the recent writes of the log, with their fsync. A write counts as half a second at most.
    pub log_write: Duration,
}

impl Vitals {
    /// The regions that have this problem.
    pub fn regions(&self, problem: RegionProblem) -> impl Iterator<Item = RegionId> {
        self.troubles.iter().filter(move |(_, found)| **found == problem).map(|(region, _)| *region)
    }
}

impl StoreHandle {
    /// The health of the store now.
    pub fn vitals(&self) -> Vitals {
        let StoreParts { env, regions, liveness, .. } = &*self.parts;
        let silence = |store| env.config.tick.saturating_mul(liveness.neighbours().silence(store).unwrap_or(0));
        let others = regions.table().hosts().into_iter().filter(|store| *store != env.ident.store);
        Vitals {
            led: regions.table().led(),
            troubles: regions.totals().problems(),
            neighbours: others.map(|store| (store, silence(store))).collect(),
            hangs_for: liveness.hangs_for(),
            log_write: liveness.log_write_mean(),
        }
    }

    /// What the store knows of its own files (H1, H2, H6). Cheap while all of them can be read.
    pub fn soundness(&self) -> Soundness {
        self.parts.repair.soundness()
    }

    /// Has the store read all its files without the usual pauses, unless such a pass, or any pass that found nothing,
    /// has begun within this time (H6).
    pub fn scrub_within(&self, age: Duration) {
        self.parts.repair.scrub_within(age);
    }

    /// Much garbage in blob files, and for how long its collection has made no progress (D20).
    pub fn blob_garbage(&self) -> Option<(BlobGarbage, Duration)> {
        self.parts.disk.garbage.stuck(self.parts.env.clock.now())
    }

    /// The stores that share regions with this one, and have been silent for an election timeout.
    pub fn silent_neighbours(&self) -> Vec<StoreId> {
        self.parts.liveness.neighbours().silent()
    }

    /// How long the oldest unfinished round of a poller or of the log writer has lasted, in whole ticks. A round that
    /// lasts usually waits for the disk.
    pub fn hangs_for(&self) -> Duration {
        self.parts.liveness.hangs_for()
    }

    /// Whether each write of the log is slow, and no thread hangs for much longer than such a write (P12).
    pub fn is_steadily_slow(&self) -> bool {
        self.hangs_for() < self.parts.env.config.tick * self.parts.liveness.neighbours().grace_ticks()
    }

    /// The longest wait for the log or for apply since the last call, unfinished ones included (B7). For one caller,
    /// which reports whether the store is slow.
    pub fn take_longest_wait(&self) -> Duration {
        self.parts.liveness.take_longest_wait()
    }
}
