//! What the stores say of merges.

use super::report::RegionLoad;

/// What the stores say of merges. Nothing is merged before every store understands merges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreMerges {
    /// Whether every store of the cluster understands merges.
    pub are_understood: bool,
    /// Bytes at which stores split a region, the smallest number where stores differ; zero when they do not.
    pub max_region_bytes: u64,
    /// Keys at which stores split a region, the smallest number where stores differ; zero when they do not.
    pub max_region_keys: u64,
    /// The load at which stores split a region, the smallest numbers where stores differ; zeros when they do not.
    pub busy: RegionLoad,
}

impl StoreMerges {
    /// Whether a region of that size would be split at once.
    pub(crate) fn are_split(&self, bytes: u64, keys: u64) -> bool {
        reaches(bytes, self.max_region_bytes) || reaches(keys, self.max_region_keys)
    }

    /// Whether a region with this load may soon be split for it. Half of the limit counts, because a report has the
    /// average of a minute, and stores split for the load of some seconds. An unknown load may be any load.
    pub(crate) fn may_be_busy(&self, load: Option<RegionLoad>) -> bool {
        let Some(load) = load else { return self.busy != RegionLoad::default() };
        reaches(load.requests_per_second.saturating_mul(2), self.busy.requests_per_second)
            || reaches(load.bytes_per_second.saturating_mul(2), self.busy.bytes_per_second)
    }
}

fn reaches(amount: u64, limit: u64) -> bool {
    limit > 0 && amount >= limit
}
