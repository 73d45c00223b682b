//! The whole agent beside a stepped store with two regions, in virtual time.

#![allow(clippy::unwrap_used)]

mod joining;
mod kinds;

use std::sync::Arc;
use std::time::Duration;

use engine::StoreIdent;
use engine::memory::MemDisk;
use observe::{Registry, ServerMetrics, StoreMetrics};
use parking_lot::Mutex;
use proto::coordinator::Bounds;
use proto::pdpb::{RegionHeartbeatRequest, StoreHeartbeatResponse};
use region::{RegionMessage, Role};
use runtime::clock::{Clock, ManualClock, ManualWallClock};
use store::{Engines, NoCarrier, Outbox, Stepper, Store, StoreConfig};
use types::{
    ClusterId, ClusterKind, ColumnFamily, InstanceId, NewRegion, PeerId, RegionId, RequestHeader, Responder, SplitPlan,
    StoreId,
};

use super::*;

const TICK: Duration = Duration::from_millis(50);
const START_UNIX_MS: u64 = 1_800_000_000_000;

/// Delivers nothing, and keeps what it gets.
#[derive(Default)]
struct NoNetwork(Mutex<Vec<RegionMessage>>);

impl Outbox for NoNetwork {
    fn send(&self, message: RegionMessage) -> bool {
        self.0.lock().push(message);
        false
    }

    fn flush(&self) {}
}

/// A store, its agent, and a coordinator that answers at once.
struct Bench {
    stepper: Stepper,
    agent: Agent,
    inbox: Inbox,
    clock: ManualClock,
    wall_clock: ManualWallClock,
    regions: [RegionId; 2],
    /// `None` for pd-server.
    bounds: Option<Bounds>,
    is_reachable: bool,
    /// How many more jobs the disk ends. The others wait in `jobs`.
    jobs_left: usize,
    jobs: Vec<Job>,
    /// The second and the flag of each store heartbeat.
    store_heartbeats: Vec<(u64, bool)>,
    heartbeats: Vec<RegionHeartbeatRequest>,
    /// Questions for the kind, each with the kind that it asks for. The tests answer them.
    questions: Vec<(CallId, ClusterKind)>,
    /// How often the store has asked for the ids of a split.
    splits_asked: usize,
    disk: MemDisk,
    network: Arc<NoNetwork>,
}

impl Bench {
    /// Ten seconds after the start. Regular heartbeats of regions are too rare to be seen.
    fn new(bounds: Option<Bounds>) -> Self {
        Self::of_kind(bounds, ClusterKind::Raw)
    }

    fn of_kind(bounds: Option<Bounds>, kind: ClusterKind) -> Self {
        let disk = MemDisk::default();
        let id = StoreId(1);
        let config = StoreConfig::default();
        let inbox = Inbox::new(|| {});
        let clock = ManualClock::new();
        let wall_clock = ManualWallClock::new(START_UNIX_MS);
        let engines = Engines::in_memory(&disk).unwrap();
        let regions = store::layout::static_regions(&[id], &["m".into()]).unwrap();
        let ident = StoreIdent { cluster: ClusterId(7), store: id, instance: InstanceId(9), kind };
        store::bootstrap(&engines, ident, &regions).unwrap();
        let metrics = Arc::new(StoreMetrics::new(&Registry::new(), id));
        let agent_config = AgentConfig {
            region_interval: Duration::from_secs(3600),
            store_interval: Duration::from_secs(10),
            max_peer_down: Duration::from_secs(600),
            consistency_interval: Duration::ZERO,
            tick: config.tick,
            election_ticks: config.region.election_ticks,
            split: config.split,
            started_unix_s: START_UNIX_MS / 1000,
        };
        let network = Arc::new(NoNetwork::default());
        let outside = store::StoreEnv {
            outbox: Arc::clone(&network) as _,
            observer: Arc::new(inbox.clone()),
            carrier: Arc::new(NoCarrier),
            clock: Arc::new(clock.clone()),
            metrics: Arc::clone(&metrics),
            logger: observe::discard_logger(),
        };
        let stepper = Store::open(config, engines, outside).unwrap().into_stepper().unwrap();
        let env = AgentEnv {
            store: stepper.handle(),
            inbox: inbox.clone(),
            wall_clock: Arc::new(wall_clock.clone()),
            store_metrics: metrics,
            server_metrics: Arc::new(ServerMetrics::new(&Registry::new(), id)),
            logger: observe::discard_logger(),
        };
        let mut bench = Self {
            stepper,
            agent: Agent::new(clock.now(), agent_config, env, None),
            inbox,
            clock,
            wall_clock,
            regions: [regions[0].id, regions[1].id],
            bounds,
            is_reachable: true,
            jobs_left: usize::MAX,
            jobs: Vec::new(),
            store_heartbeats: Vec::new(),
            heartbeats: Vec::new(),
            questions: Vec::new(),
            splits_asked: 0,
            disk,
            network,
        };
        bench.settle(Input::Wake);
        bench.pass(10, 0);
        assert!(bench.stepper.handle().regions().iter().all(|view| view.role == Role::Leader));
        bench.heartbeats.clear();
        bench.store_heartbeats.clear();
        bench
    }

    fn ours() -> Self {
        Self::new(Some(Bounds::default()))
    }

    fn uptime(&self) -> Duration {
        self.clock.now().since(types::Instant::ORIGIN)
    }

    /// Gives the agent an input, and does all that follows at the same moment.
    fn settle(&mut self, input: Input) {
        let mut inputs = vec![input];
        while let Some(input) = inputs.pop() {
            let mut out = Vec::new();
            self.agent.step(self.clock.now(), input, &mut out);
            for output in out {
                inputs.extend(self.carry_out(output));
            }
            if self.stepper.has_raft_work() {
                self.stepper.run_until_idle();
            }
            inputs.extend(self.inbox.has_news().then_some(Input::Wake));
        }
        assert!(self.agent.deadline().unwrap() > self.clock.now(), "the driver would spin");
    }

    fn carry_out(&mut self, output: Output) -> Option<Input> {
        match output {
            Output::RegionHeartbeat(heartbeat) => self.heartbeats.push(*heartbeat),
            Output::Job(job) if self.jobs_left == 0 => self.jobs.push(job),
            Output::Job(job) => {
                self.jobs_left -= 1;
                job.run();
            }
            Output::Call(id, Call::StoreHeartbeat { stats, .. }) => {
                self.store_heartbeats.push((self.uptime().as_secs(), stats.is_slow));
                let answer = StoreHeartbeatResponse { bounds: self.bounds, ..Default::default() };
                let outcome = self.is_reachable.then(|| Answer::StoreHeartbeat(Box::new(answer)));
                return Some(Input::Answer(
                    id,
                    outcome.ok_or_else(|| CallError::new(CallErrorKind::Unreachable, "cut")),
                ));
            }
            Output::Call(id, Call::DecideKind(wanted)) => self.questions.push((id, wanted)),
            Output::Call(_, Call::AskSplit { .. }) => self.splits_asked += 1,
            Output::Call(id, Call::GetRegionById(_)) => return Some(Input::Answer(id, Ok(Answer::Region(None)))),
            Output::Call(id, Call::GetStores) => {
                return Some(Input::Answer(id, Ok(Answer::Stores((1..=3).map(StoreId).collect()))));
            }
            Output::Call(_, call) => panic!("{call:?}"),
        }
        None
    }

    /// Lets seconds pass, with so many writes to the first region in each tick. The agent has a step only when it asks
    /// for one.
    fn pass(&mut self, seconds: u32, writes: u32) {
        for _ in 0..seconds * 20 {
            (0..writes).for_each(|_| self.write());
            self.clock.advance(TICK);
            self.wall_clock.set(START_UNIX_MS + self.uptime().as_millis() as u64);
            self.stepper.tick();
            self.stepper.run_until_idle();
            if self.inbox.has_news() || self.agent.deadline().is_some_and(|deadline| deadline <= self.clock.now()) {
                self.settle(Input::Wake);
            }
        }
    }

    /// Lets seconds pass in which a raft poller does not end its round.
    fn hang(&mut self, seconds: u32) {
        for _ in 0..seconds * 20 {
            self.stepper.set_raft_busy(0, true);
            self.clock.advance(TICK);
            self.stepper.tick();
            if self.agent.deadline().is_some_and(|deadline| deadline <= self.clock.now()) {
                self.settle(Input::Wake);
            }
        }
        self.stepper.set_raft_busy(0, false);
    }

    fn header(&self, region: RegionId) -> RequestHeader {
        let epoch = self.stepper.handle().region(region).unwrap().descriptor.epoch;
        RequestHeader { region_id: region, epoch, ..RequestHeader::default() }
    }

    fn write(&self) {
        let put = apply::build::batch(vec![apply::build::put(ColumnFamily::Default, "a", "value")]);
        self.stepper.handle().write(self.header(self.regions[0]), put, Responder::new(drop));
    }

    /// The region keeps the keys before this one.
    fn split(&mut self, region: RegionId, key: &'static str, child: u64) {
        let regions = vec![NewRegion { key: key.into(), id: RegionId(child), peers: vec![PeerId(child + 1)] }];
        let plan = SplitPlan { regions, right_derive: false };
        self.stepper.handle().split(region, self.header(region).epoch, plan, Responder::new(drop));
        self.pass(1, 0);
    }

    /// The writes and the seconds of each heartbeat of the first region since the last call.
    fn samples(&mut self) -> Vec<(u64, u64)> {
        let heartbeats = std::mem::take(&mut self.heartbeats).into_iter();
        let sample = |heartbeat: RegionHeartbeatRequest| {
            let interval = heartbeat.interval.unwrap();
            (heartbeat.query_stats.unwrap().put, interval.end_timestamp - interval.start_timestamp)
        };
        heartbeats.filter(|heartbeat| region_of(heartbeat) == self.regions[0]).map(sample).collect()
    }
}

fn region_of(heartbeat: &RegionHeartbeatRequest) -> RegionId {
    RegionId(heartbeat.region.as_ref().unwrap().id)
}

#[test]
fn a_region_under_load_is_reported_every_ten_seconds_and_once_afterwards() {
    let mut bench = Bench::ours();
    bench.pass(30, 2);
    bench.pass(40, 0);
    assert_eq!(bench.heartbeats.len(), 4, "the idle region is not reported");
    let samples = bench.samples();
    assert_eq!((samples[0].0, &samples[1..]), (400, &[(400, 10), (400, 10), (0, 10)][..]));
}

#[test]
fn the_heartbeat_at_a_split_does_not_tell_the_traffic_of_the_old_range() {
    let mut bench = Bench::ours();
    bench.pass(15, 2);
    bench.samples();
    bench.split(bench.regions[0], "f", 2000);
    bench.pass(4, 1);
    assert_eq!(bench.samples(), [(0, 1), (80, 5)]);
}

#[test]
fn a_new_stream_gets_the_lately_changed_regions_first() {
    let mut bench = Bench::ours();
    let [left, right] = bench.regions;
    bench.split(left, "f", 2000);
    bench.split(right, "t", 3000);
    bench.heartbeats.clear();
    bench.settle(Input::StreamOpened);
    let mut order: Vec<RegionId> = bench.heartbeats.iter().map(region_of).collect();
    order.chunks_mut(2).for_each(<[RegionId]>::sort_unstable);
    assert_eq!(order, [right, RegionId(3000), left, RegionId(2000)]);
}

#[test]
fn slowness_and_its_end_are_told_at_once() {
    let mut bench = Bench::ours();
    bench.hang(6);
    bench.pass(14, 0);
    assert_eq!(bench.store_heartbeats, [(15, true), (20, true), (24, false), (30, false)]);
}

#[test]
fn slowness_is_told_while_a_job_of_the_heartbeat_hangs() {
    // The disk hangs in the job that reads the engines, or in the job that writes the answer.
    for (jobs_left, told) in [(0, &[(25, true)][..]), (1, &[(20, false), (25, true)][..])] {
        let mut bench = Bench::ours();
        bench.jobs_left = jobs_left;
        bench.pass(10, 0);
        bench.hang(30);
        assert_eq!((&bench.store_heartbeats[..], bench.jobs.len()), (told, 1));
        bench.jobs_left = usize::MAX;
        bench.jobs.pop().unwrap().run();
        bench.pass(25, 0);
        assert_eq!(bench.store_heartbeats.last(), Some(&(70, false)));
    }
}

#[test]
fn news_that_does_not_arrive_is_repeated_each_second() {
    let mut bench = Bench::ours();
    bench.is_reachable = false;
    bench.hang(6);
    bench.is_reachable = true;
    bench.pass(3, 0);
    assert_eq!(bench.store_heartbeats, [(15, true), (16, true), (17, true)]);
}

#[test]
fn pd_server_gets_only_the_regular_heartbeats() {
    let mut bench = Bench::new(None);
    bench.hang(10);
    bench.pass(20, 2);
    assert_eq!(bench.store_heartbeats, [(20, false), (30, false), (40, false)]);
    assert_eq!(bench.samples(), []);
    bench.split(bench.regions[0], "f", 2000);
    assert_eq!(bench.samples()[0].0, 800);
}

#[test]
fn a_peer_whose_region_the_coordinator_does_not_know_asks_all_other_stores() {
    let mut bench = Bench::ours();
    let [first, second] = bench.regions;
    bench.regions.into_iter().for_each(|region| store::StoreObserver::leader_missing(&bench.inbox, region));
    bench.settle(Input::Wake);
    let asked = Vec::from_iter(bench.network.0.lock().iter().map(|message| (message.region, message.to.store_id.0)));
    assert_eq!(asked, [(first, 2), (first, 3), (second, 2), (second, 3)]);
}
