//! Checkers: they find what is wrong with a region, and propose an operator that corrects it.
//!
//! They look at one region at a time, and check in this order:
//! 1. A region in a joint configuration leaves it.
//! 2. A leader moves away from a store that leaves.
//! 3. Peers on lost or leaving stores are replaced.
//! 4. A region splits at the borders of rules.
//! 5. Missing voters are added, and surplus peers are removed.
//! 6. Replicas move to the stores that their rule wants, and away from nearly full stores. A full store drops a
//!    replica that has missed deletes.
//! 7. Replicas in the same location move apart.
//! 8. A leader moves away from a store that is damaged, evicted or slow, or that its rule does not want.
//! 9. Small regions merge.
//!
//! The first seven are *repairs*. They wait for no rest, and go before the balancers. The system region has only the
//! steps 1 to 3, 5 and 8, and a search for better stores of its own.

mod joint;
pub(crate) mod leader;
mod location;
pub(crate) mod merge;
pub mod obstacle;
mod replica;
mod rule;
mod space;
mod system;

use types::{Peer, PeerId, StoreId};

use crate::checker::obstacle::Obstacle;
use crate::operator::controller::Proposal;
use crate::operator::error::PlacementError;
use crate::operator::step::PlannedStep;
use crate::operator::{Origin, Priority};
use crate::plan::Goal;
use crate::plan::candidates::{Context, Unfit};
use crate::table::{RegionReport, StoreState};

/// What a checker thinks of a region.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// Nothing is to be done.
    Fine,
    /// Something is to be done, and cannot be now.
    Waits(Obstacle),
    /// This is to be done.
    Act(Proposal),
}

/// Gives ids for new peers, as long as there are some at hand.
pub(crate) type PeerIds<'a> = &'a mut dyn FnMut() -> Option<PeerId>;

impl Verdict {
    /// This verdict, or the next checker's if the region is fine so far.
    fn or_else(self, next: impl FnOnce() -> Self) -> Self {
        if matches!(self, Self::Fine) { next() } else { self }
    }
}

/// Looks for a repair of a region that has no operator of its own.
pub(crate) fn repair(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    if region.is_joint() {
        return joint::check(context, region);
    }
    if region.is_system() {
        return replica::check(context, region, ids).or_else(|| system::check(context, region, ids));
    }
    // The parts have different rules. So the split comes first, unless it would delay the replacement of a lost peer.
    if context.policy.rules.cut(&region.descriptor.range) {
        return match replica::has_loss(context, region).then(|| replica::check(context, region, ids)) {
            Some(Verdict::Act(repair)) => Verdict::Act(repair),
            _ => rule::split(context, region),
        };
    }
    replica::check(context, region, ids).or_else(|| match rule::check(context, region, ids) {
        Verdict::Fine => improve(context, region, ids),
        // No store may fit the rule for long. That must not keep a replica on a nearly full disk.
        Verdict::Waits(obstacle) if !obstacle.is_limit() => match improve(context, region, ids) {
            Verdict::Act(proposal) => Verdict::Act(proposal),
            Verdict::Fine | Verdict::Waits(_) => Verdict::Waits(obstacle),
        },
        verdict => verdict,
    })
}

/// Looks for a better store for a replica.
fn improve(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    space::check(context, region, ids).or_else(|| location::check(context, region, ids))
}

impl Context<'_> {
    /// An operator of a checker's, as long as there may be one more.
    fn act(self, name: &'static str, priority: Priority, plan: Result<Vec<PlannedStep>, PlacementError>) -> Verdict {
        match plan {
            Ok(plan) => Verdict::Act(Proposal { name, origin: Origin::Checker, priority, plan }),
            // The quorum, or a successor: that takes a heartbeat of this region to change.
            Err(_) => Verdict::Waits(Obstacle::Quorum),
        }
    }

    /// A new peer on the best store, given the stores whose peers stay.
    fn new_peer(self, region: &RegionReport, kept: &[StoreId], ids: PeerIds<'_>) -> Result<Peer, Verdict> {
        let unfit = |unfit: Unfit| Verdict::Waits(Obstacle::NoStore(unfit));
        let others: Vec<_> = kept.iter().filter_map(|store| self.cluster.store(*store)).collect();
        let from = region.stores().find(|store| !kept.contains(store)).and_then(|store| self.cluster.store(store));
        let check = |to: &StoreState| from.map_or(Ok(()), |from| self.check_successor(region, &others, from, to));
        let store = self.lasting_store(region, &others, check).map_err(unfit)?.id;
        self.bring_peer(region, store, ids)
    }

    /// A new peer on a store that was not chosen among others.
    fn new_peer_on(self, region: &RegionReport, store: StoreId, ids: PeerIds<'_>) -> Result<Peer, Verdict> {
        let unfit = |unfit: Unfit| Verdict::Waits(Obstacle::NoStore(unfit));
        let known = self.cluster.store(store).ok_or(unfit(Unfit::Leaving))?;
        self.check_candidate(region, known).map_err(unfit)?;
        self.bring_peer(region, store, ids)
    }

    fn bring_peer(self, region: &RegionReport, store: StoreId, ids: PeerIds<'_>) -> Result<Peer, Verdict> {
        if !self.may_send(region) {
            return Err(Verdict::Waits(Obstacle::Sending));
        }
        if self.limits_copies() && !self.controller.copies().may_send(region.leader.store_id) {
            return Err(Verdict::Waits(Obstacle::Copying));
        }
        ids().map(|id| Peer::voter(id, store)).ok_or(Verdict::Waits(Obstacle::NoIds))
    }

    /// An operator that moves a peer to a store which was found fit.
    fn move_peer(
        self,
        region: &RegionReport,
        peer: Peer,
        to: StoreId,
        name: &'static str,
        priority: Priority,
        ids: PeerIds<'_>,
    ) -> Verdict {
        if !self.controller.has_capacity(self.config, false) {
            return Verdict::Waits(Obstacle::Operators);
        }
        if !self.controller.allows_remove(self.config, self.now, peer.store_id, region.bytes()) {
            return Verdict::Waits(Obstacle::RemovalLimit);
        }
        match self.bring_peer(region, to, ids) {
            Ok(incoming) => self.act(name, priority, self.plan(region, Goal::replace(region, incoming, peer))),
            Err(verdict) => verdict,
        }
    }

    /// An operator that takes a peer away.
    fn remove(self, region: &RegionReport, peer: Peer, name: &'static str, priority: Priority) -> Verdict {
        let is_heard = self.cluster.store(peer.store_id).is_some_and(|store| store.is_connected(self.now));
        if !self.controller.has_capacity(self.config, false) {
            return Verdict::Waits(Obstacle::Operators);
        }
        if is_heard && !self.controller.allows_remove(self.config, self.now, peer.store_id, region.bytes()) {
            return Verdict::Waits(Obstacle::RemovalLimit);
        }
        self.act(name, priority, self.plan(region, Goal { remove: vec![peer], ..Goal::default() }))
    }
}
