//! Ending in a neighbour: the source's side of a merge (D13). How the region is frozen, and how it continues if the
//! neighbour declines.
//!
//! On each store, the neighbour takes the region's keys as they are there, and fetches nothing from other stores. So
//! the leader freezes the region only while every member, learners included, has the whole log on disk. Writes wait in
//! the leader until the logs are equal, because in a busy region they would never be equal otherwise.
//!
//! At every tick each member of the frozen region asks the neighbour's peer on its own store. Both regions have their
//! members on the same stores, so usually one of them asks the neighbour's leader. If no decision comes, the
//! neighbour's followers pass the request on: the two majorities share a store. Clients wait in the meantime, at most
//! for one election timeout.
//!
//! The region thaws when one store has a proof that the neighbour will never absorb it. A store may lack the proof,
//! because it has skipped a part of the neighbour's log. Then the region thaws when the stores of all voters say that
//! the neighbour went on without the merge there. That is a proof too. After a merge, the first voter with the
//! neighbour's next change of epoch on disk also has the merge's commit there, so its store cannot skip the merge
//! (D10). And until that change every list names the region.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::log::{Freeze as FreezeEntry, Thaw, admin};
use slog::{info, warn};
use types::{Freeze, LogIndex, PeerId, RegionDescriptor, RequestError, Term, planted};

use super::{InFlightCommand, LeaderRange, Range};
use crate::contract::{
    AbsorbRequest, Answer, Effect, Evidence, MergeRequest, MergeResponder, Note, RangeEffect, RegionError,
};
use crate::core::Core;

/// How long writes wait for equal logs, in tenths of the election timeout.
const PENDING_TENTHS: u32 = 2;

/// Election timeouts after which the request goes through the neighbour's followers too. Until then an election in
/// either region explains the wait.
const OVERDUE_TIMEOUTS: u32 = 5;

/// Election timeouts between two warnings that a region is still frozen.
const WARNING_TIMEOUTS: u32 = 10;

/// A region that is frozen for a merge.
#[derive(Debug)]
pub(super) struct Frozen {
    freeze: Freeze,
    /// Ticks since this `RawNode` found the region frozen.
    ticks: u32,
    /// What the members' stores know against the merge.
    declines: BTreeMap<PeerId, Evidence>,
}

impl Frozen {
    /// Whether the neighbour is known to have decided otherwise.
    fn is_declined(&self, region: &RegionDescriptor) -> bool {
        let mut voters = region.peers.iter().filter(|peer| peer.role.votes_afterwards());
        self.declines.values().any(|evidence| *evidence == Evidence::Proof)
            || voters.all(|voter| self.declines.contains_key(&voter.id))
    }
}

impl From<Freeze> for Frozen {
    fn from(freeze: Freeze) -> Self {
        Self { freeze, ticks: 0, declines: BTreeMap::new() }
    }
}

/// A requested merge, until all members have the leader's log.
#[derive(Debug)]
pub(super) struct PendingMerge {
    target: RegionDescriptor,
    responder: MergeResponder,
    ticks_left: u32,
}

impl LeaderRange {
    /// Makes writes wait, so that the members' logs become equal.
    pub(crate) fn begin_merge(&mut self, core: &Core, MergeRequest { target, responder, .. }: MergeRequest) {
        assert!(!self.is_busy(), "a merge begins during another change of the region (D12)");
        let ticks_left = (core.config().election_ticks * PENDING_TENTHS).div_ceil(10);
        self.pending_merge = Some(PendingMerge { target, responder, ticks_left });
    }

    /// Takes the pending merge, if every member has the leader's whole log on disk. Then all of that log is committed.
    pub(crate) fn take_due_merge(&mut self, core: &Core) -> Option<MergeRequest> {
        let are_logs_equal = || {
            if planted!("freeze-in-a-hurry") {
                return true;
            }
            let last = core.last_index();
            core.descriptor().peers.iter().all(|peer| core.matched(peer.id) == last) && core.is_log_durable()
        };
        let PendingMerge { target, responder, .. } = self.pending_merge.take_if(|_| are_logs_equal())?;
        Some(MergeRequest { epoch: core.descriptor().epoch, target, responder })
    }

    /// Proposes the freeze.
    pub(crate) fn propose_freeze(
        &mut self,
        core: &mut Core,
        MergeRequest { target, responder, .. }: MergeRequest,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let freeze = FreezeEntry {
            target_id: target.id.0,
            target_conf_ver: target.epoch.conf_ver,
            target_version: target.epoch.version,
        };
        if planted!("asked-too-early")
            && let Ok(source) = core.descriptor().freeze(target.id)
        {
            let index = core.last_index().next();
            let last_term = Term(core.raft().raft_log.last_term());
            let freeze = Freeze { index, last_term, target: target.id, target_epoch: target.epoch };
            effects.push(Effect::Range(RangeEffect::AskToAbsorb(Box::new(AbsorbRequest {
                source,
                freeze,
                is_overdue: false,
            }))));
        }
        self.propose(core, admin::Kind::Freeze(freeze), InFlightCommand::Freeze(responder), effects)
    }

    /// Refuses the pending merge, if there is one. The region never froze for it.
    pub(crate) fn refuse_merge(&mut self, error: RequestError, effects: &mut Vec<Effect>) {
        if let Some(merge) = self.pending_merge.take() {
            effects.push(Effect::Answer(Answer::Merge(merge.responder, Err(error))));
        }
    }

    /// One tick passed. Writes do not wait long for a slow member.
    pub(crate) fn tick(&mut self, effects: &mut Vec<Effect>) {
        let Some(merge) = &mut self.pending_merge else { return };
        merge.ticks_left = merge.ticks_left.saturating_sub(1);
        if merge.ticks_left == 0 {
            let reason = "a member did not have the whole log in time";
            self.refuse_merge(RequestError::ServerIsBusy { reason }, effects);
        }
    }

    /// Proposes the thaw, if the neighbour will never absorb the region.
    pub(crate) fn thaw_if_declined(
        &mut self,
        core: &mut Core,
        range: &Range,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let Some(frozen) = range.frozen.as_ref().filter(|frozen| frozen.is_declined(core.descriptor())) else {
            return Ok(());
        };
        if self.in_flight.is_some() || core.has_transferee() || !core.raft().apply_to_current_term() {
            return Ok(());
        }
        self.propose(core, admin::Kind::Thaw(Thaw { index: frozen.freeze.index.0 }), InFlightCommand::Thaw, effects)
    }
}

impl Range {
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen.is_some()
    }

    pub(crate) fn freeze(&self) -> Option<Freeze> {
        self.frozen.as_ref().map(|frozen| frozen.freeze)
    }

    /// Whether the region has been frozen for so long that no client may wait for the end.
    pub(crate) fn is_long_frozen(&self, core: &Core) -> bool {
        self.frozen.as_ref().is_some_and(|frozen| frozen.ticks >= core.config().election_ticks)
    }

    /// A freeze was applied.
    pub(crate) fn adopt_freeze(
        &mut self,
        core: &mut Core,
        index: LogIndex,
        descriptor: Arc<RegionDescriptor>,
        freeze: Freeze,
    ) {
        info!(core.logger(), "region frozen"; "index" => index.0, "target_id" => freeze.target.0);
        core.adopt_descriptor(descriptor);
        self.frozen = Some(freeze.into());
        self.guard.freeze();
    }

    /// A thaw was applied.
    pub(crate) fn adopt_thaw(&mut self, core: &mut Core, index: LogIndex, descriptor: Arc<RegionDescriptor>) {
        info!(core.logger(), "region thawed"; "index" => index.0);
        core.adopt_descriptor(descriptor);
        self.frozen = None;
        self.guard.thaw();
    }

    /// The neighbour has passed the epoch of the freeze on a member's store, and has not absorbed the region there.
    pub(crate) fn note_decline(&mut self, core: &Core, member: PeerId, freeze: LogIndex, evidence: Evidence) {
        if let Some(frozen) =
            self.frozen.as_mut().filter(|frozen| core.is_member(member) && frozen.freeze.index == freeze)
        {
            // Kept, because the neighbour's peer may leave the store before the region has a leader.
            let known = frozen.declines.entry(member).or_insert(evidence);
            *known = evidence.max(*known);
        }
    }

    /// One tick passed. Returns whether the region becomes [long frozen](Self::is_long_frozen) with this tick.
    pub(crate) fn tick(&mut self, core: &Core) -> bool {
        let Some(frozen) = &mut self.frozen else { return false };
        frozen.ticks = frozen.ticks.saturating_add(1);
        if frozen.ticks.is_multiple_of(core.election_timeouts(WARNING_TIMEOUTS)) {
            let target = frozen.freeze.target;
            warn!(core.logger(), "the region is frozen, and its neighbour has not decided"; "target_id" => target.0);
        }
        frozen.ticks == core.config().election_ticks
    }

    /// Asks the neighbour's peer on this store to absorb the region. Only a peer that has applied the freeze asks:
    /// before that, the region could still continue without the freeze (D13).
    pub(crate) fn ask_target(&self, core: &Core, effects: &mut Vec<Effect>) {
        if let Some(Frozen { freeze, ticks, .. }) = self.frozen {
            let source = (**core.descriptor()).clone();
            let is_overdue = ticks >= core.election_timeouts(OVERDUE_TIMEOUTS);
            effects.push(Effect::Range(RangeEffect::AskToAbsorb(Box::new(AbsorbRequest {
                source,
                freeze,
                is_overdue,
            }))));
        }
    }

    /// Tells the leader what this store knows against the merge. The leader's own store may have no peer of the
    /// neighbour.
    pub(crate) fn tell_decline(&self, core: &Core, effects: &mut Vec<Effect>) {
        if let Some(frozen) = &self.frozen
            && let Some(leader) = core.known_leader().filter(|leader| leader.id != core.peer().id)
            && let Some(&evidence) = frozen.declines.get(&core.peer().id)
        {
            core.send_note(leader, Note::Declined { freeze: frozen.freeze.index, evidence }, effects);
        }
    }
}
