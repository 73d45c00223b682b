//! The keys that a recovery has taken from their regions (U4).

use std::collections::BTreeMap;

use crate::{KeyRange, KeySet, RegionDescriptor};

/// The version of each cordon is a multiple of this number, and at least so far above all versions that its driver has seen.
pub const CORDON_STEP: u64 = 1_000_000;

/// Sets of keys, each with the lowest version at which a region may have one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cordons(BTreeMap<u64, KeySet>);

impl Cordons {
    /// Adds a cordon. Older cordons lose its keys, so a repeated recovery takes no more space.
    pub fn add(&mut self, version: u64, keys: &KeySet) {
        for range in keys.ranges() {
            self.0.range_mut(..version).for_each(|(_, older)| older.remove(&range));
            self.0.entry(version).or_default().insert(&range);
        }
        self.0.retain(|_, keys| !keys.is_empty());
    }

    /// The highest version; 0 without a cordon.
    pub fn newest(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(version, _)| *version)
    }

    /// Whether a range has a key of a cordon above a version.
    pub fn cover_range(&self, range: &KeyRange, version: u64) -> bool {
        self.iter().any(|(cordon, keys)| cordon > version && keys.overlaps(range))
    }

    /// Whether a peer with this descriptor is cordoned. An uninitialized peer has no keys.
    pub fn cover(&self, region: &RegionDescriptor) -> bool {
        !region.peers.is_empty() && self.cover_range(&region.range, region.epoch.version)
    }

    /// The cordons, by ascending version.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (u64, &KeySet)> {
        self.0.iter().map(|(version, keys)| (*version, keys))
    }
}
