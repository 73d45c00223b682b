//! Decides how the cluster replaces a store that has reported damaged files (H5). Store heartbeats go in. The answers
//! to them, and changes of the coordinator's records, come out.
//!
//! For example, store 3 of three stores reports a bad checksum. No spare store exists, so the coordinator cannot
//! *drain* store 3, that is, move its replicas to other stores. Store 3 must be *rebuilt*: its server sets the data
//! aside, and joins as a new, empty store. First the coordinator asks stores 1 and 2 for a *scrub* (a check of all
//! their files), and for a *proof* that each region has a quorum without store 3. Then store 3 gets the *permit* to
//! rebuild, which only one server of the cluster can have at a time. Without these checks, a rebuild could discard a
//! replica that a region needs for its quorum, or the last readable copy of some keys.
//!
//! Some cases wait for an *order*: a person runs `raftyard ctl store rebuild`. Only orders, drains and the permit are
//! durable. A new leader of the coordinator learns the damage from heartbeats, and asks for new scrubs.
//!
//! Read this file first, then `step` (the decision), and then `quorums` (the evidence for the decision).
//! `advice` has the words and the remedies for people.

mod advice;
mod quorums;
mod step;

use std::collections::BTreeMap;
use std::time::Duration;

use placement::Placement;
use proto::coordinator::{Damage, Inquiry, Repair, Server, Soundness, Suspicion};
use proto::pdpb::StoreStats;
use types::{Instant, Remedy, StoreId, Term, planted};

use self::quorums::Evidence;
use self::step::Step;
use crate::contract::config::Admission;
use crate::contract::repair::{RebuildRecord, RebuildStage, RepairChange, RepairStatus, bounded};
use crate::contract::request::Moment;
use crate::contract::store_info::DISCONNECTED_AFTER;
use crate::records::meta::Meta;

/// The least time between two automatic rebuilds of one server. A second damage within this time needs a person's
/// order, because the disk is probably failing.
pub(crate) const BRAKE: Duration = Duration::from_secs(30 * 24 * 3600);

/// How long the status of a store still shows a rebuild or a drain after its end.
const NOTICE: Duration = Duration::from_secs(24 * 3600);

/// The time, and the other parts of the coordinator's state that the decisions about repairs read.
#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub(crate) at: Moment,
    pub(crate) meta: &'a Meta,
    pub(crate) placement: &'a Placement,
    /// `None` if the coordinator is a process of its own.
    pub(crate) admission: Option<Admission>,
}

impl Facts<'_> {
    /// Returns whether a store was removed and all its replicas have moved, so that its old data can be deleted. This
    /// is never true of a store that an unsafe recovery has banned: its data may hold writes that the cluster has lost
    /// (U3).
    fn is_replaced(&self, store: StoreId) -> bool {
        let is_removed = self.meta.stores.get(&store).is_some_and(|record| !record.is_live() && !record.is_banned());
        is_removed && self.placement.is_vacant(store) && self.placement.table().is_complete()
    }

    /// Returns whether a rebuild can be ended now, because its old store is replaced, banned or unknown.
    fn is_over(&self, rebuild: &RebuildRecord) -> bool {
        let is_banned = self.meta.stores.get(&rebuild.store).is_none_or(|record| record.is_banned());
        rebuild.stage != RebuildStage::Ended && (is_banned || self.is_replaced(rebuild.store))
    }
}

/// The state of one damaged store, as of its last heartbeat.
#[derive(Debug)]
struct Case {
    damage: Damage,
    /// Present while the store only suspects the damage (H2).
    suspicion: Option<Suspicion>,
    /// What the store's server says about itself. `None` if the store cannot rebuild itself, and only reports its
    /// damage.
    server: Option<Server>,
    /// Whether the store's disk has room for the old data and for a new copy of them.
    has_room: bool,
    /// When this leader of the coordinator first heard of the damage.
    since: Instant,
    /// When the store's last heartbeat came.
    heard: Instant,
    /// When the store was last told to rebuild. Equal to `since` if it was never told.
    told: Instant,
    step: Step,
}

/// The damaged stores, and the latest proofs of all stores. This state is only in memory.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    cases: BTreeMap<StoreId, Case>,
    evidence: BTreeMap<StoreId, Evidence>,
}

impl Repairs {
    /// Handles the part of a store heartbeat that is about damage. Returns that part of the answer, and pushes the
    /// changes of records that are due to `changes`.
    pub(crate) fn hear(
        &mut self,
        facts: Facts<'_>,
        term: Term,
        (stats, soundness): (&StoreStats, Soundness),
        changes: &mut Vec<(StoreId, RepairChange)>,
    ) -> Repair {
        let Facts { at: Moment { now, .. }, meta, .. } = facts;
        let store = StoreId(stats.store_id);
        let Soundness { damage, proof, server, suspicion } = soundness;
        let set_aside: Vec<StoreId> =
            server.iter().flat_map(|server| &server.set_aside).copied().map(StoreId).collect();
        if let Some(evidence) = proof.and_then(|proof| Evidence::of(proof, term, now)) {
            self.evidence.insert(store, evidence);
        }
        let (since, told) = self.cases.remove(&store).map_or((now, now), |case| (case.since, case.told));
        let suspicion = suspicion.filter(|_| damage.is_none());
        if let Some(damage) = damage.or_else(|| suspicion.as_ref().map(suspected_damage)) {
            let has_room = has_room(facts, stats);
            let mut case = Case {
                damage: bounded(&damage),
                suspicion,
                server,
                has_room,
                since,
                heard: now,
                told,
                step: Step::Drain,
            };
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
        let case = self.cases.get(&store);
        Repair {
            inquiry: self.inquiry(term, now),
            may_rebuild: case.is_some_and(|case| case.step == Step::Rebuild),
            replaced: set_aside.into_iter().filter(|old| facts.is_replaced(*old)).map(|old| old.0).collect(),
            detail: case.map(|case| self.status_at(facts, store, case, &case.step).detail).unwrap_or_default(),
        }
    }

    pub(crate) fn is_damaged(&self, store: StoreId) -> bool {
        self.cases.contains_key(&store)
    }

    /// Returns whether a store has the permit but cannot begin its rebuild, while another damaged store waits for the
    /// permit. Such a store must give the permit back.
    fn blocks_another(&self, store: StoreId) -> bool {
        let is_stuck = |case: &Case| {
            // A store that has begun its rebuild sends no further heartbeat. So a store that still reports long after
            // it was told to rebuild has not begun.
            case.heard.since(case.told) > DISCONNECTED_AFTER
                && matches!(
                    case.step,
                    Step::Suspected(_)
                        | Step::NeedsOrder(_)
                        | Step::NeedsRoom(_)
                        | Step::NeedsServer(_)
                        | Step::After(_)
                        | Step::NoQuorum(_)
                )
        };
        self.cases.get(&store).is_some_and(is_stuck) && self.cases.values().any(|case| case.step == Step::Behind(store))
    }

    /// Returns the request for a scrub and a proof, which goes to all stores in the answers to their heartbeats. `None`
    /// if no damaged store waits for proofs.
    fn inquiry(&self, term: Term, now: Instant) -> Option<Inquiry> {
        let waiting = self.cases.values().filter(|case| case.step.needs_proofs() && !case.is_silent(now));
        let mut within = now.since(waiting.map(|case| case.since).max()?);
        if planted!("permit-without-scrub") {
            within = BRAKE;
        }
        Some(Inquiry { term: term.0, asked_at: now.0, scrub_within_ms: within.as_millis() as u64 })
    }

    /// Returns the state of a store's repair for `raftyard ctl`, or the outcome of a repair that has lately ended.
    pub(crate) fn status(&self, facts: Facts<'_>, store: StoreId) -> Option<RepairStatus> {
        let status = |damage, state, finding, remedies| Some(RepairStatus::new(damage, state, finding, remedies));
        let rebuild = if facts.meta.live_store(store).is_ok() { facts.meta.rebuilds.get(&store) } else { None };
        let case = self.cases.get(&store);
        if let Some(RebuildRecord { successor: Some(successor), damage, .. }) = rebuild {
            let finding = format!("its server has joined as store {successor}");
            return status(damage, "rebuilding", finding, facts.placement.drain_remedies(facts.at.now, store));
        }
        if let Some(case) = case.filter(|case| !case.is_silent(facts.at.now)) {
            return Some(self.status_at(facts, store, case, &case.step));
        }
        if let Some(damage) = case.map(|case| &case.damage).or(rebuild.map(|rebuild| &rebuild.damage)) {
            return status(damage, "waiting", "its server does not report".to_owned(), vec![Remedy::start(store)]);
        }
        let is_news = |it: &&RebuildRecord| it.stage == RebuildStage::Ended && it.age(facts.at.unix_ms) <= NOTICE;
        if let Some(own) = facts.meta.rebuilds.get(&store).filter(|own| own.successor.is_none()).filter(is_news) {
            // The server's last line has the remedy. Here it would outlast the server's return, and would then tell
            // people to empty the new store.
            let finding = "other stores have its replicas: check its disk before its server joins as a new store";
            return status(&own.damage, "drained", finding.to_owned(), Vec::new());
        }
        let origin = facts.meta.origin_of(store).filter(is_news)?;
        let detail = format!("it has replaced the damaged store {} on the same disk: check that disk", origin.store);
        status(&origin.damage, "rebuilt", detail, Vec::new())
    }
}

impl Case {
    fn is_silent(&self, now: Instant) -> bool {
        now.since(self.heard) > DISCONNECTED_AFTER
    }
}

/// Returns the damage that a suspicion stands for.
fn suspected_damage(suspicion: &Suspicion) -> Damage {
    Damage { kind: "unreadable".to_owned(), cause: suspicion.cause.clone() }
}

/// Returns whether the store's disk has room for a new store with all replicas, while the old data stay on that disk.
fn has_room(facts: Facts<'_>, stats: &StoreStats) -> bool {
    let Some(mut store) = facts.placement.cluster().store(stats.store_id.into()).cloned() else { return false };
    let load = store.load.get_or_insert_default();
    (load.capacity_bytes, load.available_bytes) = (stats.capacity, stats.available);
    !store.is_low_on_space_with(facts.placement.config().low_space_percent, stats.used_size)
}
