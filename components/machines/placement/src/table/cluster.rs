//! The stores, and the regions that have reported: the facts for decisions.

use std::collections::BTreeMap;
use std::ops::Bound;

use types::{RegionId, StoreId};

use super::info::RegionInfo;
use super::regions::RegionTable;
use super::report::RegionReport;
use super::store::StoreState;
use super::store_index::StoreCounts;

/// Stores and regions. A region that has not reported has a route in the [`table`](Self::table), and counts nowhere else.
#[derive(Clone, Debug)]
pub struct Cluster {
    stores: BTreeMap<StoreId, StoreState>,
    table: RegionTable,
}

impl Cluster {
    pub(crate) fn new(table: RegionTable) -> Self {
        Self { stores: BTreeMap::new(), table }
    }

    /// A store that was not removed.
    pub fn store(&self, store: StoreId) -> Option<&StoreState> {
        self.stores.get(&store)
    }

    /// All stores that were not removed.
    pub fn stores(&self) -> impl ExactSizeIterator<Item = &StoreState> {
        self.stores.values()
    }

    /// The table of regions.
    pub fn table(&self) -> &RegionTable {
        &self.table
    }

    /// A region that has reported.
    pub fn region(&self, region: RegionId) -> Option<&RegionReport> {
        self.table.region(region)?.reported()
    }

    /// All regions that have reported, ordered by id.
    pub fn regions(&self) -> impl Iterator<Item = &RegionReport> {
        self.table.records().filter_map(RegionInfo::reported)
    }

    /// The regions that have reported and have a peer on a store, ordered by id.
    pub fn regions_on(&self, store: StoreId) -> impl Iterator<Item = RegionId> {
        self.table.by_store().regions(store).into_iter().flatten().copied()
    }

    /// The regions on a store, or only the hot ones, each once. They begin behind the cursor, and go on at the lowest id.
    pub(crate) fn regions_behind(&self, store: StoreId, cursor: RegionId, hot: bool) -> impl Iterator<Item = RegionId> {
        let regions = if hot { self.table.hot_regions().on(store) } else { self.table.by_store().regions(store) };
        let behind = (Bound::Excluded(cursor), Bound::Unbounded);
        regions.into_iter().flat_map(move |regions| regions.range(behind).chain(regions.range(..=cursor))).copied()
    }

    /// The regions that have reported and share a border with a region, the left one first.
    pub fn neighbours(&self, region: &RegionReport) -> impl Iterator<Item = &RegionReport> {
        let range = &region.descriptor.range;
        let right =
            self.table.region_at(&range.end).filter(|right| !range.end.is_empty() && *right.start() == range.end);
        self.table.region_ending_at(&range.start).into_iter().chain(right).filter_map(RegionInfo::reported)
    }

    /// What a store holds.
    pub fn counts(&self, store: StoreId) -> StoreCounts {
        StoreCounts { load: self.table.hot_regions().load(store), ..self.table.by_store().counts(store) }
    }

    pub(crate) fn table_mut(&mut self) -> &mut RegionTable {
        &mut self.table
    }

    pub(crate) fn set_store(&mut self, store: StoreState) {
        self.stores.insert(store.id, store);
    }

    pub(crate) fn store_mut(&mut self, store: StoreId) -> Option<&mut StoreState> {
        self.stores.get_mut(&store)
    }

    pub(crate) fn forget_store(&mut self, store: StoreId) {
        self.stores.remove(&store);
    }
}
