//! Absorbing a neighbour: the target's side of a merge (D13).
//!
//! The neighbour's data are already on this store. They are complete when the neighbour's peer on this store has
//! applied its log up to the freeze. So this peer does not give the entry that absorbs the neighbour to apply before
//! the neighbour's peer has done that and has ended. Until then this region's log waits, on this store only. By then
//! all earlier entries are applied, so the peer also knows whether the entry will take effect.

use std::sync::Arc;

use engine::Entry;
use prost::Message as _;
use proto::log::{Admin, EntryBatch, admin};
use slog::{error, info};
use types::limits::INITIAL_LOG_INDEX;
use types::{CommandKind, FrozenRegion, LogIndex, Peer, RegionEpoch, RegionId, planted};

use crate::admin::InFlightCommand;
use crate::effect::{Absorbed, Decline, Drain, Effect, RangeEffect};
use crate::input::AbsorbRequest;
use crate::machine::{Region, RegionError};
use crate::message::{Evidence, Note};
use crate::persists::is_split;
use crate::validate::MAX_NUMBER;

/// The neighbour that an entry absorbs, with the epoch of the proposal.
pub(crate) fn absorbed_by(entry: &Entry) -> Option<(RegionEpoch, FrozenRegion)> {
    // Most entries are told apart without a look into them.
    let batch = is_split(entry).then(|| EntryBatch::decode(entry.data.clone()).ok()).flatten()?;
    let Admin { kind: Some(admin::Kind::Absorb(absorb)), conf_ver } = batch.admin? else { return None };
    // A damaged entry is apply's to find.
    Some((RegionEpoch { conf_ver, version: batch.region_version }, absorb.try_into().ok()?))
}

impl Region {
    /// A frozen neighbour wants to end in this region, or in one that has ended here since. The neighbour asks again at every tick, so there
    /// is no answer that says "later".
    pub(crate) fn on_absorb(&mut self, request: AbsorbRequest, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if let Some(evidence) = self.evidence_against(&request) {
            effects.push(Effect::Range(RangeEffect::Decline(Decline {
                source: request.source.id,
                freeze: request.freeze.index,
                evidence,
            })));
        }
        let AbsorbRequest { source, freeze, is_overdue } = request;
        let is_meant = (freeze.target, freeze.target_epoch) == (self.descriptor.id, self.descriptor.epoch);
        if !is_meant && !planted!("absorb-any-epoch") {
            return Ok(());
        }
        let source = FrozenRegion { descriptor: source, freeze: freeze.index, last_term: freeze.last_term };
        match self.known_leader().filter(|leader| is_overdue && leader.id != self.peer.id) {
            // The neighbour's peer on the leader's store may be cut off from its own leader, and know nothing of the freeze.
            Some(leader) => self.send_note(leader, Note::Absorb(Box::new(source)), effects),
            None => self.propose_absorb(&source, effects)?,
        }
        Ok(())
    }

    /// What this peer knows against a merge. The evidence is only for a peer of the neighbour that lives on this store: a merge
    /// that this peer had applied, or had found in the list of a snapshot, would have ended that peer.
    fn evidence_against(&self, AbsorbRequest { source, freeze, .. }: &AbsorbRequest) -> Option<Evidence> {
        let (ours, theirs) = (self.descriptor.epoch, freeze.target_epoch);
        let is_heir = freeze.target != self.descriptor.id;
        let is_past = is_heir || ours != theirs && ours.conf_ver >= theirs.conf_ver && ours.version >= theirs.version;
        // A newcomer has an empty list, and has applied nothing.
        if !is_past || !self.is_initialized() || self.range_changes.names(source.id) {
            return None;
        }
        // The merge would have made the next version after this one.
        let before = theirs.version.max(source.epoch.version);
        if planted!("full-list-never-declines") {
            let gap = self.range_changes.gap(self.config.capacities.ended_regions);
            return (gap.all <= theirs.version).then_some(Evidence::Proof);
        }
        let gap = if is_heir { self.gap.all } else { self.gap.own };
        // Whether the target's peer has gone is known to the store, and not to an heir.
        if gap <= before { Some(Evidence::Proof) } else { (!is_heir).then_some(Evidence::Local) }
    }

    /// A member has passed on a frozen neighbour's request, under this epoch.
    pub(crate) fn on_absorb_passed_on(
        &mut self,
        from: Peer,
        epoch: RegionEpoch,
        source: &FrozenRegion,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let FrozenRegion { descriptor, freeze, last_term } = source;
        let is_sound = descriptor.has_sound_members()
            && ![RegionId(0), self.descriptor.id].contains(&descriptor.id)
            && descriptor.epoch.version < MAX_NUMBER
            && freeze.0 > INITIAL_LOG_INDEX
            && last_term.0 > 0;
        if is_sound && epoch == self.descriptor.epoch && self.descriptor.peer(from.id).is_some() {
            self.propose_absorb(source, effects)?;
        }
        Ok(())
    }

    fn propose_absorb(&mut self, source: &FrozenRegion, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if let Some(levelling) = self.leader_mut().and_then(|leader| leader.levelling.take()) {
            // The neighbour was faster, and serves no request until this region has decided.
            levelling.abandon(types::RequestError::ServerIsBusy { reason: "a neighbour ends in the region" }, effects);
        }
        if self.check_admin().is_err() || self.descriptor.absorb(&source.descriptor).is_err() {
            return Ok(());
        }
        // What was gathered was accepted before the merge.
        self.propose_gathered(effects)?;
        self.propose_change(admin::Kind::Absorb(source.into()), InFlightCommand::Absorb, effects)
    }

    /// Goes on with an entry that is held back, if the time has come: has the neighbour's peer drained, or lets the entry go.
    pub(crate) fn settle_held(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(index) = self.applies.held() else { return Ok(()) };
        // What stands in front of the entry may decide about it.
        if self.node.store().apply_state().applied.next() != index || self.is_removed() || !self.applies.may_ask() {
            return Ok(());
        }
        let absorbed = absorbed_by(&self.node.store().entry(index)?);
        if planted!("source-not-drained") {
            self.let_go(index);
            return Ok(());
        }
        let takes_effect = absorbed.filter(|(epoch, _)| {
            let fits = self.descriptor.epoch.admits(CommandKind::Absorb, *epoch);
            (fits || planted!("absorb-any-epoch")) && self.freeze.is_none()
        });
        let merged = takes_effect
            .and_then(|(_, source)| self.descriptor.absorb(&source.descriptor).ok().map(|merged| (source, merged)));
        match merged {
            Some((source, merged)) => {
                let (region, ended) = (self.descriptor.id, source.ended(&merged));
                effects.push(Effect::Range(RangeEffect::Drain(Drain { region, ended, merged: Arc::new(merged) })));
            }
            None => self.let_go(index),
        }
        Ok(())
    }

    /// The neighbour's peer on this store has applied its log, and has ended.
    pub(crate) fn on_drained(
        &mut self,
        source: RegionId,
        is_quarantined: bool,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let Some(index) = self.applies.held() else { return Ok(()) };
        let absorbed = absorbed_by(&self.node.store().entry(index)?);
        if absorbed.is_some_and(|(_, absorbed)| absorbed.descriptor.id == source) {
            if is_quarantined {
                error!(self.logger, "this replica gets data that differ from most others', and does not lead any more: replace it";
                    "source_id" => source.0);
                self.inherit_quarantine(effects);
            }
            self.let_go(index);
        }
        Ok(())
    }

    fn let_go(&mut self, index: LogIndex) {
        self.applies.release();
        self.node.mut_store().let_go(index);
    }

    /// The region has the neighbour's keys from now on.
    pub(crate) fn adopt_absorbed(&mut self, index: LogIndex, absorbed: Absorbed, effects: &mut Vec<Effect>) {
        let (region, source) = (&absorbed.descriptor, absorbed.ended.region);
        info!(
            self.logger, "a neighbour has ended in this region";
            "index" => index.0, "source_id" => source.0, "range" => %region.range, "version" => region.epoch.version,
        );
        self.siblings.retain(|sibling| sibling.id != source);
        self.descriptor = Arc::clone(region);
        effects.push(Effect::Range(RangeEffect::Absorbed(absorbed)));
        let _the_merge = self.settle_in_flight(index);
        // Apply would refuse what users wrote under the version before the merge.
        self.refuse_parked(&self.epoch_not_match(), effects);
    }
}
