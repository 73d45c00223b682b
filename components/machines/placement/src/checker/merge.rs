//! Small regions merge into a neighbour, unless the result would be large or busy.

use std::cmp::Reverse;
use std::sync::Arc;

use types::{Peer, StoreId};

use super::{PeerIds, Verdict};
use crate::checker::obstacle::Obstacle;
use crate::operator::Priority;
use crate::plan::Goal;
use crate::plan::candidates::Context;
use crate::table::{RegionLoad, RegionReport};

/// Looks at a region that no other checker has anything to do with. The smallest neighbour that can takes its keys; of
/// equal ones the one to whose stores the fewest peers have to move.
pub(crate) fn check(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    let config = context.config;
    let is_off = config.max_merge_region_mib == 0 || config.merge_schedule_limit == 0;
    if is_off
        || region.is_system()
        || !context.merges.are_understood
        || !is_small(context, region)
        || is_hot(context, region)
        || !is_ready(context, region)
    {
        return Verdict::Fine;
    }
    let can_take = |target: &&RegionReport| {
        let keys = target.approximate_keys.saturating_add(region.approximate_keys);
        !context.merges.are_split(target.bytes() + region.bytes(), keys)
            && !context.merges.may_be_busy(RegionLoad::sum(target.load, region.load))
            && is_ready(context, target)
            && context.policy.rules.may_merge(&region.descriptor.range, &target.descriptor.range)
            // Else another checker would move its peers, and those that came to be with them.
            && matches!(super::repair(context, target, &mut || None), Verdict::Fine)
    };
    let shared = |target: &RegionReport| target.stores().filter(|store| region.peer_on(*store).is_some()).count();
    let targets = context.cluster.neighbours(region).filter(can_take);
    match targets.min_by_key(|target| (target.bytes(), Reverse(shared(target)))) {
        Some(_) if !context.controller.has_capacity_to_merge(config) => Verdict::Waits(Obstacle::Operators),
        Some(target) => merge(context, region, target, ids),
        None => Verdict::Fine,
    }
}

/// A size of zero counts as small: empty regions have it.
fn is_small(context: Context<'_>, region: &RegionReport) -> bool {
    region.bytes() <= context.config.max_merge_region_mib << 20
        && region.approximate_keys <= context.config.max_merge_region_keys
}

/// A hot region does not merge, because the merge would move it from where the load balancer has put it (B2). It need
/// not have been calm for longer than `split-merge-interval`.
fn is_hot(context: Context<'_>, region: &RegionReport) -> bool {
    let warm = context.cluster.table().last_warm(region.id());
    warm.is_some_and(|warm| context.now.since(warm) <= context.config.split_merge_interval)
}

/// Whether a region may take part in a merge. One that this placement has not known for long may have been split just
/// before, so nothing merges for a while after a start. Nor does a region with a replica on a full disk: it may have
/// been split so that its snapshots fit there (D18).
fn is_ready(context: Context<'_>, region: &RegionReport) -> bool {
    let split = context.cluster.table().last_split(region.id()).unwrap_or(context.now);
    context.now.since(split) > context.config.split_merge_interval
        && context.controller.occupant(region.id()).is_none()
        && region
            .descriptor
            .peers
            .iter()
            .all(|peer| context.is_healthy(region, *peer) && !context.is_full(peer.store_id))
}

/// The region's peers move to the neighbour's stores first, as far as they are on others.
fn merge(context: Context<'_>, region: &RegionReport, target: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    let remove = leavers(region, target);
    let missing: Vec<StoreId> = target.stores().filter(|store| region.peer_on(*store).is_none()).collect();
    if !missing.is_empty() && !context.controller.has_capacity(context.config, false) {
        return Verdict::Waits(Obstacle::Operators);
    }
    let allows_remove =
        |peer: &Peer| context.controller.allows_remove(context.config, context.now, peer.store_id, region.bytes());
    if !remove.iter().all(allows_remove) {
        return Verdict::Waits(Obstacle::RemovalLimit);
    }
    let added: Result<Vec<Peer>, Verdict> =
        missing.into_iter().map(|store| context.new_peer_on(region, store, ids)).collect();
    let add = match added {
        Ok(add) => add,
        Err(verdict) => return verdict,
    };
    context.act("merge-region", Priority::Low, context.plan(region, merge_goal(region, target, add)))
}

/// The voters that the neighbour has no peer beside.
fn leavers(region: &RegionReport, target: &RegionReport) -> Vec<Peer> {
    region.voters().filter(|peer| target.peer_on(peer.store_id).is_none()).collect()
}

/// The region has peers where the neighbour has some, with these new peers, and ends there.
pub(crate) fn merge_goal(region: &RegionReport, target: &RegionReport, add: Vec<Peer>) -> Goal {
    let merge_into = Some(Arc::clone(&target.descriptor));
    Goal { promote: add.clone(), add, remove: leavers(region, target), merge_into, ..Goal::default() }
}
