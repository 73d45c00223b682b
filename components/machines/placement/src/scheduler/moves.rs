//! One move, and the reasons that can forbid it.

use types::{Peer, planted};

use super::score::{LoadRange, Measure, Scored};
use super::status::{Reason, Refusal};
use crate::checker::PeerIds;
use crate::checker::obstacle::Obstacle;
use crate::operator::controller::Proposal;
use crate::operator::step::Step;
use crate::operator::{Origin, Priority, Shift};
use crate::plan::Goal;
use crate::plan::candidates::{Context, Unfit};
use crate::policy::Rule;
use crate::table::{RegionReport, StoreState};

/// The thing that moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// The leadership goes to another voter.
    Leadership,
    /// A replica is copied to another store. A leader's replica takes the leadership along.
    Replica,
}

/// A leadership or replica that a source offers, with all that is the same for each target.
#[derive(Debug)]
pub(super) struct Offer<'a> {
    pub(super) region: &'a RegionReport,
    pub(super) kind: Kind,
    pub(super) from: Scored<'a>,
    moved: Shift,
    rule: Option<&'a Rule>,
    /// The stores of the other replicas; only for a replica.
    others: Vec<&'a StoreState>,
}

/// The terms under which a balancer judges moves at one moment.
#[derive(Clone, Copy)]
pub(super) struct Judge<'a> {
    pub(super) context: Context<'a>,
    pub(super) measure: Measure,
    pub(super) band: f64,
    pub(super) loads: LoadRange,
}

impl<'a> Offer<'a> {
    /// `None` for the leadership of a region that another store leads.
    pub(super) fn new(context: Context<'a>, region: &'a RegionReport, kind: Kind, from: Scored<'a>) -> Option<Self> {
        let is_leader = region.leader.store_id == from.id();
        let rates = || context.cluster.table().rates(region.id()).unwrap_or_default();
        let (moved, others) = match kind {
            Kind::Leadership => (is_leader.then(|| Shift::of_leadership(rates()))?, Vec::new()),
            Kind::Replica => (Shift::of_replica(region, rates(), is_leader), context.other_stores(region, from.id())),
        };
        Some(Self { region, kind, from, moved, rule: context.rule(region), others })
    }

    pub(super) fn amount(&self, measure: Measure) -> f64 {
        measure.amount(self.moved)
    }

    /// Whether the move is one step: it copies a replica or moves a leadership, but not both.
    pub(super) fn is_simple(&self) -> bool {
        self.kind == Kind::Leadership || !self.takes_leadership()
    }

    fn takes_leadership(&self) -> bool {
        self.moved.leaders > 0
    }

    pub(super) fn refusal(&self, to: &Scored<'_>, reason: Reason) -> Refusal {
        Refusal { region: Some(self.region.id()), from: self.from.id(), to: Some(to.id()), reason }
    }
}

impl Judge<'_> {
    /// B1 for an amount.
    pub(super) fn check_band(&self, from: &Scored<'_>, to: &Scored<'_>, amount: f64) -> Result<(), Reason> {
        let threshold = from.threshold(to, amount, self.band);
        if from.score - to.score > threshold {
            return Ok(());
        }
        Err(Reason::Band { scheduler: self.measure.scheduler(), from: from.score, to: to.score, threshold })
    }

    /// The reasons that hold for every target (B2).
    pub(super) fn check_region(&self, offer: &Offer<'_>) -> Result<(), Reason> {
        let region = offer.region;
        if self.context.controller.occupant(region.id()).is_some() {
            return Err(Reason::Occupied);
        }
        // A new leader would begin the copy again.
        let is_copied = self.context.controller.copies().has(region.id());
        if is_copied || region.is_joint() || offer.kind == Kind::Replica && !self.is_sound(offer) {
            return Err(Reason::Unhealthy);
        }
        Ok(())
    }

    /// B3. A rest ends by itself, so it is the reason only of a move that nothing else forbids.
    pub(super) fn check_rest(&self, offer: &Offer<'_>) -> Result<(), Reason> {
        let Context { config, now, controller, .. } = self.context;
        let region = offer.region;
        let recent = controller.recent();
        let replica_rest = recent.replica_rest(config, now, region.id()).filter(|_| offer.kind == Kind::Replica);
        let leader_rest = recent.leader_rest(config, now, region.id()).filter(|_| offer.takes_leadership());
        replica_rest.max(leader_rest).map_or(Ok(()), |left| Err(Reason::Rests { left }))
    }

    /// Whether the region has the members that it should have, and all of them are healthy.
    fn is_sound(&self, offer: &Offer<'_>) -> bool {
        let context = self.context;
        let region = offer.region;
        let stays = |store: &&StoreState| !store.is_leaving && !store.load.is_some_and(|load| load.is_stopping);
        let range = &region.descriptor.range;
        let has_its_members = region.learners().next().is_none()
            && region.descriptor.peers.len() == context.replicas(range)
            && !context.policy.rules.cut(range)
            && offer.others.iter().all(stays);
        if planted!("unhealthy-moves") {
            return has_its_members;
        }
        has_its_members && region.voters().all(|peer| context.is_healthy(region, peer))
    }

    /// The reasons that depend on the target, but for the band and the limits (B2, B5, B7, B8, B10).
    pub(super) fn check_target(&self, offer: &Offer<'_>, to: &Scored<'_>) -> Result<(), Reason> {
        let context = self.context;
        if context.policy.is_overloaded(context.now, to.id()) {
            return Err(Reason::Unfit(Unfit::Busy));
        }
        if context.policy.absences.is_away(to.id()) {
            return Err(Reason::Unfit(Unfit::Disconnected));
        }
        match offer.kind {
            Kind::Leadership => {
                let peer = offer.region.peer_on(to.id()).expect("a leadership goes to a voter");
                if !offer.region.keeps_up(peer.id) {
                    return Err(Reason::Behind);
                }
            }
            Kind::Replica => {
                context.check_target(to.store).map_err(Reason::Unfit)?;
                if context.would_shed(to.store) {
                    return Err(Reason::Unfit(Unfit::LowOnSpace));
                }
                context.check_no_worse(offer.rule, &offer.others, offer.from.store, to.store).map_err(Reason::Unfit)?;
            }
        }
        if offer.takes_leadership() {
            if let Some(left) = context.policy.absences.delay_left(context.now, to.id()) {
                return Err(Reason::Returned { left });
            }
            let is_full = to.store.is_full();
            planted!("leaders-to-full-store", is_full = false);
            if is_full {
                return Err(Reason::Unfit(Unfit::LowOnSpace));
            }
            if offer.rule.is_some_and(|rule| rule.fits_leader(offer.from.store) && !rule.fits_leader(to.store)) {
                return Err(Reason::Unfit(Unfit::Rule));
            }
        }
        let amount = offer.amount(Measure::Load);
        if planted!("fill-ignores-load") && self.measure == Measure::Fill {
            return Ok(());
        }
        if self.measure == Measure::Load || self.loads.allows(&offer.from, to, amount) {
            return Ok(());
        }
        Err(Reason::Load { from: offer.from.load, to: to.load, amount })
    }

    /// The operator for a move that has passed all checks.
    pub(super) fn propose(&self, offer: &Offer<'_>, to: &Scored<'_>, ids: PeerIds<'_>) -> Result<Proposal, Reason> {
        let context = self.context;
        let region = offer.region;
        let member = |store| region.peer_on(store).expect("the offer is of this store's peer");
        let plan = match offer.kind {
            Kind::Leadership => context.check(region, vec![Step::TransferLeader { to: vec![member(to.id())] }]),
            Kind::Replica => {
                let incoming = Peer::voter(ids().ok_or(Reason::Limit(Obstacle::NoIds))?, to.id());
                let leaders = offer.takes_leadership().then_some(incoming).into_iter().collect();
                context.plan(region, Goal { leaders, ..Goal::replace(region, incoming, member(offer.from.id())) })
            }
        };
        let scheduler = self.measure.scheduler();
        let plan = plan.map_err(|_| Reason::Unhealthy)?;
        let name = scheduler.operator_name();
        let origin = Origin::Scheduler(scheduler);
        Ok(Proposal { name, origin, priority: Priority::Low, plan })
    }
}
