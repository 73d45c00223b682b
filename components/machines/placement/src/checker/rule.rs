//! Regions end at the borders of rules, and lie on the stores that their rule wants (B8).

use types::Peer;

use super::{PeerIds, Verdict, system};
use crate::checker::obstacle::Obstacle;
use crate::operator::Priority;
use crate::operator::command::SplitPolicy;
use crate::operator::step::Step;
use crate::plan::candidates::{Context, Unfit};
use crate::table::{RegionReport, StoreState};

/// Splits a region that lies across a rule's border.
pub(super) fn split(context: Context<'_>, region: &RegionReport) -> Verdict {
    if !context.controller.has_capacity(context.config, false) {
        return Verdict::Waits(Obstacle::Operators);
    }
    let policy = SplitPolicy::Keys(context.policy.rules.borders_in(&region.descriptor.range));
    let steps = vec![Step::Split { policy, version: region.descriptor.epoch.version }];
    context.act("split-at-rule", Priority::Medium, context.check(region, steps))
}

/// Looks at a region that has as many voters as it should have. Where no store fits, the replica stays.
pub(super) fn check(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    let Some(rule) = context.rule(region) else { return system::keep_apart(context, region, ids) };
    let store = |peer: &Peer| context.cluster.store(peer.store_id);
    let may_stay = |on: &StoreState| if context.policy.is_reserved(on) { rule.admits(on) } else { rule.fits(on) };
    let misplaced: Vec<Peer> = region.voters().filter(|peer| !store(peer).is_some_and(may_stay)).collect();
    let is_for_leader = misplaced.is_empty();
    if is_for_leader && region.voters().filter_map(|peer| store(&peer)).any(|on| rule.fits_leader(on)) {
        return Verdict::Fine;
    }
    let leaving = if is_for_leader { region.voters().collect() } else { misplaced };
    let check = |to: &StoreState| if is_for_leader && !rule.fits_leader(to) { Err(Unfit::Rule) } else { Ok(()) };
    // At the isolation level, a store that fits may have to take the place of one certain replica.
    let mut nearest = Unfit::Absent;
    for peer in context.worst_first(&leaving) {
        match context.lasting_store(region, &context.other_stores(region, peer.store_id), check) {
            Ok(to) => return context.move_peer(region, peer, to.id, "move-by-rule", Priority::Medium, ids),
            Err(unfit) => nearest = nearest.max(unfit),
        }
    }
    Verdict::Waits(Obstacle::NoStore(nearest.max(Unfit::Rule)))
}
