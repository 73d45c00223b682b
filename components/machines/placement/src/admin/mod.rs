//! Operators that people and clients ask for. A refused request changes no operator.

pub(crate) mod scatter;

use bytes::Bytes;
use types::{Peer, PeerRole, RegionId, StoreId};

use crate::checker::PeerIds;
use crate::checker::merge::merge_goal;
use crate::operator::command::SplitPolicy;
use crate::operator::controller::Proposal;
use crate::operator::error::PlacementError;
use crate::operator::step::{PlannedStep, Step};
use crate::operator::{Origin, Priority};
use crate::plan::Goal;
use crate::plan::candidates::{Context, Unfit};
use crate::policy::LeaderBar;
use crate::table::RegionReport;

/// Most keys of one split.
pub const MAX_SPLIT_KEYS: usize = 1024;

/// Something that should be done to one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Let the peer on a store lead.
    TransferLeader {
        /// Where.
        to: StoreId,
    },
    /// Add a voter. Checkers take a peer away again when there are more than there should be.
    AddPeer {
        /// Where.
        to: StoreId,
    },
    /// Add a learner.
    AddLearner {
        /// Where.
        to: StoreId,
    },
    /// Take a peer away. Checkers add one again when there are fewer than there should be.
    RemovePeer {
        /// Where.
        from: StoreId,
    },
    /// Let a peer on one store take the place of the peer on another.
    MovePeer {
        /// From where.
        from: StoreId,
        /// To where.
        to: StoreId,
    },
    /// Split.
    Split {
        /// Where.
        policy: SplitPolicy,
    },
    /// End the region in its neighbour. Its peers move to the neighbour's stores first.
    Merge {
        /// The neighbour.
        into: RegionId,
    },
    /// Spread the region's peers and its leadership as the others of its group are not.
    Scatter {
        /// Which regions are spread together.
        group: String,
    },
}

impl AdminRequest {
    /// Its name.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::TransferLeader { .. } => "admin-transfer-leader",
            Self::AddPeer { .. } => "admin-add-peer",
            Self::AddLearner { .. } => "admin-add-learner",
            Self::RemovePeer { .. } => "admin-remove-peer",
            Self::MovePeer { .. } => "admin-move-peer",
            Self::Split { .. } => "admin-split-region",
            Self::Merge { .. } => "admin-merge-region",
            Self::Scatter { .. } => "scatter-region",
        }
    }
}

/// Refuses the requests that the system region cannot follow.
pub(crate) fn check_system(region: &RegionReport, admin_request: &AdminRequest) -> Result<(), PlacementError> {
    let why = match admin_request {
        _ if !region.is_system() => return Ok(()),
        AdminRequest::Split { .. } | AdminRequest::Merge { .. } | AdminRequest::Scatter { .. } => {
            "it does not split, merge or scatter; its peers and its leader can move"
        }
        AdminRequest::RemovePeer { from } | AdminRequest::MovePeer { from, .. } if *from == region.leader.store_id => {
            "the coordinator runs beside this peer; move it first, with `raftyard ctl coordinator transfer STORE`"
        }
        _ => return Ok(()),
    };
    Err(PlacementError::System { region: region.id(), why })
}

/// An operator for an admin request, all but for `Scatter`, which needs to know the region's group.
pub(crate) fn propose(
    context: Context<'_>,
    region: &RegionReport,
    admin_request: &AdminRequest,
    ids: PeerIds<'_>,
) -> Result<Proposal, PlacementError> {
    let plan = match admin_request {
        AdminRequest::TransferLeader { to } => transfer_leader(context, region, *to),
        AdminRequest::AddPeer { to } => {
            let peer = peer_to_add(context, region, *to, ids)?;
            let add = region.peer_on(*to).is_none().then_some(peer).into_iter().collect();
            context.plan(region, Goal { add, promote: vec![peer], ..Goal::default() })
        }
        AdminRequest::AddLearner { to } => {
            check_absent(region, *to)?;
            let peer = peer_to_add(context, region, *to, ids)?;
            context.plan(region, Goal { add: vec![peer], ..Goal::default() })
        }
        AdminRequest::RemovePeer { from } => {
            let peer = member(region, *from)?;
            context.plan(region, Goal { remove: vec![peer], ..Goal::default() })
        }
        AdminRequest::MovePeer { from, to } => {
            let leaving = voter(region, *from)?;
            let peer = peer_to_add(context, region, *to, ids)?;
            context.plan(region, Goal::replace(region, peer, leaving))
        }
        AdminRequest::Split { policy } => split(context, region, policy),
        AdminRequest::Merge { into } => merge(context, region, *into, ids),
        AdminRequest::Scatter { .. } => Err(PlacementError::Nothing { region: region.id() }),
    }?;
    Ok(Proposal { name: admin_request.name(), origin: Origin::People, priority: Priority::Urgent, plan })
}

fn member(region: &RegionReport, store: StoreId) -> Result<Peer, PlacementError> {
    region.peer_on(store).ok_or(PlacementError::PeerMissing { region: region.id(), store, what: "peer" })
}

fn voter(region: &RegionReport, store: StoreId) -> Result<Peer, PlacementError> {
    let voter = region.voters().find(|peer| peer.store_id == store && peer.role != PeerRole::DemotingVoter);
    voter.ok_or(PlacementError::PeerMissing { region: region.id(), store, what: "voter" })
}

fn check_absent(region: &RegionReport, store: StoreId) -> Result<(), PlacementError> {
    match region.peer_on(store) {
        Some(_) => Err(PlacementError::PeerExists { region: region.id(), store }),
        None => Ok(()),
    }
}

/// The learner on a store that will vote, or a new peer there.
fn peer_to_add(
    context: Context<'_>,
    region: &RegionReport,
    to: StoreId,
    ids: PeerIds<'_>,
) -> Result<Peer, PlacementError> {
    if region.is_joint() {
        return Err(PlacementError::Joint { region: region.id() });
    }
    if let Some(learner) = region.learners().find(|peer| peer.store_id == to) {
        return Ok(learner);
    }
    check_absent(region, to)?;
    let store = context.cluster.store(to).ok_or(PlacementError::StoreUnknown { store: to })?;
    context.check_target(store).map_err(|unfit| PlacementError::StoreUnfit { store: to, why: unfit.why() })?;
    if context.rule(region).is_some_and(|rule| !rule.fits(store)) {
        return Err(PlacementError::StoreUnfit { store: to, why: Unfit::Rule.why() });
    }
    ids().map(|id| Peer::voter(id, to)).ok_or(PlacementError::NoId)
}

fn transfer_leader(
    context: Context<'_>,
    region: &RegionReport,
    to: StoreId,
) -> Result<Vec<PlannedStep>, PlacementError> {
    let peer = voter(region, to)?;
    if peer.id == region.leader.id {
        return Err(PlacementError::Nothing { region: region.id() });
    }
    if !region.keeps_up(peer.id) {
        return Err(PlacementError::StoreUnfit { store: to, why: "its peer has not caught up" });
    }
    // The leadership would come back at once.
    let why = match context.leader_bar(region, to) {
        bar if bar <= context.leader_bar(region, region.leader.store_id) => None,
        Some(LeaderBar::Evicted) => Some("its leaders are evicted: end the eviction first"),
        Some(LeaderBar::Damaged) => Some(Unfit::Damaged.why()),
        Some(LeaderBar::Rule) if region.is_system() => {
            Some("the rule for all keys wants the coordinator at other labels: change its leader constraints first")
        }
        Some(LeaderBar::Rule) => Some(Unfit::Rule.why()),
        Some(LeaderBar::Slow | LeaderBar::Recovering) => {
            Some("it is slow, or was so lately: wait, or pause the scheduler slow")
        }
        None => None,
    };
    if let Some(why) = why {
        return Err(PlacementError::StoreUnfit { store: to, why });
    }
    context.check(region, vec![Step::TransferLeader { to: vec![peer] }])
}

fn merge(
    context: Context<'_>,
    region: &RegionReport,
    into: RegionId,
    ids: PeerIds<'_>,
) -> Result<Vec<PlannedStep>, PlacementError> {
    let refused = |why| PlacementError::NoMerge { region: region.id(), into, why };
    if !context.merges.are_understood {
        return Err(refused(
            "not every store is known to understand merges: upgrade them, and wait for their heartbeats",
        ));
    }
    let target = context.cluster.neighbours(region).find(|target| target.id() == into);
    let target = target.ok_or_else(|| refused("they are no neighbours"))?;
    if !context.policy.rules.may_merge(&region.descriptor.range, &target.descriptor.range) {
        return Err(refused("the border of a rule lies between them"));
    }
    // The plan moves only voters. Beside a learner it would end with other members than the neighbour has.
    let is_changing = |region: &RegionReport| region.descriptor.peers.iter().any(|peer| peer.role != PeerRole::Voter);
    if is_changing(target) || is_changing(region) {
        return Err(refused("the members of one of them are changing"));
    }
    if context.controller.occupant(into).is_some() {
        return Err(refused("the neighbour has an operator under way"));
    }
    let missing = target.stores().filter(|store| region.peer_on(*store).is_none());
    let add: Vec<Peer> = missing.map(|store| peer_to_add(context, region, store, ids)).collect::<Result<_, _>>()?;
    context.plan(region, merge_goal(region, target, add))
}

fn split(
    context: Context<'_>,
    region: &RegionReport,
    policy: &SplitPolicy,
) -> Result<Vec<PlannedStep>, PlacementError> {
    if let SplitPolicy::Keys(keys) = policy {
        let range = &region.descriptor.range;
        let is_inside = |key: &Bytes| *key > range.start && range.is_below_end(key);
        let is_fine = (1..=MAX_SPLIT_KEYS).contains(&keys.len())
            && keys.iter().all(is_inside)
            && keys.is_sorted_by(|left, right| left < right);
        if !is_fine {
            return Err(PlacementError::SplitKeys { region: region.id(), limit: MAX_SPLIT_KEYS });
        }
    }
    let version = region.descriptor.epoch.version;
    context.check(region, vec![Step::Split { policy: policy.clone(), version }])
}
