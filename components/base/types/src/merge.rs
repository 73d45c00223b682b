//! Merging a region into its neighbour, and the resulting descriptors.
//!
//! The *source* ends, and the *target* gets its keys:
//! 1. The source's log freezes the source. After that it accepts only a thaw.
//! 2. The target's log absorbs the source, or changes the target's epoch in another way. In the second case the source
//!    thaws.
//!
//! So only the target's log decides.
//!
//! Proposing and applying use the same rules, so these rules are part of the log's format and never change.

use crate::descriptor::{Peer, PeerRole, RegionDescriptor};
use crate::epoch::{CommandKind, RegionEpoch};
use crate::error::RequestError;
use crate::id::{LogIndex, RegionId, StoreId, Term};
use crate::range::KeyRange;

/// Why a region serves no request: the region waits to end in its neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Freeze {
    /// The entry of the region's log that froze it.
    pub index: LogIndex,
    /// The term of the entry in front of that one.
    pub last_term: Term,
    /// The neighbour.
    pub target: RegionId,
    /// The neighbour's epoch. Under any other one it never absorbs the region.
    pub target_epoch: RegionEpoch,
}

/// A frozen region, as the neighbour hears of it that is to absorb the region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrozenRegion {
    /// The region behind its freeze.
    pub descriptor: RegionDescriptor,
    /// The entry of the region's log that froze it.
    pub freeze: LogIndex,
    /// The term of the entry in front of that one.
    pub last_term: Term,
}

impl FrozenRegion {
    /// What is remembered of the region once it has ended in its neighbour.
    ///
    /// # Panics
    /// When the freeze is the log's first entry: a region's log begins behind entry 5.
    pub fn ended(&self, neighbour: &RegionDescriptor) -> EndedRegion {
        let last = self.freeze.0.checked_sub(1).expect("no log begins with a freeze");
        let region = self.descriptor.id;
        let last_term = self.last_term;
        EndedRegion { region, last: LogIndex(last), last_term, version: neighbour.epoch.version }
    }
}

/// A region that has ended in its neighbour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndedRegion {
    /// The region.
    pub region: RegionId,
    /// The last entry of the region's log in front of its freeze. Every member of the region had the log up to here on
    /// disk.
    pub last: LogIndex,
    /// The term of that entry.
    pub last_term: Term,
    /// The neighbour's version with the region's keys.
    pub version: u64,
}

/// What a store keeps for ever of a region that had a peer there and has ended (D13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// The region.
    pub ended: EndedRegion,
    /// A region that got its keys.
    pub heir: RegionId,
    /// Whether the heir is known to be the merge's target. A list of ended regions does not say so: the keys may have
    /// come to the heir through other regions.
    pub is_direct: bool,
}

impl RegionDescriptor {
    /// The region behind its freeze.
    ///
    /// # Errors
    /// `Invalid`, with the reason. The same on every replica.
    pub fn freeze(&self, target: RegionId) -> Result<Self, RequestError> {
        if target == self.id || target == RegionId(0) {
            return Err(invalid(format!("region {} cannot end in region {target}", self.id)));
        }
        if self.is_joint() {
            return Err(invalid("the region is between two configurations: merge it behind the change".to_owned()));
        }
        Ok(Self { epoch: self.epoch.after(CommandKind::Freeze, 1), ..self.clone() })
    }

    /// The region behind its thaw.
    #[must_use]
    pub fn thaw(&self) -> Self {
        Self { epoch: self.epoch.after(CommandKind::Thaw, 1), ..self.clone() }
    }

    /// The region with the keys of a frozen neighbour.
    ///
    /// # Errors
    /// `Invalid`, with the reason, when the two do not fit. The same on every replica.
    pub fn absorb(&self, source: &Self) -> Result<Self, RequestError> {
        if self.is_system() || source.is_system() {
            return Err(invalid("the system region has no neighbours".to_owned()));
        }
        if self.is_joint() || source.is_joint() {
            return Err(invalid("a region is between two configurations: merge behind the change".to_owned()));
        }
        if members(self) != members(source) {
            return Err(invalid(format!("regions {} and {} have members on different stores", self.id, source.id)));
        }
        let meets = |left: &KeyRange, right: &KeyRange| !left.end.is_empty() && left.end == right.start;
        let range = if meets(&source.range, &self.range) {
            KeyRange { start: source.range.start.clone(), end: self.range.end.clone() }
        } else if meets(&self.range, &source.range) {
            KeyRange { start: self.range.start.clone(), end: source.range.end.clone() }
        } else {
            return Err(invalid(format!("regions {} and {} are no neighbours", self.id, source.id)));
        };
        let growth = self.epoch.version.max(source.epoch.version) + 1 - self.epoch.version;
        Ok(Self { range, epoch: self.epoch.after(CommandKind::Absorb, growth), ..self.clone() })
    }
}

/// Stores and roles of the members, in one order.
fn members(region: &RegionDescriptor) -> Vec<(StoreId, PeerRole)> {
    let mut members: Vec<_> = region.peers.iter().map(|Peer { store_id, role, .. }| (*store_id, *role)).collect();
    members.sort_by_key(|(store, _)| *store);
    members
}

fn invalid(reason: String) -> RequestError {
    RequestError::Invalid { reason }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::id::PeerId;
    use crate::membership::MemberChange;

    fn region(id: u64, start: &'static str, end: &'static str, version: u64, stores: &[u64]) -> RegionDescriptor {
        RegionDescriptor {
            id: RegionId(id),
            range: KeyRange::new(start, end),
            epoch: RegionEpoch { conf_ver: 4, version },
            peers: stores.iter().map(|store| Peer::voter(PeerId(id * 10 + store), StoreId(*store))).collect(),
        }
    }

    #[test]
    fn the_target_is_newer_than_both_and_keeps_its_members() {
        let left = region(1, "", "m", 7, &[1, 2]);
        let right = region(2, "m", "", 9, &[2, 1]);
        for (target, source) in [(&left, &right), (&right, &left)] {
            let merged = target.absorb(source).unwrap();
            assert_eq!((merged.range, merged.epoch.version), (KeyRange::all(), 10));
            assert_eq!((merged.id, merged.epoch.conf_ver, &merged.peers), (target.id, 4, &target.peers));
        }
    }

    #[test]
    fn what_does_not_fit_is_refused() {
        let target = region(1, "d", "m", 7, &[1, 2]);
        let learner = |mut region: RegionDescriptor| {
            region.peers[0].role = PeerRole::Learner;
            region
        };
        let joint = [MemberChange::vote(PeerId(29), StoreId(9)), MemberChange::learn(PeerId(21), StoreId(1))];
        for (source, reason) in [
            (region(2, "m", "", 7, &[1, 3]), "different stores"),
            (learner(region(2, "m", "", 7, &[1, 2])), "different stores"),
            (region(2, "p", "", 7, &[1, 2]), "no neighbours"),
            (region(2, "", "c", 7, &[1, 2]), "no neighbours"),
            (region(2, "m", "", 7, &[1, 2]).change_members(&joint).unwrap(), "two configurations"),
        ] {
            let error = target.absorb(&source).unwrap_err().to_string();
            assert!(error.contains(reason), "{source:?}: {error}");
        }
        // The last region's end and the first one's start are both empty, and no border.
        let first = region(1, "", "d", 7, &[1]);
        let last = region(2, "m", "", 7, &[1]);
        assert!(first.absorb(&last).is_err() && last.absorb(&first).is_err());
        assert!(target.freeze(RegionId(1)).is_err() && target.freeze(RegionId(0)).is_err());
    }

    #[test]
    fn a_freeze_and_a_thaw_change_the_epoch_alone() {
        let before = region(1, "d", "m", 7, &[1, 2]);
        let frozen = before.freeze(RegionId(2)).unwrap();
        assert_eq!(frozen, RegionDescriptor { epoch: RegionEpoch { conf_ver: 5, version: 8 }, ..before.clone() });
        let thawed = frozen.thaw();
        assert_eq!(thawed, RegionDescriptor { epoch: RegionEpoch { conf_ver: 5, version: 9 }, ..before });
    }
}
