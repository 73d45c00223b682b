//! Checkers: they find what is wrong with a region, and propose an operator that corrects it.
//!
//! They look at one region at a time, and check in this order:
//! 1. A region in a joint configuration leaves it.
//! 2. A leader moves away from a store that leaves.
//! 3. Peers on lost or leaving stores are replaced.
//! 4. Missing voters are added.
//! 5. Surplus peers are removed.
//! 6. Replicas in the same location move apart.
//! 7. Small regions merge.

mod joint;
mod location;
mod merge;
pub mod obstacle;
mod replica;

pub(crate) use merge::merge_goal;
use types::{Peer, PeerId, StoreId};

use crate::checker::obstacle::Obstacle;
use crate::operator::controller::Proposal;
use crate::operator::error::PlacementError;
use crate::operator::step::Stage;
use crate::operator::{Origin, Priority};
use crate::plan::Goal;
use crate::plan::candidates::{Context, Unfit};
use crate::table::RegionReport;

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

/// Looks at a region that has no operator of its own.
pub(crate) fn check(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    match mend(context, region, ids) {
        Verdict::Fine => merge::check(context, region, ids),
        verdict => verdict,
    }
}

/// Looks at a region's members.
pub(crate) fn mend(context: Context<'_>, region: &RegionReport, ids: PeerIds<'_>) -> Verdict {
    if region.is_joint() {
        return joint::check(context, region);
    }
    match replica::check(context, region, ids) {
        Verdict::Fine => location::check(context, region, ids),
        verdict => verdict,
    }
}

impl Context<'_> {
    /// An operator of a checker's, as long as there may be one more.
    fn act(self, name: &'static str, priority: Priority, stages: Result<Vec<Stage>, PlacementError>) -> Verdict {
        match stages {
            Ok(stages) => Verdict::Act(Proposal { name, origin: Origin::Checker, priority, stages }),
            // The quorum, or a successor: that takes a heartbeat of this region to change.
            Err(_) => Verdict::Waits(Obstacle::Quorum),
        }
    }

    /// A new peer on the best store, given the stores whose peers stay.
    fn new_peer(self, region: &RegionReport, kept: &[StoreId], ids: PeerIds<'_>) -> Result<Peer, Verdict> {
        let unfit = |unfit: Unfit| Verdict::Waits(Obstacle::NoStore(unfit));
        let store = self.best_store(region, kept).map_err(unfit)?.id;
        self.bring_peer(region, store, ids)
    }

    /// A new peer on a store that was not chosen among others.
    fn new_peer_on(self, region: &RegionReport, store: StoreId, ids: PeerIds<'_>) -> Result<Peer, Verdict> {
        let unfit = |unfit: Unfit| Verdict::Waits(Obstacle::NoStore(unfit));
        let known = self.cluster.store(store).ok_or(unfit(Unfit::Leaving))?;
        self.check_candidate(known, region.bytes()).map_err(unfit)?;
        self.bring_peer(region, store, ids)
    }

    fn bring_peer(self, region: &RegionReport, store: StoreId, ids: PeerIds<'_>) -> Result<Peer, Verdict> {
        let source = region.leader.store_id;
        let load = self.cluster.store(source).and_then(|store| store.load).unwrap_or_default();
        if load.sending_snapshots.max(self.controller.influence(source).sending) >= self.config.max_snapshot_count {
            return Err(Verdict::Waits(Obstacle::Sending));
        }
        ids().map(|id| Peer::voter(id, store)).ok_or(Verdict::Waits(Obstacle::NoIds))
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
