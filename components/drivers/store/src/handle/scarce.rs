//! Says for which keys space is *scarce*: their garbage must go at once, and not when that is cheap (T20).
//!
//! Space is scarce for all keys of a region if a member's disk is short, and for the keys of a prefix whose quota is
//! nearly used. The region's leader then runs GC on these keys at each new safe point, and each replica compacts them
//! after their deletes.

use types::{KeyRange, RegionDescriptor, RegionId, StoreId};

use super::StoreHandle;

impl StoreHandle {
    /// Names the ranges of stored keys whose quotas are nearly used. The store forgets them after a minute.
    pub fn set_near_quotas(&self, ranges: Vec<KeyRange>) {
        self.parts.near_quotas.set(ranges, self.now());
    }

    /// See [`Host::scarce_part`](layer::Host::scarce_part).
    pub fn scarce_part(&self, region: RegionId) -> Option<KeyRange> {
        let view = self.region(region)?;
        let RegionDescriptor { range, peers, .. } = &*view.descriptor;
        if peers.iter().any(|peer| self.is_disk_full_at(peer.store_id)) {
            return Some(range.clone());
        }
        self.scarce_part_here(range)
    }

    /// The part of a range for which space is scarce at this store, whatever the other stores' disks hold.
    pub(crate) fn scarce_part_here(&self, range: &KeyRange) -> Option<KeyRange> {
        if self.scarce_bytes().is_some() {
            return Some(range.clone());
        }
        self.parts.near_quotas.part_of(range, self.now())
    }

    /// Whether the disk of a store is full: of this store, or of one with which it shares a region.
    pub fn is_disk_full_at(&self, store: StoreId) -> bool {
        if store == self.ident().store { self.disk().is_full } else { self.parts.disk.accounts().is_full_at(store) }
    }
}
