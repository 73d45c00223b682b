//! The demands of the system region on stores (C4).

use std::time::Duration;

use types::Peer;
use types::recovery_fence::RECOVERY_FENCE_STEP;

use crate::plan::candidates::{Context, Unfit};
use crate::plan::rules::check_labels;
use crate::plan::score::isolation;
use crate::table::{RegionReport, StoreState};

/// A voter of the system region is replaced when it has been silent for longer.
pub(crate) const SYSTEM_DOWN_TIME: Duration = Duration::from_secs(60);

/// How well a store suits the system region. The first field counts most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Suitability {
    /// Whether some voter may then lead by the rule (B13).
    has_leader: bool,
    is_own: bool,
    pub(crate) isolation: u64,
}

impl Context<'_> {
    /// How many voters the system region should have.
    pub(crate) fn system_voters(&self) -> usize {
        let can_vote = |store: &&StoreState| {
            let is_fit = !store.is_exclusive() || store.is_for_coordinator() || self.cluster.has_system_peer(store.id);
            is_fit && !store.is_leaving
        };
        let wanted = self.config.coordinator_replicas.max(self.config.max_replicas);
        self.cluster.stores().filter(can_vote).take(wanted).count().max(1)
    }

    /// Whether a region's repairs wait neither for limits nor for the reports of other regions.
    pub(crate) fn is_urgent(&self, region: &RegionReport) -> bool {
        // The successor of a recovery has the last copy of its keys (U9).
        let is_last_copy = region.descriptor.epoch.version >= RECOVERY_FENCE_STEP
            && region.voters().count() == 1
            && self.replicas(&region.descriptor.range) > 1;
        region.is_system() || self.policy.is_founding || is_last_copy
    }

    /// Whether a store's labels let it take a new replica of a region.
    pub(crate) fn check_labels(&self, region: &RegionReport, store: &StoreState) -> Result<(), Unfit> {
        if region.is_system() && store.is_for_coordinator() { Ok(()) } else { check_labels(self.rule(region), store) }
    }

    /// How well a store suits the system region, beside the voters on `others`. Only labels count, so all coordinators
    /// agree.
    pub(crate) fn suitability(&self, region: &RegionReport, store: &StoreState, others: &[&StoreState]) -> Suitability {
        let fits_leader = self.fits_leader(region);
        Suitability {
            has_leader: fits_leader(store) || others.iter().any(|other| fits_leader(other)),
            is_own: store.is_for_coordinator(),
            isolation: isolation(&self.config.location_labels, store, others.iter().copied()),
        }
    }

    /// The system region's voters by the cost of their leaving. The leader is the last among equals: otherwise each
    /// coordinator would hand over, and none would move a peer.
    pub(crate) fn worst_system_voters(&self, region: &RegionReport) -> Vec<Peer> {
        let mut voters: Vec<Peer> = region.voters().collect();
        voters.sort_by_cached_key(|peer| {
            let others = self.other_stores(region, peer.store_id);
            let suitability = self.cluster.store(peer.store_id).map(|store| self.suitability(region, store, &others));
            (suitability, peer.id == region.leader.id, peer.store_id)
        });
        voters
    }
}
