//! Regions whose replicas on this store differ from their leaders' replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use region::Inconsistency;
use types::RegionId;

/// Differing replicas, the newest finding for each region; clones are the same. Bounded by the number of regions.
#[derive(Clone, Debug, Default)]
pub struct Differing(Arc<Mutex<BTreeMap<RegionId, Inconsistency>>>);

impl Differing {
    /// Notes what a comparison found.
    pub fn add(&self, found: Inconsistency) {
        self.0.lock().insert(found.descriptor.id, found);
    }

    /// Forgets a region, whose replica is gone.
    pub fn forget(&self, region: RegionId) {
        self.0.lock().remove(&region);
    }

    /// The findings, by the ids of their regions.
    pub fn findings(&self) -> Vec<Inconsistency> {
        self.0.lock().values().cloned().collect()
    }
}
