//! Ending in a neighbour: the source's side of a merge (D13). How the region is frozen, and how it continues if the
//! neighbour declines.
//!
//! On each store, the neighbour takes the region's keys as they are there, and fetches nothing from other stores. So
//! the leader freezes the region only while every member, learners included, has the whole log on disk. Writes wait in
//! the leader until the logs are equal, because in a busy region they would never be equal otherwise.
//!
//! At every tick each member of the frozen region asks the neighbour's peer on its own store. Both regions have their members on
//! the same stores, so usually one of them asks the neighbour's leader. If no decision comes, the neighbour's followers pass the
//! request on: the two majorities share a store. Clients wait in the meantime, at most for one election timeout.
//!
//! The region thaws when one store has a proof that the neighbour will never absorb it. A store may lack the proof, because it
//! has skipped a part of the neighbour's log. Then the region thaws when the stores of all voters say that the neighbour went on
//! without the merge there. That is a proof too. After a merge, the first voter with the neighbour's next change of epoch on disk
//! also has the merge's commit there, so its store cannot skip the merge (D10). And until that change every list names the region.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::log::{Freeze as FreezeEntry, Thaw, admin};
use slog::{info, warn};
use types::{
    CommandKind, EndedRegion, Freeze, LogIndex, PeerId, RegionDescriptor, RegionId, RequestError, Term, planted,
};

use crate::admin::InFlightCommand;
use crate::effect::{Answer, Effect, RangeEffect};
use crate::input::{AbsorbRequest, MergeRequest, MergeResponder};
use crate::machine::{Region, RegionError};
use crate::message::{Evidence, Note};

/// Ticks that writes wait for a level log, in tenths of the election timeout.
const PATIENCE_TENTHS: u32 = 2;

/// Election timeouts after which the request takes the way through the neighbour's followers too. Until then an election in
/// either region explains the wait.
const OVERDUE: u32 = 5;

/// After so many election timeouts a store says that a region still stands still, and again after as many more.
const LONG: u32 = 10;

/// A region that stands still.
#[derive(Debug)]
pub(crate) struct Frozen {
    pub(crate) freeze: Freeze,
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

/// A merge that was ordered, until the log is level.
#[derive(Debug)]
pub(crate) struct Levelling {
    target: RegionDescriptor,
    responder: MergeResponder,
    ticks_left: u32,
}

impl Levelling {
    /// The leadership ended: the region never froze.
    pub(crate) fn abandon(self, not_leader: RequestError, effects: &mut Vec<Effect>) {
        effects.push(Effect::Answer(Answer::Merge(self.responder, Err(not_leader))));
    }
}

impl Region {
    /// Begins to bring the log level, or refuses the merge.
    pub(crate) fn on_merge(&mut self, request: MergeRequest, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if let Err(error) = self.check_merge(&request) {
            effects.push(Effect::Answer(Answer::Merge(request.responder, Err(error))));
            return Ok(());
        }
        // What was gathered was accepted before the merge.
        self.propose_gathered(effects)?;
        let ticks_left = (self.config.election_ticks * PATIENCE_TENTHS).div_ceil(10);
        if let Some(leader) = self.leader_mut() {
            let MergeRequest { target, responder, .. } = request;
            leader.levelling = Some(Levelling { target, responder, ticks_left });
        }
        Ok(())
    }

    fn check_merge(&self, request: &MergeRequest) -> Result<(), RequestError> {
        self.check_admin()?;
        self.check_epoch(CommandKind::Freeze, request.epoch)?;
        request.target.absorb(&self.descriptor)?;
        let busy = |reason| Err(RequestError::ServerIsBusy { reason });
        let Some(leader) = self.leader() else { return Err(self.not_leader()) };
        if leader.plan.is_some() || !leader.snapshots.is_empty() || !leader.catching_up.is_empty() {
            return busy("the region's members are changing or catching up");
        }
        let (last, lag) = (self.last_index().0, self.config.capacities.merge_lag);
        let is_near = |member| self.matched(member).0.saturating_add(lag) >= last && self.is_healthy(member);
        if !self.descriptor.peers.iter().all(|peer| is_near(peer.id)) {
            return busy("a member is away or behind");
        }
        Ok(())
    }

    /// Freezes the region if the log is level now. In the same step, so that nothing comes in between.
    pub(crate) fn freeze_if_level(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        // Every round of every region comes by here: the members are looked at only where a merge waits.
        let hurries = planted!("freeze-in-a-hurry");
        if self.leader().is_none_or(|leader| leader.levelling.is_none()) || !self.is_level() && !hurries {
            return Ok(());
        }
        let Some(levelling) = self.leader_mut().and_then(|leader| leader.levelling.take()) else { return Ok(()) };
        let Levelling { target, responder, .. } = levelling;
        let request = MergeRequest { epoch: self.descriptor.epoch, target, responder };
        if let Err(error) = self.check_merge(&request) {
            effects.push(Effect::Answer(Answer::Merge(request.responder, Err(error))));
            return Ok(());
        }
        let MergeRequest { target, responder, .. } = request;
        let freeze = FreezeEntry {
            target_id: target.id.0,
            target_conf_ver: target.epoch.conf_ver,
            target_version: target.epoch.version,
        };
        if planted!("asked-too-early")
            && let Ok(source) = self.descriptor.freeze(target.id)
        {
            let (index, last_term) = (self.last_index().next(), Term(self.node.raft.raft_log.last_term()));
            let freeze = Freeze { index, last_term, target: target.id, target_epoch: target.epoch };
            effects.push(Effect::Range(RangeEffect::AskToAbsorb(AbsorbRequest { source, freeze, is_overdue: false })));
        }
        self.propose_change(admin::Kind::Freeze(freeze), InFlightCommand::Freeze(responder), effects)
    }

    /// Whether every member has the leader's whole log on disk, the leader too. Then all of it is committed.
    fn is_level(&self) -> bool {
        let last = self.last_index();
        let has_all = self.descriptor.peers.iter().all(|peer| self.matched(peer.id) == last);
        has_all && self.node.raft.raft_log.persisted == last.0
    }

    /// A tick passed: writes do not wait for a slow member for long.
    pub(crate) fn tick_levelling(&mut self, effects: &mut Vec<Effect>) {
        let Some(levelling) = self.leader_mut().and_then(|leader| leader.levelling.as_mut()) else { return };
        levelling.ticks_left = levelling.ticks_left.saturating_sub(1);
        let given_up = self.leader_mut().and_then(|leader| leader.levelling.take_if(|merge| merge.ticks_left == 0));
        if let Some(Levelling { responder, .. }) = given_up {
            let reason = "a member did not have the whole log in time";
            effects.push(Effect::Answer(Answer::Merge(responder, Err(RequestError::ServerIsBusy { reason }))));
        }
    }

    /// The neighbour has passed the epoch of the freeze on a member's store, and has not absorbed the region there.
    pub(crate) fn on_decline(
        &mut self,
        member: PeerId,
        freeze: LogIndex,
        evidence: Evidence,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let is_member = self.descriptor.peer(member).is_some();
        if let Some(frozen) = self.freeze.as_mut().filter(|frozen| is_member && frozen.freeze.index == freeze) {
            // Kept, because the neighbour's peer may leave the store before the region has a leader.
            let known = frozen.declines.entry(member).or_insert(evidence);
            *known = evidence.max(*known);
        }
        self.thaw_if_declined(effects)
    }

    fn thaw_if_declined(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let declined = self
            .freeze
            .as_ref()
            .filter(|frozen| frozen.is_declined(&self.descriptor))
            .map(|frozen| frozen.freeze.index);
        let Some(freeze) = declined else { return Ok(()) };
        let may_propose = self.leader().is_some_and(|leader| leader.in_flight.is_none());
        if may_propose && self.node.raft.lead_transferee.is_none() && self.node.raft.apply_to_current_term() {
            return self.propose_change(admin::Kind::Thaw(Thaw { index: freeze.0 }), InFlightCommand::Thaw, effects);
        }
        Ok(())
    }

    /// A tick passed for a region that may be frozen.
    pub(crate) fn tick_frozen(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let patience = self.config.election_ticks;
        let Some(frozen) = self.freeze.as_mut() else { return Ok(()) };
        frozen.ticks = frozen.ticks.saturating_add(1);
        let (ticks, target) = (frozen.ticks, frozen.freeze.target);
        if ticks == patience {
            self.refuse_waiting(&self.elsewhere(), effects);
        }
        if ticks.is_multiple_of(patience * LONG) {
            warn!(self.logger, "the region is frozen, and its neighbour has not decided"; "target_id" => target.0);
        }
        self.ask_neighbour(effects);
        self.tell_decline(effects);
        self.thaw_if_declined(effects)
    }

    /// Tells the leader what this store knows against the merge. The leader's own store may have no peer of the neighbour.
    fn tell_decline(&self, effects: &mut Vec<Effect>) {
        let leader = self.known_leader().filter(|leader| leader.id != self.peer.id);
        let Some((frozen, leader)) = self.freeze.as_ref().zip(leader) else { return };
        if let Some(&evidence) = frozen.declines.get(&self.peer.id) {
            self.send_note(leader, Note::Declined { freeze: frozen.freeze.index, evidence }, effects);
        }
    }

    /// Asks the neighbour's peer on this store to absorb the region. Only a peer that has applied the freeze may ask: otherwise the region could
    /// still live on without that entry.
    fn ask_neighbour(&self, effects: &mut Vec<Effect>) {
        if let Some(Frozen { freeze, ticks, .. }) = self.freeze {
            let source = (*self.descriptor).clone();
            let is_overdue = ticks >= self.config.election_ticks * OVERDUE;
            effects.push(Effect::Range(RangeEffect::AskToAbsorb(AbsorbRequest { source, freeze, is_overdue })));
        }
    }

    /// The region stands still from now on.
    pub(crate) fn adopt_freeze(
        &mut self,
        index: LogIndex,
        descriptor: Arc<RegionDescriptor>,
        freeze: Freeze,
        effects: &mut Vec<Effect>,
    ) {
        info!(self.logger, "region frozen"; "index" => index.0, "target_id" => freeze.target.0);
        self.descriptor = descriptor;
        self.freeze = Some(freeze.into());
        self.guard_state.freeze();
        if let Some(InFlightCommand::Freeze(responder)) = self.settle_in_flight(index) {
            effects.push(Effect::Answer(Answer::Merge(responder, Ok(freeze))));
        }
        self.ask_neighbour(effects);
    }

    /// The region serves again.
    pub(crate) fn adopt_thaw(&mut self, index: LogIndex, descriptor: Arc<RegionDescriptor>, effects: &mut Vec<Effect>) {
        info!(self.logger, "region thawed"; "index" => index.0);
        self.descriptor = Arc::clone(&descriptor);
        self.freeze = None;
        self.guard_state.thaw();
        let _the_thaw = self.settle_in_flight(index);
        self.refuse_parked(&self.epoch_not_match(), effects);
        effects.push(Effect::Range(RangeEffect::Thawed(descriptor)));
    }

    /// Answers all clients that wait for what becomes of the region.
    fn refuse_waiting(&mut self, error: &RequestError, effects: &mut Vec<Effect>) {
        self.refuse_parked(error, effects);
        for responder in std::mem::take(&mut self.confirmed).into_responders() {
            effects.push(Effect::Answer(Answer::Read(responder, Err(error.clone()))));
        }
    }

    /// Whether a client may wait for the end of the freeze. Clients that are sent away wait a moment by themselves, and look the region
    /// up again.
    pub(crate) fn check_patience(&self) -> Result<(), RequestError> {
        let is_over = |frozen: &Frozen| frozen.ticks >= self.config.election_ticks;
        if self.freeze.as_ref().is_some_and(is_over) { Err(self.elsewhere()) } else { Ok(()) }
    }

    /// Sends a client away without naming this peer, which still leads.
    pub(crate) fn elsewhere(&self) -> RequestError {
        RequestError::NotLeader { region: self.descriptor.id, leader: None }
    }

    /// The region has ended in another one, whose log or snapshot says so: the peer applies what the peer's own log holds, and ends.
    pub(crate) fn on_yield(
        &mut self,
        ended: &EndedRegion,
        to: RegionId,
        merged: Option<Arc<RegionDescriptor>>,
        effects: &mut Vec<Effect>,
    ) {
        self.learn_end(ended);
        self.ending = Some(Ending::Merged(to, merged));
        self.end_if_due(effects);
    }
}

/// Why a peer is to end once it has applied its own log.
#[derive(Clone, Debug)]
pub(crate) enum Ending {
    /// The peer is no member any more. These regions have ended in its own.
    Removed(Vec<EndedRegion>),
    /// The region has ended in another one. The descriptor has the region's keys, and is there if clients may be sent to it.
    Merged(RegionId, Option<Arc<RegionDescriptor>>),
}
