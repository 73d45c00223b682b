//! Replicas that share a location move apart when there is a better location.

use super::{PeerIds, Verdict};
use crate::operator::Priority;
use crate::plan::candidates::Context;
use crate::plan::score::isolation;
use crate::table::{RegionReport, StoreState};

/// The worst isolated peer moves if that isolates it better. Each move makes the sum larger, so it ends.
pub(super) fn check(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    let labels = &context.config.location_labels;
    if labels.is_empty() || !context.config.enable_location_replacement {
        return Verdict::Fine;
    }
    let stores: Vec<&StoreState> = region.stores().filter_map(|store| context.cluster.store(store)).collect();
    let is_apart = |(at, store): (usize, &&StoreState)| {
        stores[..at].iter().all(|other| store.location.differing_level(&other.location) == Some(0))
    };
    if stores.iter().enumerate().all(is_apart) {
        return Verdict::Fine;
    }
    let voters: Vec<_> = region.voters().collect();
    let Some(worst) = context.worst_peer(&voters) else { return Verdict::Fine };
    let Some(from) = context.cluster.store(worst.store_id) else { return Verdict::Fine };
    let rule = context.rule(region);
    let others = context.other_stores(region, from.id);
    let better = isolation(labels, from, others.iter().copied()) + 1;
    match context.best_store_from(better, region, &others, |to| context.check_no_worse(rule, &others, from, to)) {
        Ok(to) => context.move_peer(region, worst, to.id, "move-to-better-location", Priority::Low, ids),
        Err(_) => Verdict::Fine,
    }
}
