//! The approximate sizes of regions.

use std::collections::BTreeMap;

use engine::StateEngine;
use region::RegionStatus;
use store::RegionSize;
use types::{RegionDescriptor, RegionId};

/// The sizes that were measured since each region's last regular heartbeat. So a region that changes its members a few
/// times is measured once.
#[derive(Debug, Default)]
pub(in crate::agent) struct Measurements(BTreeMap<RegionId, Measurement>);

#[derive(Debug)]
struct Measurement {
    /// The region's version: a split or a merge changes the size.
    version: u64,
    size: Option<RegionSize>,
}

impl Measurements {
    /// Measures regions. Waits for the disk.
    pub(super) fn of(state: &dyn StateEngine, regions: &[RegionDescriptor]) -> Self {
        let measurement = |region: &RegionDescriptor| {
            (region.id, Measurement { version: region.epoch.version, size: measure(state, region) })
        };
        Self(regions.iter().map(measurement).collect())
    }

    pub(super) fn add(&mut self, newer: Self) {
        self.0.extend(newer.0);
    }

    /// Has a region measured again before its next heartbeat.
    pub(super) fn forget(&mut self, region: RegionId) {
        self.0.remove(&region);
    }

    /// The regions that were not measured with their present range.
    pub(super) fn missing(&self, regions: &[RegionStatus]) -> Vec<RegionDescriptor> {
        let is_missing = |region: &&RegionDescriptor| {
            !region.is_system() && self.0.get(&region.id).is_none_or(|known| known.version != region.epoch.version)
        };
        regions.iter().map(|status| &status.descriptor).filter(is_missing).cloned().collect()
    }

    /// A region's size, if it is known.
    pub(super) fn get(&self, region: RegionId) -> Option<RegionSize> {
        self.0.get(&region).and_then(|measurement| measurement.size)
    }
}

/// The store reports the errors of its engines. Here an error only leaves the size unknown.
fn measure(state: &dyn StateEngine, region: &RegionDescriptor) -> Option<RegionSize> {
    let bytes = state.approximate_bytes(&region.range).ok()?;
    let keys = state.approximate_keys(&region.range).ok()?;
    Some(RegionSize { bytes, keys })
}
