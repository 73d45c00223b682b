//! Chooses the next step in the repair of one damaged store (H5).
//!
//! If other stores can take its replicas without the loss of a zone or a label, the store is *drained*. Otherwise it is
//! *rebuilt*: its server sets the data aside, and joins as a new store. A rebuild needs the cluster's single *permit*,
//! and *proofs* from the other stores that each region has a quorum without the damaged store. In doubtful cases it
//! also needs an *order* from a person (`raftyard ctl store rebuild`).

use placement::Obstacle;
use proto::coordinator::{Damage, Server};
use types::{RegionId, StoreId, level, planted};

use super::{BRAKE, Case, Facts, Repairs};
use crate::contract::repair::RepairChange;

/// The next action for a damaged store, or the reason why its repair waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The store cannot rebuild itself, because it is embedded or cannot move its files.
    OnlyReports,
    /// The cluster's level (its cluster version, which gates features) is too low for rebuilds.
    NeedsUpgrade,
    /// Only a person may begin the rebuild. The text gives the reason.
    NeedsOrder(String),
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
        let Facts { meta, placement, .. } = facts;
        let Some(server) = &case.server else { return Step::OnlyReports };
        if meta.level.reached < level::REBUILD {
            return Step::NeedsUpgrade;
        }
        let is_ordered = meta.rebuilds.get(&store).is_some_and(|rebuild| rebuild.is_ordered);
        if !is_ordered && let Some(step) = self.without_order(facts, store, case, server) {
            return step;
        }
        if placement.config().halt_scheduling {
            return Step::Halted;
        }
        // A store with shut engines has no vote that the rebuild could take away.
        if placement.config().replica_schedule_limit == 0 && !server.is_shut {
            return Step::NoCopies;
        }
        let holder = meta.permit().filter(|holder| holder.store != store && holder.successor != Some(store));
        if let Some(holder) = holder.filter(|_| !planted!("two-permits")) {
            return Step::Behind(holder.store);
        }
        // The check also runs when the store has the permit already. The store may hear of its permit late, and a
        // region may need the store by then.
        match self.check_quorums(facts, store, case.since, is_ordered) {
            Err(step) => step,
            Ok(()) if meta.is_permitted(store) => Step::Rebuild,
            Ok(()) => Step::Permit,
        }
    }

    /// Returns the step for a store whose rebuild no person has ordered: a drain, or the reason why an order is needed.
    /// Returns `None` if the rebuild may go on automatically.
    fn without_order(&self, facts: Facts<'_>, store: StoreId, case: &Case, server: &Server) -> Option<Step> {
        let Facts { at, meta, placement, .. } = facts;
        let needs_order = |reason: &str| Some(Step::NeedsOrder(reason.to_owned()));
        let record = meta.stores.get(&store)?;
        if !placement.config().enable_rebuild {
            return needs_order("schedule.enable-rebuild is false");
        }
        if server.has_moved || server.address != record.description.address {
            return needs_order("it runs at a new address, so it may be a copy");
        }
        if server.has_diverged {
            return needs_order("it may hold the last copy of lost writes: copy its directory first");
        }
        if record.is_leaving() {
            // Labels or a lack of space may keep the spare stores from taking the replicas. Such a drain never ends, so
            // the store is rebuilt instead.
            let drain = placement.drain(at.now, store);
            let finds_no_store = |obstacle| matches!(obstacle, Obstacle::NoStore(_)) && obstacle.needs_people();
            if !drain.is_stalled() || !drain.main_obstacle().is_some_and(finds_no_store) {
                return Some(Step::Draining);
            }
        } else if !meta.is_permitted(store) && can_drain(facts, store) {
            return Some(Step::Drain);
        }
        // `cases` has only the other damaged stores here: the caller has taken this store's case out.
        if let Some(other) = self.cases.keys().find(|other| !meta.is_permitted(**other)) {
            return needs_order(&format!("store {other} is damaged too"));
        }
        if meta.origin_of(store).is_some_and(|origin| origin.age(at.unix_ms) <= BRAKE) {
            return needs_order("its server was rebuilt within 30 days, so its disk may be failing");
        }
        if !case.has_room {
            return needs_order("its disk has no room for the old and the new data: free some space first");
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
        if case.server.is_none() {
            return Err(refuse(Step::OnlyReports));
        }
        self.check_connected(facts, store).map_err(refuse)?;
        Ok(case.damage.clone())
    }
}

/// Returns whether other stores can take all replicas of `store`, so that no region loses isolation or breaks its rule.
fn can_drain(facts: Facts<'_>, store: StoreId) -> bool {
    let Facts { at, meta, placement, .. } = facts;
    meta.check_others_suffice(placement, at.now, store).is_ok() && placement.has_spares(at.now, store)
}

impl Step {
    pub(super) fn change(&self, damage: &Damage) -> Option<RepairChange> {
        match self {
            Self::Drain => Some(RepairChange::Drain(damage.clone())),
            Self::Permit => Some(RepairChange::Permit(damage.clone())),
            _ => None,
        }
    }

    pub(super) fn needs_proofs(&self) -> bool {
        matches!(self, Self::Scrubbing(_) | Self::Unconfirmed(_) | Self::Permit | Self::Rebuild)
    }
}
