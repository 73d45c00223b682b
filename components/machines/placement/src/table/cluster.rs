//! The stores, and the regions that have reported: the facts for decisions.

use types::{RegionId, StoreId};

use super::info::RegionInfo;
use super::location::Location;
use super::questions::Questions;
use super::region_set::RegionSet;
use super::regions::RegionTable;
use super::report::RegionReport;
use super::store::StoreState;
use super::store_index::StoreCounts;
use super::store_map::StoreMap;

/// Stores and regions. A region that has not reported has a route in the [`table`](Self::table), and counts nowhere
/// else.
#[derive(Clone, Debug)]
pub struct ClusterState {
    /// Ordered by location.
    stores: Vec<StoreState>,
    /// Each store's index in `stores`.
    index: StoreMap<usize>,
    /// The same indexes, ordered by id.
    by_id: Vec<usize>,
    table: RegionTable,
    pub(crate) questions: Questions,
}

impl ClusterState {
    pub(crate) fn new(table: RegionTable) -> Self {
        Self {
            stores: Vec::new(),
            index: StoreMap::default(),
            by_id: Vec::new(),
            table,
            questions: Questions::default(),
        }
    }

    /// A store that was not removed.
    pub fn store(&self, store: StoreId) -> Option<&StoreState> {
        self.index.get(&store).map(|at| &self.stores[*at])
    }

    /// All stores that were not removed, ordered by id.
    pub fn stores(&self) -> impl ExactSizeIterator<Item = &StoreState> {
        self.by_id.iter().map(|at| &self.stores[*at])
    }

    /// All stores, in groups. The stores of a group differ from each of `others` at the same level.
    pub(crate) fn equally_isolated<'a>(&'a self, others: &[&StoreState]) -> impl Iterator<Item = &'a [StoreState]> {
        let mut rest = &self.stores[..];
        std::iter::from_fn(move || {
            let first = &rest.first()?.location;
            let mut levels = others.iter().map(|other| first.differing_level(&other.location));
            let deciding = levels.try_fold(0, |narrowest, level| Some(level?.max(narrowest)));
            let alike = |level| rest.partition_point(|store| store.location.agrees_down_to(level, first));
            let group;
            (group, rest) = rest.split_at(deciding.map_or(1, alike));
            Some(group)
        })
    }

    /// The table of regions.
    pub fn table(&self) -> &RegionTable {
        &self.table
    }

    /// A region that has reported.
    pub fn region(&self, region: RegionId) -> Option<&RegionReport> {
        self.table.region(region)?.reported()
    }

    /// The system region, if it has reported.
    pub fn system(&self) -> Option<&RegionReport> {
        self.table.system().map(|system| &system.report)
    }

    pub(crate) fn has_system_peer(&self, store: StoreId) -> bool {
        self.system().is_some_and(|system| system.peer_on(store).is_some())
    }

    /// How many peers a store has by the reports. As in the store's own count, a peer of the system region is among
    /// them.
    pub fn peers(&self, store: StoreId) -> u64 {
        self.counts(store).regions + u64::from(self.has_system_peer(store))
    }

    /// The reports that name a store: the system region's first, then the others by id.
    pub fn reports_on(&self, store: StoreId) -> impl Iterator<Item = &RegionReport> {
        let system = self.system().filter(|_| self.has_system_peer(store));
        system.into_iter().chain(self.regions_on(store).filter_map(|id| self.region(id)))
    }

    /// All regions that have reported, ordered by id.
    pub fn regions(&self) -> impl Iterator<Item = &RegionReport> {
        self.table.records().filter_map(RegionInfo::reported)
    }

    /// The regions that have reported and have a peer on a store, ordered by id.
    pub fn regions_on(&self, store: StoreId) -> impl Iterator<Item = RegionId> {
        self.table.by_store().regions(store).into_iter().flat_map(RegionSet::iter)
    }

    /// The regions on a store, or only the hot ones, each once. They begin behind the cursor, and go on at the lowest
    /// id.
    pub(crate) fn regions_behind(&self, store: StoreId, cursor: RegionId, hot: bool) -> impl Iterator<Item = RegionId> {
        let regions = if hot { self.table.hot_regions().on(store) } else { self.table.by_store().regions(store) };
        regions.into_iter().flat_map(move |regions| regions.behind(cursor))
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
        let load = self.table.hot_regions().load(store) + self.oracle_load(store);
        StoreCounts { load, ..self.table.by_store().counts(store) }
    }

    /// The part of a store's load that comes from the timestamps of a hosted coordinator (B13).
    pub fn oracle_load(&self, store: StoreId) -> u64 {
        if self.system().is_some_and(|system| system.leader.store_id == store) { self.questions.load() } else { 0 }
    }

    pub(crate) fn table_mut(&mut self) -> &mut RegionTable {
        &mut self.table
    }

    pub(crate) fn set_store(&mut self, store: StoreState) {
        match self.store_mut(store.id) {
            Some(known) if known.location == store.location => {
                *known = store;
                return;
            }
            Some(known) => *known = store,
            None => self.stores.push(store),
        }
        self.sort_stores();
    }

    /// Other labels make up a location from now on.
    pub(crate) fn set_levels(&mut self, levels: &[String]) {
        self.stores.iter_mut().for_each(|store| store.location = Location::of(levels, &store.labels));
        self.sort_stores();
    }

    /// Only [`set_store`](Self::set_store) may change labels.
    pub(crate) fn store_mut(&mut self, store: StoreId) -> Option<&mut StoreState> {
        self.index.get(&store).map(|at| &mut self.stores[*at])
    }

    pub(crate) fn forget_store(&mut self, store: StoreId) {
        self.stores.retain(|known| known.id != store);
        self.sort_stores();
    }

    fn sort_stores(&mut self) {
        self.stores.sort_by_key(|store| store.location);
        self.index = self.stores.iter().enumerate().map(|(at, store)| (store.id, at)).collect();
        self.by_id = (0..self.stores.len()).collect();
        self.by_id.sort_unstable_by_key(|at| self.stores[*at].id);
    }
}
