//! What people are told about the step of a damaged store's repair: its state, its reason, and the remedies.

use std::time::Duration;

use placement::Obstacle;
use proto::coordinator::Damage;
use proto::coordinator::suspicion::Left;
use types::remedy::{Advice, Condition};
use types::{Remedy, StoreId, level};

use super::step::{Step, can_drain, objection};
use super::{Case, Facts, Repairs};
use crate::contract::repair::RepairStatus;

/// The page for a repair that no known step advances.
const PAGE: &str = "docs/reference/failures.md#a-rebuild";

/// The page for a store that suspects damage.
const SUSPICION_PAGE: &str = "docs/reference/failures.md#suspected-damage";

/// A network disk that fails for a while is back within this time.
const OUTAGE_TIME: Duration = Duration::from_secs(900);

/// The time for a step that takes a few heartbeats, or a start of a server.
const STEP_TIME: Duration = Duration::from_secs(120);

/// A scrub that the coordinator waits for reads at least so many bytes in a second, also on a busy disk.
const SCRUB_BYTES_PER_SECOND: u64 = 5 << 20;

impl RepairStatus {
    pub(super) fn new(damage: &Damage, state: &'static str, finding: String, remedies: Vec<Remedy>) -> Self {
        Self { damage: damage.clone(), state, detail: Advice(&remedies).after(&finding), finding, remedies }
    }
}

impl Step {
    fn state(&self) -> &'static str {
        match self {
            Self::Suspected(_) => "suspected",
            Self::Alone
            | Self::OnlyReports
            | Self::NeedsUpgrade
            | Self::NeedsOrder(_)
            | Self::NeedsRoom(_)
            | Self::NeedsRemoval(_)
            | Self::NeedsServer(_) => "needs-operator",
            Self::Drain | Self::Draining => "draining",
            Self::After(_)
            | Self::Halted
            | Self::NoCopies
            | Self::Behind(_)
            | Self::Unheard
            | Self::NoQuorum(_)
            | Self::Unconfirmed(_) => "waiting",
            Self::Scrubbing(_) => "scrubbing",
            Self::Permit | Self::Rebuild => "rebuilding",
        }
    }

    /// Returns what happens to the store, or why nothing happens. These words give no advice.
    fn finding(&self) -> String {
        match self {
            Self::Suspected(Some(Left::ScrubBytes(_))) => {
                "it checks all its files, and heals if they are whole".to_owned()
            }
            Self::Suspected(Some(Left::Seconds(_))) => {
                "the rest of its disk works, so this file counts as damaged if it fails for ten minutes".to_owned()
            }
            Self::Suspected(None) => "its whole disk may be away, and that is no damage".to_owned(),
            Self::Alone => "it is the only server, so only a backup has its unreadable keys".to_owned(),
            Self::OnlyReports => "it cannot rebuild itself, so another store must take its replicas".to_owned(),
            Self::NeedsUpgrade => "a rebuild needs the end of the upgrade".to_owned(),
            Self::NeedsOrder(reason) => reason.clone(),
            Self::NeedsRoom(obstacle) => {
                let next =
                    obstacle.as_deref().map_or_else(|| "it needs more space or another disk".to_owned(), Self::finding);
                format!("its disk has no room for the old and the new data, and {next}")
            }
            Self::NeedsRemoval(reason) => (*reason).to_owned(),
            Self::NeedsServer(region) => format!(
                "it cannot be rebuilt, because region {region} has too few replicas on undamaged stores, so a new store \
                 must take its replicas"
            ),
            Self::After(other) => format!("its repair waits until that of store {other} has ended"),
            Self::Drain | Self::Draining => "its replicas move to other stores, and then it is removed".to_owned(),
            Self::Halted => Obstacle::Halted.finding().to_owned(),
            Self::NoCopies => "the new store would get no replica, because a limit is 0".to_owned(),
            Self::Behind(other) => format!("its rebuild waits until that of store {other} has ended"),
            Self::Unheard => "its rebuild waits for regions without a leader".to_owned(),
            Self::NoQuorum(region) => format!("region {region} has no quorum without it"),
            Self::Scrubbing(other) => format!("its rebuild waits until store {other} has read all its own data"),
            Self::Unconfirmed(region) => {
                format!("its rebuild waits until region {region} has a quorum of whole replicas without it")
            }
            Self::Permit | Self::Rebuild => "its server sets the data aside, and joins as a new store".to_owned(),
        }
    }
}

impl Repairs {
    /// Returns the status of a damaged store that is at a step.
    pub(super) fn status_at(&self, facts: Facts<'_>, store: StoreId, case: &Case, step: &Step) -> RepairStatus {
        let mut remedies = self.remedies(facts, store, case, step);
        if remedies.is_empty() {
            remedies.push(Remedy::inspect(PAGE));
        }
        RepairStatus::new(&case.damage, step.state(), step.finding(), remedies)
    }

    fn remedies(&self, facts: Facts<'_>, store: StoreId, case: &Case, step: &Step) -> Vec<Remedy> {
        let Facts { at, meta, placement, .. } = facts;
        let is_leaving = meta.stores.get(&store).is_some_and(|record| record.is_leaving());
        let others_suffice = || meta.check_others_suffice(placement, at.now, store).is_ok();
        let starts = || placement.starts_of_others(at.now, store);
        let is_only_case = || self.cases.keys().all(|other| *other == store);
        let is_dispensable = || is_only_case() && self.check_members(facts, store).is_ok();
        match step {
            Step::Suspected(Some(Left::ScrubBytes(left))) => {
                vec![Remedy::wait("its scrub, counted in bytes", *left, STEP_TIME)]
            }
            Step::Suspected(Some(Left::Seconds(left))) => {
                // An order overrides each objection, and the words of this step name none.
                let is_harmless = case.server.as_ref().is_some_and(|server| objection(facts, store, server).is_none());
                let can_rebuild = is_harmless && meta.level.reached >= level::REBUILD;
                let takes_order = can_rebuild && self.check_members(facts, store).is_ok();
                let order = takes_order.then(|| order(facts, store, case));
                [Remedy::wait("that verdict, counted in seconds", *left, STEP_TIME)]
                    .into_iter()
                    .chain(order.into_iter().flatten())
                    .collect()
            }
            Step::Suspected(None) => {
                // No verdict ever comes from a disk that stays away, and only a person knows that it will.
                let replace = Remedy::ReplaceDisk { store: Some(store), only_if: Some(Condition::LostForGood) };
                let last_resort = if is_dispensable() { replace } else { Remedy::inspect(SUSPICION_PAGE) };
                vec![Remedy::wait("its disk", 1, OUTAGE_TIME), last_resort]
            }
            Step::Alone => vec![Remedy::inspect("docs/backup.md#restore-a-backup")],
            Step::OnlyReports if is_leaving => placement.drain_remedies(at.now, store),
            Step::OnlyReports if can_drain(facts, store) => vec![Remedy::run(&format!("store remove {store}"))],
            Step::OnlyReports => vec![placement.addition_like(store)],
            Step::NeedsUpgrade => vec![Remedy::run_irreversible("upgrade finish", Condition::NotWanted)],
            Step::NeedsOrder(_) if case.has_room => order(facts, store, case),
            Step::NeedsOrder(_) => [order(facts, store, case), vec![Remedy::inspect(PAGE)]].concat(),
            Step::NeedsRoom(Some(obstacle)) => {
                [order(facts, store, case), self.remedies(facts, store, case, obstacle)].concat()
            }
            Step::NeedsRoom(None) => {
                // A damaged store runs no compaction, so deletes free nothing on its disk. And not each disk can grow.
                let replace = Remedy::ReplaceDisk { store: Some(store), only_if: None };
                order(facts, store, case).into_iter().chain(is_dispensable().then_some(replace)).collect()
            }
            Step::NeedsRemoval(_) => vec![Remedy::run(&format!("store remove {store}"))],
            Step::NeedsServer(_) => vec![placement.addition_like(store)],
            // The other repair may need a person, and then a wait would be wrong advice.
            Step::After(other) => match self.cases.get(other).filter(|first| first.step.has_way()) {
                Some(first) => self.remedies(facts, *other, first, &first.step),
                None => placement.drain_remedies(at.now, *other),
            },
            Step::Drain | Step::Draining => placement.drain_remedies(at.now, store),
            Step::Halted => placement.remedies(at.now, store, Obstacle::Halted),
            Step::NoCopies => placement.remedies(at.now, store, Obstacle::Operators),
            Step::Behind(other) => placement.drain_remedies(at.now, *other),
            Step::Unheard => starts(),
            Step::NoQuorum(_) => {
                starts().into_iter().chain((!others_suffice()).then(|| placement.addition_like(store))).collect()
            }
            Step::Scrubbing(other) => {
                let time = Duration::from_secs(data_bytes(facts, *other) / SCRUB_BYTES_PER_SECOND);
                vec![Remedy::wait(&format!("the scrub of store {other}"), 1, STEP_TIME + time)]
            }
            // A move of the region's replicas may have to end first.
            Step::Unconfirmed(region) => {
                vec![Remedy::wait(&format!("the leader of region {region} to confirm that"), 1, Remedy::COPY_TIME)]
            }
            Step::Permit | Step::Rebuild => vec![Remedy::wait("the new store", 1, STEP_TIME)],
        }
    }
}

/// Returns the command that orders a rebuild, or the step that must come before it.
fn order(facts: Facts<'_>, store: StoreId, case: &Case) -> Vec<Remedy> {
    let command = format!("store rebuild {store}");
    if !case.has_room {
        vec![Remedy::FreeSpace { store: Some(store), bytes: missing_room(facts, store) }]
    } else if case.server.as_ref().is_some_and(|server| server.has_diverged) {
        // The end of a rebuild deletes the old data.
        vec![Remedy::run_irreversible(&command, Condition::NotWanted)]
    } else {
        vec![Remedy::run(&command)]
    }
}

/// Returns how much the store's disk must grow, so that it is not low on space with a second copy of its data.
fn missing_room(facts: Facts<'_>, store: StoreId) -> u64 {
    let load = facts.placement.cluster().store(store).and_then(|known| known.load).unwrap_or_default();
    let taken = load.capacity_bytes.saturating_sub(load.available_bytes).saturating_add(data_bytes(facts, store));
    let needed = (taken / facts.placement.config().low_space_percent.max(1)).saturating_mul(100);
    needed.saturating_sub(load.capacity_bytes).saturating_add(Remedy::SOME_SPACE_BYTES)
}

/// Returns the size of the store's replicas, by the reports of their regions.
fn data_bytes(facts: Facts<'_>, store: StoreId) -> u64 {
    facts.placement.cluster().counts(store).bytes
}
