//! What a client learns from a refusal. It treats its cache as the gRPC client does with the same errors on the wire.

use routes::{RegionCache, Route};
use types::RequestError;

/// The store of a route has refused a request.
pub fn refused(regions: &mut RegionCache, route: &Route, error: &RequestError) {
    match error {
        RequestError::NotLeader { leader: Some(leader), .. } => regions.redirect(route, *leader),
        RequestError::NotLeader { leader: None, .. } | RequestError::Undetermined { .. } => regions.failed(route),
        RequestError::EpochNotMatch { current, .. } => regions.replace(route, current.clone()),
        RequestError::StoreNotMatch { .. }
        | RequestError::RegionNotFound { .. }
        | RequestError::MismatchPeerId { .. }
        | RequestError::KeyNotInRegion { .. } => regions.invalidate(route),
        RequestError::StaleCommand { .. }
        | RequestError::ServerIsBusy { .. }
        | RequestError::DiskFull { .. }
        | RequestError::EntryTooLarge { .. }
        | RequestError::ChangeRefused { .. }
        | RequestError::Invalid { .. } => {}
    }
}

/// The route to another member of the region, for a follower read. `choice` picks the member.
pub fn other_member(route: &Route, choice: u64) -> Option<Route> {
    let mut others = route.region.peers.iter().filter(|peer| peer.store_id != route.peer.store_id);
    let peer = *others.nth((choice as usize).checked_rem(others.clone().count())?)?;
    Some(Route { peer, ..route.clone() })
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests {
    use routes::Seek;
    use types::{KeyRange, Peer, PeerId, RegionDescriptor, RegionEpoch, RegionId, StoreId};

    use super::*;

    fn region(id: u64, start: &'static str, end: &'static str, version: u64) -> RegionDescriptor {
        let peers = (1..=3).map(|store| Peer::voter(PeerId(10 * id + store), StoreId(store))).collect();
        let epoch = RegionEpoch { conf_ver: 1, version };
        RegionDescriptor { id: RegionId(id), range: KeyRange::new(start, end), epoch, peers }
    }

    fn on(id: u64, store: u64) -> Option<Peer> {
        Some(Peer::voter(PeerId(10 * id + store), StoreId(store)))
    }

    fn cache() -> RegionCache {
        let mut regions = RegionCache::default();
        regions.learn(region(1, "", "m", 1), on(1, 2));
        regions
    }

    fn route(regions: &RegionCache, key: &'static str) -> Option<Route> {
        regions.find(Seek::At(&key.into()))
    }

    fn store(regions: &RegionCache, key: &'static str) -> Option<u64> {
        Some(route(regions, key)?.peer.store_id.0)
    }

    /// Refuses the next request for the key `a`.
    fn refuse(regions: &mut RegionCache, error: RequestError) {
        refused(regions, &route(regions, "a").unwrap(), &error);
    }

    #[test]
    fn the_leader_is_asked_and_hints_are_followed() {
        let mut regions = cache();
        assert_eq!((store(&regions, "a"), store(&regions, "m")), (Some(2), None));
        refuse(&mut regions, RequestError::NotLeader { region: RegionId(1), leader: on(1, 3) });
        assert_eq!(store(&regions, "a"), Some(3));
    }

    #[test]
    fn without_a_hint_the_coordinator_is_asked_and_not_believed_twice() {
        let mut regions = cache();
        for _voter in 0..3 {
            refuse(&mut regions, RequestError::NotLeader { region: RegionId(1), leader: None });
        }
        assert_eq!(store(&regions, "a"), None);
        let named = regions.learn(region(1, "", "m", 1), on(1, 2)).unwrap();
        assert_eq!(store(&regions, "a"), Some(2));
        regions.failed(&named);
        assert_eq!(store(&regions, "a"), Some(3), "peers take turns");
    }

    #[test]
    fn newer_regions_replace_older_ones_only() {
        let mut regions = cache();
        let current = vec![region(2, "", "c", 2), region(1, "c", "m", 2)];
        refuse(&mut regions, RequestError::EpochNotMatch { region: RegionId(1), current });
        assert_eq!(route(&regions, "a").unwrap().header().region_id, RegionId(2));
        assert_eq!(route(&regions, "d").unwrap().header().region_id, RegionId(1));
        regions.learn(region(1, "", "m", 1), on(1, 1));
        assert_eq!(route(&regions, "a").unwrap().header().region_id, RegionId(2));
    }
}
