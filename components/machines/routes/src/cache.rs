//! The regions that a client has learned, and the peer to ask for each of them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use types::{KeyRange, Peer, PeerRole, RegionDescriptor, RequestError, RequestHeader};

use crate::seek::Seek;

/// Most regions in a cache. A full cache forgets them all.
const MAX_REGIONS: usize = 1 << 20;

/// A region and the peer to ask.
#[derive(Clone, Debug, PartialEq)]
pub struct Route {
    /// The region, as it was learned.
    pub region: Arc<RegionDescriptor>,
    /// The peer that probably leads the region.
    pub peer: Peer,
}

impl Route {
    /// The header of a request on this route.
    pub fn header(&self) -> RequestHeader {
        RequestHeader { region_id: self.region.id, peer_id: Some(self.peer.id), term: None, epoch: self.region.epoch }
    }
}

/// A client's cache of regions.
///
/// The client reports the result of each attempt with the attempt's [`Route`]. A report counts only if the cache still
/// gives this route. So many requests that fail at one peer move the cache on by one peer.
#[derive(Debug, Default)]
pub struct RegionCache {
    /// By start key. No two overlap.
    regions: BTreeMap<Bytes, Cached>,
}

#[derive(Debug)]
struct Cached {
    route: Route,
    /// How many peers in a row could not serve.
    failures: usize,
    /// The region may have changed. The client asks the coordinator first, and uses this entry only if no answer comes.
    is_stale: bool,
}

impl Cached {
    fn ask_next_voter(&mut self) {
        let voters: Vec<Peer> = voters(&self.route.region).collect();
        let position = voters.iter().position(|peer| peer.id == self.route.peer.id).unwrap_or(0);
        if let Some(next) = voters.get((position + 1) % voters.len().max(1)) {
            self.route.peer = *next;
        }
    }
}

impl RegionCache {
    /// The route to a region. `None` means that the client should ask the coordinator.
    pub fn find(&self, seek: Seek<'_>) -> Option<Route> {
        self.cached(seek).filter(|cached| !cached.is_stale).map(|cached| cached.route.clone())
    }

    /// The last known route, for a client whose coordinator does not answer. Each voter is asked once more before the
    /// entry is stale again.
    pub fn recall(&mut self, seek: Seek<'_>) -> Option<Route> {
        let route = self.cached(seek)?.route.clone();
        self.clear_failures(&route);
        Some(route)
    }

    /// Remembers a region, unless the cache has a newer one for some of its keys. Returns the route in both cases;
    /// `None` when the region has no peer to ask.
    pub fn learn(&mut self, region: RegionDescriptor, leader: Option<Peer>) -> Option<Route> {
        let peer = leader.or_else(|| voters(&region).next())?;
        let route = Route { region: Arc::new(region), peer };
        let regions = &mut self.regions;
        let region = &route.region;
        let overlapping = overlapping(regions, &region.range);
        let is_newer = |known: &Cached| !known.is_stale && known.route.region.epoch.version > region.epoch.version;
        if !overlapping.iter().any(|start| is_newer(&regions[start])) {
            for start in overlapping {
                regions.remove(&start);
            }
            if regions.len() >= MAX_REGIONS {
                regions.clear();
            }
            regions.insert(region.range.start.clone(), Cached { route: route.clone(), failures: 0, is_stale: false });
        }
        Some(route)
    }

    /// The route's peer could not serve. The next voter is asked; after all of them, the entry is stale.
    pub fn failed(&mut self, route: &Route) {
        self.change(route, |cached| {
            cached.failures += 1;
            cached.ask_next_voter();
            cached.failures < voters(&cached.route.region).count()
        });
    }

    /// The route's peer has named the leader. If the leader is not a known member, the entry is stale.
    pub fn redirect(&mut self, route: &Route, leader: Peer) {
        self.change(route, |cached| {
            cached.route.peer = leader;
            cached.route.region.peer(leader.id).is_some()
        });
    }

    /// The route's store does not have the region as the request named it. The entry is stale.
    pub fn invalidate(&mut self, route: &Route) {
        self.change(route, |cached| {
            cached.ask_next_voter();
            false
        });
    }

    /// The route's store has refused the epoch, and has named the regions that hold the keys now. The coordinator may
    /// not know them yet.
    pub fn replace(&mut self, route: &Route, current: Vec<RegionDescriptor>) {
        // First, because a stale entry gives way to any other.
        self.invalidate(route);
        for region in current {
            // The parts of a split have the same stores, and most likely their leaders are on the store of the old
            // leader.
            let leader = region.peer_on(route.peer.store_id).copied();
            self.learn(region, leader);
        }
    }

    /// Learns from the error that an attempt on this route has ended with.
    pub fn correct(&mut self, route: &Route, error: &RequestError) {
        match error {
            RequestError::NotLeader { leader: Some(leader), .. } => self.redirect(route, *leader),
            RequestError::NotLeader { leader: None, .. } | RequestError::Undetermined { .. } => self.failed(route),
            RequestError::EpochNotMatch { current, .. } => self.replace(route, current.clone()),
            RequestError::StoreNotMatch { .. }
            | RequestError::RegionNotFound { .. }
            | RequestError::MismatchPeerId { .. }
            | RequestError::KeyNotInRegion { .. } => self.invalidate(route),
            _ => {}
        }
    }

    /// Whether peers of the route's region have failed since one has served. If so, a client calls
    /// [`clear_failures`](Self::clear_failures) after a served request. So most requests only read the cache.
    pub fn has_failures(&self, route: &Route) -> bool {
        self.regions.get(&route.region.range.start).is_some_and(|cached| cached.failures > 0)
    }

    /// Trusts the route again, and begins a new count of failures.
    pub fn clear_failures(&mut self, route: &Route) {
        self.change(route, |cached| {
            cached.failures = 0;
            true
        });
    }

    fn cached(&self, seek: Seek<'_>) -> Option<&Cached> {
        let upper = match seek {
            Seek::At(key) => Bound::Included(&key[..]),
            Seek::Before(end) if end.is_empty() => Bound::Unbounded,
            Seek::Before(end) => Bound::Excluded(&end[..]),
        };
        let (_, cached) = self.regions.range::<[u8], _>((Bound::Unbounded, upper)).next_back()?;
        seek.fits(&cached.route.region.range).then_some(cached)
    }

    /// Changes the entry that gave a route, if it still gives this route. `change` returns whether the entry can be
    /// trusted.
    fn change(&mut self, route: &Route, change: impl FnOnce(&mut Cached) -> bool) {
        let Some(cached) = self.regions.get_mut(&route.region.range.start) else { return };
        if Arc::ptr_eq(&cached.route.region, &route.region) && cached.route.peer == route.peer {
            cached.is_stale = !change(cached);
        }
    }
}

fn voters(region: &RegionDescriptor) -> impl Iterator<Item = Peer> + '_ {
    region.peers.iter().copied().filter(|peer| peer.role != PeerRole::Learner)
}

/// The start keys of the regions that share keys with a range.
fn overlapping(regions: &BTreeMap<Bytes, Cached>, range: &KeyRange) -> Vec<Bytes> {
    let first = regions.range::<[u8], _>((Bound::Unbounded, Bound::Included(&range.start[..]))).next_back();
    let from = first.map_or_else(|| range.start.clone(), |(start, _)| start.clone());
    let candidates = regions.range::<[u8], _>((Bound::Included(&from[..]), Bound::Unbounded));
    let candidates = candidates.take_while(|(start, _)| range.is_below_end(start));
    candidates.filter(|(_, cached)| cached.route.region.range.overlaps(range)).map(|(start, _)| start.clone()).collect()
}

#[cfg(test)]
mod tests {
    use types::RegionEpoch;

    use super::*;

    fn region(id: u64, start: &'static str, end: &'static str, version: u64) -> RegionDescriptor {
        RegionDescriptor {
            id: id.into(),
            range: KeyRange::new(start, end),
            epoch: RegionEpoch { conf_ver: 1, version },
            peers: (1..=3).map(|store| Peer::voter((id * 10 + store).into(), store.into())).collect(),
        }
    }

    fn at(cache: &RegionCache, key: &'static str) -> Option<u64> {
        cache.find(Seek::At(&key.into())).map(|route| route.region.id.0)
    }

    fn before(cache: &RegionCache, end: &'static str) -> Option<u64> {
        cache.find(Seek::Before(&end.into())).map(|route| route.region.id.0)
    }

    fn cache(regions: impl IntoIterator<Item = RegionDescriptor>) -> RegionCache {
        let mut cache = RegionCache::default();
        for region in regions {
            cache.learn(region, None).expect("it has peers");
        }
        cache
    }

    #[test]
    fn keys_and_bounds_find_their_region() {
        let cache = cache([region(1, "", "b", 1), region(2, "b", "d", 1), region(4, "f", "", 1)]);
        assert_eq!(["", "a", "b", "c", "f", "z"].map(|key| at(&cache, key)), [1, 1, 2, 2, 4, 4].map(Some));
        assert_eq!(["d", "e"].map(|key| at(&cache, key)), [None, None]);
        assert_eq!(["b", "c", "d", "g", ""].map(|end| before(&cache, end)), [1, 2, 2, 4, 4].map(Some));
        assert_eq!(["e", "f"].map(|end| before(&cache, end)), [None, None]);
    }

    #[test]
    fn what_is_newer_replaces_what_it_overlaps_and_what_is_older_does_not() {
        let mut cache = cache([region(1, "", "m", 1), region(2, "m", "", 1)]);
        cache.learn(region(3, "f", "p", 2), None).expect("it has peers");
        assert_eq!(["a", "f", "o", "q"].map(|key| at(&cache, key)), [None, Some(3), Some(3), None]);
        cache.learn(region(1, "", "m", 1), None).expect("it has peers");
        assert_eq!(["a", "f"].map(|key| at(&cache, key)), [None, Some(3)]);
    }

    #[test]
    fn each_peer_is_tried_once_before_the_region_is_doubted() {
        let mut cache = cache([region(1, "", "", 1)]);
        let mut tried = Vec::new();
        while let Some(route) = cache.find(Seek::At(&Bytes::new())) {
            tried.push(route.peer.store_id.0);
            cache.failed(&route);
            cache.failed(&route);
        }
        assert_eq!(tried, [1, 2, 3], "a second failure of the same peer changes nothing");
    }

    #[test]
    fn a_doubted_region_is_recalled_for_one_more_round_and_yields_to_any_news() {
        let mut cache = cache([region(1, "", "", 2)]);
        let key = Bytes::new();
        let seek = Seek::At(&key);
        let mut tried = Vec::new();
        for _ in 0..2 {
            let mut recalled = cache.recall(seek);
            while let Some(route) = recalled {
                tried.push(route.peer.store_id.0);
                cache.failed(&route);
                recalled = cache.find(seek);
            }
        }
        assert_eq!(tried, [1, 2, 3, 1, 2, 3]);
        cache.learn(region(1, "", "m", 1), None).expect("it has peers");
        assert_eq!(at(&cache, "a"), Some(1), "a stale entry is not newer");
        assert_eq!(at(&cache, "z"), None);
    }

    #[test]
    fn a_served_request_ends_the_count_of_failures() {
        let mut cache = cache([region(1, "", "", 1)]);
        for _ in 0..6 {
            let route = cache.find(Seek::At(&Bytes::new())).expect("never stale");
            cache.failed(&route);
            let route = cache.find(Seek::At(&Bytes::new())).expect("never stale");
            assert!(cache.has_failures(&route));
            cache.clear_failures(&route);
        }
    }

    #[test]
    fn a_redirection_to_a_stranger_doubts_the_region() {
        let mut cache = cache([region(1, "", "", 1)]);
        let first = cache.find(Seek::At(&Bytes::new())).expect("it was learned");
        cache.redirect(&first, first.region.peers[2]);
        let second = cache.find(Seek::At(&Bytes::new())).expect("the leader is a member");
        assert_eq!(second.peer.store_id, 3.into());
        cache.redirect(&second, Peer::voter(99.into(), 9.into()));
        assert_eq!(cache.find(Seek::At(&Bytes::new())), None);
    }
}
