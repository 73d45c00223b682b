//! Splits that people, clients or the placement driver ask for, while they are under way. The store begins all others by itself.

use std::sync::Arc;

use parking_lot::Mutex;
use types::RegionId;

/// The regions whose splits were asked for; twice where two such splits are under way.
#[derive(Clone, Debug, Default)]
pub struct SplitRequests(Arc<Mutex<Vec<RegionId>>>);

impl SplitRequests {
    pub(super) fn begin(&self, region: RegionId) -> Requested {
        self.0.lock().push(region);
        Requested { region, all: self.clone() }
    }

    pub(super) fn has(&self, region: RegionId) -> bool {
        self.0.lock().contains(&region)
    }
}

/// A split on request, which ends when this value is dropped: the call behind the request may be cancelled.
#[derive(Debug)]
pub(super) struct Requested {
    region: RegionId,
    all: SplitRequests,
}

impl Drop for Requested {
    fn drop(&mut self) {
        let mut regions = self.all.0.lock();
        if let Some(at) = regions.iter().position(|region| *region == self.region) {
            regions.swap_remove(at);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_lasts_until_the_last_of_its_region_ends() {
        let (requests, region) = (SplitRequests::default(), RegionId(1));
        let (first, second) = (requests.begin(region), requests.begin(region));
        drop(first);
        assert!(requests.has(region) && !requests.has(RegionId(2)));
        drop(second);
        assert!(!requests.has(region));
    }
}
