//! The *layout* of a cluster: its first regions, and the disks on which they are created. A random *instance id*
//! identifies each disk.
//!
//! The first regions are fixed before any of them runs:
//! 1. Each store asks for its part, with the instance id of its disk.
//! 2. When the expected number of stores have asked, the coordinator makes the layout for these disks and stores it.
//! 3. Each store gets its part, until it confirms that it has bootstrapped. It confirms after the bootstrap is durable
//!    and before it serves.
//!
//! So a disk that may have voted has confirmed. If a store has confirmed and its disk claims to be new, or if another
//! disk asks under the store's id, the store's disk was lost. Such a disk must never vote under the old ids (D14).

use std::collections::BTreeMap;

use bytes::Bytes;
use types::{InstanceId, KeyRange, Peer, RegionDescriptor, RegionEpoch, RegionId, StoreId};

/// The first regions of a cluster, and the disks that they were made for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The stores and the instances of their disks.
    pub members: BTreeMap<StoreId, InstanceId>,
    /// The regions, ordered by start key.
    pub regions: Vec<RegionDescriptor>,
}

impl Layout {
    /// Returns how many ids a layout takes: one for each region, and one for each peer.
    pub(crate) fn ids_needed(regions: usize, replicas: usize) -> u64 {
        (regions * (replicas + 1)) as u64
    }

    /// Cuts the key space at `split_keys` and spreads each region's replicas over the members in turn. Ids are taken
    /// from `first_id` on.
    ///
    /// # Panics
    /// When there are fewer members than replicas; the configuration is checked before.
    pub(crate) fn plan(
        members: BTreeMap<StoreId, InstanceId>,
        split_keys: &[Bytes],
        replicas: usize,
        first_id: u64,
    ) -> Self {
        assert!((1..=members.len()).contains(&replicas), "{replicas} replicas need as many stores");
        let stores: Vec<StoreId> = members.keys().copied().collect();
        let mut ids = first_id..;
        let mut take_id = || ids.next().expect("the ids were reserved");
        let starts = std::iter::once(&Bytes::new()).chain(split_keys).cloned().collect::<Vec<_>>();
        let ends = split_keys.iter().cloned().chain(std::iter::once(Bytes::new()));
        let regions = starts.into_iter().zip(ends).enumerate().map(|(index, (start, end))| {
            let id = RegionId(take_id());
            let on = |replica: usize| stores[(index + replica) % stores.len()];
            let peers = (0..replicas).map(|replica| Peer::voter(take_id().into(), on(replica))).collect();
            RegionDescriptor { id, range: KeyRange { start, end }, epoch: RegionEpoch::INITIAL, peers }
        });
        let regions = regions.collect();
        Self { members, regions }
    }

    /// Returns the regions that a store must create: those with a peer there, if the store is a member of the layout.
    pub fn regions_of(&self, store: StoreId) -> impl Iterator<Item = &RegionDescriptor> {
        let is_member = self.members.contains_key(&store);
        self.regions.iter().filter(move |region| is_member && region.peer_on(store).is_some())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::contract::config::even_split_keys;

    fn members(stores: u64) -> BTreeMap<StoreId, InstanceId> {
        (1..=stores).map(|store| (StoreId(store), InstanceId(store * 100))).collect()
    }

    #[test]
    fn covers_all_keys_with_distinct_ids_and_spreads_evenly() {
        for (stores, replicas, count) in [(3, 3, 16), (5, 3, 20), (4, 1, 8), (1, 1, 1)] {
            let layout = Layout::plan(members(stores), &even_split_keys(count), replicas, 50);
            let regions = &layout.regions;
            assert_eq!(regions.len(), count);
            assert!(regions[0].range.start.is_empty() && regions[count - 1].range.end.is_empty());
            assert!(regions.windows(2).all(|pair| pair[0].range.end == pair[1].range.start));
            let ids: BTreeSet<u64> = regions
                .iter()
                .flat_map(|region| region.peers.iter().map(|peer| peer.id.0).chain([region.id.0]))
                .collect();
            let needed = Layout::ids_needed(count, replicas);
            assert_eq!(ids, (50..50 + needed).collect(), "each id once, none left over");
            for region in regions {
                let on: BTreeSet<StoreId> = region.peers.iter().map(|peer| peer.store_id).collect();
                assert_eq!((on.len(), region.epoch), (replicas, RegionEpoch::INITIAL));
            }
            let share = count * replicas / stores as usize;
            assert!((1..=stores).all(|store| layout.regions_of(StoreId(store)).count() == share));
        }
    }
}
