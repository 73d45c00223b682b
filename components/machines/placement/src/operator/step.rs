//! The steps of an operator, and how a region's heartbeat shows where a step stands.

use std::sync::Arc;
use std::time::Duration;

use types::{MemberChange, Peer, PeerRole, RegionDescriptor, RegionEpoch};

use crate::config::PlacementConfig;
use crate::operator::command::{CommandKind, SplitPolicy};
use crate::operator::members::{Members, Misfit};
use crate::table::RegionReport;

/// A step has one second for so many bytes of its region: not all of its work shows as progress.
const SLOWEST_SNAPSHOT_BYTES_PER_SECOND: u64 = 1 << 20;

/// One step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The leadership goes to one of these, best first.
    TransferLeader {
        /// The candidates.
        to: Vec<Peer>,
    },
    /// A new peer receives the region's data, and does not vote.
    AddLearner {
        /// The peer.
        peer: Peer,
    },
    /// A learner becomes a voter.
    Promote {
        /// The learner.
        peer: Peer,
    },
    /// A voter becomes a learner.
    Demote {
        /// The voter.
        peer: Peer,
    },
    /// A peer leaves.
    RemovePeer {
        /// The peer.
        peer: Peer,
    },
    /// Several peers change their roles; until the next step, decisions need both quorums.
    EnterJoint {
        /// Learners that become voters.
        promote: Vec<Peer>,
        /// Voters that become learners.
        demote: Vec<Peer>,
    },
    /// The changes of [`EnterJoint`](Self::EnterJoint) become final. Leaders do it by themselves too.
    LeaveJoint,
    /// The region splits.
    Split {
        /// Where.
        policy: SplitPolicy,
        /// The region's version before.
        version: u64,
    },
    /// A neighbour takes the region's keys, and the region ends.
    Merge {
        /// The region when the merge was planned. Its members may have moved since.
        source: Arc<RegionDescriptor>,
        /// The neighbour when the merge was planned.
        target: Arc<RegionDescriptor>,
    },
}

/// Where a step stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepProgress {
    /// What it was to reach is reached.
    Finished,
    /// Not yet. Says whether the command should be given again: the leader may have lost it.
    UnderWay { command: bool },
    /// It will not be reached any more.
    Impossible(&'static str),
}

/// A step with the membership before and after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PlannedStep {
    pub(crate) step: Step,
    pub(crate) before: Members,
    pub(crate) after: Members,
}

impl Step {
    /// Its name.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::TransferLeader { .. } => "transfer leader",
            Self::AddLearner { .. } => "add learner",
            Self::Promote { .. } => "promote learner",
            Self::Demote { .. } => "demote voter",
            Self::RemovePeer { .. } => "remove peer",
            Self::EnterJoint { .. } => "enter joint configuration",
            Self::LeaveJoint => "leave joint configuration",
            Self::Split { .. } => "split",
            Self::Merge { .. } => "merge",
        }
    }

    /// Whether it may take long: it moves data, or waits for a quiet moment.
    pub const fn is_slow(&self) -> bool {
        matches!(self, Self::AddLearner { .. } | Self::Split { .. } | Self::Merge { .. })
    }

    /// How long it may make no progress in a region of this size.
    pub fn timeout(&self, config: &PlacementConfig, approximate_bytes: u64) -> Duration {
        if self.is_slow() {
            let moving = Duration::from_secs(approximate_bytes / SLOWEST_SNAPSHOT_BYTES_PER_SECOND);
            config.slow_step_timeout.max(moving)
        } else {
            config.fast_step_timeout
        }
    }

    /// The membership that it makes of another.
    fn effect(&self, before: &Members) -> Result<Members, Misfit> {
        match self {
            Self::TransferLeader { .. } | Self::Split { .. } | Self::Merge { .. } => Ok(before.clone()),
            Self::AddLearner { peer } => before.add_learner(*peer),
            Self::Promote { peer } => before.turn(*peer, PeerRole::Learner, PeerRole::Voter),
            Self::Demote { peer } => before.turn(*peer, PeerRole::Voter, PeerRole::Learner),
            Self::RemovePeer { peer } => before.remove(*peer),
            Self::EnterJoint { promote, demote } => before.enter_joint(promote, demote),
            Self::LeaveJoint => before.leave_joint(),
        }
    }

    /// The command that a region's leader is given for it.
    pub(crate) fn command(&self, config: &PlacementConfig) -> CommandKind {
        let single = |change| {
            if config.enable_joint_consensus {
                CommandKind::ChangePeers(vec![change])
            } else {
                CommandKind::ChangePeer(change)
            }
        };
        let vote = |peer: &Peer| MemberChange::vote(peer.id, peer.store_id);
        let learn = |peer: &Peer| MemberChange::learn(peer.id, peer.store_id);
        match self {
            Self::TransferLeader { to } => CommandKind::TransferLeader(to.clone()),
            Self::AddLearner { peer } | Self::Demote { peer } => single(learn(peer)),
            Self::Promote { peer } => single(vote(peer)),
            Self::RemovePeer { peer } => single(MemberChange::remove(peer.id, peer.store_id)),
            Self::EnterJoint { promote, demote } => {
                CommandKind::ChangePeers(promote.iter().map(vote).chain(demote.iter().map(learn)).collect())
            }
            Self::LeaveJoint => CommandKind::ChangePeers(Vec::new()),
            Self::Split { policy, .. } => CommandKind::Split(policy.clone()),
            Self::Merge { target, .. } => CommandKind::Merge(Arc::clone(target)),
        }
    }
}

/// Works out what memberships the steps go through, from `start` on.
pub(crate) fn plan_steps(start: Members, steps: Vec<Step>) -> Result<Vec<PlannedStep>, Misfit> {
    let mut before = start;
    steps
        .into_iter()
        .map(|step| {
            let after = step.effect(&before)?;
            let planned = PlannedStep { step, before: std::mem::replace(&mut before, after.clone()), after };
            Ok(planned)
        })
        .collect()
}

impl PlannedStep {
    /// Where the step stands in a region, given the steps behind it: a leader that goes ahead by itself (it leaves
    /// joint configurations and promotes learners) is as good as one that obeys.
    pub(crate) fn progress(&self, region: &RegionReport, later: &[Self]) -> StepProgress {
        let now = Members::of(&region.descriptor);
        let is_at = |members: &Members| *members == now;
        if let Step::Split { version, .. } = self.step {
            // A split does not depend on the members.
            return if region.descriptor.epoch.version > version {
                StepProgress::Finished
            } else {
                StepProgress::UnderWay { command: true }
            };
        }
        if let Step::Merge { source, .. } = &self.step {
            return self.merge_progress(source, region);
        }
        if self.before == self.after {
            return match later.iter().any(|planned| planned.before != planned.after && is_at(&planned.after)) {
                true => StepProgress::Finished,
                false if is_at(&self.before) => self.transfer_progress(region),
                false => StepProgress::Impossible(MOVED_OTHERWISE),
            };
        }
        if is_at(&self.before) {
            return StepProgress::UnderWay { command: true };
        }
        if !is_at(&self.after) {
            let is_ahead = later.iter().any(|planned| is_at(&planned.after));
            return if is_ahead { StepProgress::Finished } else { StepProgress::Impossible(MOVED_OTHERWISE) };
        }
        match self.step {
            Step::AddLearner { peer } if !region.keeps_up(peer.id) => StepProgress::UnderWay { command: false },
            _ => StepProgress::Finished,
        }
    }

    /// Why the step cannot succeed while only some stores are there, if it cannot. The region's leader refuses such a
    /// step each time, and another plan may need only these stores.
    pub(crate) fn lacks_stores(&self, is_there: impl Fn(&Peer) -> bool) -> Option<&'static str> {
        match &self.step {
            Step::Promote { .. } | Step::Demote { .. } | Step::EnterJoint { .. }
                if !self.after.has_quorum(&is_there) =>
            {
                Some("too many of the voters that would stay are on silent stores")
            }
            Step::TransferLeader { to } if !to.iter().any(&is_there) => {
                Some("all peers that could take the leadership are on silent stores")
            }
            _ => None,
        }
    }

    /// The region reports, so it is still there. That it is gone, its neighbour says.
    fn merge_progress(&self, source: &RegionDescriptor, region: &RegionReport) -> StepProgress {
        let now = &region.descriptor;
        let before = RegionEpoch { conf_ver: self.before.conf_ver(), version: source.epoch.version };
        // Stores that have begun to merge raise both halves by one, and the rest stays as it was.
        let begun =
            RegionEpoch { conf_ver: before.conf_ver.saturating_add(1), version: before.version.saturating_add(1) };
        let is_same = now.range == source.range && self.before.peers().eq(Members::of(now).peers());
        match now.epoch {
            epoch if is_same && epoch == before => StepProgress::UnderWay { command: true },
            epoch if is_same && epoch == begun => StepProgress::UnderWay { command: false },
            _ => StepProgress::Impossible(CHANGED_OTHERWISE),
        }
    }

    fn transfer_progress(&self, region: &RegionReport) -> StepProgress {
        let Step::TransferLeader { to } = &self.step else { return StepProgress::Finished };
        if to.iter().any(|peer| peer.id == region.leader.id) {
            return StepProgress::Finished;
        }
        if to.iter().any(|peer| region.keeps_up(peer.id)) {
            return StepProgress::UnderWay { command: true };
        }
        // The first report of a term lists all members as pending, and each failed transfer begins a new term.
        if to.iter().any(|peer| region.down_seconds(peer.id).is_none()) {
            return StepProgress::UnderWay { command: false };
        }
        StepProgress::Impossible("no peer that could take the leadership keeps up")
    }
}

/// Where a merge stands when the neighbour reports that takes the keys.
pub(crate) fn target_progress(
    source: &RegionDescriptor,
    target: &RegionDescriptor,
    now: &RegionDescriptor,
    source_is_gone: bool,
) -> StepProgress {
    if now.range.encloses(&source.range) {
        return if source_is_gone { StepProgress::Finished } else { StepProgress::UnderWay { command: false } };
    }
    match now.epoch == target.epoch {
        true => StepProgress::UnderWay { command: false },
        false => StepProgress::Impossible(TARGET_CHANGED_OTHERWISE),
    }
}

const CHANGED_OTHERWISE: &str = "the region changed otherwise before it could merge";
const TARGET_CHANGED_OTHERWISE: &str = "the region that it merges into changed otherwise";
pub(crate) const MOVED_OTHERWISE: &str = "the region's membership moved otherwise";
