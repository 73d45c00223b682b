//! Starting a peer: its machines, its mailboxes, and its place in the table.

use std::sync::Arc;

use apply::RegionApplier;
use region::{Fortification, Input, RangeInput, Region, Restored, Role};
use types::{RegionId, Responder};

use crate::error::StoreError;
use crate::handle::RegionView;
use crate::pollers::apply::ApplyActor;
use crate::pollers::raft::RaftActor;
use crate::shared::Shared;

/// A peer that is made and does not work yet.
pub(crate) struct NewPeer {
    /// What the table shows of it; nothing, as long as it knows no members, is none, or is fenced.
    pub(crate) view: Option<RegionView>,
    raft: RaftActor,
    apply: ApplyActor,
}

impl NewPeer {
    pub(crate) fn new(shared: &Shared, restored: Restored) -> Result<Self, StoreError> {
        let parts = PeerParts::new(shared, restored, None)?;
        Ok(Self { view: parts.view, raft: RaftActor::new(parts.id, parts.region), apply: parts.apply })
    }

    pub(crate) fn region(&self) -> RegionId {
        self.raft.id
    }

    /// Lets it work. What the table shows of it must be there by now: its first change of role is told from there.
    pub(crate) fn begin(self, shared: &Shared) {
        let id = self.raft.id;
        shared.apply.register(id.0, self.apply);
        shared.raft.register(id.0, self.raft);
        // After `register`: a verdict that came while the peer was made has found no mailbox.
        if shared.lifecycle.claims.is_quarantined(id) {
            let _ = shared.raft.force_send(id.0, Input::Range(RangeInput::Quarantine).into());
        }
        // The first round makes what was committed before a restart be replayed without waiting for a message.
        let _ = shared.raft.force_send(id.0, Input::Inspect(Responder::new(|_| {})).into());
    }
}

/// What a peer consists of.
pub(crate) struct PeerParts {
    pub(crate) id: RegionId,
    pub(crate) view: Option<RegionView>,
    pub(crate) region: Region,
    pub(crate) apply: ApplyActor,
}

impl PeerParts {
    pub(crate) fn new(
        shared: &Shared,
        restored: Restored,
        fortification: Option<Fortification>,
    ) -> Result<Self, StoreError> {
        let id = restored.descriptor.id;
        let (peer, apply_state, term) = (restored.peer, restored.apply_state, restored.hard_state.term);
        let (fenced, freeze) = (restored.fenced, restored.freeze);
        shared.lifecycle.claims.inherits(id, restored.range_changes.ended());
        let log = Arc::clone(&shared.engines.log);
        let mut region = Region::new(Arc::clone(&shared.region_config), restored, log, &shared.around.logger)?;
        if shared.lifecycle.claims.is_quarantined(id) {
            region.begin_in_quarantine();
        }
        region.join(Arc::clone(&shared.beats.neighbours), fortification);
        let descriptor = Arc::clone(region.descriptor());
        let applier = RegionApplier::new(Arc::clone(&descriptor), peer.id, apply_state).with_freeze(freeze);
        let peer = descriptor.peer(peer.id).copied().filter(|_| !fenced);
        let view = peer.map(|peer| RegionView { descriptor, peer, role: Role::Follower, term, leader: None });
        Ok(Self { id, view, region, apply: ApplyActor { applier } })
    }
}
