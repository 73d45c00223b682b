//! Whether other stores can take all replicas of a store without a loss (H5).
//!
//! For example, four stores stand in the zones a, b, c and c. A store of zone c has a spare: the other store of that
//! zone. The store of zone a has none, because each of its regions would then have two replicas in zone c.

use types::{Instant, StoreId};

use crate::machine::Placement;
use crate::plan::candidates::Context;
use crate::plan::score::isolation;
use crate::table::{RegionReport, StoreState};

impl Placement {
    /// Whether each replica of a store can move to a store that is up, is undamaged and has space, and that suits the
    /// region's isolation and rule at least as well. The answer is `false` until all regions and stores have reported.
    pub fn has_spares(&self, now: Instant, store: StoreId) -> bool {
        let context = self.context(now);
        let cluster = self.cluster();
        // A new leader of the coordinator assumes at first that each store is connected.
        let is_known = |other: &StoreState| other.id == store || other.load.is_some() || !other.is_connected(now);
        let knows_regions = self.table().is_complete() && (cluster.system().is_some() || !context.policy.is_hosted);
        let targets: Vec<&StoreState> = cluster.stores().filter(|to| context.check_target(to).is_ok()).collect();
        knows_regions
            && cluster.stores().all(is_known)
            && cluster.reports_on(store).all(|region| has_spare(context, region, store, &targets))
    }
}

/// Whether one of `targets` can take a region's replica from `store`.
fn has_spare(context: Context<'_>, region: &RegionReport, store: StoreId, targets: &[&StoreState]) -> bool {
    let Some(from) = context.cluster.store(store) else { return false };
    // A system region with a voter on each store has no spare, and needs none: it shrinks with the cluster (C4).
    let is_member = |other: &StoreState| region.peer_on(other.id).is_some();
    let could_join = |other: &StoreState| !is_member(other) && context.check_labels(region, other).is_ok();
    if region.is_system() && !context.cluster.stores().any(could_join) {
        return true;
    }
    let mut free: Vec<&StoreState> = targets.iter().copied().filter(|to| could_join(to)).collect();
    let mut others = context.other_stores(region, store);
    // The replicas on stores that leave already take their targets first.
    while let Some(at) = others.iter().position(|other| other.is_leaving) {
        others.swap_remove(at);
        let apart = |to: &&StoreState| isolation(&context.config.location_labels, to, others.iter().copied());
        let Some(taken) = free.iter().copied().max_by_key(apart) else { return false };
        free.retain(|to| to.id != taken.id);
        others.push(taken);
    }
    free.iter().any(|to| is_no_worse(context, region, &others, from, to))
}

fn is_no_worse(
    context: Context<'_>,
    region: &RegionReport,
    others: &[&StoreState],
    from: &StoreState,
    to: &StoreState,
) -> bool {
    if region.is_system() {
        return context.suitability(region, to, others) >= context.suitability(region, from, others);
    }
    context.check_no_worse(context.rule(region), others, from, to).is_ok()
}
