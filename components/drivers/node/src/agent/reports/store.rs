//! The store's own heartbeat.
//!
//! A regular heartbeat reads the engines, makes the call, and writes the answer. The next one waits for all three, so
//! the coordinator sees a store whose disk hangs as disconnected in the end. When the store becomes slow or ceases to
//! be (B7), or loses or regains a neighbour (B10), a heartbeat with the last figures of the engines leaves at once.
//! So does one in each second while the store is damaged, or is asked for proofs (H5).
//! Only one call is open at a time, so heartbeats keep their order.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use engine::HeartbeatAnswer;
use observe::metrics::SnapshotPhase;
use observe::metrics::store::StoreSize;
use proto::coordinator::snapshot_progress::Phase;
use proto::coordinator::{self, Merges, SnapshotProgress};
use proto::metapb::NodeState;
use proto::pdpb::{ErrorType, PeerStat, StoreHeartbeatResponse, StoreStats};
use region::RegionStatus;
use slog::{Logger, debug, error, info, warn};
use snapshot::{Direction, TransferStatus};
use store::{DiskStatus, Served, StoreHandle, StoreState};
use types::{Instant, RegionId, StoreId};

use super::flows::{Traffic, interval, queries};
use super::links::Links;
use super::recovery;
use super::slow::SlowScore;
use super::slowness::Slowness;
use super::soundness::Proofs;
use crate::agent::call::{Answer, Call, CallErrorKind, Caller, Outcome};
use crate::agent::config::AgentConfig;
use crate::agent::contract::{AgentEnv, CoordinatorKind, Output};
use crate::agent::inbox::Event;
use crate::agent::timer::Timer;

/// Most regions whose flows are reported one by one: those with the largest flows.
const MAX_PEER_STATS: usize = 1000;

/// The rounds of a recovery that are refused after one heartbeat: one gathers reports, and one ends the recovery.
const RECOVERY_ROUNDS: u32 = 2;

/// Tells the coordinator the store's figures, and keeps the coordinator's answer on disk.
pub(in crate::agent) struct StoreReports {
    config: AgentConfig,
    coordinator: CoordinatorKind,
    timer: Timer,
    stage: ReportCall,
    disk_work: Option<DiskWork>,
    figures: EngineFigures,
    /// Whether a regular heartbeat has its figures, and has not left yet.
    has_new_figures: bool,
    /// The traffic as of the last heartbeat that arrived.
    reported: TrafficAt,
    /// Only the regions that have had traffic since then.
    latest: TrafficAt,
    slow: SlowScore,
    slowness: Slowness,
    links: Links,
    proofs: Proofs,
    /// The flag of the last heartbeat that arrived.
    has_said_slow: bool,
    /// The silent stores in that heartbeat.
    has_said_silent: Vec<u64>,
    started: Instant,
    /// Whether an earlier process of this store has had an answer of the coordinator; `None` before the first read of
    /// the engines.
    is_restart: Option<bool>,
    /// Whether a second was sampled since the last heartbeat. So news that does not arrive is repeated once in a
    /// second.
    may_send_news: bool,
    /// The store's state in the last answer.
    state: Option<NodeState>,
    has_left: bool,
}

/// Which call is open.
enum ReportCall {
    Idle,
    /// A heartbeat.
    Sent(Box<StoreStats>),
    /// The refusal of a recovery. `told` is written afterwards.
    Refusing {
        stats: Box<StoreStats>,
        round: u32,
        told: Option<HeartbeatAnswer>,
    },
}

/// The job of a heartbeat that waits for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DiskWork {
    /// Reads the figures of the engines.
    Reading,
    /// Writes the answer. The store allows only one such write at a time.
    Remembering,
}

/// The part of a heartbeat that may wait for the disk. Operator steps go on meanwhile: they take the leaders from a
/// slow store.
#[derive(Default)]
pub(in crate::agent) struct EngineFigures {
    used_bytes: u64,
    /// `None` when the record cannot be read.
    told: Option<HeartbeatAnswer>,
}

impl EngineFigures {
    fn read(store: &StoreHandle) -> Self {
        let engines = store.engines();
        let used_bytes = engines.log.statistics().disk_bytes + engines.state.statistics().disk_bytes;
        Self { used_bytes, told: store.told().ok().map(Option::unwrap_or_default) }
    }
}

/// The traffic of regions at a moment.
struct TrafficAt {
    unix_s: u64,
    regions: BTreeMap<RegionId, Traffic>,
}

impl StoreReports {
    pub(in crate::agent) fn new(now: Instant, config: AgentConfig, store: &StoreHandle) -> Self {
        Self {
            config,
            timer: Timer::new(now, config.store_interval),
            coordinator: CoordinatorKind::default(),
            stage: ReportCall::Idle,
            disk_work: None,
            figures: EngineFigures::default(),
            has_new_figures: false,
            reported: TrafficAt { unix_s: config.started_unix_s, regions: new_traffic(store).collect() },
            latest: TrafficAt { unix_s: config.started_unix_s, regions: BTreeMap::new() },
            slow: SlowScore::default(),
            slowness: Slowness::new(now),
            links: Links::default(),
            proofs: Proofs::default(),
            has_said_slow: false,
            has_said_silent: Vec::new(),
            started: now,
            is_restart: None,
            may_send_news: false,
            state: None,
            has_left: false,
        }
    }

    pub(in crate::agent) fn coordinator(&self) -> CoordinatorKind {
        self.coordinator
    }

    pub(in crate::agent) fn deadline(&self) -> Instant {
        let sample = self.slowness.deadline();
        if self.is_idle() { sample.min(self.timer.deadline()) } else { sample }
    }

    fn is_idle(&self) -> bool {
        matches!(self.stage, ReportCall::Idle) && self.disk_work.is_none()
    }

    fn says_slow(&self) -> bool {
        self.coordinator == CoordinatorKind::Ours && self.slowness.is_slow()
    }

    /// Whether the coordinator should not wait for the next regular heartbeat.
    fn has_news(&self, env: &AgentEnv) -> bool {
        self.links.needs_contact
            || self.links.is_cut_off()
            || self.coordinator == CoordinatorKind::Ours
                && (self.says_slow() != self.has_said_slow
                    || silent_stores(&env.store) != self.has_said_silent
                    || self.proofs.are_urgent(env))
    }

    /// Begins or sends a heartbeat, if one is due.
    pub(in crate::agent) fn advance(&mut self, now: Instant, env: &AgentEnv, out: &mut Vec<Output>) {
        self.sample(now, env);
        if !matches!(self.stage, ReportCall::Idle) {
            return;
        }
        let (store, metrics) = (&env.store, &env.store_metrics);
        if self.has_new_figures {
            self.has_new_figures = false;
            self.slow.after(self.config.store_interval, &metrics.log_write_duration, store.hangs_for());
            self.send(now, env, out);
        } else if self.may_send_news && self.has_news(env) {
            self.send(now, env, out);
        } else if self.is_idle() && self.timer.fire(now) {
            let store = store.clone();
            let done = env.inbox.responder(|figures: Option<_>| Event::EnginesRead(figures.unwrap_or_default()));
            out.push(Output::job(move || done.respond(Some(EngineFigures::read(&store)))));
            self.disk_work = Some(DiskWork::Reading);
        }
    }

    fn sample(&mut self, now: Instant, env: &AgentEnv) {
        let was_slow = self.says_slow();
        let is_new_second = self.slowness.sample(now, || env.store.take_longest_wait());
        if is_new_second {
            self.may_send_news = true;
            self.links.sample(now, env);
        }
        match (was_slow, self.says_slow()) {
            (false, true) => warn!(env.logger, "this store is slow: its writes wait long for the log or for apply"),
            (true, false) => info!(env.logger, "this store is no longer slow"),
            _ => {}
        }
    }

    pub(in crate::agent) fn engines_read(&mut self, figures: EngineFigures) {
        assert_eq!(self.disk_work.take(), Some(DiskWork::Reading), "no heartbeat waited for the engines");
        self.is_restart.get_or_insert(figures.told.is_some_and(|told| told != HeartbeatAnswer::default()));
        (self.figures, self.has_new_figures) = (figures, true);
    }

    pub(in crate::agent) fn confirmed(&mut self, env: &AgentEnv, statuses: &[RegionStatus]) {
        self.proofs.confirmed(env, statuses);
    }

    fn send(&mut self, now: Instant, env: &AgentEnv, out: &mut Vec<Output>) {
        let metrics = &env.store_metrics;
        self.latest.unix_s = env.unix_seconds();
        self.latest.regions.extend(new_traffic(&env.store));
        let stats = Box::new(StoreStats { soundness: self.proofs.tell(env), ..self.stats(now, env) });
        metrics.size[StoreSize::Capacity].set(stats.capacity as i64);
        metrics.size[StoreSize::Available].set(stats.available as i64);
        metrics.size[StoreSize::Used].set(stats.used_size as i64);
        (self.stage, self.may_send_news) = (ReportCall::Sent(stats.clone()), false);
        self.links.note_call(now);
        out.push(Output::call(Caller::StoreReports, Call::StoreHeartbeat { stats, recovery: None }));
    }

    pub(in crate::agent) fn answered(&mut self, env: &AgentEnv, outcome: Outcome, out: &mut Vec<Output>) {
        let logger = &env.logger;
        let outcome = outcome.map(|answer| match answer {
            Answer::StoreHeartbeat(answer) => answer,
            other => other.unexpected(),
        });
        self.links.note_outcome(outcome.as_ref().err().is_none_or(|error| error.kind != CallErrorKind::Unreachable));
        match (std::mem::replace(&mut self.stage, ReportCall::Idle), outcome) {
            (ReportCall::Sent(stats), Ok(answer)) => {
                self.coordinator =
                    if answer.bounds.is_some() { CoordinatorKind::Ours } else { CoordinatorKind::PdServer };
                self.has_said_slow = stats.is_slow;
                self.has_said_silent.clone_from(&stats.silent_stores);
                self.delivered(&env.store);
                self.log_answer(&answer, logger);
                self.proofs.ask(env, answer.repair.as_ref().and_then(|repair| repair.inquiry));
                let told = told(&env.store, &answer);
                match &answer.recovery_plan {
                    Some(plan) => {
                        error!(logger, "the coordinator wants to recover regions by force, which this build refuses: regions \
                            that lost most of their voters need those stores, or `raftyard ctl recover --failed STORE`"; "step" => plan.step);
                        out.push(refuse_recovery(&stats, plan.step));
                        self.stage = ReportCall::Refusing { stats, round: 1, told };
                    }
                    None => self.remember(env, told, out),
                }
            }
            // For good: a store that has left never comes back under its id.
            (ReportCall::Sent(_), Err(error))
                if error.kind == CallErrorKind::Refused(ErrorType::StoreTombstone)
                    && !self.has_left
                    && self.disk_work.is_none() =>
            {
                self.has_left = true;
                warn!(logger, "this store has left the cluster and holds nothing of it: it may be stopped for good");
                self.remember(
                    env,
                    Some(HeartbeatAnswer { state: types::StoreState::Tombstone, ..HeartbeatAnswer::default() }),
                    out,
                );
            }
            (ReportCall::Sent(_), Err(error)) => debug!(logger, "store heartbeat not delivered"; "reason" => %error),
            (ReportCall::Refusing { stats, round, told }, Ok(answer)) => match &answer.recovery_plan {
                Some(plan) if round < RECOVERY_ROUNDS => {
                    out.push(refuse_recovery(&stats, plan.step));
                    self.stage = ReportCall::Refusing { stats, round: round + 1, told };
                }
                _ => self.remember(env, told, out),
            },
            (ReportCall::Refusing { told, .. }, Err(error)) => {
                warn!(logger, "the refusal is not delivered"; "reason" => %error);
                self.remember(env, told, out);
            }
            (ReportCall::Idle, _) => unreachable!("a call has one outcome"),
        }
    }

    /// Writes an answer, unless the disk has other work of a heartbeat. The next answer says the same, or something
    /// newer.
    fn remember(&mut self, env: &AgentEnv, told: Option<HeartbeatAnswer>, out: &mut Vec<Output>) {
        let Some(told) = told.filter(|_| self.disk_work.is_none()) else { return };
        let store = env.store.clone();
        let done = env.inbox.responder(|_: Option<()>| Event::Remembered);
        // A store that cannot write fails by itself, and says why.
        out.push(Output::job(move || done.respond(store.remember_told(told).ok())));
        self.disk_work = Some(DiskWork::Remembering);
    }

    pub(in crate::agent) fn remembered(&mut self) {
        assert_eq!(
            self.disk_work.take(),
            Some(DiskWork::Remembering),
            "no answer of the coordinator was being written"
        );
    }

    /// The next heartbeat reports only the traffic after this one.
    fn delivered(&mut self, store: &StoreHandle) {
        self.reported.unix_s = self.latest.unix_s;
        self.reported.regions.extend(std::mem::take(&mut self.latest.regions));
        if self.reported.regions.len() > 2 * store.counts().regions {
            self.reported.regions.retain(|region, _| store.region(*region).is_some());
        }
    }

    fn stats(&self, now: Instant, env: &AgentEnv) -> StoreStats {
        let store = &env.store;
        let split = &self.config.split;
        // The reserved space is not for data: a full disk has nothing left, and gets no replica.
        let DiskStatus { capacity, available, .. } = store.disk();
        let state = store.state();
        let since = |(region, traffic): (&RegionId, &Traffic)| {
            // The counts begin at zero again when a region has left the store and has come back.
            let is_earlier = |earlier: &Traffic| earlier.since(*traffic) == Traffic::default();
            (*region, traffic.since(self.reported.regions.get(region).copied().filter(is_earlier).unwrap_or_default()))
        };
        let passed: Vec<(RegionId, Traffic)> = self.latest.regions.iter().map(since).collect();
        let sum = |part: fn(&Traffic) -> u64| passed.iter().map(|(_, traffic)| part(traffic)).sum();
        let served = Served {
            gets: sum(|traffic| traffic.served.gets),
            scans: sum(|traffic| traffic.served.scans),
            puts: sum(|traffic| traffic.served.puts),
            deletes: sum(|traffic| traffic.served.deletes),
            range_deletes: sum(|traffic| traffic.served.range_deletes),
        };
        let transfers = store.snapshots();
        let snapshots = Snapshots::count(&transfers);
        StoreStats {
            store_id: store.ident().store.0,
            instance: store.ident().instance.0,
            capacity,
            available,
            used_size: self.figures.used_bytes,
            // A leaving store is gone when this is zero, so removed peers count until they are deleted.
            region_count: store.counts().peers as u32,
            sending_snap_count: snapshots.sending,
            receiving_snap_count: snapshots.receiving,
            applying_snap_count: snapshots.applying,
            snapshots: Some(coordinator::Snapshots {
                in_flight: transfers.iter().map(|transfer| progress(store.ident().store, transfer)).collect(),
                received_bytes: env.store_metrics.snapshots.bytes[SnapshotPhase::Receive].get(),
            }),
            start_time: self.config.started_unix_s as u32,
            // The store replays its logs: new work would wait for that.
            // Every coordinator keeps leaders away from a busy store.
            is_busy: state == StoreState::Starting || self.links.is_cut_off(),
            is_apply_busy: state == StoreState::Starting,
            is_stopping: state == StoreState::Stopping,
            slow_score: self.slow.get(),
            is_slow: self.says_slow(),
            silent_stores: silent_stores(store),
            since_restart_ms: (self.is_restart == Some(true)).then(|| now.since(self.started).as_millis() as u64),
            bytes_written: sum(|traffic| traffic.flow.written_bytes),
            keys_written: sum(|traffic| traffic.flow.written_keys),
            bytes_read: sum(|traffic| traffic.flow.read_bytes),
            keys_read: sum(|traffic| traffic.flow.read_keys),
            query_stats: Some(queries(&served)),
            peer_stats: busiest(passed),
            damaged_regions_id: env.inbox.differing().findings().iter().map(|found| found.descriptor.id.0).collect(),
            interval: Some(interval(self.reported.unix_s, self.latest.unix_s)),
            known_bounds: self.figures.told.map(|told| told.bounds.into()),
            merges: Some(Merges {
                max_region_bytes: split.max_region_bytes,
                max_region_keys: split.max_region_keys,
                busy_requests_per_second: split.busy_requests_per_second,
                busy_bytes_per_second: split.busy_bytes_per_second,
            }),
            ..StoreStats::default()
        }
    }

    /// The answer's view of the store is for people. Operator steps come on the stream of region heartbeats.
    fn log_answer(&mut self, answer: &StoreHeartbeatResponse, logger: &Logger) {
        let state = answer.state();
        let last = self.state.replace(state);
        if last.is_some_and(|last| last != state) {
            info!(logger, "the coordinator has changed the state of this store"; "state" => state.as_str_name());
        }
        if answer.awaken_regions.is_some() || answer.control_grpc.is_some() {
            debug!(logger, "the coordinator asks for what this build does not do";
                "awaken_regions" => answer.awaken_regions.is_some(), "control_grpc" => answer.control_grpc.is_some());
        }
    }
}

fn silent_stores(store: &StoreHandle) -> Vec<u64> {
    store.silent_neighbours().into_iter().map(|store| store.0).collect()
}

/// The whole traffic of each region that was used since the last call.
fn new_traffic(store: &StoreHandle) -> impl Iterator<Item = (RegionId, Traffic)> {
    store.take_used_regions().into_iter().map(|region| (region, Traffic::of(store, region)))
}

/// The part of an answer that the store keeps, for a new coordinator that is made from the stores.
fn told(store: &StoreHandle, answer: &StoreHeartbeatResponse) -> Option<HeartbeatAnswer> {
    let state = life_state(answer.state());
    match answer.bounds {
        Some(bounds) => Some(HeartbeatAnswer { bounds: bounds.into(), state }),
        // pd-server gives no bounds. Its answer counts only if it has taken a removed store back.
        None => store.is_removed().then_some(HeartbeatAnswer { state, ..HeartbeatAnswer::default() }),
    }
}

/// Ends a recovery of regions without a majority: pd-server would wait for it, and schedule nothing meanwhile.
fn refuse_recovery(stats: &StoreStats, step: u64) -> Output {
    let recovery = Some(recovery::refusal(stats.store_id.into(), step));
    Output::call(Caller::StoreReports, Call::StoreHeartbeat { stats: Box::new(stats.clone()), recovery })
}

/// A state of pdpb as our own.
fn life_state(state: NodeState) -> types::StoreState {
    match state {
        NodeState::Preparing | NodeState::Serving => types::StoreState::Up,
        NodeState::Removing => types::StoreState::Offline,
        NodeState::Removed => types::StoreState::Tombstone,
    }
}

/// The regions through which most passed.
fn busiest(mut passed: Vec<(RegionId, Traffic)>) -> Vec<PeerStat> {
    passed
        .retain(|(_, Traffic { flow, served })| flow.read_keys + flow.written_keys > 0 || *served != Served::default());
    passed.sort_by_key(|(region, Traffic { flow, .. })| (Reverse(flow.read_bytes + flow.written_bytes), *region));
    let stat = |(region, Traffic { flow, served }): (RegionId, Traffic)| PeerStat {
        region_id: region.0,
        query_stats: Some(queries(&served)),
        read_keys: flow.read_keys,
        read_bytes: flow.read_bytes,
        written_keys: flow.written_keys,
        written_bytes: flow.written_bytes,
        ..PeerStat::default()
    };
    passed.into_iter().take(MAX_PEER_STATS).map(stat).collect()
}

/// How far a snapshot of this store has come. The coordinator waits for a copy as long as it makes progress (B14).
fn progress(own: StoreId, transfer: &TransferStatus) -> SnapshotProgress {
    let to = if transfer.direction == Direction::Incoming { own } else { transfer.peer_store };
    let phase = match transfer.phase {
        SnapshotPhase::Build => Phase::Build,
        SnapshotPhase::Send | SnapshotPhase::Receive => Phase::Transfer,
        SnapshotPhase::Verify => Phase::Verify,
        SnapshotPhase::Install => Phase::Install,
    };
    SnapshotProgress {
        region_id: transfer.region.0,
        to_store_id: to.0,
        phase: phase.into(),
        done_bytes: transfer.bytes_done,
        total_bytes: transfer.bytes_total,
    }
}

/// Snapshots in flight.
#[derive(Debug, Default, PartialEq, Eq)]
struct Snapshots {
    sending: u32,
    receiving: u32,
    applying: u32,
}

impl Snapshots {
    fn count(snapshots: &[TransferStatus]) -> Self {
        let mut counts = Self::default();
        for snapshot in snapshots {
            let count = match (snapshot.direction, snapshot.phase) {
                (Direction::Outgoing, _) => &mut counts.sending,
                (Direction::Incoming, SnapshotPhase::Install) => &mut counts.applying,
                (Direction::Incoming, _) => &mut counts.receiving,
            };
            *count += 1;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use store::RegionFlow;

    use super::*;

    #[test]
    fn the_busiest_regions_come_first_and_idle_ones_not_at_all() {
        let flow = |written_bytes, written_keys| {
            let flow = RegionFlow { written_bytes, written_keys, ..RegionFlow::default() };
            Traffic { flow, served: Served::default() }
        };
        let mut passed: Vec<_> = (1..=1100).map(|region| (RegionId(region), flow(region, 1))).collect();
        passed.push((RegionId(2000), flow(5000, 0)));
        let stats = busiest(passed);
        assert_eq!(stats.len(), MAX_PEER_STATS);
        assert_eq!((stats[0].region_id, stats[0].written_bytes), (1100, 1100));
        assert_eq!(stats[999].region_id, 101);
    }

    #[test]
    fn snapshots_are_counted_by_what_is_done_with_them() {
        let transfer = |direction, phase| TransferStatus {
            direction,
            region: RegionId(1),
            peer_store: 2.into(),
            phase,
            bytes_done: 0,
            bytes_total: 0,
            since: Instant::ORIGIN,
            cancelled: None,
        };
        let snapshots = [
            transfer(Direction::Outgoing, SnapshotPhase::Build),
            transfer(Direction::Outgoing, SnapshotPhase::Send),
            transfer(Direction::Incoming, SnapshotPhase::Receive),
            transfer(Direction::Incoming, SnapshotPhase::Verify),
            transfer(Direction::Incoming, SnapshotPhase::Verify),
            transfer(Direction::Incoming, SnapshotPhase::Install),
        ];
        assert_eq!(Snapshots::count(&snapshots), Snapshots { sending: 2, receiving: 3, applying: 1 });
    }
}
