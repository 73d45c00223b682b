//! What becomes of a damaged store (H5). Heartbeats go in; their answers and changes of records come out.
//!
//! Only orders, drains and the permit are durable. A new leadership learns the damage from heartbeats, and asks for new
//! scrubs.
//!
//! Reading order: this file, `step` (the decision), `quorums` (its evidence).

mod quorums;
mod step;

use std::collections::BTreeMap;
use std::time::Duration;

use placement::Placement;
use proto::coordinator::{Damage, Inquiry, Repair, Server, Soundness};
use proto::pdpb::StoreStats;
use types::{Instant, StoreId, Term, planted};

use self::quorums::Evidence;
use self::step::Step;
use crate::contract::repair::{RebuildRecord, RebuildStage, RepairChange, RepairStatus, bounded};
use crate::contract::request::Moment;
use crate::contract::store_info::DISCONNECTED_AFTER;
use crate::records::meta::Meta;

/// A server rebuilds its store only once in this time without an order: its disk is probably failing.
pub(crate) const BRAKE: Duration = Duration::from_secs(30 * 24 * 3600);

/// People are told of a rebuild or a drain for so long after its end.
const NOTICE: Duration = Duration::from_secs(24 * 3600);

/// The rest of the coordinator's state.
#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub(crate) at: Moment,
    pub(crate) meta: &'a Meta,
    pub(crate) placement: &'a Placement,
    pub(crate) is_hosted: bool,
}

impl Facts<'_> {
    /// Whether a store was removed, and its replicas have moved. After a ban its data may hold lost writes (U3).
    fn is_replaced(&self, store: StoreId) -> bool {
        let is_removed = self.meta.stores.get(&store).is_some_and(|record| !record.is_live() && !record.is_banned());
        is_removed && self.placement.is_vacant(store) && self.placement.table().is_complete()
    }

    fn is_over(&self, rebuild: &RebuildRecord) -> bool {
        let is_banned = self.meta.stores.get(&rebuild.store).is_none_or(|record| record.is_banned());
        rebuild.stage != RebuildStage::Ended && (is_banned || self.is_replaced(rebuild.store))
    }
}

/// A damaged store, by its last heartbeat.
#[derive(Debug)]
struct Case {
    damage: Damage,
    /// `None` if the store only reports.
    server: Option<Server>,
    /// Whether its disk can hold its data twice.
    has_room: bool,
    /// When this leadership first heard of the damage.
    since: Instant,
    heard: Instant,
    /// When it was last told to rebuild, or else `since`.
    told: Instant,
    step: Step,
}

/// The damaged stores, and what the other stores have proved.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    cases: BTreeMap<StoreId, Case>,
    evidence: BTreeMap<StoreId, Evidence>,
}

impl Repairs {
    /// Takes a store's heartbeat. Gives its answer, and pushes the changes that are due.
    pub(crate) fn hear(
        &mut self,
        facts: Facts<'_>,
        term: Term,
        (stats, soundness): (&StoreStats, Soundness),
        changes: &mut Vec<(StoreId, RepairChange)>,
    ) -> Repair {
        let Facts { at: Moment { now, .. }, meta, .. } = facts;
        let store = StoreId(stats.store_id);
        let Soundness { damage, proof, server } = soundness;
        let set_aside: Vec<StoreId> =
            server.iter().flat_map(|server| &server.set_aside).copied().map(StoreId).collect();
        if let Some(evidence) = proof.and_then(|proof| Evidence::of(proof, term, now)) {
            self.evidence.insert(store, evidence);
        }
        let (since, told) = self.cases.remove(&store).map_or((now, now), |case| (case.since, case.told));
        if let Some(damage) = damage {
            let has_room = has_room(facts, stats);
            let mut case =
                Case { damage: bounded(&damage), server, has_room, since, heard: now, told, step: Step::Drain };
            case.step = self.next_step(facts, store, &case);
            if case.step == Step::Rebuild {
                case.told = now;
            }
            changes.extend(case.step.change(&case.damage).map(|change| (store, change)));
            self.cases.insert(store, case);
        }
        for rebuild in meta.rebuilds.values() {
            let is_open = rebuild.successor.is_none() && rebuild.stage != RebuildStage::Ended;
            let is_idle = is_open && rebuild.store == store && (!self.is_damaged(store) || self.blocks_another(store));
            if is_open && rebuild.stage == RebuildStage::Permitted && set_aside.contains(&rebuild.store) {
                changes.push((rebuild.store, RepairChange::Succeed(store)));
            } else if is_idle || facts.is_over(rebuild) {
                changes.push((rebuild.store, RepairChange::End));
            }
        }
        let has_successor = |store| meta.rebuilds.get(&store).is_some_and(|rebuild| rebuild.successor.is_some());
        self.cases.retain(|store, _| meta.live_store(*store).is_ok() && !has_successor(*store));
        self.evidence.retain(|_, evidence| evidence.is_fresh(now));
        let step = self.cases.get(&store).map(|case| &case.step);
        Repair {
            inquiry: self.inquiry(term, now),
            may_rebuild: step == Some(&Step::Rebuild),
            replaced: set_aside.into_iter().filter(|old| facts.is_replaced(*old)).map(|old| old.0).collect(),
            detail: step.map(|step| step.detail(store)).unwrap_or_default(),
        }
    }

    pub(crate) fn is_damaged(&self, store: StoreId) -> bool {
        self.cases.contains_key(&store)
    }

    /// Whether a store has not begun its rebuild, cannot begin it, and has the permit for which another one waits.
    fn blocks_another(&self, store: StoreId) -> bool {
        let is_stuck = |case: &Case| {
            // A store that has begun sends no further heartbeat.
            case.heard.since(case.told) > DISCONNECTED_AFTER
                && matches!(case.step, Step::NeedsOrder(_) | Step::NoQuorum(_))
        };
        self.cases.get(&store).is_some_and(is_stuck) && self.cases.values().any(|case| case.step == Step::Behind(store))
    }

    /// The question to all stores, while a damaged store waits for their replies.
    fn inquiry(&self, term: Term, now: Instant) -> Option<Inquiry> {
        let waiting = self.cases.values().filter(|case| case.step.needs_proofs() && !case.is_silent(now));
        let mut within = now.since(waiting.map(|case| case.since).max()?);
        if planted!("permit-without-scrub") {
            within = BRAKE;
        }
        Some(Inquiry { term: term.0, asked_at: now.0, scrub_within_ms: within.as_millis() as u64 })
    }

    /// How the repair of a store stands, or how it has lately ended.
    pub(crate) fn status(&self, facts: Facts<'_>, store: StoreId) -> Option<RepairStatus> {
        let status = |damage: &Damage, state, detail| Some(RepairStatus { damage: damage.clone(), state, detail });
        let rebuild = if facts.meta.live_store(store).is_ok() { facts.meta.rebuilds.get(&store) } else { None };
        let case = self.cases.get(&store);
        if let Some(RebuildRecord { successor: Some(successor), damage, .. }) = rebuild {
            let rest = match facts.placement.cluster().peers(store) {
                0 => "all replicas are copied: the old store is removed in a moment".to_owned(),
                left => format!("{left} replicas are left to copy"),
            };
            let detail = format!("its server has joined as store {successor}, and {rest}");
            return status(damage, "rebuilding", detail);
        }
        if let Some(case) = case.filter(|case| !case.is_silent(facts.at.now)) {
            return status(&case.damage, case.step.state(), case.step.detail(store));
        }
        if let Some(damage) = case.map(|case| &case.damage).or(rebuild.map(|rebuild| &rebuild.damage)) {
            return status(damage, "waiting", "its server does not report: start it".to_owned());
        }
        let is_news = |it: &&RebuildRecord| it.stage == RebuildStage::Ended && it.age(facts.at.unix_ms) <= NOTICE;
        if let Some(own) = facts.meta.rebuilds.get(&store).filter(|own| own.successor.is_none()).filter(is_news) {
            let detail = "other stores have its replicas: check its disk before its server joins as a new store";
            return status(&own.damage, "drained", detail.to_owned());
        }
        let origin = facts.meta.origin_of(store).filter(is_news)?;
        let detail = format!("it has replaced the damaged store {} on the same disk: check that disk", origin.store);
        status(&origin.damage, "rebuilt", detail)
    }
}

impl Case {
    fn is_silent(&self, now: Instant) -> bool {
        now.since(self.heard) > DISCONNECTED_AFTER
    }
}

/// Whether a new store on the same disk would get all replicas, while the old data stay.
fn has_room(facts: Facts<'_>, stats: &StoreStats) -> bool {
    let Some(mut store) = facts.placement.cluster().store(stats.store_id.into()).cloned() else { return false };
    let load = store.load.get_or_insert_default();
    (load.capacity_bytes, load.available_bytes) = (stats.capacity, stats.available);
    !store.is_low_on_space_with(facts.placement.config().low_space_percent, stats.used_size)
}
