//! The steps of a merge (D13): first in the source, then in the target. `range/merge.rs` and `range/absorb.rs` explain
//! the protocol.

use std::sync::Arc;

use proto::log::admin;
use slog::error;
use types::{
    CommandKind, Freeze, FrozenRegion, LogIndex, Peer, PeerId, RegionDescriptor, RegionEpoch, RegionId, RequestError,
    planted,
};

use super::Region;
use crate::contract::{
    AbsorbRequest, Absorbed, Answer, Decline, Effect, Evidence, MergeRequest, Note, RangeEffect, RegionError, Request,
};
use crate::core::absorbed_by;
use crate::range::{InFlightCommand, is_sound_source};

/// The source.
impl Region {
    /// Begins to wait for equal logs, or refuses the merge.
    pub(super) fn on_merge(&mut self, request: MergeRequest, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if let Err(error) = self.check_merge(&request) {
            effects.push(Effect::Answer(Answer::Merge(request.responder, Err(error))));
            return Ok(());
        }
        self.begin_handover(effects);
        if self.awaits_handover() {
            self.postpone(Request::Merge(Box::new(request)), effects);
            return Ok(());
        }
        // Before the merge begins: these writes were accepted earlier, and would wait from now on.
        self.propose_gathered(effects)?;
        if let Some(leader) = &mut self.leader {
            leader.range.begin_merge(&self.core, request);
        }
        Ok(())
    }

    fn check_merge(&self, request: &MergeRequest) -> Result<(), RequestError> {
        let core = &self.core;
        let leader = self.check_change(CommandKind::Freeze, request.epoch)?;
        request.target.absorb(core.descriptor())?;
        let busy = |reason| Err(RequestError::ServerIsBusy { reason });
        if leader.members.has_change() || leader.log.is_busy() {
            return busy("the region's members are changing or catching up");
        }
        let last = core.last_index().0;
        let lag = core.config().capacities.merge_lag;
        let is_near =
            |member| core.matched(member).0.saturating_add(lag) >= last && leader.health.is_healthy(core, member);
        if !core.descriptor().peers.iter().all(|peer| is_near(peer.id)) {
            return busy("a member is away or behind");
        }
        Ok(())
    }

    /// Proposes the freeze if all logs are equal now. In the same step, so that no entry comes in between (D13).
    pub(super) fn freeze_if_due(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(request) = self.leader.as_mut().and_then(|leader| leader.range.take_due_merge(&self.core)) else {
            return Ok(());
        };
        // Checked again, because a transfer or a snapshot may have begun during the wait.
        if let Err(error) = self.check_merge(&request) {
            effects.push(Effect::Answer(Answer::Merge(request.responder, Err(error))));
        } else if let Some(leader) = &mut self.leader {
            leader.range.propose_freeze(&mut self.core, request, effects)?;
        }
        Ok(())
    }

    pub(super) fn adopt_freeze(
        &mut self,
        index: LogIndex,
        descriptor: Arc<RegionDescriptor>,
        freeze: Freeze,
        effects: &mut Vec<Effect>,
    ) {
        // Before the question to the target: no reader may have a guard when the target takes the keys (V2).
        self.range.adopt_freeze(&mut self.core, index, descriptor, freeze);
        if let Some(InFlightCommand::Freeze(responder)) = self.settle_in_flight(index) {
            effects.push(Effect::Answer(Answer::Merge(responder, Ok(freeze))));
        }
        self.range.ask_target(&self.core, effects);
    }

    pub(super) fn adopt_thaw(&mut self, index: LogIndex, descriptor: Arc<RegionDescriptor>, effects: &mut Vec<Effect>) {
        self.range.adopt_thaw(&mut self.core, index, Arc::clone(&descriptor));
        self.settle_in_flight(index);
        self.refuse_parked(effects);
        effects.push(Effect::Range(RangeEffect::Thawed(descriptor)));
    }

    /// A member's store says that the target has not absorbed the region.
    pub(super) fn on_decline(
        &mut self,
        member: PeerId,
        freeze: LogIndex,
        evidence: Evidence,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        self.range.note_decline(&self.core, member, freeze, evidence);
        self.thaw_if_declined(effects)
    }

    fn thaw_if_declined(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(leader) = &mut self.leader else { return Ok(()) };
        leader.range.thaw_if_declined(&mut self.core, &self.range, effects)
    }

    /// One tick passed for a region that may wait for its freeze, or be frozen.
    pub(super) fn tick_merge(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if let Some(leader) = &mut self.leader {
            leader.range.tick(effects);
        }
        if self.range.tick(&self.core) {
            // The clients have waited for an election timeout.
            let error = self.core.try_elsewhere();
            if let Some(leader) = &mut self.leader {
                leader.requests.refuse_writes(&error, effects);
            }
            self.requests.refuse_confirmed(&error, effects);
        }
        self.range.ask_target(&self.core, effects);
        self.range.tell_decline(&self.core, effects);
        self.thaw_if_declined(effects)
    }
}

/// The target.
impl Region {
    /// A frozen neighbour wants to end in this region, or in a region that has ended here since. The neighbour asks
    /// again at every tick, so there is no answer that says "later".
    pub(super) fn on_absorb(&mut self, request: AbsorbRequest, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let evidence = self.range.evidence_against(&self.core, &request);
        let AbsorbRequest { source, freeze, is_overdue } = request;
        if let Some(evidence) = evidence {
            effects.push(Effect::Range(RangeEffect::Decline(Decline {
                source: source.id,
                freeze: freeze.index,
                evidence,
            })));
        }
        let is_meant = (freeze.target, freeze.target_epoch) == (self.core.region(), self.core.descriptor().epoch);
        if !is_meant {
            return Ok(());
        }
        let source = FrozenRegion { descriptor: source, freeze: freeze.index, last_term: freeze.last_term };
        match self.core.known_leader().filter(|leader| is_overdue && leader.id != self.core.peer().id) {
            // The neighbour's peer on the leader's store may be cut off from its own leader, and know nothing of the
            // freeze.
            Some(leader) => self.core.send_note(leader, Note::Absorb(Box::new(source)), effects),
            None => self.propose_absorb(&source, effects)?,
        }
        Ok(())
    }

    /// A member has passed on a frozen neighbour's request, under this epoch.
    pub(super) fn on_absorb_passed_on(
        &mut self,
        from: Peer,
        epoch: RegionEpoch,
        source: &FrozenRegion,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        if is_sound_source(&self.core, source) && epoch == self.core.descriptor().epoch && self.core.is_member(from.id)
        {
            self.propose_absorb(source, effects)?;
        }
        Ok(())
    }

    fn propose_absorb(&mut self, source: &FrozenRegion, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(leader) = &mut self.leader else { return Ok(()) };
        // Before the check: this region's own merge gives way, because the neighbour is frozen already and serves no
        // request.
        leader.range.refuse_merge(RequestError::ServerIsBusy { reason: "a neighbour ends in the region" }, effects);
        if leader.range.check_free(&self.core, &self.range).is_err()
            || self.core.descriptor().absorb(&source.descriptor).is_err()
        {
            return Ok(());
        }
        self.begin_handover(effects);
        // The neighbour asks again at its next tick.
        if self.awaits_handover() {
            return Ok(());
        }
        self.propose_change(admin::Kind::Absorb(source.into()), InFlightCommand::Absorb, effects)
    }

    /// Continues with an entry that absorbs a neighbour: has the neighbour's peer drained, or lets the entry go to
    /// apply.
    pub(super) fn settle_held(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(index) = self.log.poll_held(&self.core) else { return Ok(()) };
        let entry = self.core.storage().entry(index)?;
        let drain = self.range.drain_before(&self.core, &entry);
        planted!("source-not-drained", drain = None);
        match drain {
            Some(drain) => effects.push(Effect::Range(RangeEffect::Drain(drain))),
            None => self.log.release(&mut self.core, index),
        }
        Ok(())
    }

    /// The neighbour's peer on this store has applied its log, and has ended.
    pub(super) fn on_drained(
        &mut self,
        source: RegionId,
        is_quarantined: bool,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let Some(index) = self.log.held() else { return Ok(()) };
        let absorbed = absorbed_by(&self.core.storage().entry(index)?);
        if absorbed.is_some_and(|(_, absorbed)| absorbed.descriptor.id == source) {
            // Before the entry goes to apply: no reader of this region may see the neighbour's data (V2).
            if is_quarantined {
                error!(self.core.logger(), "this replica gets data that differ from most others', and does not lead any more: replace it";
                    "source_id" => source.0);
                self.inherit_quarantine(effects);
            }
            self.log.release(&mut self.core, index);
        }
        Ok(())
    }

    /// The region has adopted a merge. Tells the driver and the callers.
    pub(super) fn finish_absorb(&mut self, index: LogIndex, absorbed: Absorbed, effects: &mut Vec<Effect>) {
        // Before the answers, which make their callers look the region up again.
        effects.push(Effect::Range(RangeEffect::Absorbed(absorbed)));
        self.settle_in_flight(index);
        self.refuse_parked(effects);
    }
}
