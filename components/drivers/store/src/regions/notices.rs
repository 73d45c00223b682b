//! The regions whose leader leases have changed since the last update of the cover: the store's set of ranges under a
//! valid leader lease (W6).

use std::collections::BTreeSet;

use parking_lot::Mutex;
use types::RegionId;

/// `None` while the store has no cover. The cover takes the notices at least once a second, and a region has at most
/// one.
#[derive(Default)]
pub(crate) struct LeaseNotices(Mutex<Option<BTreeSet<RegionId>>>);

impl LeaseNotices {
    /// A region has a new read lease, or its read lease or its tenure has ended.
    pub(crate) fn post(&self, region: RegionId) {
        if let Some(regions) = &mut *self.0.lock() {
            regions.insert(region);
        }
    }

    /// The notices so far. From the first call on, notices are kept.
    pub(crate) fn take(&self) -> BTreeSet<RegionId> {
        self.0.lock().replace(BTreeSet::new()).unwrap_or_default()
    }

    /// The same, and the notices stay.
    pub(crate) fn peek(&self) -> BTreeSet<RegionId> {
        self.0.lock().clone().unwrap_or_default()
    }

    /// Keeps no further notices.
    pub(crate) fn stop(&self) {
        *self.0.lock() = None;
    }
}
