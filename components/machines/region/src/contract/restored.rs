//! How a peer begins: from the engines, as the child of a split, uninitialized, or without its state.
//!
//! The first message for an uninitialized peer creates it. Such a peer knows only the ids of its region and of itself.
//! It has no range and no members, and its epoch is 0. It may vote, because raft lets a peer with a shorter log vote
//! for a candidate with a longer one. Its hard state is stored like that of other peers (D7). It never campaigns,
//! applies nothing, and serves no requests. A snapshot gives it its range, members and data.

use engine::{ApplyState, HardState, Invitation, SnapshotMarker};
use types::{Freeze, Gap, Generation, LogIndex, Peer, RangeChanges, RegionDescriptor, RegionId};

/// The state from which a peer starts. The driver has read it from both engines and checked it (D8).
#[derive(Clone, Debug)]
pub struct Restored {
    /// The region, from the state engine; without members for an uninitialized peer.
    pub descriptor: RegionDescriptor,
    /// This store's peer; its role is taken from the descriptor.
    pub peer: Peer,
    /// What the state engine has applied.
    pub apply_state: ApplyState,
    /// From the log engine, its commit index raised to the commit floor and to what is applied.
    pub hard_state: HardState,
    /// The newest index in the log; the truncated index when the log is empty.
    pub last_index: LogIndex,
    /// Bytes of log that the log engine holds, about.
    pub log_bytes: u64,
    /// This `RawNode`'s number.
    pub generation: Generation,
    /// The last changes of the region's range, from the state engine.
    pub range_changes: RangeChanges,
    /// The merges that this store may have missed; `None` if only the list of ended regions tells.
    pub gap: Option<Gap>,
    /// Why the region serves no request, if the region is frozen.
    pub freeze: Option<Freeze>,
    /// The message that created the peer, for an uninitialized peer that starts again.
    pub invitation: Option<Invitation>,
    /// Whether the peer may have voted before this start. If so, it neither votes nor campaigns for one election
    /// timeout (D8).
    pub may_have_voted: bool,
    /// Whether the state is missing (D10): see [`Restored::fenced`].
    pub fenced: bool,
}

impl Restored {
    /// A peer of a region that a split just made. It cannot have voted.
    pub fn born(descriptor: RegionDescriptor, peer: Peer, generation: Generation) -> Self {
        Self {
            descriptor,
            peer,
            apply_state: ApplyState::BORN,
            hard_state: HardState::BORN,
            last_index: ApplyState::BORN.applied,
            log_bytes: 0,
            generation,
            range_changes: RangeChanges::default(),
            gap: None,
            freeze: None,
            invitation: None,
            may_have_voted: false,
            fenced: false,
        }
    }

    /// A peer that has nothing yet but what it may have promised: a hard state of its own, all zero for one that was
    /// just made. `may_have_voted` is for one that starts again (D8); the invitation is in its lifecycle record
    /// ([`Birth::Invited`](engine::Birth::Invited)).
    pub fn uninitialized(
        region: RegionId,
        peer: Peer,
        hard_state: HardState,
        invitation: Option<Invitation>,
        generation: Generation,
        may_have_voted: bool,
    ) -> Self {
        let apply_state = ApplyState::default();
        let descriptor = RegionDescriptor { id: region, ..RegionDescriptor::default() };
        Self {
            descriptor,
            peer,
            apply_state,
            hard_state,
            last_index: apply_state.applied,
            log_bytes: 0,
            generation,
            range_changes: RangeChanges::default(),
            gap: None,
            freeze: None,
            invitation,
            may_have_voted,
            fenced: false,
        }
    }

    /// A peer whose log was reset for a snapshot, as its marker says, and whose state is missing because the snapshot's
    /// files are damaged (D10). It stays [fenced](crate::Region::is_fenced) until a new snapshot ends it.
    ///
    /// The marker stays in L until then, and the ranges that it clears stay reserved. An
    /// [`ApplySnapshot`](crate::SnapshotEffect::Apply) of this peer writes a marker in its place that clears those
    /// ranges as well and absorbs the same regions; a [`Destroy`](crate::MembersEffect::Destroy) clears them too, and
    /// drops the marker in its batch of L.
    pub fn fenced(marker: &SnapshotMarker, peer: Peer, hard_state: HardState, generation: Generation) -> Self {
        let (index, term) = (marker.index, marker.term);
        Self {
            descriptor: marker.descriptor.clone(),
            peer,
            apply_state: ApplyState { applied: index, applied_term: term, truncated: index, truncated_term: term },
            hard_state: HardState { commit: hard_state.commit.max(index), ..hard_state },
            last_index: index,
            log_bytes: 0,
            generation,
            range_changes: marker.range_changes.clone(),
            gap: None,
            freeze: None,
            invitation: None,
            may_have_voted: true,
            fenced: true,
        }
    }
}
