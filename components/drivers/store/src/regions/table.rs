//! The table of the store's regions. Only [`Regions`](super::Regions) changes it; routing and status read it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use region::{ReadLease, Role};
use types::{KeyRange, RegionDescriptor, RegionId, StoreId};

use super::flow::Counters;
use crate::env::RegionView;

/// All that a reader needs of a region, so that one lookup in the table is enough.
pub(crate) struct Leased {
    pub(crate) read_lease: Arc<ReadLease>,
    pub(crate) counters: Arc<Counters>,
}

/// Regions by id and by start key. Ranges of one store's regions never overlap. The system region has no start key
/// here, because it would hide the region with the keys behind its own start (C1).
#[derive(Default)]
pub(crate) struct RegionTable {
    inner: RwLock<Inner>,
}

#[derive(Default)]
struct Inner {
    by_id: BTreeMap<RegionId, RegionView>,
    by_start: BTreeMap<Bytes, RegionId>,
    system: BTreeSet<RegionId>,
    /// The newest read lease of each region that is led here.
    leased: BTreeMap<RegionId, Arc<Leased>>,
    /// How many members the regions have on each store.
    hosts: BTreeMap<StoreId, usize>,
    leaders: usize,
}

impl Inner {
    fn insert(&mut self, view: RegionView) {
        self.remove(view.descriptor.id);
        if view.role == Role::Leader {
            self.leaders += 1;
        } else {
            self.leased.remove(&view.descriptor.id);
        }
        for peer in &view.descriptor.peers {
            *self.hosts.entry(peer.store_id).or_default() += 1;
        }
        if view.descriptor.is_system() {
            self.system.insert(view.descriptor.id);
        } else {
            self.by_start.insert(view.descriptor.range.start.clone(), view.descriptor.id);
        }
        self.by_id.insert(view.descriptor.id, view);
        assert!(self.by_start.len() <= self.by_id.len(), "the index has a start key of a region that is gone");
        assert!(self.leaders <= self.by_id.len(), "the table counts more leaders than regions");
    }

    /// The last region that starts within a bound.
    fn last_within(&self, bound: Bound<&[u8]>) -> Option<&RegionId> {
        self.by_start.range::<[u8], _>((Bound::Unbounded, bound)).next_back().map(|(_, id)| id)
    }

    /// The regions with a key of a range, from the last one down.
    fn overlapping<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a RegionView> {
        let end = range.end_bound().map_or(Bound::Unbounded, Bound::Excluded);
        let ids = self.by_start.range::<[u8], _>((Bound::Unbounded, end)).rev();
        ids.filter_map(|(_, id)| self.by_id.get(id)).take_while(|view| view.descriptor.range.overlaps(range))
    }

    /// Takes a view out. The read lease stays, because a changed view may follow.
    fn remove(&mut self, id: RegionId) -> Option<RegionView> {
        let view = self.by_id.remove(&id)?;
        self.system.remove(&id);
        self.leaders -= usize::from(view.role == Role::Leader);
        for peer in &view.descriptor.peers {
            self.hosts.entry(peer.store_id).and_modify(|members| *members -= 1);
        }
        // Another region may begin here by now.
        if self.by_start.get(&view.descriptor.range.start) == Some(&id) {
            self.by_start.remove(&view.descriptor.range.start);
        }
        Some(view)
    }
}

impl RegionTable {
    /// Adds a region, in place of what was there of it.
    pub(super) fn insert(&self, view: RegionView) {
        self.inner.write().insert(view);
    }

    /// Changes a region's view; returns the new one. `None` when the region is not here.
    pub(super) fn update(&self, id: RegionId, change: impl FnOnce(&mut RegionView)) -> Option<RegionView> {
        let mut inner = self.inner.write();
        let mut view = inner.remove(id)?;
        change(&mut view);
        assert_eq!(view.descriptor.id, id, "a change keeps the id of a region");
        inner.insert(view.clone());
        Some(view)
    }

    /// Swaps a region for what is left of it and what was cut off, in one step. Returns the views that are new. A
    /// parent that is not shown stays hidden, and one that later entries have changed meanwhile stays as they made it.
    pub(super) fn split(
        &self,
        derived: &Arc<RegionDescriptor>,
        children: impl Iterator<Item = RegionView>,
    ) -> Vec<RegionView> {
        let mut inner = self.inner.write();
        let newest = |view: RegionView| {
            let shown = view.descriptor.epoch;
            let split = derived.epoch;
            let is_newer = (shown.version, shown.conf_ver) > (split.version, split.conf_ver);
            if is_newer { view } else { RegionView { descriptor: Arc::clone(derived), ..view } }
        };
        let parent = inner.remove(derived.id).map(newest);
        let views: Vec<RegionView> = parent.into_iter().chain(children).collect();
        views.iter().for_each(|view| inner.insert(view.clone()));
        views
    }

    /// Takes a region out and gives its keys to a neighbour, in one step. Returns the last view of the one and the new
    /// view of the other, where they were shown.
    pub(super) fn merge(
        &self,
        source: RegionId,
        merged: &Arc<RegionDescriptor>,
    ) -> (Option<RegionView>, Option<RegionView>) {
        let mut inner = self.inner.write();
        inner.leased.remove(&source);
        let gone = inner.remove(source);
        let target = inner.remove(merged.id).map(|view| RegionView { descriptor: Arc::clone(merged), ..view });
        target.iter().for_each(|view| inner.insert(view.clone()));
        (gone, target)
    }

    /// Removes a region; returns its last view.
    pub(super) fn remove(&self, id: RegionId) -> Option<RegionView> {
        let mut inner = self.inner.write();
        inner.leased.remove(&id);
        inner.remove(id)
    }

    /// Shows readers a region's newest read lease.
    pub(super) fn set_leased(&self, id: RegionId, leased: Leased) {
        let mut inner = self.inner.write();
        if inner.by_id.contains_key(&id) {
            inner.leased.insert(id, Arc::new(leased));
        }
    }

    /// A region's newest read lease, which may have ended.
    pub(crate) fn leased(&self, id: RegionId) -> Option<Arc<Leased>> {
        self.inner.read().leased.get(&id).cloned()
    }

    /// The newest read lease for a key.
    pub(crate) fn leased_at(&self, key: &[u8]) -> Option<Arc<Leased>> {
        let inner = self.inner.read();
        let leased = inner.leased.get(inner.last_within(Bound::Included(key))?)?;
        // The read lease's own range counts: after a split the read lease is newer than the view for a moment.
        leased.read_lease.range_guard.descriptor.range.contains(key).then(|| Arc::clone(leased))
    }

    /// The stores on which the regions have members.
    pub(crate) fn hosts(&self) -> BTreeSet<StoreId> {
        self.inner.read().hosts.iter().filter(|(_, members)| **members > 0).map(|(store, _)| *store).collect()
    }

    /// The same for the regions in a range; `None` if it has more than `most` regions.
    pub(crate) fn hosts_in(&self, range: &KeyRange, most: usize) -> Option<BTreeSet<StoreId>> {
        let inner = self.inner.read();
        let mut regions = inner.overlapping(range).map(|view| &view.descriptor);
        let hosts = regions.by_ref().take(most).flat_map(|region| &region.peers).map(|peer| peer.store_id).collect();
        regions.next().is_none().then_some(hosts)
    }

    /// Shows each region with a key of a range. The table takes no change meanwhile.
    pub(crate) fn visit(&self, range: &KeyRange, see: impl FnMut(&RegionView)) {
        self.inner.read().overlapping(range).for_each(see);
    }

    /// The regions that have a member on a store. Walks over all regions, so it is for rare events.
    pub(crate) fn with_member_on(&self, store: StoreId) -> Vec<RegionId> {
        let inner = self.inner.read();
        inner.by_id.iter().filter(|(_, view)| view.descriptor.peer_on(store).is_some()).map(|(id, _)| *id).collect()
    }

    /// At most `count` regions behind a cursor in the order of their ids, and then from the first one on. Moves the
    /// cursor.
    pub(crate) fn next(&self, cursor: &mut RegionId, count: usize) -> Vec<RegionView> {
        let by_id = &self.inner.read().by_id;
        let round = by_id.range((Bound::Excluded(*cursor), Bound::Unbounded)).chain(by_id.range(..=*cursor));
        let views: Vec<RegionView> = round.take(count).map(|(_, view)| view.clone()).collect();
        *cursor = views.last().map_or(*cursor, |view| view.descriptor.id);
        views
    }

    /// The regions that are led here. Walks over all regions.
    pub(crate) fn led(&self) -> Vec<RegionId> {
        self.inner.read().by_id.iter().filter(|(_, view)| view.role == Role::Leader).map(|(id, _)| *id).collect()
    }

    /// At most `limit` regions that are led here, from the first one that starts at or after a key.
    pub(crate) fn led_from(&self, from: &[u8], limit: usize) -> Vec<RegionView> {
        let inner = self.inner.read();
        let ids = inner.by_start.range::<[u8], _>((Bound::Included(from), Bound::Unbounded)).map(|(_, id)| id);
        let led = ids.filter_map(|id| inner.by_id.get(id)).filter(|view| view.role == Role::Leader);
        led.take(limit).cloned().collect()
    }

    /// How many regions are led here.
    pub(crate) fn leaders(&self) -> usize {
        self.inner.read().leaders
    }

    /// The last region that starts before the end of a range. An empty end is the end of all keys.
    pub(crate) fn before(&self, end: &[u8]) -> Option<RegionView> {
        let inner = self.inner.read();
        let bound = if end.is_empty() { Bound::Unbounded } else { Bound::Excluded(end) };
        inner.by_id.get(inner.last_within(bound)?).cloned()
    }

    /// How many regions there are.
    pub(crate) fn len(&self) -> usize {
        self.inner.read().by_id.len()
    }

    pub(crate) fn get(&self, id: RegionId) -> Option<RegionView> {
        self.inner.read().by_id.get(&id).cloned()
    }

    pub(crate) fn at(&self, key: &[u8]) -> Option<RegionView> {
        let inner = self.inner.read();
        let id = inner.last_within(Bound::Included(key))?;
        inner.by_id.get(id).filter(|view| view.descriptor.range.contains(key)).cloned()
    }

    /// The system region. Of several, the one with the highest version.
    pub(crate) fn system(&self) -> Option<RegionView> {
        let inner = self.inner.read();
        inner
            .system
            .iter()
            .filter_map(|id| inner.by_id.get(id))
            .max_by_key(|view| view.descriptor.epoch.version)
            .cloned()
    }

    /// All regions with keys, ordered by start key.
    pub(crate) fn all(&self) -> Vec<RegionView> {
        let inner = self.inner.read();
        inner.by_start.values().filter_map(|id| inner.by_id.get(id).cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use region::Role;
    use types::{KeyRange, Peer, PeerId, RegionEpoch, StoreId, Term};

    use super::*;

    fn region(version: u64, conf_ver: u64, end: &'static str) -> Arc<RegionDescriptor> {
        let epoch = RegionEpoch { conf_ver, version };
        let peers = vec![Peer::voter(PeerId(11), StoreId(1))];
        Arc::new(RegionDescriptor { id: RegionId(1), range: KeyRange::new("", end), epoch, peers })
    }

    #[test]
    fn a_split_does_not_take_back_what_came_behind_it() {
        let table = RegionTable::default();
        let peer = Peer::voter(PeerId(11), StoreId(1));
        let role = Role::Follower;
        table.insert(RegionView { descriptor: region(1, 1, "z"), peer, role, term: Term(6), leader: None });
        table.split(&region(2, 1, "m"), std::iter::empty());
        assert_eq!(table.get(RegionId(1)).map(|view| view.descriptor), Some(region(2, 1, "m")));
        // The members changed behind the next split, and that was shown before its children had begun.
        table.update(RegionId(1), |view| view.descriptor = region(3, 2, "g"));
        table.split(&region(3, 1, "g"), std::iter::empty());
        assert_eq!(table.get(RegionId(1)).map(|view| view.descriptor), Some(region(3, 2, "g")));
    }
}
