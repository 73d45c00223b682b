//! Peers of merged regions, on a store that never applies the merge (D13).
//!
//! A peer that installs a snapshot, or is removed, may skip merges in its region's log. The peers of the regions that
//! ended in these merges would then wait for ever, and keep their keys. So a snapshot, and a message that removes a
//! peer, carry a list of these regions. The list is bounded, so the store adds the regions whose peers have heard of
//! their end from other stores. All these peers end first. Then the snapshot replaces them too, or they are removed
//! together with the other peer. If the snapshot or the removal is given up, they keep their keys and rest, because the
//! other region's log or its next snapshot will need them.

use engine::{StateBatch, meta};
use region::RangeInput;
use types::{End, EndedRegion, Instant, PeerId, RegionId};

use super::Lifecycle;
use crate::error::StoreError;

/// Adds to a batch how a region has ended, if the store knows of an end. The record must be durable before the region's
/// log goes: it holds the target's floor, and other stores may have to ask for it.
pub(super) fn record_end(lifecycle: &Lifecycle, batch: &mut StateBatch, region: RegionId) {
    if let Some(end) = lifecycle.claims.end(region) {
        meta::put_end(batch, &end);
    }
}

/// The peers of regions that have ended in another one, until all these peers have ended on this store.
pub(super) struct Sources {
    ended: Vec<EndedRegion>,
    asked_at: Option<Instant>,
}

impl Sources {
    pub(super) fn new(ended: Vec<EndedRegion>) -> Self {
        Self { ended, asked_at: None }
    }

    /// Leaves the recovery-fenced peers to the recovery (U4). Returns whether there was one.
    pub(super) fn spare_recovery_fenced(&mut self, lifecycle: &Lifecycle) -> Result<bool, StoreError> {
        let all = std::mem::take(&mut self.ended);
        for ended in &all {
            if !lifecycle.is_recovery_fenced_source(ended.region)? {
                self.ended.push(*ended);
            }
        }
        Ok(self.ended.len() < all.len())
    }

    /// Returns the peers after all of them have ended and S holds everything that they applied. Until then asks them to
    /// end, again at every tick: a peer may just be restarting its machine, or not exist yet.
    pub(super) fn gather(&mut self, lifecycle: &Lifecycle, to: RegionId) -> Option<Vec<(RegionId, PeerId)>> {
        let waiting = match lifecycle.claims.drained_peers(&self.ended) {
            Ok(peers) => return Some(peers),
            Err(waiting) => waiting,
        };
        let now = lifecycle.env.clock.now();
        if self.asked_at.is_none_or(|asked_at| now.since(asked_at) >= lifecycle.env.config.tick) {
            self.asked_at = Some(now);
            for ended in waiting {
                // Before the peer ends: it then asks no other store, and the next list may be too short for it (D13).
                lifecycle.claims.note_end(End { ended, heir: to, is_direct: false });
                lifecycle.tell(ended.region, RangeInput::Yield { ended, to, merged: None });
            }
        }
        None
    }
}
