//! Counts the deletes in the family `write`, so that a follower notices that old versions may be gone (V11).

use std::sync::atomic::{AtomicU64, Ordering};

use engine::{Family, StateOp};
use types::{ColumnFamily, RegionId};

/// Regions share so many counts. A count that rises for another region costs a reader one question to the oracle.
const COUNTS: usize = 1024;

/// For each region, how many entries with such a delete the store has begun to apply.
pub struct Sweeps(Box<[AtomicU64]>);

impl Default for Sweeps {
    fn default() -> Self {
        Self((0..COUNTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl Sweeps {
    /// The region's count. It includes each sweep in a snapshot that was taken before this call.
    pub fn count(&self, region: RegionId) -> u64 {
        self.of(region).load(Ordering::SeqCst)
    }

    /// Takes the changes of one entry, before they are written.
    pub(crate) fn note(&self, region: RegionId, changes: &[StateOp]) {
        if changes.iter().any(|change| matches!(change, StateOp::Delete(Family::User(ColumnFamily::Write), _))) {
            self.of(region).fetch_add(1, Ordering::SeqCst);
        }
    }

    fn of(&self, region: RegionId) -> &AtomicU64 {
        &self.0[region.0 as usize % COUNTS]
    }
}
