//! Heartbeats of regions.
//!
//! The coordinator expects a heartbeat of each region in each interval, and sends operator steps as answers. So
//! sleeping regions are reported too, which does not wake them. They take turns, a small part at a time. A region is
//! also reported at once when its leader, members or range change, and soon after a member has caught up. Our
//! coordinator also hears often of the regions under load (C10).
//!
//! Heartbeats are made in rounds: ask the regions for their status, measure the missing sizes, send. Only one round
//! runs at a time, so an older status never overtakes a newer one.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use proto::pdpb::{RegionHeartbeatRequest, TimeInterval};
use region::{Inspector, RegionStatus, Role};
use store::StoreHandle;
use types::{Instant, RegionId, Term, planted};

use super::flows::{RegionFlows, Traffic, queries};
use super::health::{Health, Silence};
use super::sizes::Measurements;
use super::warm::WarmRegions;
use crate::agent::config::AgentConfig;
use crate::agent::contract::{AgentEnv, CoordinatorKind, Output};
use crate::agent::inbox::{Event, Inbox};
use crate::agent::timer::Timer;

/// How often regions with down or pending members are checked again: an operator waits for the news that a member has
/// caught up.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Most of these regions that are checked in one interval. After the death of a store, all regions have such a member.
const MAX_RECHECKS: usize = 256;

/// The shortest time between two parts of the regular heartbeats.
const PART_INTERVAL: Duration = Duration::from_millis(250);

/// The size that stands for an empty region: pd-server takes less for "unknown".
const EMPTY_REGION_BYTES: u64 = 1 << 20;

/// Tells the coordinator of every region that the store leads.
pub(in crate::agent) struct RegionReports {
    config: AgentConfig,
    coordinator: CoordinatorKind,
    turns: Turns,
    unhealthy: Unhealthy,
    warm: WarmRegions,
    /// When each region that is led here has changed last.
    changed_at: BTreeMap<RegionId, Instant>,
    /// The term and the version of each region's last heartbeat.
    reported: BTreeMap<RegionId, (Term, u64)>,
    /// The regions that the next round reports.
    due: BTreeSet<RegionId>,
    round: Option<Round>,
    sizes: Measurements,
    flows: RegionFlows,
    silence: Silence,
}

/// The round that is under way.
struct Round {
    /// The regions that are reported in any case. The others are reported only if their health has changed.
    due: BTreeSet<RegionId>,
    /// The answers of the regions that are led here, while their sizes are measured.
    statuses: Vec<RegionStatus>,
}

impl RegionReports {
    pub(in crate::agent) fn new(now: Instant, config: AgentConfig) -> Self {
        Self {
            config,
            coordinator: CoordinatorKind::default(),
            turns: Turns::new(now, config.region_interval),
            unhealthy: Unhealthy::new(now),
            warm: WarmRegions::new(now),
            changed_at: BTreeMap::new(),
            reported: BTreeMap::new(),
            due: BTreeSet::new(),
            round: None,
            sizes: Measurements::default(),
            flows: RegionFlows::default(),
            silence: Silence::default(),
        }
    }

    pub(in crate::agent) fn deadline(&self) -> Option<Instant> {
        let warm = (self.coordinator == CoordinatorKind::Ours).then(|| self.warm.deadline());
        let deadlines = [Some(self.turns.timer.deadline()), self.unhealthy.deadline(), warm];
        deadlines.into_iter().flatten().min().filter(|_| self.round.is_none())
    }

    /// Has every region reported that is led here.
    pub(in crate::agent) fn report_all(&mut self, store: &StoreHandle) {
        let led = store.all_regions().into_iter().filter(|view| view.role == Role::Leader);
        self.due.extend(led.map(|view| view.descriptor.id));
    }

    /// Begins a round, if one is needed and none is under way.
    pub(in crate::agent) fn advance(
        &mut self,
        now: Instant,
        env: &AgentEnv,
        coordinator: CoordinatorKind,
        changed: BTreeSet<RegionId>,
    ) {
        self.coordinator = coordinator;
        self.changed_at.extend(changed.iter().map(|region| (*region, now)));
        self.due.extend(changed);
        if self.round.is_some() {
            return;
        }
        let store = &env.store;
        let mut due = std::mem::take(&mut self.due);
        for region in self.turns.take(now, store) {
            if !planted!("size-measured-once") {
                self.sizes.forget(region);
            }
            due.insert(region);
        }
        if coordinator == CoordinatorKind::Ours {
            let traffic = |region| (region, Traffic::of(store, region));
            due.extend(self.warm.take(now, || store.take_regions_with_traffic().into_iter().map(traffic)));
        }
        let mut asked = &due | &self.unhealthy.take(now);
        asked.retain(|region| {
            let is_led = store.region(*region).is_some_and(|view| view.role == Role::Leader);
            if !is_led {
                self.forget(*region);
            }
            is_led
        });
        if asked.is_empty() {
            return;
        }
        self.round = Some(Round { due, statuses: Vec::new() });
        let answers = Arc::new(Answers { inbox: env.inbox.clone(), statuses: Mutex::default() });
        for region in asked {
            let answers = Arc::clone(&answers);
            store.inspect(region, Inspector::new(move |status| answers.statuses.lock().extend(status)));
        }
    }

    /// The regions of the round have answered.
    pub(in crate::agent) fn inspected(
        &mut self,
        now: Instant,
        env: &AgentEnv,
        mut statuses: Vec<RegionStatus>,
        out: &mut Vec<Output>,
    ) {
        statuses.retain(|status| status.role == Role::Leader);
        // The lately changed first: after a lost connection, the coordinator's routes to these regions may be wrong
        // (C10).
        let changed_at = |region: RegionId| self.changed_at.get(&region).copied();
        statuses.sort_by_cached_key(|status| (Reverse(changed_at(status.descriptor.id)), status.descriptor.id));
        let missing = self.sizes.missing(&statuses);
        self.round.as_mut().expect("only a round inspects").statuses = statuses;
        if missing.is_empty() {
            return self.end_round(now, env, out);
        }
        let state = Arc::clone(&env.store.engines().state);
        let done = env.inbox.responder(|sizes: Option<Measurements>| Event::Measured(sizes.unwrap_or_default()));
        out.push(Output::job(move || done.respond(Some(Measurements::of(&*state, &missing)))));
    }

    /// The missing sizes of the round are measured.
    pub(in crate::agent) fn measured(
        &mut self,
        now: Instant,
        env: &AgentEnv,
        sizes: Measurements,
        out: &mut Vec<Output>,
    ) {
        self.sizes.add(sizes);
        self.end_round(now, env, out);
    }

    fn end_round(&mut self, now: Instant, env: &AgentEnv, out: &mut Vec<Output>) {
        let Round { due, statuses } = self.round.take().expect("a round ends once");
        for status in &statuses {
            let region = status.descriptor.id;
            let health = self.silence.health(status, &self.config, now);
            if due.contains(&region) || self.unhealthy.is_news(region, &health) {
                out.push(Output::RegionHeartbeat(Box::new(self.heartbeat(env, status, &health))));
                self.unhealthy.reported(region, health);
            }
        }
    }

    fn heartbeat(&mut self, env: &AgentEnv, status: &RegionStatus, health: &Health) -> RegionHeartbeatRequest {
        let region = status.descriptor.id;
        let size = self.sizes.get(region);
        let (Traffic { flow, served }, interval) = self.take_traffic(env, status);
        RegionHeartbeatRequest {
            region: Some((&status.descriptor).into()),
            leader: Some(status.peer.into()),
            term: status.term.0,
            down_peers: health.down.clone(),
            pending_peers: health.pending.iter().copied().map(Into::into).collect(),
            // Zero means "unknown", so an empty region reports more.
            approximate_size: size.map_or(0, |size| size.bytes.max(EMPTY_REGION_BYTES)),
            approximate_keys: size.map_or(0, |size| size.keys.max(1)),
            bytes_written: flow.written_bytes,
            keys_written: flow.written_keys,
            bytes_read: flow.read_bytes,
            keys_read: flow.read_keys,
            query_stats: Some(queries(&served)),
            interval: Some(interval),
            ..RegionHeartbeatRequest::default()
        }
    }

    /// The traffic that a heartbeat tells. Our coordinator moves regions by it, so it must have passed under one
    /// leadership and through the present range.
    fn take_traffic(&mut self, env: &AgentEnv, status: &RegionStatus) -> (Traffic, TimeInterval) {
        let region = status.descriptor.id;
        let present = (status.term, status.descriptor.epoch.version);
        let traffic = Traffic::of(&env.store, region);
        let now = env.unix_seconds();
        let has_changed = self.reported.insert(region, present) != Some(present);
        if has_changed {
            self.warm.restart(region, traffic);
        }
        if self.coordinator == CoordinatorKind::Ours && (has_changed || self.flows.is_ahead_of(region, now)) {
            self.flows.forget(region);
        }
        let (passed, interval) = self.flows.take(region, traffic, now);
        self.warm.reported(region, passed, interval.end_timestamp - interval.start_timestamp);
        (passed, interval)
    }

    /// Forgets a region that is no longer led here.
    fn forget(&mut self, region: RegionId) {
        self.sizes.forget(region);
        self.flows.forget(region);
        self.silence.forget(region);
        self.warm.forget(region);
        self.changed_at.remove(&region);
        self.reported.remove(&region);
        self.unhealthy.regions.remove(&region);
    }
}

/// Collects the answers of a round, and posts them after the last one. So a round wakes the agent once.
struct Answers {
    inbox: Inbox,
    statuses: Mutex<Vec<RegionStatus>>,
}

impl Drop for Answers {
    fn drop(&mut self) {
        self.inbox.post(Event::Inspected(std::mem::take(self.statuses.get_mut())));
    }
}

/// Spreads the regular heartbeats of all regions over the interval.
struct Turns {
    timer: Timer,
    /// The number of parts in an interval.
    parts: usize,
    /// The regions whose turn has come, times the number of parts.
    credit: usize,
    /// The last region that had its turn.
    cursor: RegionId,
}

impl Turns {
    fn new(now: Instant, interval: Duration) -> Self {
        let parts = (interval.div_duration_f64(PART_INTERVAL) as u32).max(1);
        Self { timer: Timer::new(now, interval / parts), parts: parts as usize, credit: 0, cursor: RegionId(0) }
    }

    /// The regions whose turn has come.
    fn take(&mut self, now: Instant, store: &StoreHandle) -> Vec<RegionId> {
        if !self.timer.fire(now) {
            return Vec::new();
        }
        self.credit += store.counts().regions;
        let views = store.next_regions(&mut self.cursor, self.credit / self.parts);
        self.credit %= self.parts;
        views.iter().map(|view| view.descriptor.id).collect()
    }
}

/// The regions that were reported with down or pending members.
struct Unhealthy {
    regions: BTreeMap<RegionId, Health>,
    timer: Timer,
    /// The last region that was checked again.
    cursor: RegionId,
}

impl Unhealthy {
    fn new(now: Instant) -> Self {
        Self { regions: BTreeMap::new(), timer: Timer::new(now, RECHECK_INTERVAL), cursor: RegionId(0) }
    }

    fn deadline(&self) -> Option<Instant> {
        (!self.regions.is_empty()).then(|| self.timer.deadline())
    }

    /// The regions to check again now.
    fn take(&mut self, now: Instant) -> BTreeSet<RegionId> {
        if self.regions.is_empty() || !self.timer.fire(now) {
            return BTreeSet::new();
        }
        let later = self.regions.range(RegionId(self.cursor.0 + 1)..);
        let next = later.chain(self.regions.range(..=self.cursor)).take(MAX_RECHECKS);
        let next: Vec<RegionId> = next.map(|(region, _)| *region).collect();
        self.cursor = next.last().copied().unwrap_or_default();
        next.into_iter().collect()
    }

    fn is_news(&self, region: RegionId, health: &Health) -> bool {
        self.regions.get(&region).is_none_or(|reported| !reported.is_alike(health))
    }

    fn reported(&mut self, region: RegionId, health: Health) {
        if health.is_fine() {
            self.regions.remove(&region);
        } else {
            self.regions.insert(region, health);
        }
    }
}
