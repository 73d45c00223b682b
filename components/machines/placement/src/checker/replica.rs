//! As many voters as there should be, on stores that are there to stay.

use types::{Peer, StoreId};

use super::{PeerIds, Verdict};
use crate::checker::obstacle::Obstacle;
use crate::operator::Priority;
use crate::operator::members::Members;
use crate::operator::step::Step;
use crate::plan::Goal;
use crate::plan::candidates::Context;
use crate::plan::system::SYSTEM_DOWN_TIME;
use crate::table::RegionReport;

/// Why a peer has no future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// It has not answered for so long that it counts as lost.
    Down,
    /// Its store was told to leave, or is gone.
    Leaving,
}

/// Looks at a region that is not between two memberships.
pub(super) fn check(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    let loss_of = |peer: &Peer| loss(context, region, *peer);
    let voters: Vec<Peer> = region.voters().collect();
    let learners: Vec<Peer> = region.learners().collect();
    if loss_of(&region.leader) == Some(Loss::Leaving)
        && let Some(verdict) = move_leader(context, region)
    {
        return verdict;
    }
    if let Some(lost) = learners.iter().find(|peer| loss_of(peer).is_some()) {
        return context.remove(region, *lost, "remove-lost-learner", Priority::Medium);
    }
    let worst_loss = |peer: &&Peer| loss_of(peer).map(|loss| loss == Loss::Down);
    let lost = voters.iter().filter(|peer| loss_of(peer).is_some()).max_by_key(|peer| (worst_loss(peer), peer.id));
    let wanted = context.replicas(&region.descriptor.range);
    match lost {
        Some(lost) if voters.len() > wanted => {
            let name = if loss_of(lost) == Some(Loss::Down) { "remove-down-replica" } else { "remove-offline-replica" };
            context.remove(region, *lost, name, Priority::High)
        }
        Some(lost) => {
            let name =
                if loss_of(lost) == Some(Loss::Down) { "replace-down-replica" } else { "replace-offline-replica" };
            fill_up(context, region, Some(*lost), name, ids)
        }
        None if voters.len() < wanted => fill_up(context, region, None, "make-up-replica", ids),
        None => too_many(context, region, &voters, &learners),
    }
}

/// Whether a member has no future.
pub(super) fn has_loss(context: Context<'_>, region: &RegionReport) -> bool {
    region.descriptor.peers.iter().any(|peer| loss(context, region, *peer).is_some())
}

fn loss(context: Context<'_>, region: &RegionReport, peer: Peer) -> Option<Loss> {
    let max_down = context.config.max_store_down_time;
    let store = context.cluster.store(peer.store_id);
    // Its region misses it, and either has for long enough, or the store is silent everywhere. A store that only we do
    // not hear is no reason to move data.
    let is_down = region.down_seconds(peer.id).is_some_and(|seconds| {
        seconds > max_down.as_secs() || store.is_some_and(|store| store.silence(context.now) > max_down)
    });
    // The system region's leader is this coordinator's store, so our own silence counts too (C4).
    let is_missed = region.is_system()
        && peer.id != region.leader.id
        && (region.down_seconds(peer.id).is_some_and(|seconds| seconds >= SYSTEM_DOWN_TIME.as_secs())
            || store.is_some_and(|store| store.silence(context.now) > SYSTEM_DOWN_TIME));
    match store {
        _ if is_down || is_missed => Some(Loss::Down),
        Some(store) => store.is_leaving.then_some(Loss::Leaving),
        None => Some(Loss::Leaving),
    }
}

/// `None` if no peer can take the leadership, or if no leader may move alone. Then the peers move first.
fn move_leader(context: Context<'_>, region: &RegionReport) -> Option<Verdict> {
    let others = region.voters().filter(|peer| peer.id != region.leader.id);
    let to = context.leader_candidates(region, others);
    if to.is_empty() || context.config.leader_schedule_limit == 0 {
        return None;
    }
    if !context.controller.has_capacity(context.config, true) {
        return Some(Verdict::Waits(Obstacle::Operators));
    }
    let steps = vec![Step::TransferLeader { to }];
    Some(context.act("evict-leader", Priority::High, context.check(region, steps)))
}

/// One more voter: a learner that has caught up, or a new peer. It takes the place of `lost`, if there is one.
fn fill_up(
    context: Context<'_>,
    region: &RegionReport,
    lost: Option<Peer>,
    name: &'static str,
    ids: PeerIds<'_>,
) -> Verdict {
    if !context.controller.has_capacity(context.config, false) {
        return Verdict::Waits(Obstacle::Operators);
    }
    // Not a peer more while those that are there are too few to agree on it.
    if !Members::of(&region.descriptor).has_quorum(|peer| context.is_healthy(region, *peer)) {
        return Verdict::Waits(Obstacle::Quorum);
    }
    let goal = |incoming: Peer| match lost {
        Some(lost) => Goal::replace(region, incoming, lost),
        None => {
            let is_new = region.peer_on(incoming.store_id).is_none();
            let add = is_new.then_some(incoming).into_iter().collect();
            Goal { add, promote: vec![incoming], ..Goal::default() }
        }
    };
    if let Some(ready) = region.learners().find(|peer| context.is_healthy(region, *peer)) {
        let name = if lost.is_some() { name } else { "promote-learner" };
        return context.act(name, Priority::High, context.plan(region, goal(ready)));
    }
    if let Some(learner) = region.learners().next() {
        return wait_for(context, region, learner);
    }
    let kept: Vec<StoreId> = region.stores().filter(|store| lost.is_none_or(|lost| lost.store_id != *store)).collect();
    match context.new_peer(region, &kept, ids) {
        Ok(incoming) => context.act(name, Priority::High, context.plan(region, goal(incoming))),
        Err(verdict) => verdict,
    }
}

/// A learner that an earlier operator left is waited for while its copy makes progress. After that, another store may
/// do better.
fn wait_for(context: Context<'_>, region: &RegionReport, learner: Peer) -> Verdict {
    if context.controller.copies().is_overdue(context.config, context.now, region.id(), learner.store_id) {
        return context.remove(region, learner, "remove-stuck-learner", Priority::Medium);
    }
    Verdict::Waits(Obstacle::Learner)
}

/// Unnecessary learners go first. They are left over from a failed operator.
fn too_many(context: Context<'_>, region: &RegionReport, voters: &[Peer], learners: &[Peer]) -> Verdict {
    if let Some(learner) = context.worst_peer(learners) {
        return context.remove(region, learner, "remove-extra-learner", Priority::Medium);
    }
    if voters.len() <= context.replicas(&region.descriptor.range) {
        return Verdict::Fine;
    }
    let unhealthy = voters.iter().find(|peer| !context.is_healthy(region, **peer));
    match unhealthy.copied().or_else(|| least_needed(context, region, voters)) {
        Some(extra) => context.remove(region, extra, "remove-extra-replica", Priority::Medium),
        None => Verdict::Fine,
    }
}

/// The voter to do without: one that the rule does not want, and never the only one that the rule wants as the leader.
fn least_needed(context: Context<'_>, region: &RegionReport, voters: &[Peer]) -> Option<Peer> {
    if region.is_system() {
        return context.worst_system_voters(region).first().copied();
    }
    let Some(rule) = context.rule(region) else { return context.worst_peer(voters) };
    let store = |peer: &Peer| context.cluster.store(peer.store_id);
    let may_lead = |peer: &Peer| store(peer).is_some_and(|store| rule.fits_leader(store));
    let is_only_leader = |peer: &Peer| may_lead(peer) && voters.iter().filter(|other| may_lead(other)).count() == 1;
    let need = |peer: &Peer| (store(peer).is_some_and(|store| rule.fits(store)), is_only_leader(peer));
    context.worst_first(voters).into_iter().min_by_key(need)
}
