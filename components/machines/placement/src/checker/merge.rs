//! Small regions merge into a neighbour, unless the result would be large or busy.

use std::cmp::Reverse;
use std::sync::Arc;

use types::{Peer, StoreId};

use super::{PeerIds, Verdict};
use crate::checker::obstacle::Obstacle;
use crate::operator::Priority;
use crate::plan::Wish;
use crate::plan::candidates::Scene;
use crate::table::{RegionLoad, RegionReport};

/// Looks at a region that no other checker has anything to do with. The smallest neighbour that can takes its keys; of
/// equal ones the one to whose stores the fewest peers have to move.
pub(super) fn check(scene: Scene<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    let config = scene.config;
    let is_off = config.max_merge_region_mib == 0 || config.merge_schedule_limit == 0;
    if is_off || !scene.merges.are_understood || !is_small(scene, region) || !is_ready(scene, region) {
        return Verdict::Fine;
    }
    let can_take = |target: &&RegionReport| {
        let keys = target.approximate_keys.saturating_add(region.approximate_keys);
        !scene.merges.are_split(target.bytes() + region.bytes(), keys)
            && !scene.merges.may_be_busy(RegionLoad::sum(target.load, region.load))
            && is_ready(scene, target)
            // Else another checker would move its peers, and those that came to be with them.
            && matches!(super::mend(scene, target, &mut || None), Verdict::Fine)
    };
    let shared = |target: &RegionReport| target.stores().filter(|store| region.peer_on(*store).is_some()).count();
    let targets = scene.cluster.neighbours(region).filter(can_take);
    match targets.min_by_key(|target| (target.bytes(), Reverse(shared(target)))) {
        Some(_) if !scene.controller.has_room_to_merge(config) => Verdict::Waits(Obstacle::Operators),
        Some(target) => merge(scene, region, target, ids),
        None => Verdict::Fine,
    }
}

/// A size of zero counts as small: empty regions have it.
fn is_small(scene: Scene<'_>, region: &RegionReport) -> bool {
    region.bytes() <= scene.config.max_merge_region_mib << 20
        && region.approximate_keys <= scene.config.max_merge_region_keys
}

/// Whether a region may take part in a merge. One that this placement has not known for long may have been split just
/// before, so nothing merges for a while after a start.
fn is_ready(scene: Scene<'_>, region: &RegionReport) -> bool {
    let split = scene.cluster.table().last_split(region.id()).unwrap_or(scene.now);
    scene.now.since(split) > scene.config.split_merge_interval
        && scene.controller.occupant(region.id()).is_none()
        && region.descriptor.peers.iter().all(|peer| scene.is_healthy(region, *peer))
}

/// The region's peers move to the neighbour's stores first, as far as they are on others.
fn merge(scene: Scene<'_>, region: &RegionReport, target: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    let remove = leavers(region, target);
    let missing: Vec<StoreId> = target.stores().filter(|store| region.peer_on(*store).is_none()).collect();
    if !missing.is_empty() && !scene.controller.has_room(scene.config, false) {
        return Verdict::Waits(Obstacle::Operators);
    }
    let allows_remove =
        |peer: &Peer| scene.controller.allows_remove(scene.config, scene.now, peer.store_id, region.bytes());
    if !remove.iter().all(allows_remove) {
        return Verdict::Waits(Obstacle::RemovalLimit);
    }
    let newcomers: Result<Vec<Peer>, Verdict> =
        missing.into_iter().map(|store| scene.new_peer_on(region, store, ids)).collect();
    let add = match newcomers {
        Ok(add) => add,
        Err(verdict) => return verdict,
    };
    scene.act("merge-region", Priority::Low, scene.plan(region, merge_wish(region, target, add)))
}

/// The voters that the neighbour has no peer beside.
fn leavers(region: &RegionReport, target: &RegionReport) -> Vec<Peer> {
    region.voters().filter(|peer| target.peer_on(peer.store_id).is_none()).collect()
}

/// The region has peers where the neighbour has some, with these newcomers, and ends there.
pub(crate) fn merge_wish(region: &RegionReport, target: &RegionReport, add: Vec<Peer>) -> Wish {
    let merge_into = Some(Arc::clone(&target.descriptor));
    Wish { promote: add.clone(), add, remove: leavers(region, target), merge_into, ..Wish::default() }
}
