//! Plans: the steps from a region's members to a [`Goal`], and the choice of stores and leaders for it.
//!
//! Planning changes nothing. No plan goes through a membership without a quorum of healthy voters.

pub(crate) mod candidates;
mod patience;
pub(crate) mod rules;
pub(crate) mod score;
mod space;
pub(crate) mod system;

use std::sync::Arc;

use types::{Peer, PeerRole, RegionDescriptor};

use crate::operator::error::PlacementError;
use crate::operator::members::Members;
use crate::operator::step::{PlannedStep, Step, plan_steps};
use crate::plan::candidates::Context;
use crate::table::RegionReport;

/// What should become of a region.
#[derive(Clone, Debug, Default)]
pub(crate) struct Goal {
    /// New peers, with fresh ids.
    pub(crate) add: Vec<Peer>,
    /// Members that do not vote and should, new ones included.
    pub(crate) promote: Vec<Peer>,
    /// Members that should leave.
    pub(crate) remove: Vec<Peer>,
    /// The members of which one should lead in the end. Empty means any member.
    pub(crate) leaders: Vec<Peer>,
    /// The neighbour that takes the region's keys in the end, if one does.
    pub(crate) merge_into: Option<Arc<RegionDescriptor>>,
}

impl Goal {
    /// A peer takes another's place. `incoming` is new, or a learner.
    pub(crate) fn replace(region: &RegionReport, incoming: Peer, leaving: Peer) -> Self {
        let is_new = region.peer_on(incoming.store_id).is_none();
        Self {
            add: is_new.then_some(incoming).into_iter().collect(),
            promote: vec![incoming],
            remove: vec![leaving],
            ..Self::default()
        }
    }
}

impl Context<'_> {
    /// Works out the steps, and checks each membership on the way.
    ///
    /// # Errors
    /// `Joint`, `LastVoter`, `LosesQuorum`, and `StoreUnfit` if no peer can take the leadership from a leaving one.
    pub(crate) fn plan(&self, region: &RegionReport, goal: Goal) -> Result<Vec<PlannedStep>, PlacementError> {
        let id = region.id();
        if region.is_joint() {
            return Err(PlacementError::Joint { region: id });
        }
        let is_leaving = |peer: &Peer| goal.remove.iter().any(|leaving| leaving.id == peer.id);
        let voters: Vec<Peer> = region.voters().collect();
        let demote: Vec<Peer> = voters.iter().copied().filter(is_leaving).collect();
        if demote.len() == voters.len() && goal.promote.is_empty() {
            return Err(PlacementError::LastVoter { region: id });
        }
        let mut steps: Vec<Step> = goal.add.iter().map(|peer| Step::AddLearner { peer: *peer }).collect();
        let staying = voters.iter().copied().filter(|peer| !is_leaving(peer));
        let successors = self.leader_candidates(region, staying);
        let must_hand_over = demote.iter().any(|peer| peer.id == region.leader.id);
        if must_hand_over && successors.is_empty() && goal.promote.is_empty() {
            let why = "it has no voter that stays and keeps up, to take the leadership";
            return Err(PlacementError::StoreUnfit { store: region.leader.store_id, why });
        }
        // The operator would end with this coordinator's leadership, and the next coordinator would undo its half (C4).
        if must_hand_over && region.is_system() {
            return match successors.is_empty() {
                true => self.plan(region, Goal { remove: Vec::new(), ..goal }),
                false => self.check(region, vec![Step::TransferLeader { to: successors }]),
            };
        }
        let late = if must_hand_over && successors.is_empty() { goal.promote.clone() } else { Vec::new() };
        if must_hand_over && !successors.is_empty() {
            steps.push(Step::TransferLeader { to: successors });
        }
        self.change_roles(&mut steps, goal.promote, demote, late);
        // What is removed has no vote by then.
        let left = |peer: &Peer| Peer { role: PeerRole::Learner, ..*peer };
        steps.extend(goal.remove.iter().map(|peer| Step::RemovePeer { peer: left(peer) }));
        if !goal.leaders.is_empty() {
            steps.push(Step::TransferLeader { to: goal.leaders });
        }
        let source = || Arc::clone(&region.descriptor);
        steps.extend(goal.merge_into.map(|target| Step::Merge { source: source(), target }));
        self.check(region, steps)
    }

    fn change_roles(&self, steps: &mut Vec<Step>, promote: Vec<Peer>, demote: Vec<Peer>, late: Vec<Peer>) {
        if promote.len() + demote.len() > 1 && self.config.enable_joint_consensus {
            steps.push(Step::EnterJoint { promote, demote });
            if !late.is_empty() {
                steps.push(Step::TransferLeader { to: late });
            }
            return steps.push(Step::LeaveJoint);
        }
        steps.extend(promote.into_iter().map(|peer| Step::Promote { peer }));
        if !late.is_empty() {
            steps.push(Step::TransferLeader { to: late });
        }
        steps.extend(demote.into_iter().map(|peer| Step::Demote { peer }));
    }

    /// Checks steps against what the region is.
    pub(crate) fn check(&self, region: &RegionReport, steps: Vec<Step>) -> Result<Vec<PlannedStep>, PlacementError> {
        let id = region.id();
        let plan =
            plan_steps(Members::of(&region.descriptor), steps).map_err(|_| PlacementError::Nothing { region: id })?;
        // A new peer votes only once it has caught up.
        let is_healthy = |peer: &Peer| match region.descriptor.peer(peer.id) {
            Some(_) => self.is_healthy(region, *peer),
            None => true,
        };
        // A step without a change of members removes no vote, so it needs no check. The check could fail under a new
        // leader, which does not know yet that the other members are healthy.
        let mut changes = plan.iter().filter(|planned| planned.before != planned.after);
        match changes.all(|planned| planned.after.has_quorum(is_healthy)) {
            true => Ok(plan),
            false => Err(PlacementError::LosesQuorum { region: id }),
        }
    }
}
