//! The store's arbiter: it decides which peers may live on this store, and which region owns which keys (D11).
//!
//! A split, a message and a snapshot must claim the region's id and keys here before they write anything, and a removal
//! releases them as its last step (D9). So two of them never create the same peer, or two regions with the same keys.
//! For a removed peer the arbiter remembers what L remembers: the smallest id that a future peer of the region may
//! have.
//!
//! A region's peer on a store is in one of the states below. The last five columns are the requests that may change the
//! state, with the state that follows. An empty cell means that the request is refused. `claims::tests` checks this
//! table.
//!
//! | state | raft machine | a message creates the peer | a split creates the child | a snapshot replaces it | it is removed | its region has ended in another |
//! |---|---|---|---|---|---|---|
//! | Absent | none | Uninitialized | Splitting, anew | | | |
//! | Uninitialized | runs, without a range | | Splitting, taking over | Replacing | Leaving | Merging |
//! | Dormant | none, waits for its parent's replay | | Splitting, awaking | | | |
//! | Splitting | none, or the uninitialized peer's | | as before | | | |
//! | Creating | none | | | | | |
//! | Live | runs | | | Replacing | Leaving | Merging |
//! | Replacing | ended | | | | | |
//! | Fenced | runs, silent | | | Replacing | Leaving | Merging |
//! | Leaving | ended | | | | | |
//! | Merging | ended | | | | | |
//!
//! A snapshot, and a split for a peer without a log, are also refused below the region's floor (D13).
//!
//! A decision makes a first peer of the system region Creating, if the region never had a peer here (C2). A recovery
//! does the same for a successor, and makes a drained Merging peer Leaving unless a target's log awaits it (U8).
//!
//! Splitting, Creating and Replacing end as Live, Leaving and Merging as Absent. If the keys of a snapshot are not
//! free, the peer's state stays as it was. A restart reads the states from both engines, and continues unfinished
//! operations (`restart`).

mod recovery;

use std::collections::{BTreeMap, BTreeSet};

use apply::arbiter::{Arbiter, Birth};
use bytes::Bytes;
use parking_lot::Mutex;
use types::{End, EndedRegion, Generation, KeyRange, PeerId, RegionId, successor};

pub(super) use self::recovery::Holding;
use super::ends::Ends;

/// The state of a region's peer on this store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerState {
    /// The store has no peer of the region.
    Absent,
    /// A message created the peer. It has neither range nor members yet.
    Uninitialized,
    /// A split created the peer, and a crash undid the split in S. The peer waits for its parent's replay (D8).
    Dormant,
    /// A split creates the peer. Apply has executed the split, or is just doing so.
    Splitting(Making),
    /// A decision creates the peer (C2).
    Creating,
    /// The peer runs, with a range.
    Live,
    /// A snapshot replaces the peer's log and state (D10).
    Replacing,
    /// The files of the peer's snapshot were damaged before it was installed. The peer is silent until it gets another
    /// snapshot (D10).
    Fenced,
    /// The peer is being removed (D9).
    Leaving,
    /// The peer's region has ended in another one, which takes the keys (D13).
    Merging {
        /// Whether S holds everything that the peer applied.
        is_drained: bool,
    },
}

/// How a split creates a child, and the child's parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Making {
    parent: RegionId,
    how: How,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum How {
    /// The store had nothing of the child.
    Anew,
    /// A message created the peer before. Its term and vote stay (D11).
    TakingOver,
    /// The child existed before a crash undid the split in S. Its log stays.
    Awaking,
}

#[derive(Clone, Debug)]
pub(crate) struct Claim {
    state: PeerState,
    /// The peer on this store, in any state.
    peer: Option<PeerId>,
    /// The smallest id that a new peer may have here (D7).
    next_peer: PeerId,
    /// The keys that the region owns, or that are reserved for it.
    ranges: Vec<KeyRange>,
    /// How often the ranges were replaced by anything but a split.
    revision: u32,
    /// The generation of the newest `RawNode`.
    generation: Generation,
    /// Whether the data in the ranges were found to differ from most others'.
    is_quarantined: bool,
    /// Whether a target's log on this store has come to the entry that absorbs the region.
    is_awaited: bool,
    /// Whether the peer's own log has come to a merge whose source is gone (U10).
    is_stranded: bool,
}

impl Claim {
    pub(crate) fn new(
        state: PeerState,
        peer: Option<PeerId>,
        next_peer: PeerId,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> Self {
        assert_eq!(state == PeerState::Absent, peer.is_none(), "only an absent claim has no peer");
        let ranges = ranges.into_iter().collect();
        Self {
            state,
            peer,
            next_peer,
            ranges,
            revision: 0,
            generation: Generation(1),
            is_quarantined: false,
            is_awaited: false,
            is_stranded: false,
        }
    }

    pub(crate) fn peer(&self) -> Option<PeerId> {
        self.peer
    }

    /// The claim of a region that never had a peer here.
    fn absent() -> Self {
        Self::new(PeerState::Absent, None, PeerId(0), None)
    }

    /// Whether there is a peer that may be removed or replaced. False while another operation creates, replaces or
    /// removes it.
    fn is_settled(&self) -> bool {
        matches!(self.state, PeerState::Uninitialized | PeerState::Live | PeerState::Fenced)
    }
}

/// The store's claims.
#[derive(Default)]
pub(crate) struct Claims {
    inner: Mutex<Inner>,
}

/// No two regions have a key in common. The exception is a split's child and its parent: the parent also has the
/// child's keys until the child starts.
#[derive(Default)]
struct Inner {
    regions: BTreeMap<RegionId, Claim>,
    /// The ranges by start key and region, with their end keys; an empty end key means no end. A range within another
    /// range of the same region is left out. This index makes lookups fast: a store has many regions, and messages for
    /// unknown peers may arrive as often as heartbeats.
    starts: BTreeMap<(Bytes, RegionId), Bytes>,
    /// The children that splits have claimed. A child stays here until a look finds that it has started.
    children: BTreeSet<RegionId>,
    ends: Ends,
}

impl Inner {
    fn note_end(&mut self, end: End) {
        self.ends.note(end);
        if self.regions.get(&end.ended.region).is_some_and(|claim| claim.peer.is_some()) {
            self.ends.await_heir(end.ended.region, end.heir);
        }
    }

    /// Takes the ranges from a peer whose region has ended in another one. The rest of the peer will be removed.
    fn release(&mut self, region: RegionId) -> Vec<KeyRange> {
        self.claim(region).state = PeerState::Leaving;
        let ranges = self.claim(region).ranges.clone();
        self.set_ranges(region, Vec::new());
        ranges
    }

    /// The claim of a region. A region that never had a peer here gets a new claim.
    fn claim(&mut self, region: RegionId) -> &mut Claim {
        self.regions.entry(region).or_insert_with(Claim::absent)
    }

    /// Replaces a region's ranges, as a new revision.
    fn set_ranges(&mut self, region: RegionId, ranges: Vec<KeyRange>) {
        let claim = self.claim(region);
        claim.revision = claim.revision.wrapping_add(1);
        self.index_ranges(region, ranges);
    }

    /// Replaces a region's ranges in its claim and in the index.
    fn index_ranges(&mut self, region: RegionId, ranges: Vec<KeyRange>) {
        let Self { regions, starts, .. } = self;
        let claim = regions.entry(region).or_insert_with(Claim::absent);
        for range in &claim.ranges {
            starts.remove(&(range.start.clone(), region));
        }
        let is_within_another = |range: &KeyRange| ranges.iter().any(|other| other != range && other.encloses(range));
        for range in ranges.iter().filter(|range| !range.is_empty() && !is_within_another(range)) {
            starts.insert((range.start.clone(), region), range.end.clone());
        }
        claim.ranges = ranges;
    }

    /// Whether a region other than these has a key of the range.
    fn overlaps(&self, range: &KeyRange, except: &[RegionId]) -> bool {
        self.holder(range, except).is_some()
    }

    /// A region other than these that has a key of the range.
    fn holder(&self, range: &KeyRange, except: &[RegionId]) -> Option<RegionId> {
        if range.is_empty() {
            return None;
        }
        let from = (range.start.clone(), RegionId(0));
        let mut inside = self.starts.range(from.clone()..).take_while(|((start, _), _)| range.is_below_end(start));
        if let Some(((_, owner), _)) = inside.find(|((_, owner), _)| !except.contains(owner)) {
            return Some(*owner);
        }
        for ((_, owner), end) in self.starts.range(..from).rev().filter(|((_, owner), _)| !except.contains(owner)) {
            if end.is_empty() || *end > range.start {
                return Some(*owner);
            }
            // Ranges do not overlap, so the ranges further left end before this one begins. The exception is the parent
            // of a split's child.
            if !self.is_being_made(*owner) {
                return None;
            }
        }
        None
    }

    fn is_being_made(&self, region: RegionId) -> bool {
        self.regions.get(&region).is_some_and(|claim| matches!(claim.state, PeerState::Splitting(_)))
    }
}

/// A region, and those that have ended in it.
fn with_ended(region: RegionId, ended: &[EndedRegion]) -> Vec<RegionId> {
    ended.iter().map(|ended| ended.region).chain([region]).collect()
}

impl Claims {
    /// The claims that a start has found in both engines.
    pub(crate) fn new(found: impl IntoIterator<Item = (RegionId, Claim)>) -> Self {
        let mut inner = Inner::default();
        for (region, mut claim) in found {
            let ranges = std::mem::take(&mut claim.ranges);
            inner.regions.insert(region, claim);
            inner.set_ranges(region, ranges);
        }
        Self { inner: Mutex::new(inner) }
    }

    /// The same with the ends that a start has found in S.
    pub(crate) fn knowing(self, ends: Vec<End>) -> Self {
        ends.into_iter().for_each(|end| self.note_end(end));
        self
    }

    /// The state of a region's peer, and the peer's id.
    pub(super) fn state(&self, region: RegionId) -> (PeerState, Option<PeerId>) {
        let inner = self.inner.lock();
        inner.regions.get(&region).map_or((PeerState::Absent, None), |claim| (claim.state.clone(), claim.peer))
    }

    /// Claims a peer for a message. Returns the reason if the message may not create the peer. Regions that have ended
    /// in this one do not block its keys.
    pub(super) fn invite(
        &self,
        region: RegionId,
        peer: PeerId,
        range: &KeyRange,
        ended: &[EndedRegion],
    ) -> Option<&'static str> {
        let mut inner = self.inner.lock();
        if inner.overlaps(range, &with_ended(region, ended)) {
            return Some("its range is still another region's here");
        }
        let claim = inner.claim(region);
        if claim.state != PeerState::Absent {
            return Some("the region has a peer here");
        }
        if peer < claim.next_peer {
            return Some("that peer, or a later one, was here and is gone");
        }
        assert_eq!(claim.peer, None, "a store has at most one peer of a region (D7)");
        claim.state = PeerState::Uninitialized;
        claim.peer = Some(peer);
        None
    }

    /// Claims a first peer of the system region. False if the region has or had a peer here: the first members have the
    /// region's lowest ids, so this one would vote again without its promises (C2, D7).
    pub(super) fn creates(&self, region: RegionId, peer: PeerId) -> bool {
        let mut inner = self.inner.lock();
        let claim = inner.claim(region);
        if claim.state != PeerState::Absent || claim.next_peer > PeerId(0) {
            return false;
        }
        (claim.state, claim.peer) = (PeerState::Creating, Some(peer));
        true
    }

    /// The other regions that have keys on this store which the leader of `region` claims.
    pub(super) fn rivals(&self, region: RegionId, range: &KeyRange, ended: &[EndedRegion]) -> BTreeSet<RegionId> {
        if range.is_system() {
            return BTreeSet::new();
        }
        let inner = self.inner.lock();
        let own = with_ended(region, ended);
        let inside = inner.starts.range((range.start.clone(), RegionId(0))..);
        let inside = inside.take_while(|((start, _), _)| range.is_below_end(start)).map(|((_, owner), _)| *owner);
        let at_start = inner.holder(&KeyRange::new(range.start.clone(), successor(&range.start)), &own);
        inside.filter(|owner| !own.contains(owner)).chain(at_start).collect()
    }

    /// How a split creates this child; `None` if the child has no claim.
    pub(super) fn making(&self, child: RegionId) -> Option<How> {
        match self.state(child).0 {
            PeerState::Splitting(Making { how, .. }) => Some(how),
            _ => None,
        }
    }

    /// Whether a split of this region has a claimed child that has not started yet.
    pub(super) fn has_pending_children(&self, parent: RegionId) -> bool {
        let Inner { regions, children, .. } = &mut *self.inner.lock();
        let parent_of = |child: &RegionId| match regions.get(child)?.state {
            PeerState::Splitting(making) => Some(making.parent),
            _ => None,
        };
        children.retain(|child| parent_of(child).is_some());
        children.iter().any(|child| parent_of(child) == Some(parent))
    }

    /// Notes that a peer runs with this range, also after its range has changed.
    pub(super) fn lives(&self, region: RegionId, peer: PeerId, range: KeyRange) {
        let mut inner = self.inner.lock();
        let claim = inner.claim(region);
        claim.state = PeerState::Live;
        claim.peer = Some(peer);
        claim.next_peer = claim.next_peer.max(PeerId(peer.0 + 1));
        inner.set_ranges(region, vec![range]);
    }

    /// The revision of a region's ranges, for [`shrinks`](Self::shrinks).
    pub(super) fn revision(&self, region: RegionId) -> u32 {
        self.inner.lock().regions.get(&region).map_or(0, |claim| claim.revision)
    }

    /// Gives a parent its smaller range after a split, if the parent still has keys. The children own the rest.
    ///
    /// The parent learnt of the split at `revision`. While the split's round was written, a merge, a snapshot or a new
    /// `RawNode` may have given the parent newer ranges. These ranges stay.
    pub(super) fn shrinks(&self, parent: RegionId, revision: u32, range: KeyRange) {
        let mut inner = self.inner.lock();
        if inner.regions.get(&parent).is_some_and(|claim| claim.revision == revision && !claim.ranges.is_empty()) {
            inner.index_ranges(parent, vec![range]);
        }
    }

    /// Reserves ranges and the peer for a snapshot, and takes the ranges of the sources: regions that have ended in
    /// this one. False in four cases: another region owns one of the keys; another operation changes the peer; the
    /// peer has a newer `RawNode` than the one that took the snapshot; or the snapshot's version is below the floor.
    pub(super) fn reserve(
        &self,
        region: RegionId,
        peer: PeerId,
        (generation, version): (Generation, u64),
        ranges: &[KeyRange],
        sources: &[(RegionId, PeerId)],
    ) -> bool {
        let mut inner = self.inner.lock();
        let own: Vec<RegionId> = sources.iter().map(|(source, _)| *source).chain([region]).collect();
        if version < inner.ends.floor(region) || ranges.iter().any(|range| inner.overlaps(range, &own)) {
            return false;
        }
        let Some(claim) = inner.regions.get_mut(&region) else { return false };
        if !claim.is_settled() || claim.peer != Some(peer) || claim.generation != generation {
            return false;
        }
        (claim.is_quarantined, claim.is_awaited, claim.is_stranded) = (false, false, false);
        let mut reserved = ranges.to_vec();
        // The ranges of a fenced peer are only partly cleared. The new snapshot must clear them too.
        let before = std::mem::replace(&mut claim.state, PeerState::Replacing);
        if before == PeerState::Fenced {
            reserved.extend(claim.ranges.iter().cloned());
        }
        for (source, _) in sources {
            reserved.extend(inner.release(*source));
        }
        inner.set_ranges(region, reserved);
        true
    }

    /// Whether the keys and the peer are free for a snapshot now. `ended` are the regions that have ended in this one.
    pub(super) fn is_free_for(&self, region: RegionId, peer: PeerId, range: &KeyRange, ended: &[EndedRegion]) -> bool {
        let inner = self.inner.lock();
        let is_replaceable = |claim: &Claim| claim.peer == Some(peer) && claim.is_settled();
        inner.regions.get(&region).is_some_and(is_replaceable) && !inner.overlaps(range, &with_ended(region, ended))
    }

    /// Marks the peer as leaving. False if a split needs the peer, which then stays.
    pub(super) fn leaves(&self, region: RegionId) -> bool {
        let mut inner = self.inner.lock();
        let Some(claim) = inner.regions.get_mut(&region) else { return false };
        if !claim.is_settled() {
            return false;
        }
        claim.state = PeerState::Leaving;
        true
    }

    /// Marks the peer of a merged region. False if another operation changes the peer; that operation comes first.
    pub(super) fn yields(&self, region: RegionId) -> bool {
        let mut inner = self.inner.lock();
        let Some(claim) = inner.regions.get_mut(&region).filter(|claim| claim.is_settled()) else { return false };
        claim.state = PeerState::Merging { is_drained: false };
        true
    }

    /// Notes that S holds everything that the peer of a merged region applied. False if the peer is being removed by
    /// now.
    pub(super) fn drained(&self, region: RegionId) -> bool {
        let mut inner = self.inner.lock();
        if let Some(PeerState::Merging { is_drained }) = inner.regions.get_mut(&region).map(|claim| &mut claim.state) {
            *is_drained = true;
            return true;
        }
        false
    }

    /// Gives a region the keys of another one, which has ended in it.
    pub(super) fn absorbs(&self, region: RegionId, range: KeyRange, source: EndedRegion) {
        let mut inner = self.inner.lock();
        // Under one lock: between the two changes the keys would look free, and a third region could claim them (D11).
        let _the_same_keys = inner.release(source.region);
        inner.set_ranges(region, vec![range]);
        inner.ends.absorb(source, region);
        let is_quarantined = inner.claim(source.region).is_quarantined;
        inner.claim(region).is_quarantined |= is_quarantined;
    }

    /// The peers of merged regions on this store, if all of them have ended and S holds everything that they applied.
    /// Otherwise the regions whose peers must still end.
    pub(super) fn drained_peers(&self, ended: &[EndedRegion]) -> Result<Vec<(RegionId, PeerId)>, Vec<EndedRegion>> {
        let inner = self.inner.lock();
        let mut drained = Vec::new();
        let mut waiting = Vec::new();
        for ended in ended {
            let Some(claim) = inner.regions.get(&ended.region) else { continue };
            match (&claim.state, claim.peer) {
                (PeerState::Absent, _) | (_, None) => {}
                (PeerState::Merging { is_drained: true }, Some(peer)) => drained.push((ended.region, peer)),
                _ => waiting.push(*ended),
            }
        }
        if waiting.is_empty() { Ok(drained) } else { Err(waiting) }
    }

    /// Marks the peer of a merged region as leaving, together with the other region's peer. Returns the range that it
    /// still owns.
    pub(super) fn goes(&self, region: RegionId) -> Option<KeyRange> {
        let mut inner = self.inner.lock();
        let claim = inner.claim(region);
        claim.state = PeerState::Leaving;
        claim.ranges.first().cloned()
    }

    /// The region that has a merged region's keys now, after any number of merges. The region itself if it has not
    /// ended.
    pub(super) fn heir(&self, region: RegionId) -> RegionId {
        self.inner.lock().ends.heir(region)
    }

    /// How a region ended, if this store knows that it did.
    pub(super) fn end(&self, region: RegionId) -> Option<End> {
        self.inner.lock().ends.get(region)
    }

    /// Notes that a region has ended. If the target is known, the target gets no state from before the merge from now
    /// on.
    pub(super) fn note_end(&self, end: End) {
        self.inner.lock().note_end(end);
    }

    /// The lowest version of a snapshot that the region may take.
    pub(super) fn floor(&self, region: RegionId) -> u64 {
        self.inner.lock().ends.floor(region)
    }

    /// The regions that have ended in this one up to a version: those of its list, and others that still have a peer
    /// here.
    pub(super) fn sources(&self, region: RegionId, version: u64, listed: &[EndedRegion]) -> Vec<EndedRegion> {
        self.inner.lock().ends.complete(region, version, listed)
    }

    /// Whether the region had a peer here, and has none now.
    pub(super) fn has_left(&self, region: RegionId) -> bool {
        let has_left = |claim: &Claim| claim.state == PeerState::Absent && claim.next_peer > PeerId(0);
        self.inner.lock().regions.get(&region).is_some_and(has_left)
    }

    /// Marks the data of these keys as different from most others'. Returns the regions that have them.
    pub(super) fn quarantine(&self, range: &KeyRange) -> Vec<RegionId> {
        let mut marked = Vec::new();
        for (region, claim) in &mut self.inner.lock().regions {
            if claim.state != PeerState::Replacing && claim.ranges.iter().any(|own| own.overlaps(range) || own == range)
            {
                claim.is_quarantined = true;
                marked.push(*region);
            }
        }
        marked
    }

    /// Whether a region has data that differ from most others'.
    pub(super) fn is_quarantined(&self, region: RegionId) -> bool {
        self.inner.lock().regions.get(&region).is_some_and(|claim| claim.is_quarantined)
    }

    /// Notes regions that have ended in another one, from that region's log or snapshot.
    pub(super) fn inherits(&self, region: RegionId, ended: &[EndedRegion]) {
        if !ended.is_empty() {
            self.inner.lock().ends.inherit(region, ended);
        }
    }

    /// Notes that the peer is removed, with all its data.
    pub(super) fn left(&self, region: RegionId, next_peer: PeerId) {
        let mut inner = self.inner.lock();
        if let Some(claim) = inner.regions.get_mut(&region) {
            claim.state = PeerState::Absent;
            claim.peer = None;
            (claim.is_quarantined, claim.is_awaited, claim.is_stranded) = (false, false, false);
            claim.next_peer = claim.next_peer.max(next_peer);
            inner.set_ranges(region, Vec::new());
            inner.ends.close(region);
        }
    }

    /// The keys that a region owns, or that are reserved for it.
    pub(super) fn ranges(&self, region: RegionId) -> Vec<KeyRange> {
        self.inner.lock().regions.get(&region).map(|claim| claim.ranges.clone()).unwrap_or_default()
    }

    /// Whether any region owns or reserves a key of the range.
    pub(super) fn is_owned(&self, range: &KeyRange) -> bool {
        self.inner.lock().overlaps(range, &[])
    }

    /// A new generation, for the region's next `RawNode` (D11).
    pub(super) fn next_generation(&self, region: RegionId) -> Generation {
        let mut inner = self.inner.lock();
        let claim = inner.claim(region);
        claim.generation = Generation(claim.generation.0 + 1);
        claim.generation
    }
}

impl Arbiter for Claims {
    fn claim(&self, birth: Birth<'_>) -> bool {
        let Birth { child, peer, parent, .. } = birth;
        let mut inner = self.inner.lock();
        let is_new_enough = child.epoch.version >= inner.ends.floor(child.id);
        let is_quarantined = inner.claim(parent).is_quarantined;
        let claim = inner.claim(child.id);
        let same = claim.peer == Some(peer.id);
        let how = match &claim.state {
            PeerState::Absent if peer.id >= claim.next_peer && is_new_enough => How::Anew,
            PeerState::Uninitialized if same && is_new_enough => How::TakingOver,
            PeerState::Dormant if same => How::Awaking,
            PeerState::Splitting(making) if same => making.how,
            _ => return false,
        };
        claim.state = PeerState::Splitting(Making { parent, how });
        claim.peer = Some(peer.id);
        claim.is_quarantined |= is_quarantined;
        inner.set_ranges(child.id, vec![child.range.clone()]);
        inner.children.insert(child.id);
        true
    }
}

#[cfg(test)]
mod tests;
