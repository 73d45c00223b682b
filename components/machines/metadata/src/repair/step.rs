//! The next step in the repair of one damaged store.

use placement::Obstacle;
use proto::coordinator::{Damage, Server};
use types::{RegionId, StoreId, level, planted};

use super::{BRAKE, Case, Facts, Repairs};
use crate::contract::repair::RepairChange;

/// What happens next, or why nothing does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The store is embedded, or cannot move its files.
    OnlyReports,
    /// The cluster lacks the level.
    NeedsUpgrade,
    /// Only a person may begin the rebuild, for this reason.
    NeedsOrder(String),
    /// Other stores can take its replicas.
    Drain,
    /// They do.
    Draining,
    /// The new store would get no replica.
    Halted,
    /// This store has the permit.
    Behind(StoreId),
    /// Not all regions have reported.
    Unheard,
    /// Too few of a region's other voters are connected.
    NoQuorum(RegionId),
    /// This store has not read its data since the damage.
    Scrubbing(StoreId),
    /// A region has not proved its quorum lately.
    Unconfirmed(RegionId),
    /// It may have the permit.
    Permit,
    /// It has the permit, and sets its data aside now.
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
        let holder = meta.permit().filter(|holder| holder.store != store && holder.successor != Some(store));
        if let Some(holder) = holder.filter(|_| !planted!("two-permits")) {
            return Step::Behind(holder.store);
        }
        // Also with the permit: a store that hears of it late may be needed by then.
        match self.check_quorums(facts, store, case.since, is_ordered) {
            Err(step) => step,
            Ok(()) if meta.is_permitted(store) => Step::Rebuild,
            Ok(()) => Step::Permit,
        }
    }

    /// The drain, or why the rebuild waits for a person.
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
            // Labels or space may keep the spare stores from its replicas.
            let drain = placement.drain(at.now, store);
            let finds_no_store = |obstacle| matches!(obstacle, Obstacle::NoStore(_)) && obstacle.needs_people();
            if !drain.is_stalled() || !drain.main_obstacle().is_some_and(finds_no_store) {
                return Some(Step::Draining);
            }
        } else if !meta.is_permitted(store) && self.has_spare(facts, store) {
            return Some(Step::Drain);
        }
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

    fn has_spare(&self, facts: Facts<'_>, store: StoreId) -> bool {
        // A new leadership takes each store for connected, so a spare one must have reported.
        let mut stores = facts.placement.cluster().stores();
        let knows_all =
            stores.all(|other| other.id == store || other.load.is_some() || !other.is_connected(facts.at.now));
        let sound = facts.meta.others_up(store).filter(|other| !self.is_damaged(*other)).count();
        knows_all
            && sound >= facts.placement.config().max_replicas
            && facts.meta.check_others_suffice(facts.placement, facts.at.now, store).is_ok()
    }

    /// The damage of a store whose rebuild a person may order now, or the refusal.
    pub(crate) fn check_order(&self, facts: Facts<'_>, store: StoreId) -> Result<Damage, String> {
        let refuse = |step: Step| format!("store {store} cannot be rebuilt now: {}", step.detail(store));
        let Some(case) = self.cases.get(&store) else {
            return Err(format!("store {store} reports no damage: start its server if it is off, and repeat this"));
        };
        if case.server.is_none() {
            return Err(refuse(Step::OnlyReports));
        }
        self.check_connected(facts, store).map_err(refuse)?;
        Ok(case.damage.clone())
    }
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

    pub(super) fn state(&self) -> &'static str {
        match self {
            Self::OnlyReports | Self::NeedsUpgrade | Self::NeedsOrder(_) => "needs-operator",
            Self::Drain | Self::Draining => "draining",
            Self::Halted | Self::Behind(_) | Self::Unheard | Self::NoQuorum(_) | Self::Unconfirmed(_) => "waiting",
            Self::Scrubbing(_) => "scrubbing",
            Self::Permit | Self::Rebuild => "rebuilding",
        }
    }

    pub(super) fn detail(&self, store: StoreId) -> String {
        match self {
            Self::OnlyReports => format!(
                "it cannot rebuild itself: add a store with an empty directory, and run `raftyard ctl store remove {store}`"
            ),
            Self::NeedsUpgrade => {
                "a rebuild needs the end of the upgrade: run `raftyard ctl upgrade finish`".to_owned()
            }
            Self::NeedsOrder(reason) => format!("{reason}; `raftyard ctl store rebuild {store}` rebuilds it"),
            Self::Drain | Self::Draining => {
                "its replicas move to other stores; when it is removed, start its server with an empty directory"
                    .to_owned()
            }
            Self::Halted => Obstacle::Halted.why().to_owned(),
            Self::Behind(other) => format!("its rebuild waits until that of store {other} has ended"),
            Self::Unheard => "its rebuild waits for regions without a leader: start the stores that are off".to_owned(),
            Self::NoQuorum(region) => {
                format!("region {region} has no quorum without it: start the stores that are off, or add a store")
            }
            Self::Scrubbing(other) => format!("its rebuild waits until store {other} has read all its own data"),
            Self::Unconfirmed(region) => format!(
                "its rebuild waits until region {region} has a quorum of whole replicas without it: see `raftyard ctl \
                 region {region}`"
            ),
            Self::Permit | Self::Rebuild => "its server sets the data aside, and joins as a new store".to_owned(),
        }
    }
}
