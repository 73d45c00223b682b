//! Replicas that share a location move apart when there is a better location.

use types::StoreId;

use super::{PeerIds, Verdict};
use crate::checker::obstacle::Obstacle;
use crate::operator::Priority;
use crate::plan::Goal;
use crate::plan::candidates::Context;
use crate::plan::score::isolation;
use crate::table::RegionReport;

/// The worst isolated peer moves if that isolates it better. Each move makes the sum larger, so it ends.
pub(super) fn check(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    let labels = &context.config.location_labels;
    if labels.is_empty() || !context.config.enable_location_replacement {
        return Verdict::Fine;
    }
    let voters: Vec<_> = region.voters().collect();
    let Some(worst) = context.worst_peer(&voters) else { return Verdict::Fine };
    let kept: Vec<StoreId> = region.stores().filter(|store| *store != worst.store_id).collect();
    let others = || kept.iter().filter_map(|store| context.cluster.store(*store));
    let (Some(from), Ok(to)) = (context.cluster.store(worst.store_id), context.best_store(region, &kept)) else {
        return Verdict::Fine;
    };
    if isolation(labels, to, others()) <= isolation(labels, from, others()) {
        return Verdict::Fine;
    }
    if !context.controller.has_capacity(context.config, false) {
        return Verdict::Waits(Obstacle::Operators);
    }
    if !context.controller.allows_remove(context.config, context.now, from.id, region.bytes()) {
        return Verdict::Waits(Obstacle::RemovalLimit);
    }
    match context.new_peer(region, &kept, ids) {
        Ok(incoming) => {
            let plan = context.plan(region, Goal::replace(region, incoming, worst));
            context.act("move-to-better-location", Priority::Low, plan)
        }
        Err(verdict) => verdict,
    }
}
