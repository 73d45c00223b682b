//! A leader moves away from a store that is evicted, slow (B7) or damaged (H2), or that its rule does not want (B8).

use super::Verdict;
use crate::checker::obstacle::Obstacle;
use crate::operator::controller::Proposal;
use crate::operator::step::Step;
use crate::operator::{Origin, Priority, Scheduler};
use crate::plan::candidates::Context;
use crate::policy::LeaderBar;
use crate::table::RegionReport;

/// Most evictions at a time. Neither they nor the moves from a damaged store obey `leader-schedule-limit` (B6).
const MAX_EVICTIONS: u64 = 64;

/// The scheduler that takes a store's leaders for this reason. `None` for the moves that no pause may stop.
pub(crate) fn evictor(bar: LeaderBar) -> Option<Scheduler> {
    match bar {
        LeaderBar::Rule | LeaderBar::Damaged => None,
        LeaderBar::Recovering | LeaderBar::Slow => Some(Scheduler::Slow),
        LeaderBar::Evicted => Some(Scheduler::Evict),
    }
}

/// Looks at a region's leader.
pub(crate) fn check(context: Context<'_>, region: &RegionReport) -> Verdict {
    let Some(bar) = context.leader_bar(region, region.leader.store_id) else { return Verdict::Fine };
    let evictor = evictor(bar);
    if region.is_joint() || evictor.is_some_and(|evictor| context.policy.paused.contains(&evictor)) {
        return Verdict::Fine;
    }
    let mut to = context.leader_candidates(region, region.voters().filter(|peer| peer.id != region.leader.id));
    // A full store would give the leadership back (B5).
    to.retain(|peer| context.leader_bar(region, peer.store_id) < Some(bar) && !context.is_full(peer.store_id));
    // A store that is quick again is still better than a store that is slow now.
    to.retain(|peer| bar != LeaderBar::Recovering || !context.policy.is_overloaded(context.now, peer.store_id));
    // The present leader serves well, so the move can wait until clients use the other store again (B10).
    to.retain(|peer| bar > LeaderBar::Recovering || !context.has_just_returned(peer.store_id));
    if to.is_empty() {
        return Verdict::Waits(Obstacle::NoSuccessor);
    }
    let running = context.controller.running();
    let has_capacity = match evictor {
        _ if region.is_system() => true,
        Some(_) => running.of(Scheduler::Slow) + running.of(Scheduler::Evict) < MAX_EVICTIONS,
        None if bar == LeaderBar::Damaged => running.transfers < MAX_EVICTIONS,
        None => context.controller.has_capacity(context.config, true),
    };
    if !has_capacity {
        return Verdict::Waits(Obstacle::Operators);
    }
    let plan = context.check(region, vec![Step::TransferLeader { to }]);
    match (evictor, plan) {
        (Some(scheduler), Ok(plan)) => {
            let name = scheduler.operator_name();
            let origin = Origin::Scheduler(scheduler);
            Verdict::Act(Proposal { name, origin, priority: Priority::High, plan })
        }
        (_, plan) if bar == LeaderBar::Damaged => context.act("evict-damaged-leader", Priority::High, plan),
        (_, plan) => context.act("move-leader-by-rule", Priority::Medium, plan),
    }
}
