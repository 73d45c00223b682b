//! The keys that a recovery has taken from their regions (U4).
//!
//! A recovery fence is not the flush fence of D4. A peer behind it is *recovery-fenced*; a *fenced* peer has lost its
//! state (D10).

use std::collections::BTreeMap;

use crate::{KeyRange, KeySet, RegionDescriptor};

/// The version of each recovery fence is a multiple of this number, and at least so far above all versions that its
/// driver has seen.
pub const RECOVERY_FENCE_STEP: u64 = 1_000_000;

/// Sets of keys, each with the lowest version at which a region may have one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryFences(BTreeMap<u64, KeySet>);

impl RecoveryFences {
    /// Adds a recovery fence. Older recovery fences lose its keys, so a repeated recovery takes no more space.
    pub fn add(&mut self, version: u64, keys: &KeySet) {
        for range in keys.ranges() {
            self.0.range_mut(..version).for_each(|(_, older)| older.remove(&range));
            self.0.entry(version).or_default().insert(&range);
        }
        self.0.retain(|_, keys| !keys.is_empty());
    }

    /// The highest version; 0 without a recovery fence.
    pub fn newest(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(version, _)| *version)
    }

    /// Whether a range has a key of a recovery fence above a version.
    pub fn cover_range(&self, range: &KeyRange, version: u64) -> bool {
        self.iter().any(|(recovery_fence, keys)| recovery_fence > version && keys.overlaps(range))
    }

    /// Whether a peer with this descriptor is recovery-fenced. An uninitialized peer has no keys.
    pub fn cover(&self, region: &RegionDescriptor) -> bool {
        !region.peers.is_empty() && self.cover_range(&region.range, region.epoch.version)
    }

    /// The recovery fences, by ascending version.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u64, &KeySet)> {
        self.0.iter().map(|(version, keys)| (*version, keys))
    }
}
