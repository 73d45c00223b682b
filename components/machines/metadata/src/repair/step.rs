//! Chooses the next step in the repair of one damaged store (H5).
//!
//! If other stores can take its replicas without the loss of a zone or a label, the store is *drained*. Otherwise it is
//! *rebuilt*: its server sets the data aside, and joins as a new store. A rebuild needs the cluster's single *permit*,
//! and *proofs* from the other stores that each region has a quorum without the damaged store. In doubtful cases it
//! also needs an *order* from a person (`raftyard ctl store rebuild`).
//!
//! Sometimes neither is possible, for example if all three stores of a cluster are damaged. The step then names what a
//! person must do first: add a server.

use placement::{Drain, Obstacle};
use proto::coordinator::suspicion::Left;
use proto::coordinator::{Damage, Server};
use types::{RegionId, StoreId, level, planted};

use super::{BRAKE, Case, Facts, Repairs};
use crate::contract::config::Admission;
use crate::contract::repair::RepairChange;

/// The next action for a damaged store, or the reason why its repair waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The store has no verdict on its failure yet, so only an order begins a repair. The value is what the verdict
    /// waits for.
    Suspected(Option<Left>),
    /// The store is a whole cluster (`--single`), so no other store has its keys.
    Alone,
    /// The store cannot rebuild itself, because it is embedded or cannot move its files.
    OnlyReports,
    /// The cluster's level (its cluster version, which gates features) is too low for rebuilds.
    NeedsUpgrade,
    /// Only a person may begin the rebuild. The text gives the reason.
    NeedsOrder(String),
    /// The store's disk cannot hold the old and the new data, so a person must enlarge or replace it. A replacement
    /// takes the store's replicas away, as a rebuild does. The value is what that waits for, if anything.
    NeedsRoom(Option<Box<Step>>),
    /// No rebuild is possible, and only a person may begin the drain. The text gives the reason for the latter.
    NeedsRemoval(&'static str),
    /// Neither a drain nor a rebuild is possible until a server is added. Without the damaged store, the named region
    /// has too few voters for a quorum, or only voters on other damaged stores.
    NeedsServer(RegionId),
    /// The repair of the named store comes first, and decides what this store needs.
    After(StoreId),
    /// Other stores can take the damaged store's replicas, so the drain begins now.
    Drain,
    /// The replicas are moving to other stores.
    Draining,
    /// Scheduling is halted, so the new store would get no replica.
    Halted,
    /// `schedule.replica-schedule-limit` is 0, so the new store would get no replica.
    NoCopies,
    /// The rebuild waits for the named store, which has the permit.
    Behind(StoreId),
    /// Some regions have not reported yet, so their members are unknown.
    Unheard,
    /// Too few of the named region's other voters are connected.
    NoQuorum(RegionId),
    /// The named store has not finished a scrub (a check of all its files) that began after the damage was reported.
    Scrubbing(StoreId),
    /// No recent proof shows a quorum for the named region.
    Unconfirmed(RegionId),
    /// All checks have passed, so the coordinator now writes the permit for the damaged store.
    Permit,
    /// The permit is durable, and the damaged store is told to set its data aside now.
    Rebuild,
}

impl Repairs {
    pub(super) fn next_step(&self, facts: Facts<'_>, store: StoreId, case: &Case) -> Step {
        let Facts { meta, .. } = facts;
        if let Some(suspicion) = &case.suspicion
            && !meta.rebuilds.get(&store).is_some_and(|rebuild| rebuild.is_ordered)
        {
            return Step::Suspected(suspicion.left);
        }
        if facts.admission == Some(Admission::Closed) {
            return Step::Alone;
        }
        let Some(server) = &case.server else { return Step::OnlyReports };
        if meta.level.reached < level::REBUILD {
            return Step::NeedsUpgrade;
        }
        let members = self.check_members(facts, store);
        // A third store may be damaged after an order was given. That order must not hold the drain back.
        let is_ordered = meta.rebuilds.get(&store).is_some_and(|rebuild| rebuild.is_ordered)
            && !matches!(members, Err(Step::NeedsServer(_)));
        let objection = objection(facts, store, server);
        if !is_ordered && is_draining(facts, store) {
            return Step::Draining;
        }
        if !is_ordered && objection.is_none() && !meta.is_permitted(store) && can_drain(facts, store) {
            return Step::Drain;
        }
        // This comes before the request for an order, because the order would be refused.
        if let Err(obstacle) = members
            && !planted!("permit-without-quorum")
        {
            return self.way_around(facts, store, server, obstacle);
        }
        let asks = objection.map(|reason| Step::NeedsOrder(reason.to_owned()));
        if !is_ordered && let Some(step) = asks.or_else(|| self.doubt(facts, store, case)) {
            return step;
        }
        // The check also runs when the store has the permit already. The store may hear of its permit late, and a
        // region may need the store by then.
        match self.check_replacement(facts, store, case, is_ordered) {
            Err(step) => step,
            Ok(()) if meta.is_permitted(store) => Step::Rebuild,
            Ok(()) => Step::Permit,
        }
    }

    /// Checks that an empty store may take the place of a damaged one now.
    fn check_replacement(&self, facts: Facts<'_>, store: StoreId, case: &Case, is_ordered: bool) -> Result<(), Step> {
        let Facts { meta, placement, .. } = facts;
        if placement.config().halt_scheduling {
            return Err(Step::Halted);
        }
        // A store with shut engines has no vote that the rebuild could take away.
        let is_shut = case.server.as_ref().is_some_and(|server| server.is_shut);
        if placement.config().replica_schedule_limit == 0 && !is_shut {
            return Err(Step::NoCopies);
        }
        let holder = meta.permit().filter(|holder| holder.store != store && holder.successor != Some(store));
        if let Some(holder) = holder.filter(|_| !planted!("two-permits")) {
            return Err(Step::Behind(holder.store));
        }
        self.check_quorums(facts, store, case.since, is_ordered)
    }

    /// Returns what must happen first, if the members of a region do not allow the rebuild. Only one damaged store at a
    /// time names a command, because that command changes what the others need.
    fn way_around(&self, facts: Facts<'_>, store: StoreId, server: &Server, obstacle: Step) -> Step {
        let copying = facts.meta.permit().filter(|holder| holder.successor.is_some_and(|successor| successor != store));
        let goes_first = |(other, case): &(&StoreId, &Case)| {
            **other != store && !case.is_silent(facts.at.now) && case.step.has_way()
        };
        let first = copying.map(|holder| holder.store).or(self.cases.iter().find(goes_first).map(|(other, _)| *other));
        match (first, objection(facts, store, server)) {
            (Some(other), _) => Step::After(other),
            (None, Some(reason)) if can_drain(facts, store) => Step::NeedsRemoval(reason),
            (None, _) => obstacle,
        }
    }

    /// Returns the step for a rebuild that is possible, but too doubtful to begin without an order. Returns `None` if
    /// the rebuild may go on automatically.
    fn doubt(&self, facts: Facts<'_>, store: StoreId, case: &Case) -> Option<Step> {
        let Facts { at, meta, .. } = facts;
        let needs_order = |reason: &str| Some(Step::NeedsOrder(reason.to_owned()));
        // `cases` has only the other damaged stores here: the caller has taken this store's case out.
        let others = || self.cases.keys().copied().filter(|other| !meta.is_permitted(*other));
        let goes_first = |case: &Case| match case.step {
            // A drain goes on without its store. A verdict comes only from a store that runs.
            Step::Drain | Step::Draining => true,
            Step::Suspected(_) => !case.is_silent(at.now),
            _ => false,
        };
        if let Some(other) = others().find(|other| goes_first(&self.cases[other])) {
            return Some(Step::After(other));
        }
        if let Some(other) = others().next() {
            return needs_order(&format!("store {other} is damaged too"));
        }
        if !case.has_room {
            return Some(Step::NeedsRoom(self.check_replacement(facts, store, case, false).err().map(Box::new)));
        }
        if meta.origin_of(store).is_some_and(|origin| origin.age(at.unix_ms) <= BRAKE) {
            return needs_order("its server was rebuilt within 30 days, so its disk may be failing");
        }
        None
    }

    /// Checks that a person may order the rebuild of a store now. Returns the store's damage, or the text of the
    /// refusal.
    pub(crate) fn check_order(&self, facts: Facts<'_>, store: StoreId) -> Result<Damage, String> {
        let Some(case) = self.cases.get(&store) else {
            return Err(format!("store {store} reports no damage: start its server if it is off, and repeat this"));
        };
        let refuse = |step: Step| {
            format!("store {store} cannot be rebuilt now: {}", self.status_at(facts, store, case, &step).detail)
        };
        let server = case.server.as_ref().ok_or_else(|| refuse(Step::OnlyReports))?;
        self.check_members(facts, store).map_err(|obstacle| refuse(self.way_around(facts, store, server, obstacle)))?;
        Ok(case.damage.clone())
    }
}

/// Returns why neither the drain nor the rebuild of a store may begin without a person.
pub(super) fn objection(facts: Facts<'_>, store: StoreId, server: &Server) -> Option<&'static str> {
    let has_address = facts.meta.stores.get(&store).is_some_and(|record| record.description.address == server.address);
    let reasons = [
        (!facts.placement.config().enable_rebuild, "the setting schedule.enable-rebuild is false"),
        (server.has_moved || !has_address, "it runs at a new address, so it may be a copy"),
        (server.has_diverged, "it may hold the last copy of lost writes: copy its directory first"),
    ];
    reasons.into_iter().find_map(|(is_so, reason)| is_so.then_some(reason))
}

/// Returns whether a store leaves, and its replicas find other stores. Labels or a lack of space may keep all stores
/// from taking them. Such a drain never ends, so the store is rebuilt instead.
fn is_draining(facts: Facts<'_>, store: StoreId) -> bool {
    let finds_no_store = |obstacle| matches!(obstacle, Obstacle::NoStore(_)) && obstacle.needs_people();
    let is_stuck = |drain: Drain| drain.is_stalled() && drain.main_obstacle().is_some_and(finds_no_store);
    is_leaving(facts, store) && !is_stuck(facts.placement.drain(facts.at.now, store))
}

fn is_leaving(facts: Facts<'_>, store: StoreId) -> bool {
    facts.meta.stores.get(&store).is_some_and(|record| record.is_leaving())
}

/// Returns whether other stores can take all replicas of `store`, so that no region loses isolation or breaks its rule.
pub(super) fn can_drain(facts: Facts<'_>, store: StoreId) -> bool {
    let Facts { at, meta, placement, .. } = facts;
    !is_leaving(facts, store)
        && meta.check_others_suffice(placement, at.now, store).is_ok()
        && placement.has_spares(at.now, store)
}

impl Step {
    pub(super) fn change(&self, damage: &Damage) -> Option<RepairChange> {
        match self {
            Self::Drain => Some(RepairChange::Drain(damage.clone())),
            Self::Permit => Some(RepairChange::Permit(damage.clone())),
            _ => None,
        }
    }

    /// Returns whether the members of the store's regions allow its repair, so that the repair is under way or needs
    /// only a command. A suspicion counts too, because its verdict comes by itself.
    pub(super) fn has_way(&self) -> bool {
        let lacks_members = matches!(self, Self::NeedsServer(_) | Self::After(_) | Self::Unheard | Self::NoQuorum(_));
        !lacks_members && !matches!(self, Self::Alone | Self::OnlyReports | Self::NeedsUpgrade)
    }

    pub(super) fn needs_proofs(&self) -> bool {
        match self {
            Self::NeedsRoom(obstacle) => obstacle.as_deref().is_none_or(Self::needs_proofs),
            _ => matches!(self, Self::Scrubbing(_) | Self::Unconfirmed(_) | Self::Permit | Self::Rebuild),
        }
    }
}
