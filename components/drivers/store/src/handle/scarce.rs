//! Says for which keys space is *scarce*: their garbage must go at once, and not when that is cheap (T20).
//!
//! Space is scarce for all keys of a region if a member's disk is short, and for the keys of a prefix whose quota is
//! nearly used. The region's leader then runs GC on these keys at each new safe point, and each replica compacts them
//! after their deletes.

use types::{KeyRange, Peer, RegionId, StoreId};

use super::StoreHandle;

impl StoreHandle {
    /// Names the ranges of stored keys whose quotas are nearly used. The store forgets them after a minute.
    pub fn set_near_quotas(&self, ranges: Vec<KeyRange>) {
        self.parts.near_quotas.set(ranges, self.now());
    }

    /// See [`Host::scarce_part`](layer::Host::scarce_part).
    pub fn scarce_part(&self, region: RegionId) -> Option<KeyRange> {
        self.scarce_part_of(region, &self.region(region)?.descriptor.range)
    }

    /// The same for a range that the region has had. The region may have split or ended since.
    pub(crate) fn scarce_part_of(&self, region: RegionId, range: &KeyRange) -> Option<KeyRange> {
        let is_full = |peer: &Peer| self.is_disk_full_at(peer.store_id);
        let has_full_member = self.region(region).is_some_and(|view| view.descriptor.peers.iter().any(is_full));
        if has_full_member || self.scarce_bytes().is_some() {
            return Some(range.clone());
        }
        self.parts.near_quotas.part_of(range, self.now())
    }

    /// Whether the disk of a store is full: of this store, or of one with which it shares a region.
    pub fn is_disk_full_at(&self, store: StoreId) -> bool {
        if store == self.ident().store { self.disk().is_full } else { self.parts.disk.accounts().is_full_at(store) }
    }
}
