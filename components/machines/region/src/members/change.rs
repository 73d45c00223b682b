//! Changing the region's members.
//!
//! A [`MembersRequest`] says which members the region should have in the end. The leader gets there in steps, and each
//! step is an entry. After a step is applied, the leader chooses the next one. The choice depends only on the present
//! members and the wanted members, so a repeated request continues an interrupted change.
//!
//! 1. New peers are added as learners, one by one.
//! 2. Learners that will vote catch up. Meanwhile no quorum depends on them. If they make no progress for
//!    [`newcomer_ticks`](crate::RegionConfig::newcomer_ticks), the added learners are removed again.
//! 3. All changes of voters are one step: a simple change for one voter, a joint configuration for several. If a voter
//!    must go together with other changes, this step makes it a learner. The leader then ends the joint configuration
//!    (see below for the exception).
//! 4. Learners that must go are removed.
//!
//! A leader that will no longer vote first transfers the leadership, and its successor gets the request. The leader
//! takes no step after which a quorum would need voters that do not answer: a majority of the remaining voters must
//! answer a `roll_call` right before step 3. The end of a joint configuration needs no call, because both halves commit
//! it.
//!
//! The leader ends a joint configuration by itself, and so does every later leader that finds one. There is one
//! exception: a coordinator that sends each operator step separately
//! ([`joint_ticks`](crate::RegionConfig::joint_ticks)). It transfers the leadership to a new member during the joint
//! configuration, and then asks for its end. The leader waits so many ticks for that request. The members may have
//! different settings: a leader that does not wait ends the configuration early, which does no harm.

use prost::Message as _;
use proto::log::ChangeMembers;
use raft::eraftpb::{ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, EntryType};
use slog::{info, warn};
use types::entry::ENTRY_VERSION;
use types::{LogIndex, MemberChange, MemberChangeKind, PeerId, PeerRole, RegionDescriptor, RequestError, planted};

use super::LeaderMembers;
use super::plan::{Step, next_step};
use crate::contract::{Answer, Effect, MembersRequest, MembersResponder, RegionError};
use crate::core::Core;
use crate::health::Health;
use crate::log::LeaderLog;
use crate::range::leadership_lost;

/// A change of members on its way.
#[derive(Debug)]
pub(super) struct Change {
    /// The wanted result.
    wanted: Vec<MemberChange>,
    responder: MembersResponder,
    /// Learners that the change has added. No quorum depends on them yet, so they are removed if the change is given
    /// up.
    added: Vec<MemberChange>,
    /// Whether the change is done once the region is in a joint configuration.
    ends_in_joint: bool,
    /// Whether a step was taken, so that the answer can no longer be "no effect".
    begun: bool,
    /// The sum of the learners' matched indexes when it last grew, and the ticks without progress since.
    caught_up_to: u64,
    idle_ticks: u32,
    /// The ticks since then in which a snapshot was on its way to a healthy learner. They count as idle if another
    /// snapshot is needed.
    snapshot_ticks: u32,
    /// Why the change is rolled back, if it is.
    refusal: Option<String>,
}

impl Change {
    /// The leadership ended.
    pub(super) fn abandon(self, not_leader: RequestError, effects: &mut Vec<Effect>) {
        let error = if self.begun { leadership_lost() } else { not_leader };
        effects.push(Effect::Answer(Answer::Members(self.responder, Err(error))));
    }
}

impl LeaderMembers {
    /// Whether a change of members is on its way.
    pub(crate) fn has_change(&self) -> bool {
        self.change.is_some()
    }

    /// Begins a change that was checked.
    pub(crate) fn begin_change(&mut self, core: &Core, request: MembersRequest) {
        assert!(self.change.is_none(), "a change of members begins while another one is on its way");
        info!(core.logger(), "change of members begins"; "wanted" => ?request.changes);
        self.change = Some(Change {
            ends_in_joint: ends_in_joint(core, &request.changes),
            wanted: request.changes,
            responder: request.responder,
            added: Vec::new(),
            begun: false,
            caught_up_to: 0,
            idle_ticks: 0,
            snapshot_ticks: 0,
            refusal: None,
        });
    }

    /// In a joint configuration: answers a change that ends there, and returns whether the leader must end the
    /// configuration now.
    pub(crate) fn settle_joint(&mut self, core: &Core, effects: &mut Vec<Effect>) -> bool {
        match &self.change {
            Some(change) if change.ends_in_joint => {
                self.end_change(core, Ok((**core.descriptor()).clone()), effects);
                false
            }
            Some(_) => true,
            None => self.joint_ticks >= core.config().joint_ticks,
        }
    }

    /// The changes for the next entry, if they are due. Answers a change that is done, or that would cost the quorum.
    pub(crate) fn next_changes(
        &mut self,
        core: &mut Core,
        health: &Health,
        effects: &mut Vec<Effect>,
    ) -> Option<Vec<MemberChange>> {
        assert!(!core.descriptor().is_joint(), "a step of a change of members begins in a joint configuration");
        let change = self.change.as_ref()?;
        match next_step(core.descriptor(), &change.wanted, |peer| has_caught_up(core, health, peer)) {
            Step::Change(changes) => return self.check_step(core, health, changes, effects),
            Step::CatchUp(_) => self.roll_call.close(),
            Step::Done => {
                let result = match change.refusal.clone() {
                    None => Ok((**core.descriptor()).clone()),
                    Some(reason) => Err(RequestError::ChangeRefused { region: core.region(), reason }),
                };
                self.end_change(core, result, effects);
            }
        }
        None
    }

    /// Returns a step as soon as the voters that it needs have answered the roll call. If they do not, returns the
    /// first step of the rollback.
    fn check_step(
        &mut self,
        core: &mut Core,
        health: &Health,
        changes: Vec<MemberChange>,
        effects: &mut Vec<Effect>,
    ) -> Option<Vec<MemberChange>> {
        let is_fit = |member| health.is_healthy(core, member) && !core.needs_snapshot(member);
        let is_present = |member| is_fit(member) && self.roll_call.has_answered(core, member);
        let reason = match check_quorum(core, &changes, is_fit, "were silent lately or need a snapshot") {
            Err(reason) => reason,
            Ok(()) => match check_quorum(core, &changes, is_present, "did not answer in time") {
                Ok(()) => {
                    self.roll_call.close();
                    return Some(changes);
                }
                Err(_) if self.roll_call.call(core) => return None,
                Err(reason) => reason,
            },
        };
        self.roll_back(core, reason, effects);
        self.next_changes(core, health, effects)
    }

    /// The changes from [`next_changes`](Self::next_changes) are in the log.
    pub(crate) fn note_step(&mut self, core: &Core, changes: &[MemberChange]) {
        let Some(change) = &mut self.change else { return };
        (change.begun, change.idle_ticks) = (true, 0);
        match *changes {
            [added] if !core.is_member(added.peer) => change.added.push(added),
            // The steps after a change of voters cannot fail any more.
            _ => change.added.clear(),
        }
    }

    /// Gives up the change. If it has added learners, its next steps remove them, and the answer comes afterwards.
    pub(crate) fn roll_back(&mut self, core: &Core, reason: String, effects: &mut Vec<Effect>) {
        warn!(core.logger(), "change of members is taken back"; "reason" => &reason);
        let Some(change) = &mut self.change else { return };
        if change.refusal.is_some() || change.added.is_empty() {
            return self.end_change(core, Err(RequestError::ChangeRefused { region: core.region(), reason }), effects);
        }
        change.refusal = Some(reason);
        change.wanted = change.added.iter().map(|added| MemberChange::remove(added.peer, added.store)).collect();
    }

    /// Answers the change on its way, if there is one.
    pub(crate) fn end_change(
        &mut self,
        core: &Core,
        result: Result<RegionDescriptor, RequestError>,
        effects: &mut Vec<Effect>,
    ) {
        self.roll_call.close();
        if let Some(change) = self.change.take() {
            info!(core.logger(), "change of members ended"; "result" => ?result.as_ref().map(|region| &region.peers));
            effects.push(Effect::Answer(Answer::Members(change.responder, result)));
        }
    }

    /// A member needs a snapshot. So an earlier snapshot did not help, and its time counts as idle.
    pub(crate) fn note_new_snapshot(&mut self) {
        if let Some(change) = &mut self.change {
            change.idle_ticks += std::mem::take(&mut change.snapshot_ticks);
        }
    }

    /// Counts the ticks without progress of learners that will vote. Returns the reason for a rollback once there are
    /// too many.
    pub(crate) fn tick_learners(&mut self, core: &Core, health: &Health, log: &LeaderLog) -> Option<String> {
        let change = self.change.as_mut()?;
        let step = next_step(core.descriptor(), &change.wanted, |peer| has_caught_up(core, health, peer));
        let Step::CatchUp(behind) = step else { return None };
        let progress = behind.iter().map(|peer| core.matched(*peer).0).sum();
        if progress > change.caught_up_to {
            (change.caught_up_to, change.idle_ticks, change.snapshot_ticks) = (progress, 0, 0);
        }
        // A large snapshot takes its time.
        if behind.iter().any(|peer| log.has_snapshot_for(*peer) && health.is_healthy(core, *peer)) {
            change.snapshot_ticks += 1;
        } else {
            change.idle_ticks += 1;
        }
        let limit = core.config().newcomer_ticks;
        (change.idle_ticks > limit)
            .then(|| format!("peers {behind:?} made no progress for {limit} ticks; what was begun is taken back"))
    }
}

/// The member that must lead before these changes begin, because this peer will no longer vote. `None` if this peer
/// begins them itself.
pub(crate) fn successor_for(
    core: &Core,
    health: &Health,
    wanted: &[MemberChange],
) -> Result<Option<PeerId>, RequestError> {
    let stays = |id: PeerId| {
        let change = wanted.iter().find(|change| change.peer == id);
        change.is_none_or(|change| change.kind == MemberChangeKind::Vote)
    };
    if stays(core.peer().id) || !core.peer().role.votes_afterwards() || ends_in_joint(core, wanted) {
        return Ok(None);
    }
    let successor = health.best_successor(core, |peer| peer.role == PeerRole::Voter && stays(peer.id));
    // A new member may lead after it has become a voter. Without a new voter, no member could lead.
    let votes = |id| core.descriptor().peer(id).is_some_and(|peer| peer.role.votes_afterwards());
    let comes = |change: &MemberChange| change.kind == MemberChangeKind::Vote && !votes(change.peer);
    if successor.is_none() && !wanted.iter().any(comes) {
        let reason = "no other voter is fit to lead the region: wait until one has caught up".to_owned();
        return Err(RequestError::ChangeRefused { region: core.region(), reason });
    }
    Ok(successor)
}

/// Whether these changes are done once the region is in a joint configuration, because the coordinator sends the next
/// step.
fn ends_in_joint(core: &Core, wanted: &[MemberChange]) -> bool {
    let removes = wanted.iter().any(|change| change.kind == MemberChangeKind::Remove);
    if core.config().joint_ticks == 0 || removes || core.descriptor().is_joint() {
        return false;
    }
    matches!(next_step(core.descriptor(), wanted, |_| true), Step::Change(changes) if changes.len() > 1)
}

fn has_caught_up(core: &Core, health: &Health, member: PeerId) -> bool {
    if planted!("promoted-too-early") {
        return true;
    }
    let is_near = core.last_index().0.saturating_sub(core.matched(member).0) <= core.config().capacities.promotion_lag;
    health.is_healthy(core, member) && !core.needs_snapshot(member) && is_near
}

/// Checks that the voters that count are a majority in each configuration that these changes need. The error names the
/// other voters with their `fault`.
fn check_quorum(
    core: &Core,
    changes: &[MemberChange],
    counts: impl Fn(PeerId) -> bool,
    fault: &str,
) -> Result<(), String> {
    let next = core.descriptor().change_members(changes).map_err(|error| error.to_string())?;
    let voters = |region: &RegionDescriptor, votes: fn(PeerRole) -> bool| -> Vec<PeerId> {
        region.peers.iter().filter(|peer| votes(peer.role)).map(|peer| peer.id).collect()
    };
    let before = voters(core.descriptor(), PeerRole::voted_before);
    let after = voters(&next, PeerRole::votes_afterwards);
    if before == after {
        return Ok(());
    }
    let halves = if next.is_joint() { vec![before, after] } else { vec![after] };
    for voters in halves {
        let unfit: Vec<PeerId> = voters.iter().copied().filter(|id| !counts(*id)).collect();
        if (voters.len() - unfit.len()) * 2 <= voters.len() {
            return Err(format!("of the voters {voters:?}, {unfit:?} {fault}: the region would lose its quorum"));
        }
    }
    Ok(())
}

/// Proposes one entry that changes the members. Returns its index, or `None` if raft did not take it.
pub(crate) fn propose_changes(core: &mut Core, changes: &[MemberChange]) -> Result<Option<LogIndex>, RegionError> {
    let epoch = core.descriptor().epoch;
    let context = ChangeMembers {
        version: ENTRY_VERSION,
        conf_ver: epoch.conf_ver,
        region_version: epoch.version,
        changes: changes.iter().map(|change| (*change).into()).collect(),
    };
    match core.node_mut().propose_conf_change(context.encode_to_vec(), conf_change(changes)) {
        Ok(()) => {}
        Err(raft::Error::ProposalDropped) => return Ok(None),
        Err(error) => return Err(core.raft_failed(&error)),
    }
    // Raft turns an unwanted change into an empty entry, and returns no error.
    let entry = core.raft().raft_log.unstable_entries().last();
    if entry.is_none_or(|entry| entry.get_entry_type() != EntryType::EntryConfChangeV2) {
        warn!(core.logger(), "raft put off a change of members"; "changes" => ?changes);
        return Ok(None);
    }
    let index = core.last_index();
    info!(core.logger(), "change of members proposed"; "index" => index.0, "changes" => ?changes);
    Ok(Some(index))
}

/// The changes as raft reads them. One change is simple, several are joint, and an empty list ends a joint
/// configuration.
pub(crate) fn conf_change(changes: &[MemberChange]) -> ConfChangeV2 {
    let single = |change: &MemberChange| {
        let mut single = ConfChangeSingle { node_id: change.peer.0, ..ConfChangeSingle::default() };
        single.set_change_type(match change.kind {
            MemberChangeKind::Vote => ConfChangeType::AddNode,
            MemberChangeKind::Learn => ConfChangeType::AddLearnerNode,
            MemberChangeKind::Remove => ConfChangeType::RemoveNode,
        });
        single
    };
    let mut change = ConfChangeV2::default();
    change.set_changes(changes.iter().map(single).collect::<Vec<_>>().into());
    if changes.len() > 1 {
        change.set_transition(ConfChangeTransition::Explicit);
    }
    change
}
