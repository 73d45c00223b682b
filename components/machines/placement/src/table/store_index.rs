//! The reported regions by store.

use types::StoreId;

use super::region_set::RegionSet;
use super::report::RegionReport;
use super::store_map::StoreMap;

/// What a store holds, by the reports of regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreCounts {
    /// Regions with a peer there.
    pub regions: u64,
    /// Regions whose leader is there.
    pub leaders: u64,
    /// About how many bytes those regions hold.
    pub bytes: u64,
    /// Peers there that have not caught up.
    pub pending_peers: u64,
    /// The load that its hot regions put on it, by [`Rates`](super::Rates).
    pub load: u64,
}

#[derive(Clone, Debug, Default)]
struct OnStore {
    regions: RegionSet,
    counts: StoreCounts,
}

/// For each store that has a peer: its regions, and their sums.
#[derive(Clone, Debug, Default)]
pub(super) struct StoreIndex {
    stores: StoreMap<OnStore>,
}

impl StoreIndex {
    pub(super) fn counts(&self, store: StoreId) -> StoreCounts {
        self.stores.get(&store).map(|on| on.counts).unwrap_or_default()
    }

    /// The regions that have a peer on a store.
    pub(super) fn regions(&self, store: StoreId) -> Option<&RegionSet> {
        self.stores.get(&store).map(|on| &on.regions)
    }

    pub(super) fn add(&mut self, region: &RegionReport) {
        region.stores().for_each(|store| self.enter(store, region));
        self.count(region, |count, more| *count += more);
    }

    pub(super) fn remove(&mut self, region: &RegionReport) {
        self.count(region, |count, less| *count -= less);
        region.stores().for_each(|store| self.leave(store, region));
    }

    /// Counts a region's new report in place of the old one.
    pub(super) fn update(&mut self, old: &RegionReport, new: &RegionReport) {
        self.count(old, |count, less| *count -= less);
        old.stores().filter(|store| new.peer_on(*store).is_none()).for_each(|store| self.leave(store, old));
        new.stores().filter(|store| old.peer_on(*store).is_none()).for_each(|store| self.enter(store, new));
        self.count(new, |count, more| *count += more);
    }

    fn enter(&mut self, store: StoreId, region: &RegionReport) {
        let is_new = self.stores.entry(store).or_default().regions.insert(region.id());
        assert!(is_new, "a region has one peer on a store at most");
    }

    fn leave(&mut self, store: StoreId, region: &RegionReport) {
        let on = self.stores.get_mut(&store).expect("the region was added with this store");
        on.regions.remove(region.id());
        if on.regions.is_empty() {
            assert_eq!(on.counts, StoreCounts::default(), "a store without regions has no sums");
            self.stores.remove(&store);
        }
    }

    fn count(&mut self, region: &RegionReport, change: impl Fn(&mut u64, u64)) {
        for peer in &region.descriptor.peers {
            let counts = &mut self.stores.get_mut(&peer.store_id).expect("the region was added with this store").counts;
            change(&mut counts.regions, 1);
            change(&mut counts.bytes, region.bytes());
            change(&mut counts.leaders, u64::from(peer.id == region.leader.id));
            change(&mut counts.pending_peers, u64::from(region.is_pending(peer.id)));
        }
    }
}
