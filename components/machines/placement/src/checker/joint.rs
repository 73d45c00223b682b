//! A joint configuration that no operator owns is left.

use types::PeerRole;

use super::Verdict;
use crate::checker::obstacle::Obstacle;
use crate::operator::Priority;
use crate::operator::step::Step;
use crate::plan::candidates::Context;
use crate::table::RegionReport;

/// A region that was left in between, by an operator that ended or a coordinator that stopped. A leader that is
/// being demoted cannot make its demotion final: it hands over first.
pub(super) fn check(context: Context<'_>, region: &RegionReport) -> Verdict {
    if !context.controller.has_capacity(context.config, false) {
        return Verdict::Waits(Obstacle::Operators);
    }
    let mut steps = Vec::new();
    let demoted = |role: PeerRole| role == PeerRole::DemotingVoter;
    if region.peer_on(region.leader.store_id).is_some_and(|leader| demoted(leader.role)) {
        let staying = region.voters().filter(|peer| !demoted(peer.role));
        let to = context.leader_candidates(region, staying);
        if to.is_empty() {
            return Verdict::Waits(Obstacle::NoSuccessor);
        }
        steps.push(Step::TransferLeader { to });
    }
    steps.push(Step::LeaveJoint);
    context.act("leave-joint-state", Priority::High, context.check(region, steps))
}
