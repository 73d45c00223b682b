//! The steps by which a peer ends: after its removal (D9), or after its region has ended in another one (D13).
//! `members/removal.rs` explains the protocol.

use std::sync::Arc;

use slog::info;
use types::{End, EndedRegion, Peer, PeerId, RegionDescriptor, RegionEpoch, RegionId, StoreId, planted};

use super::Region;
use crate::contract::{Destroy, Effect, MembersEffect, Note, RangeEffect, RegionError, RegionMessage, Yielded};
use crate::members::EndReason;

impl Region {
    /// A leader orders removed peers to go, when the members no longer need them.
    pub(super) fn tell_removed(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(leader) = &mut self.leader else { return Ok(()) };
        leader.members.tell_removed(&mut self.core, self.range.changes(), effects)
    }

    /// Answers a peer that is not a member, unless that peer knows a newer configuration.
    pub(super) fn on_non_member(
        &mut self,
        message: &RegionMessage,
        note: Option<&Note>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let core = &self.core;
        let from = message.from;
        let is_stale = message.epoch.conf_ver <= core.descriptor().epoch.conf_ver;
        let is_known = from.id == core.peer().id || core.is_member(from.id);
        if !is_stale || is_known || message.to.id != core.peer().id || !core.is_initialized() {
            return Ok(());
        }
        if let Some(leader) = &mut self.leader {
            leader.members.note_removed(core, from);
            return self.tell_removed(effects);
        }
        if note == Some(&Note::WhoAreMembers) {
            self.tell_members(from, effects);
        }
        Ok(())
    }

    pub(super) fn tell_members(&self, to: Peer, effects: &mut Vec<Effect>) {
        if self.core.is_initialized() {
            self.core.send_note(to, Note::Members(self.core.descriptor().peers.clone()), effects);
        }
    }

    pub(super) fn on_members(&mut self, epoch: RegionEpoch, members: &[Peer], effects: &mut Vec<Effect>) {
        let leader = self.leader.as_ref().map(|leader| &leader.members);
        self.members.on_members(&self.core, leader, epoch, members, effects);
    }

    /// Asks stores whether the region was merged. All members that this peer knows may have left before the merge.
    pub(super) fn ask_for_end(&self, stores: &[StoreId], effects: &mut Vec<Effect>) {
        let own = self.core.peer();
        for &store_id in stores.iter().filter(|store| **store != own.store_id) {
            // No peer there has this id. So only the store itself answers, and only for an ended region.
            self.core.send_note(Peer { store_id, ..own }, Note::WhoAreMembers, effects);
        }
    }

    /// A leader has removed this peer, and the members no longer need it.
    pub(super) fn on_gc(&mut self, message: &RegionMessage, effects: &mut Vec<Effect>) {
        info!(self.core.logger(), "this peer is no member any more"; "told_by" => message.from.id.0);
        self.members.order_end(EndReason::Removed(message.range_changes.ended().to_vec()));
        // Before `end_if_due`: the peer's own log may hold a committed split that the peer must apply first (D9).
        self.core.learn_commits(&message.range_changes);
        self.end_if_due(effects);
    }

    /// The region has ended in another one, and has no leader any more. Every member had the region's whole log then.
    /// So a peer with the whole log was a member, and stays while the other region's peer on this store may need it
    /// (D13). A peer that lacks a part of the log, or that has applied its own removal, goes.
    pub(super) fn on_ended(&mut self, ended: &EndedRegion, target: Option<RegionId>, effects: &mut Vec<Effect>) {
        // A store that knows the end only from a list does not know the target. The last freeze names it too.
        let named =
            self.range.freeze().filter(|freeze| freeze.index.previous() == ended.last).map(|freeze| freeze.target);
        if let Some(target) = target.or(named).filter(|target| *target != self.core.region()) {
            effects.push(Effect::Range(RangeEffect::Ended(End { ended: *ended, heir: target, is_direct: true })));
        }
        // Before `end_if_due`: the peer must apply what its log holds up to the freeze (D9).
        self.core.learn_end(ended);
        let has_all = self.core.raft().raft_log.match_term(ended.last.0, ended.last_term.0);
        if !has_all || self.core.is_removed() {
            info!(self.core.logger(), "the region has ended, and this peer was no member any more");
            self.members.order_end(EndReason::Removed(Vec::new()));
            self.end_if_due(effects);
        }
    }

    /// The region has ended, and no peer on this store will need this one.
    pub(super) fn on_dismiss(&mut self, effects: &mut Vec<Effect>) {
        if self.members.end_reason().is_none() {
            info!(self.core.logger(), "the region has ended, and this store will not apply the merge");
            self.members.order_end(EndReason::Removed(Vec::new()));
            self.end_if_due(effects);
        }
    }

    /// The log or a snapshot of another region says that this region has ended there.
    pub(super) fn on_yield(
        &mut self,
        ended: &EndedRegion,
        to: RegionId,
        merged: Option<Arc<RegionDescriptor>>,
        effects: &mut Vec<Effect>,
    ) {
        // Before `end_if_due`: the target takes the keys as they are, so the peer must apply its log up to the freeze
        // (D13).
        self.core.learn_end(ended);
        self.members.order_end(EndReason::Merged(to, merged));
        self.end_if_due(effects);
    }

    /// One tick passed.
    pub(super) fn tick_removal(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        self.end_if_due(effects);
        if self.core.leads() {
            self.members.note_leader();
            return self.tell_removed(effects);
        }
        self.members.tick_leaderless(&self.core, effects);
        Ok(())
    }

    /// Whether the peer's own log holds entries that the peer knows to be committed and has not applied. A removed or
    /// stranded peer applies nothing more.
    pub(super) fn is_behind_its_log(&self) -> bool {
        if planted!("split-skipped") {
            return self.election.is_replaying(&self.core);
        }
        !self.core.is_removed()
            && !self.recovery.is_stranded()
            && self.core.apply_state().applied < self.core.committed()
    }

    /// Ends a peer that must end, but not before it has applied all entries that it knows to be committed: one of them
    /// may be a split, whose children only this log can create (D9).
    pub(super) fn end_if_due(&mut self, effects: &mut Vec<Effect>) {
        let Some(reason) = self.members.end_reason().filter(|_| !self.has_ended()).cloned() else { return };
        let is_behind = self.is_behind_its_log();
        planted!("gc-while-replaying", is_behind = is_behind && !self.election.is_replaying(&self.core));
        if is_behind {
            return;
        }
        // Before the effects below: once the driver has the peer, the machine must not serve reads or promise
        // anything (V2, D11).
        self.end(effects);
        let region = self.core.region();
        let peer = self.core.peer().id;
        let generation = self.core.generation();
        effects.push(match reason {
            EndReason::Merged(to, _) => {
                let is_quarantined = self.consistency.is_quarantined();
                Effect::Range(RangeEffect::Yielded(Yielded { region, to, is_quarantined }))
            }
            EndReason::Removed(ended) => {
                let descriptor = Arc::clone(self.core.descriptor());
                let next_peer = PeerId(peer.0 + 1);
                Effect::Members(MembersEffect::Destroy(Destroy { descriptor, peer, generation, next_peer, ended }))
            }
        });
    }
}
