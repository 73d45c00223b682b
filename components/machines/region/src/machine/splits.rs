//! The steps of a split, in the parent and in a child.

use proto::log::admin;
use types::limits::INITIAL_LOG_TERM;
use types::{CommandKind, RegionEpoch, RequestError};

use super::{Leader, Region};
use crate::contract::{Answer, Effect, RangeEffect, RegionError, Request, Role, Split, SplitRequest};
use crate::range::{InFlightCommand, check_split};

impl Region {
    /// Checks that this peer may propose a change of the epoch now, under the epoch of its request (D12).
    pub(super) fn check_change(&self, kind: CommandKind, epoch: RegionEpoch) -> Result<&Leader, RequestError> {
        let Some(leader) = &self.leader else { return Err(self.core.not_leader()) };
        leader.range.check_free(&self.core, &self.range)?;
        self.range.check_epoch(&self.core, kind, epoch)?;
        Ok(leader)
    }

    /// Proposes a change of the range that was checked.
    pub(super) fn propose_change(
        &mut self,
        kind: admin::Kind,
        command: InFlightCommand,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        // Before the change: these writes were accepted under the old version, and apply would refuse them after it.
        self.propose_gathered(effects)?;
        let leader = self.leader.as_mut().expect("the check has found a leader, and a proposal changes no role");
        leader.range.propose(&mut self.core, kind, command, effects)
    }

    /// Proposes a split, or refuses it.
    pub(super) fn on_split(&mut self, request: SplitRequest, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let checked = self.check_change(CommandKind::Split, request.epoch);
        if let Err(error) = checked.and_then(|_| check_split(&self.core, &request.plan)) {
            effects.push(Effect::Answer(Answer::Split(request.responder, Err(error))));
            return Ok(());
        }
        self.begin_handover(effects);
        if self.awaits_handover() {
            self.postpone(Request::Split(Box::new(request)), effects);
            return Ok(());
        }
        let SplitRequest { plan, responder, .. } = request;
        self.propose_change(admin::Kind::Split(plan.into()), InFlightCommand::Split(responder), effects)
    }

    /// The region has adopted a split. Tells the driver and the callers.
    pub(super) fn finish_split(&mut self, split: Split, effects: &mut Vec<Effect>) {
        let index = split.index;
        // Before the answers, which send their callers to the children.
        effects.push(Effect::Range(RangeEffect::Split(split)));
        if let Some(InFlightCommand::Split(responder)) = self.settle_in_flight(index) {
            effects.push(Effect::Answer(Answer::Split(responder, Ok(self.range.regions_after_split(&self.core)))));
        }
        self.refuse_parked(effects);
    }

    /// Campaigns in the first term of a region that a split has just created. There is no leader that the campaign
    /// could disturb, so the peer skips the pre-vote and its round trip.
    pub(super) fn on_campaign(&mut self) {
        let raft = self.core.raft();
        let fresh =
            raft.term == INITIAL_LOG_TERM && raft.vote == raft::INVALID_ID && raft.leader_id == raft::INVALID_ID;
        let ready = raft.promotable() && self.may_campaign() && !self.election.is_silent();
        if self.core.role() == Role::Follower && fresh && ready {
            self.core.raft_mut().campaign(raft::CAMPAIGN_ELECTION);
        }
    }
}
