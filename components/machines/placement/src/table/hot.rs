//! The hot regions, with their smoothed rates and the load that they put on each store (C10).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use types::{Instant, RegionDescriptor, RegionId, StoreId, Term};

use super::rates::{Rates, Sample};
use super::region_set::RegionSet;
use super::report::RegionReport;
use super::store_map::StoreMap;

/// A hot region is cold again after so long below [`Rates::WARM`].
const COLD_AFTER: Duration = Duration::from_secs(5 * 60);
/// Clients need a moment to find a new leader, so its samples count only after this time (B4).
const FIRST_SAMPLE_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
struct HotRegion {
    rates: Rates,
    descriptor: Arc<RegionDescriptor>,
    leader: StoreId,
    term: Term,
    /// When the first report of the term came.
    term_began: Instant,
    /// When its load was last at [`Rates::WARM`] or above.
    warm: Instant,
}

impl HotRegion {
    /// The load at each store that has a peer.
    fn loads(&self) -> impl Iterator<Item = (StoreId, u64)> {
        self.descriptor.peers.iter().map(|peer| (peer.store_id, self.rates.at(peer.store_id == self.leader)))
    }
}

#[derive(Clone, Debug, Default)]
struct OnStore {
    regions: RegionSet,
    load: u64,
}

/// The hot regions by id and by store. A cold region has no entry.
#[derive(Clone, Debug, Default)]
pub(super) struct HotRegions {
    regions: BTreeMap<RegionId, HotRegion>,
    stores: StoreMap<OnStore>,
}

impl HotRegions {
    pub(super) fn all(&self) -> impl ExactSizeIterator<Item = (RegionId, Rates)> {
        self.regions.iter().map(|(id, region)| (*id, region.rates))
    }

    pub(super) fn rates(&self, region: RegionId) -> Option<Rates> {
        self.regions.get(&region).map(|region| region.rates)
    }

    pub(super) fn last_warm(&self, region: RegionId) -> Option<Instant> {
        self.regions.get(&region).map(|region| region.warm)
    }

    pub(super) fn load(&self, store: StoreId) -> u64 {
        self.stores.get(&store).map_or(0, |on| on.load)
    }

    pub(super) fn on(&self, store: StoreId) -> Option<&RegionSet> {
        self.stores.get(&store).map(|on| &on.regions)
    }

    /// Takes the report of a region that has not split since its last one.
    pub(super) fn report(&mut self, report: &RegionReport, now: Instant) {
        let (rates, term_began, warm) = match self.remove(report.id()) {
            Some(known) => {
                let term_began = if known.term == report.term { known.term_began } else { now };
                let counts = |sample: &Sample| now.since(term_began).max(sample.duration()) >= FIRST_SAMPLE_AFTER;
                let rates = report.sample.filter(counts).map_or(known.rates, |sample| known.rates.smoothed(sample));
                (rates, term_began, if rates.at_leader() >= Rates::WARM { now } else { known.warm })
            }
            None => match report.sample {
                Some(sample) if sample.rates.at_leader() >= Rates::HOT => (sample.rates, Instant::ORIGIN, now),
                _ => return,
            },
        };
        if now.since(warm) >= COLD_AFTER {
            return;
        }
        let descriptor = Arc::clone(&report.descriptor);
        let leader = report.leader.store_id;
        let region = HotRegion { rates, descriptor, leader, term: report.term, term_began, warm };
        for (store, load) in region.loads() {
            let on = self.stores.entry(store).or_default();
            on.regions.insert(report.id());
            on.load += load;
        }
        self.regions.insert(report.id(), region);
    }

    /// The region is gone, or has split: its rates were those of other keys (B4).
    pub(super) fn forget(&mut self, region: RegionId) {
        self.remove(region);
    }

    fn remove(&mut self, id: RegionId) -> Option<HotRegion> {
        let region = self.regions.remove(&id)?;
        for (store, load) in region.loads() {
            let on = self.stores.get_mut(&store).expect("the region was added with this store");
            on.regions.remove(id);
            on.load -= load;
            if on.regions.is_empty() {
                assert_eq!(on.load, 0, "a store without hot regions has no load");
                self.stores.remove(&store);
            }
        }
        Some(region)
    }
}
