//! How a peer begins: as the child of a split, as a newcomer, or as a peer that has lost its state.
//!
//! The first message for a newcomer creates it. A newcomer knows only the ids of its region and of itself. It has no
//! range and no members, and its epoch is 0. It may vote, because raft lets a peer with a shorter log vote for a
//! candidate with a longer one. Its hard state is stored like that of other peers (D7). It never campaigns, applies
//! nothing, and serves no requests. A snapshot gives it its range, members and data.

use engine::{ApplyState, HardState, Invitation, SnapshotMarker};
use types::{Generation, Peer, RangeChanges, RegionDescriptor, RegionId};

use crate::machine::{Region, Restored};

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

    /// A peer that has nothing yet but what it may have promised: a hard state of its own, all zero for one that was just
    /// made. `may_have_voted` is for one that starts again (D8); the invitation is in its lifecycle record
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

    /// A peer whose log was reset for a snapshot, as its marker says, and whose state is missing because the snapshot's files are
    /// damaged (D10). It stays [fenced](Region::is_fenced) until a new snapshot ends it.
    ///
    /// The marker stays in L until then, and the ranges that it clears stay reserved. An
    /// [`ApplySnapshot`](crate::SnapshotEffect::Apply) of this peer writes a marker in its place that clears those ranges as well
    /// and absorbs the same regions; a [`Destroy`](crate::MembersEffect::Destroy) clears them too, and drops the marker in its batch of L.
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

impl Region {
    /// For a newcomer: remembers the sender of its first message, which it may ask later, and a conf_ver at which it
    /// was a member.
    pub(crate) fn remember_invitation(&mut self, invitation: Option<Invitation>) {
        let Some(Invitation { by, store, conf_ver }) = invitation.filter(|_| !self.is_initialized()) else { return };
        self.member_at = conf_ver;
        self.contacts.add(Peer::voter(by, store));
    }

    /// Whether the peer knows its region's range and members.
    pub fn is_initialized(&self) -> bool {
        !self.descriptor.peers.is_empty()
    }
}
