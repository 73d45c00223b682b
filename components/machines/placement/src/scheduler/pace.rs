//! The limits under which the balancers work (B6). A limit delays a move, and never forbids it.

use super::moves::{Kind, Offer};
use super::status::Reason;
use crate::checker::obstacle::Obstacle;
use crate::operator::copies::MAX_COPIES;
use crate::plan::candidates::Context;
use crate::table::StoreState;

/// Limits are asked for a large region. So their answer is the same for all regions of a store.
const LARGE_BYTES: u64 = u64::MAX;

/// The limits of the whole cluster and of the source.
pub(super) fn check_source(context: Context<'_>, offer: &Offer<'_>) -> Result<(), Reason> {
    let Context { config, now, controller, .. } = context;
    if !controller.has_capacity(config, offer.kind == Kind::Leadership) {
        return Err(Reason::Limit(Obstacle::Operators));
    }
    if offer.kind == Kind::Leadership {
        return Ok(());
    }
    let from = offer.from.id();
    let most = (config.replica_schedule_limit / 2).max(1);
    if context.repairs_wait {
        Err(Reason::Repairs)
    } else if controller.running().balancing_changes >= most as u64 {
        Err(Reason::HalfLimit { most })
    } else if controller.influence(from).removing >= MAX_COPIES {
        Err(Reason::Copies { store: from, most: MAX_COPIES })
    } else if !controller.allows_remove(config, now, from, LARGE_BYTES) {
        Err(Reason::Limit(Obstacle::RemovalLimit))
    } else if !context.may_send(offer.region) {
        Err(Reason::Limit(Obstacle::Sending))
    } else {
        Ok(())
    }
}

/// The limits of a store that would get a copy.
pub(super) fn check_target(context: Context<'_>, to: &StoreState) -> Result<(), Reason> {
    if context.controller.influence(to.id).adding >= MAX_COPIES {
        return Err(Reason::Copies { store: to.id, most: MAX_COPIES });
    }
    context.check_limits(to, LARGE_BYTES).map_err(Reason::Unfit)
}
