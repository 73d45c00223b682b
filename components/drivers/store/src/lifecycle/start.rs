//! Starting a peer: its machines, its mailboxes, and its place in the table.

use std::sync::Arc;

use apply::RegionApplier;
use engine::{Durability, LogBatch, LogOp};
use region::{Fortification, Input, RangeInput, Region, Restored, Role};
use slog::info;
use types::{PeerId, RegionDescriptor, RegionId, Responder};

use super::{Lifecycle, birth_records, restore};
use crate::env::RegionView;
use crate::error::StoreError;
use crate::peer::{ApplyActor, Handover, RaftActor, TakeOver};

/// A peer that is made and does not work yet.
pub(super) struct NewPeer {
    /// What the table shows of the peer. `None` if the peer is uninitialized, removed or fenced.
    pub(super) view: Option<RegionView>,
    pub(super) region: Region,
    apply: ApplyActor,
}

impl Lifecycle {
    /// Starts a peer that a restart has found.
    pub(crate) fn start_restored(&self, restored: Restored) -> Result<(), StoreError> {
        let peer = self.new_peer(restored, None)?;
        if let Some(view) = peer.view.clone() {
            self.regions.restore(view);
        }
        self.start(peer);
        Ok(())
    }

    /// Starts a first peer of a region that no split has created. The region must be durable in S: a store does not
    /// start with such a peer in L alone (D8).
    pub(super) fn start_newborn(&self, region: &RegionDescriptor, peer: PeerId) -> Result<(), StoreError> {
        self.env.engines.log.write(LogBatch { ops: birth_records(region, peer).into() }, Durability::Synced)?;
        let restored = restore::from_engines(&self.env, region.id, self.claims.next_generation(region.id))?;
        let born = self.new_peer(restored, None)?;
        self.claims.lives(region.id, peer, region.range.clone());
        // Before the start: the peer's first change of role updates the table's entry.
        born.view.iter().for_each(|view| self.regions.show(view));
        self.start(born);
        Ok(())
    }

    /// Gives a resting peer its next machine, built from the contents of both engines. Returns whether the peer shall
    /// campaign.
    pub(crate) fn renew(&self, actor: &mut RaftActor) -> Result<bool, StoreError> {
        let id = actor.id();
        let generation = self.claims.next_generation(id);
        let Handover { fortification, take_over, waiting } =
            actor.resting().expect("only a resting peer is renewed").hand_over();
        // Before the next `RawNode` starts: the record of a split's child must be in L before the child's first write
        // (D7).
        if let Some(take_over) = &take_over {
            self.record_take_over(id, take_over)?;
        }
        let NewPeer { view, region, apply } =
            self.new_peer(restore::from_engines(&self.env, id, generation)?, fortification)?;
        self.router.open_apply(id, apply);
        if let Some(view) = view {
            // The claims before the table: the table shows only keys that the region owns (D11).
            self.claims.lives(id, view.peer.id, view.descriptor.range.clone());
            self.regions.show(&view);
        }
        info!(self.env.logger, "peer begins anew"; "region_id" => id.0, "generation" => generation.0);
        actor.run(region);
        waiting.into_iter().for_each(|responder| responder.respond(Some(generation)));
        Ok(take_over.is_some_and(|take_over| take_over.campaign))
    }

    /// Writes the lifecycle record of a split's child. The parent's commit floor was raised before. The region's
    /// machine rests, so nothing else writes for the region now.
    fn record_take_over(&self, region: RegionId, take_over: &TakeOver) -> Result<(), StoreError> {
        let ops = vec![LogOp::PutLifecycle { region, lifecycle: take_over.lifecycle }];
        Ok(self.env.engines.log.write(LogBatch { ops }, Durability::Synced)?)
    }

    /// Builds both machines of a peer. `fortification` comes from the peer's last machine (P6).
    pub(super) fn new_peer(
        &self,
        restored: Restored,
        fortification: Option<Fortification>,
    ) -> Result<NewPeer, StoreError> {
        let id = restored.descriptor.id;
        let peer = restored.peer;
        let apply_state = restored.apply_state;
        let term = restored.hard_state.term;
        let (fenced, freeze) = (restored.fenced, restored.freeze);
        self.claims.inherits(id, restored.range_changes.ended());
        let log = Arc::clone(&self.env.engines.log);
        let mut region = Region::new(Arc::clone(&self.region_config), restored, log, &self.env.logger)?;
        if self.claims.is_quarantined(id) {
            region.begin_in_quarantine();
        }
        if self.recovery_fences().cover(region.descriptor()) {
            region.begin_recovery_fenced();
        }
        if self.env.engines.disk.is_diverged(id, peer.id) {
            region.begin_diverged();
        }
        region.join(Arc::clone(self.liveness.neighbours()), fortification);
        let descriptor = Arc::clone(region.descriptor());
        let applier = RegionApplier::new(Arc::clone(&descriptor), peer.id, apply_state).with_freeze(freeze);
        let peer = descriptor.peer(peer.id).copied().filter(|_| !fenced);
        let view = peer.map(|peer| RegionView { descriptor, peer, role: Role::Follower, term, leader: None });
        Ok(NewPeer { view, region, apply: ApplyActor { applier } })
    }

    /// Lets a peer work. The table must have its view by now, because the first change of role updates the view.
    pub(super) fn start(&self, peer: NewPeer) {
        let id = peer.region.descriptor().id;
        self.router.open(RaftActor::new(peer.region), peer.apply);
        // After the mailbox exists: a quarantine that came while the peer was made has found no mailbox.
        if self.claims.is_quarantined(id) {
            self.tell(id, RangeInput::Quarantine);
        }
        // The first round replays what was committed before a restart, without waiting for a message.
        self.router.force_send(id, Input::Inspect(Responder::new(|_| {})));
    }
}
