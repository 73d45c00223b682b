//! What a recovery after a lost quorum reads and changes in the claims.

use std::collections::BTreeMap;

use types::{Generation, KeyRange, KeySet, PeerId, RegionDescriptor, RegionId};

use super::{Claim, Claims, PeerState};

/// The claim of a peer at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holding {
    pub(crate) state: PeerState,
    pub(crate) peer: PeerId,
    pub(crate) ranges: Vec<KeyRange>,
    pub(crate) generation: Generation,
    pub(crate) is_quarantined: bool,
    pub(crate) is_stranded: bool,
    /// Whether the peer has ended for a merge that no log on this store has come to. It rests, and keeps its keys.
    pub(crate) is_abandoned: bool,
}

impl Holding {
    pub(crate) fn overlaps(&self, keys: &KeySet) -> bool {
        self.ranges.iter().any(|range| keys.overlaps(range))
    }
}

impl Claim {
    fn is_abandoned(&self) -> bool {
        self.state == PeerState::Merging { is_drained: true } && !self.is_awaited
    }

    fn holding(&self) -> Option<Holding> {
        let Self { state, peer, ranges, generation, is_quarantined, is_stranded, .. } = self.clone();
        Some(Holding {
            state,
            peer: peer?,
            ranges,
            generation,
            is_quarantined,
            is_stranded,
            is_abandoned: self.is_abandoned(),
        })
    }
}

impl Claims {
    pub(crate) fn holding(&self, region: RegionId) -> Option<Holding> {
        self.inner.lock().regions.get(&region)?.holding()
    }

    /// The claims of all peers.
    pub(crate) fn holdings(&self) -> BTreeMap<RegionId, Holding> {
        self.inner.lock().regions.iter().filter_map(|(region, claim)| Some((*region, claim.holding()?))).collect()
    }

    /// Whether this peer is not here, and can never be created (D7).
    pub(crate) fn is_gone(&self, region: RegionId, peer: PeerId) -> bool {
        self.inner.lock().regions.get(&region).is_some_and(|claim| claim.next_peer > peer && claim.peer != Some(peer))
    }

    /// Notes that a target's log has come to the entry that absorbs this region.
    pub(in crate::lifecycle) fn await_source(&self, region: RegionId) {
        self.inner.lock().regions.entry(region).and_modify(|claim| claim.is_awaited = true);
    }

    pub(in crate::lifecycle) fn strand(&self, region: RegionId) {
        self.inner.lock().claim(region).is_stranded = true;
    }

    /// Marks the peer as leaving, if it is [abandoned](Holding::is_abandoned).
    pub(in crate::lifecycle) fn leaves_abandoned(&self, region: RegionId) -> bool {
        let mut inner = self.inner.lock();
        let claim = inner.regions.get_mut(&region).filter(|claim| claim.is_abandoned());
        claim.map(|claim| claim.state = PeerState::Leaving).is_some()
    }

    /// Whether successors can take their ids and keys. The keys may belong to the region that ends.
    pub(in crate::lifecycle) fn has_room(&self, ends: Option<RegionId>, successors: &[RegionDescriptor]) -> bool {
        let inner = self.inner.lock();
        successors
            .iter()
            .all(|new| !inner.regions.contains_key(&new.id) && !inner.overlaps(&new.range, ends.as_slice()))
    }

    /// Gives successors their keys, and releases the other keys of the region that ends.
    pub(in crate::lifecycle) fn succeed(&self, ends: Option<RegionId>, successors: &[RegionDescriptor]) {
        let mut inner = self.inner.lock();
        if let Some(region) = ends {
            inner.release(region);
        }
        for new in successors {
            let claim = inner.claim(new.id);
            (claim.state, claim.peer) = (PeerState::Creating, Some(new.peers[0].id));
            inner.set_ranges(new.id, vec![new.range.clone()]);
        }
    }
}
