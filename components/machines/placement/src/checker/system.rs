//! The system region lies on the stores that suit it best, and other regions leave the coordinator's own stores (C4).

use super::{PeerIds, Verdict};
use crate::checker::obstacle::Obstacle;
use crate::operator::Priority;
use crate::plan::candidates::{Context, Unfit};
use crate::table::{RegionReport, StoreState};

/// Looks at a system region that has as many voters as it should have. Each move brings the first voter that may lead
/// by the rule (B13), or else one more on the coordinator's own stores, or else a better isolation. So the moves end.
pub(super) fn check(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    for peer in context.worst_system_voters(region) {
        let Some(from) = context.cluster.store(peer.store_id) else { continue };
        let others = context.other_stores(region, from.id);
        let suitability = |store: &StoreState| {
            let mut suitability = context.suitability(region, store, &others);
            if !context.config.enable_location_replacement {
                suitability.isolation = 0;
            }
            suitability
        };
        let is_better = |to: &StoreState| if suitability(to) > suitability(from) { Ok(()) } else { Err(Unfit::Rule) };
        if let Ok(to) = context.best_store(region, &others, is_better) {
            return context.move_peer(region, peer, to.id, "move-coordinator-replica", Priority::Medium, ids);
        }
    }
    Verdict::Fine
}

/// Looks at a region without a rule. Where no other store fits, the replica stays.
pub(super) fn keep_apart(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    let is_reserved = |store| context.cluster.store(store).is_some_and(|store| context.policy.is_reserved(store));
    let Some(peer) = region.voters().find(|peer| is_reserved(peer.store_id)) else { return Verdict::Fine };
    match context.lasting_store(region, &context.other_stores(region, peer.store_id), |_| Ok(())) {
        Ok(to) => context.move_peer(region, peer, to.id, "move-from-coordinator-store", Priority::Medium, ids),
        Err(unfit) => Verdict::Waits(Obstacle::NoStore(unfit)),
    }
}
