//! A nearly full store sheds replicas (B5).

use super::{PeerIds, Verdict};
use crate::checker::obstacle::Obstacle;
use crate::operator::Priority;
use crate::plan::candidates::{Context, Unfit};
use crate::table::{RegionReport, StoreState};

/// Looks at a region whose members are as they should be. It is fine as it is while no store has enough free space.
pub(super) fn check(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    for peer in region.voters() {
        let Some(from) = context.cluster.store(peer.store_id).filter(|on| context.is_shedding(on)) else { continue };
        // The peer on the full store may be behind, because its store refuses entries.
        if !region.voters().all(|other| other.id == peer.id || context.is_healthy(region, other)) {
            continue;
        }
        let rule = context.rule(region);
        let others = context.other_stores(region, from.id);
        let check = |to: &StoreState| match context.takes_shed(to, region.bytes()) {
            true => context.check_no_worse(rule, &others, from, to),
            false => Err(Unfit::LowOnSpace),
        };
        match context.best_store(region, &others, check) {
            Ok(to) => return context.move_peer(region, peer, to.id, "shed-replica", Priority::Medium, ids),
            Err(unfit) if unfit.is_limit() => return Verdict::Waits(Obstacle::NoStore(unfit)),
            Err(_) => {}
        }
    }
    Verdict::Fine
}
