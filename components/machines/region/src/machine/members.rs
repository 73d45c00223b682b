//! The steps of a change of members. `members/change.rs` explains the protocol.

use std::sync::Arc;

use slog::info;
use types::{CommandKind, LogIndex, MemberChange, Peer, PeerId, PeerRole, RegionDescriptor, RequestError, planted};

use super::Region;
use crate::contract::{Answer, Effect, MembersEffect, MembersRequest, RegionError, Request};
use crate::election::AfterTransfer;
use crate::members::{EndReason, check_plan, conf_change, propose_changes, successor_for};
use crate::range::InFlightCommand;

impl Region {
    /// Begins a change of members, hands it to a successor, or refuses it.
    pub(super) fn on_change_members(
        &mut self,
        request: MembersRequest,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        match self.check_members_request(&request) {
            Ok(Some(successor)) => {
                self.begin_handover(effects);
                if self.awaits_handover() {
                    self.postpone(Request::ChangeMembers(request), effects);
                    return Ok(());
                }
                self.begin_transfer(successor, AfterTransfer::AskSuccessor(request.responder), effects)
            }
            Ok(None) => {
                if let Some(leader) = &mut self.leader {
                    leader.members.begin_change(&self.core, request);
                }
                self.drive_members(effects)
            }
            Err(error) => {
                effects.push(Effect::Answer(Answer::Members(request.responder, Err(error))));
                Ok(())
            }
        }
    }

    /// Returns the member that must lead first, if this peer may not make the change.
    fn check_members_request(&self, request: &MembersRequest) -> Result<Option<PeerId>, RequestError> {
        let leader = self.check_change(CommandKind::Members, request.epoch)?;
        let busy = |reason| Err(RequestError::ServerIsBusy { reason });
        if leader.members.has_change() {
            return busy("another change of members is on its way");
        }
        if self.election.is_transferring() {
            return busy("a leader transfer is on its way");
        }
        check_plan(self.core.descriptor(), &request.changes)?;
        successor_for(&self.core, &leader.health, &request.changes)
    }

    /// Takes the next step of the change on its way, or ends a joint configuration, if the last step is applied.
    pub(super) fn drive_members(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(leader) = &mut self.leader else { return Ok(()) };
        let raft = self.core.raft();
        let waits = raft.has_pending_conf() || self.core.has_transferee() || !raft.apply_to_current_term();
        if waits || leader.range.has_command_in_flight() {
            leader.members.postpone_step();
        } else if self.core.descriptor().is_joint() {
            if planted!("joint-forever") {
                return Ok(());
            }
            if leader.members.settle_joint(&self.core, effects) {
                self.leave_joint(effects)?;
            }
        } else if let Some(changes) = leader.members.next_changes(&mut self.core, &leader.health, effects) {
            let is_proposed = self.propose_members(&changes, effects)?;
            if is_proposed && let Some(leader) = &mut self.leader {
                leader.members.note_step(&self.core, &changes);
            }
        }
        Ok(())
    }

    /// A leader that will not vote after the joint configuration transfers the leadership first: nothing that it
    /// proposed afterwards could be committed.
    fn leave_joint(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        if self.core.peer().role.votes_afterwards() {
            return self.propose_members(&[], effects).map(drop);
        }
        let votes = |peer: &Peer| peer.role.votes_afterwards();
        match self.leader.as_ref().and_then(|leader| leader.health.best_successor(&self.core, votes)) {
            Some(successor) if !self.election.is_transferring() => {
                self.begin_handover(effects);
                if self.awaits_handover() {
                    return Ok(());
                }
                self.begin_transfer(successor, AfterTransfer::Nothing, effects)
            }
            _ => Ok(()),
        }
    }

    /// Proposes one entry that changes the members. False if raft did not take it, so that it is tried again later.
    fn propose_members(&mut self, changes: &[MemberChange], effects: &mut Vec<Effect>) -> Result<bool, RegionError> {
        // Before the change: these writes were accepted earlier.
        self.propose_gathered(effects)?;
        let Some(index) = propose_changes(&mut self.core, changes)? else { return Ok(false) };
        if let Some(leader) = &mut self.leader {
            leader.range.note_proposed(index, InFlightCommand::Members);
        }
        Ok(true)
    }

    /// A change of members was applied.
    pub(super) fn adopt_members(
        &mut self,
        index: LogIndex,
        descriptor: Arc<RegionDescriptor>,
        changes: &[MemberChange],
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        info!(self.core.logger(), "members changed";
            "index" => index.0, "changes" => listed(changes), "members" => listed(&descriptor.peers));
        // Before raft gets the change: raft would go on leading a configuration without this peer, and would then look
        // for the peer's own progress in vain. An entry of an earlier leader can remove this one.
        if descriptor.peer(self.core.peer().id).is_none_or(|peer| peer.role == PeerRole::Learner) {
            self.step_down(|peer| descriptor.peer(peer.id).is_some_and(|peer| peer.role.votes_afterwards()), effects);
        }
        let knew_leader = self.core.known_leader().is_some();
        let removed = self.core.adopt_members(index, descriptor, &conf_change(changes))?;
        self.election.adopt_members(&self.core);
        // A removed peer only stops applying. It ends when a leader says that the members no longer need it (D9).
        self.log.stop_if_removed(&self.core);
        if planted!("destroyed-at-apply") && self.core.is_removed() {
            self.members.order_end(EndReason::Removed(Vec::new()));
        }
        effects.push(Effect::Members(MembersEffect::Changed(Arc::clone(self.core.descriptor()))));
        if !knew_leader && self.core.known_leader().is_some() {
            // The peer has followed this leader before it knew the leader as a member. No change of role may come for
            // days.
            self.core.report_role(effects);
        }
        if let Some(leader) = &mut self.leader {
            leader.range.settle(index);
            // Before the members hear of the commit: the read lease counts the old voters (V2).
            leader.lease.end_read_lease();
            leader.members.adopt_members(&self.core, removed);
            leader.log.cancel_useless_snapshots(&mut self.core, effects);
        }
        Ok(())
    }

    /// One tick passed.
    pub(super) fn tick_members(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let Some(leader) = &mut self.leader else { return Ok(()) };
        leader.health.tick_silence();
        leader.members.tick(&mut self.core);
        self.drive_members(effects)?;
        let Some(leader) = &mut self.leader else { return Ok(()) };
        let Some(reason) = leader.members.tick_learners(&self.core, &leader.health, &leader.log) else { return Ok(()) };
        leader.members.roll_back(&self.core, reason, effects);
        if leader.members.has_change() { self.drive_members(effects) } else { Ok(()) }
    }
}

/// Items of a line of the log.
fn listed(items: &[impl ToString]) -> String {
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
