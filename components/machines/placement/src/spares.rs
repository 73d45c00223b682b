//! Whether other stores can take all replicas of a store without a loss (H5).
//!
//! For example, four stores stand in the zones a, b, c and c. A store of zone c has a spare: the other store of that
//! zone. The store of zone a has none, because each of its regions would then have two replicas in zone c.

use types::{Instant, StoreId};

use crate::machine::Placement;
use crate::plan::candidates::{Context, Unfit};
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
    let mut members: Vec<&StoreState> = region.stores().filter_map(|id| context.cluster.store(id)).collect();
    // The replicas on stores that leave already take their targets first.
    for leaver in context.other_stores(region, store).into_iter().filter(|other| other.is_leaving) {
        members.retain(|member| member.id != leaver.id);
        let others = || members.iter().copied().filter(|member| member.id != store);
        let apart = |to: &&StoreState| isolation(&context.config.location_labels, to, others());
        let allowed = free.iter().copied().filter(|to| context.check_successor(region, &members, leaver, to).is_ok());
        let taken = match allowed.max_by_key(apart) {
            Some(taken) => taken,
            None if context.keeps_place(region, leaver) => leaver,
            None => return false,
        };
        free.retain(|to| to.id != taken.id);
        members.push(taken);
    }
    members.retain(|member| member.id != store);
    free.iter().any(|to| context.check_spare(region, &members, from, to).is_ok())
}

impl Context<'_> {
    /// Whether `to` may take the replica that leaves `from`. The replicas on `others` stay.
    ///
    /// A drain for damage begins only if each replica has a spare. But a spare may fail during the drain, and the
    /// replica then waits for another one.
    pub(crate) fn check_successor(
        self,
        region: &RegionReport,
        others: &[&StoreState],
        from: &StoreState,
        to: &StoreState,
    ) -> Result<(), Unfit> {
        if self.keeps_place(region, from) { self.check_spare(region, others, from, to) } else { Ok(()) }
    }

    /// Whether a replica moves only to a spare: its store is being repaired, and the replica still votes.
    fn keeps_place(self, region: &RegionReport, from: &StoreState) -> bool {
        let is_down = region.peer_on(from.id).is_some_and(|peer| region.down_seconds(peer.id).is_some());
        self.policy.in_repair.contains(&from.id) && from.is_connected(self.now) && !is_down
    }

    fn check_spare(
        self,
        region: &RegionReport,
        others: &[&StoreState],
        from: &StoreState,
        to: &StoreState,
    ) -> Result<(), Unfit> {
        if !region.is_system() {
            return self.check_no_worse(self.rule(region), others, from, to);
        }
        let is_no_worse = self.suitability(region, to, others) >= self.suitability(region, from, others);
        if is_no_worse { Ok(()) } else { Err(Unfit::Isolation) }
    }
}
