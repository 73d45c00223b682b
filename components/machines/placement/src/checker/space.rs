//! A nearly full store sheds replicas to other stores, or drops those that have missed deletes. Any store sheds a
//! replica that is behind, if it has no space for the snapshot (B5).

use types::Peer;
use types::limits::SPACE_PER_SNAPSHOT_BYTE;

use super::{PeerIds, Verdict};
use crate::checker::obstacle::Obstacle;
use crate::operator::Priority;
use crate::operator::members::Members;
use crate::plan::candidates::{Context, Unfit};
use crate::table::{RegionReport, StoreState};

/// Looks at a region whose members are as they should be. It is fine as it is while no store has enough free space.
pub(super) fn check(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    shed(context, region, ids).or_else(|| drop_stale(context, region))
}

fn shed(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    for peer in region.voters() {
        let Some(from) = context.cluster.store(peer.store_id) else { continue };
        let name = if context.is_shedding(from) {
            "shed-replica"
        } else if cannot_catch_up(region, peer, from) {
            "move-lagging-replica"
        } else {
            continue;
        };
        // The peer on the full store may be behind, because its store refuses entries.
        if !are_others_healthy(context, region, peer) {
            continue;
        }
        let rule = context.rule(region);
        let others = context.other_stores(region, from.id);
        let check = |to: &StoreState| match context.takes_shed(to, region.bytes()) {
            true => context.check_no_worse(rule, &others, from, to),
            false => Err(Unfit::LowOnSpace),
        };
        match context.best_store(region, &others, check) {
            Ok(to) => return context.move_peer(region, peer, to.id, name, Priority::Medium, ids),
            Err(unfit) if unfit.is_limit() => return Verdict::Waits(Obstacle::NoStore(unfit)),
            Err(_) => {}
        }
    }
    Verdict::Fine
}

/// For example, one of three stores was full first, and got no further entries. Half of the keys are deleted now. That
/// store still has all of them, and so no space for the snapshot that would replace them. It drops its replica, and
/// gets a new one like any store with free space.
fn drop_stale(context: Context<'_>, region: &RegionReport) -> Verdict {
    let is_stale = |peer: &Peer| {
        let store = context.cluster.store(peer.store_id);
        store.is_some_and(|on| context.may_drop_stale(on) && cannot_catch_up(region, *peer, on))
            && are_others_healthy(context, region, *peer)
            && Members::of(&region.descriptor).has_quorum(|other| other.id != peer.id)
            && !region.stores().any(|store| store != peer.store_id && context.policy.damaged.contains(&store))
    };
    let drop = |peer| context.remove(region, peer, "drop-stale-replica", Priority::Medium);
    region.voters().find(is_stale).map_or(Verdict::Fine, drop)
}

/// Whether a peer that answers is behind, and its store has no space for a snapshot of the region.
fn cannot_catch_up(region: &RegionReport, peer: Peer, store: &StoreState) -> bool {
    region.is_pending(peer.id)
        && region.down_seconds(peer.id).is_none()
        && store.load.is_some_and(|load| {
            load.capacity_bytes > 0 && load.available_bytes <= SPACE_PER_SNAPSHOT_BYTE * region.bytes()
        })
}

fn are_others_healthy(context: Context<'_>, region: &RegionReport, peer: Peer) -> bool {
    region.voters().all(|other| other.id == peer.id || context.is_healthy(region, other))
}
