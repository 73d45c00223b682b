//! The driver over journals that answer at once, later, or never.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use coordinator::{Coordinator, CoordinatorEnv, Journal, LoadDone, WriteDone};
use metadata::{Change, CoordinatorError, RecordWrite, Reply, Request};
use observe::{CoordinatorMetrics, Registry};
use placement::{Rates, RegionReport, Rule, Sample, Scheduler};
use proto::pdpb::StoreStats;
use runtime::clock::{ManualClock, ManualWallClock};
use types::{ClusterKind, InstanceId, KeyRange, RequestError, StoreId, Term};

use crate::common::{Outcomes, config, description, reply};

enum Pending {
    Write(Vec<RecordWrite>, WriteDone),
    Load(LoadDone),
}

#[derive(Default)]
struct Inner {
    records: BTreeMap<Bytes, Bytes>,
    pending: Vec<Pending>,
    /// Whether it answers inside of the call.
    at_once: bool,
    refuses: bool,
    writes: u64,
}

#[derive(Clone, Default)]
pub struct FakeJournal(Arc<Mutex<Inner>>);

impl FakeJournal {
    fn bring(&self, pending: Pending) {
        let mut inner = self.0.lock().unwrap();
        inner.pending.push(pending);
        let at_once = inner.at_once;
        drop(inner);
        if at_once {
            self.finish();
        }
    }

    /// Ends what is pending; what that begins stays pending, unless the journal answers at once.
    pub fn finish(&self) {
        let pending = std::mem::take(&mut self.0.lock().unwrap().pending);
        for pending in pending {
            match pending {
                Pending::Write(writes, done) => done.respond(self.apply(writes)),
                Pending::Load(done) => {
                    let records = self.0.lock().unwrap().records.clone();
                    done.respond(Ok(Ok(records.into_iter().collect())));
                }
            }
        }
    }

    pub fn apply(&self, writes: Vec<RecordWrite>) -> Result<(), RequestError> {
        let mut inner = self.0.lock().unwrap();
        if inner.refuses {
            return Err(RequestError::ServerIsBusy { reason: "a test" });
        }
        inner.writes += 1;
        for write in writes {
            match write {
                RecordWrite::Put(key, value) => drop(inner.records.insert(key, value)),
                RecordWrite::Delete(key) => drop(inner.records.remove(&key)),
            }
        }
        Ok(())
    }

    fn settle(&self) {
        while !self.0.lock().unwrap().pending.is_empty() {
            self.finish();
        }
    }
}

impl Journal for FakeJournal {
    fn write(&self, _: Term, writes: Vec<RecordWrite>, done: WriteDone) {
        self.bring(Pending::Write(writes, done));
    }

    fn load(&self, done: LoadDone) {
        self.bring(Pending::Load(done));
    }
}

struct Bench {
    journal: FakeJournal,
    coordinator: Coordinator,
    registry: Registry,
    clock: Arc<ManualClock>,
    log: Arc<Mutex<Vec<String>>>,
}

fn bench(at_once: bool) -> Bench {
    let (journal, registry) = (FakeJournal::default(), Registry::new());
    journal.0.lock().unwrap().at_once = at_once;
    let (clock, log) = (Arc::new(ManualClock::new()), Arc::new(Mutex::new(Vec::new())));
    let lines = Arc::clone(&log);
    let around = CoordinatorEnv {
        clock: clock.clone(),
        wall_clock: Arc::new(ManualWallClock::new(1_700_000_000_000)),
        metrics: Arc::new(CoordinatorMetrics::new(&registry)),
        logger: observe::closure_logger(slog::Level::Info, move |_, line| lines.lock().unwrap().push(line.to_owned())),
    };
    let coordinator = Coordinator::new(config(), journal.clone(), around).unwrap();
    Bench { journal, coordinator, registry, clock, log }
}

impl Bench {
    fn timestamps(&self, count: u32) -> Outcomes<types::Timestamp> {
        let outcomes = Outcomes::default();
        self.coordinator.request(Request::Timestamps { count, reply: reply(&outcomes) });
        outcomes
    }

    /// Asks a coordinator whose journal answers at once.
    fn ask<T: Send + 'static, R: Into<Request>>(&self, make: impl FnOnce(Reply<T>) -> R) -> T {
        let outcomes = Outcomes::default();
        self.coordinator.request(make(reply(&outcomes)));
        let outcome = outcomes.lock().unwrap().pop().unwrap();
        outcome.unwrap()
    }

    /// The value of the series of a metric that has all these labels.
    fn metric(&self, name: &str, labels: &[(&str, &str)]) -> Option<f64> {
        self.coordinator.refresh_gauges();
        let text = self.registry.gather_text();
        let is_wanted = |line: &&str| {
            line.split(['{', ' ']).next() == Some(name)
                && labels.iter().all(|(label, value)| line.contains(&format!("{label}=\"{value}\"")))
        };
        text.lines().find(is_wanted).map(|line| line.rsplit(' ').next().unwrap().parse().unwrap())
    }

    fn hear_store(&self, store: u64, change: impl FnOnce(&mut StoreStats)) {
        let mut stats = StoreStats {
            store_id: store,
            region_count: if store <= 3 { 3 } else { 0 },
            capacity: 1 << 30,
            available: 1 << 29,
            ..StoreStats::default()
        };
        change(&mut stats);
        self.ask(|reply| Request::StoreHeartbeat { stats: Box::new(stats), reply });
    }

    fn cluster_id(&self) -> Option<Result<types::ClusterId, CoordinatorError>> {
        let seen = Arc::new(Mutex::new(None));
        let slot = Arc::clone(&seen);
        self.coordinator.query(move |view| *slot.lock().unwrap() = Some(view.map(|view| view.cluster_id())));
        seen.lock().unwrap().take()
    }
}

#[test]
fn an_end_inside_of_the_call_is_just_the_next_input() {
    let bench = bench(true);
    bench.coordinator.elected(Term(6));
    assert_eq!(bench.cluster_id(), Some(Ok(config().cluster_id)));
    let ids = Outcomes::default();
    bench.coordinator.request(Change::AllocateIds { count: 3, reply: reply(&ids) });
    assert_eq!(ids.lock().unwrap()[0].as_ref().unwrap().last, 3, "answered before the call returned");
    assert!(bench.timestamps(1).lock().unwrap()[0].is_ok());
}

#[test]
fn a_journal_that_refuses_at_once_neither_recurses_nor_spins() {
    let bench = bench(true);
    bench.journal.0.lock().unwrap().refuses = true;
    bench.coordinator.elected(Term(6));
    for _ in 0..10_000 {
        assert_eq!(bench.timestamps(1).lock().unwrap()[..], [Err(CoordinatorError::NotLeader)]);
    }
    bench.journal.0.lock().unwrap().refuses = false;
    bench.timestamps(1);
    assert!(bench.timestamps(1).lock().unwrap()[0].is_ok(), "a request made it claim again");
    bench.journal.0.lock().unwrap().refuses = true;
    let outcomes = Outcomes::default();
    for store in 1..=3 {
        bench.coordinator.request(Change::PutStore {
            store: Box::new(description(store)),
            kind: ClusterKind::Raw,
            reply: reply(&outcomes),
        });
    }
    assert_eq!(outcomes.lock().unwrap().len(), 3);
}

#[test]
fn answers_wait_for_a_journal_that_is_slow() {
    let bench = bench(false);
    bench.coordinator.elected(Term(6));
    assert_eq!(bench.cluster_id(), Some(Err(CoordinatorError::NotLeader)));
    bench.journal.settle();
    let ids = Outcomes::default();
    bench.coordinator.request(Change::AllocateIds { count: 3, reply: reply(&ids) });
    assert!(ids.lock().unwrap().is_empty());
    assert!(bench.timestamps(7).lock().unwrap()[0].is_ok(), "timestamps do not wait for other people's writes");
    bench.journal.settle();
    assert_eq!(ids.lock().unwrap().len(), 1);
    bench.coordinator.refresh_gauges();
    let metrics = bench.registry.gather_text();
    for line in ["raftyard_pd_timestamp_total 7", "raftyard_pd_id_total 3", "raftyard_pd_is_leader 1"] {
        assert!(metrics.contains(line), "{line} is not in\n{metrics}");
    }
}

#[test]
fn who_waits_when_the_coordinator_goes_away_is_told() {
    let bench = bench(false);
    bench.coordinator.elected(Term(6));
    bench.journal.settle();
    let ids = Outcomes::default();
    bench.coordinator.request(Change::AllocateIds { count: 3, reply: reply(&ids) });
    let journal = bench.journal.clone();
    drop(bench);
    assert_eq!(ids.lock().unwrap()[..], [Err(CoordinatorError::Undetermined)]);
    journal.settle();
    assert_eq!(ids.lock().unwrap().len(), 1, "the late end finds no caller");
}

#[test]
fn a_journal_that_forgets_a_write_makes_it_undetermined_and_claims_again() {
    let bench = bench(false);
    bench.coordinator.elected(Term(6));
    bench.journal.settle();
    let ids = Outcomes::default();
    bench.coordinator.request(Change::AllocateIds { count: 3, reply: reply(&ids) });
    let forgotten = std::mem::take(&mut bench.journal.0.lock().unwrap().pending);
    drop(forgotten);
    assert_eq!(ids.lock().unwrap()[..], [Err(CoordinatorError::Undetermined)]);
    assert_eq!(bench.cluster_id(), Some(Err(CoordinatorError::NotLeader)));
    bench.journal.settle();
    assert_eq!(bench.cluster_id(), Some(Ok(config().cluster_id)));
}

#[test]
fn a_panic_is_noticed_by_everybody_who_asks_afterwards() {
    let bench = bench(true);
    bench.coordinator.elected(Term(6));
    let coordinator = bench.coordinator.clone();
    let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(move || {
        coordinator.query(|_| panic!("a look that goes wrong"));
    }));
    assert!(outcome.is_err() && bench.coordinator.has_panicked());
    assert_eq!(bench.timestamps(1).lock().unwrap()[..], [Err(CoordinatorError::Undetermined)]);
    assert_eq!(bench.cluster_id(), None, "dropped, not left waiting");
}

#[test]
fn a_look_may_ask_again() {
    let bench = bench(true);
    bench.coordinator.elected(Term(6));
    let (coordinator, outcomes) = (bench.coordinator.clone(), Outcomes::default());
    let inner = Arc::clone(&outcomes);
    bench.coordinator.query(move |view| {
        assert!(view.is_ok());
        coordinator.request(Request::Timestamps { count: 1, reply: reply(&inner) });
        assert!(inner.lock().unwrap().is_empty(), "it waits for its turn");
    });
    assert_eq!(outcomes.lock().unwrap().len(), 1);
}

/// Three regions on stores 1 to 3, and the empty store 4. Store 1 leads all regions, and the first region is hot.
fn cluster() -> Bench {
    let bench = bench(true);
    bench.coordinator.elected(Term(6));
    bench.ask(|reply| Change::AllocateIds { count: 4, reply });
    for store in 1..=4 {
        bench.ask(|reply| Change::PutStore { store: Box::new(description(store)), kind: ClusterKind::Raw, reply });
        bench.ask(|reply| Change::GetLayout { store: StoreId(store), instance: InstanceId(10 + store), reply });
        bench.hear_store(store, |_| {});
    }
    let coordinator = bench.coordinator.clone();
    bench.coordinator.query(move |view| {
        for region in view.unwrap().regions().map(|info| info.descriptor()) {
            let reads = if region.range.start.is_empty() { 500 } else { 0 };
            let report = RegionReport {
                descriptor: region.clone().into(),
                leader: *region.peer_on(StoreId(1)).unwrap(),
                term: Term(6),
                sample: Some(Sample { rates: Rates { reads, writes: 0 }, seconds: 60 }),
                ..RegionReport::default()
            };
            coordinator.request(Request::RegionHeartbeat { report: Box::new(report), reply: Reply::new(drop) });
        }
    });
    // At a store's heartbeat, placement sees that the regions have reported.
    bench.hear_store(1, |_| {});
    bench
}

#[test]
fn only_one_tick_waits_in_the_mailbox() {
    let bench = cluster();
    let coordinator = bench.coordinator.clone();
    let outcomes = Outcomes::default();
    let request = Request::Timestamps { count: 1, reply: reply(&outcomes) };
    bench.coordinator.query(move |_| {
        (0..coordinator::driver::MAILBOX_CAPACITY).for_each(|_| coordinator.tick());
        coordinator.request(request);
    });
    assert!(outcomes.lock().unwrap()[0].is_ok(), "the ticks left room");
    let duration = Some(Duration::from_secs(1));
    bench.ask(|reply| Change::PauseScheduler { scheduler: Scheduler::Load, duration, reply });
    bench.clock.advance(Duration::from_secs(1));
    bench.coordinator.tick();
    assert!(bench.log.lock().unwrap().last().unwrap().contains("no longer paused"), "a later tick is taken");
}

#[test]
fn metrics_show_the_schedulers() {
    let bench = cluster();
    let of_fill = |name: &str, state: &[(&str, &str)]| bench.metric(name, &[&[("scheduler", "fill")], state].concat());
    bench.ask(|reply| Change::PauseScheduler { scheduler: Scheduler::Leaders, duration: None, reply });
    bench.ask(|reply| Change::PauseScheduler { scheduler: Scheduler::Fill, duration: None, reply });
    assert_eq!(of_fill("raftyard_pd_scheduler_state", &[("state", "paused")]), Some(1.0));
    assert_eq!(of_fill("raftyard_pd_scheduler_operator_total", &[]), Some(0.0));
    bench.ask(|reply| Change::ResumeScheduler { scheduler: Scheduler::Fill, reply });
    // With a hot region, the balancers first wait 15 s for the loads of the others.
    for _ in 0..160 {
        bench.clock.advance(placement::TICK);
        bench.coordinator.tick();
    }
    assert_eq!(of_fill("raftyard_pd_scheduler_state", &[("state", "paused")]), Some(0.0));
    let begun = of_fill("raftyard_pd_scheduler_operator_total", &[]);
    assert!(begun > Some(0.0));
    assert_eq!(of_fill("raftyard_pd_scheduler_operators", &[]), begun);
    assert_eq!(bench.metric("raftyard_pd_scheduler_operator_total", &[("scheduler", "leaders")]), Some(0.0));
}

#[test]
fn metrics_show_each_store_while_it_belongs_to_the_cluster() {
    let bench = cluster();
    let score = |store, score| bench.metric("raftyard_pd_store_score", &[("store", store), ("score", score)]);
    let status = |store, status| bench.metric("raftyard_pd_store_status", &[("store", store), ("status", status)]);
    assert_eq!((score("1", "leaders"), score("2", "leaders")), (Some(3.0), Some(0.0)));
    assert_eq!((score("1", "fill"), score("4", "fill")), (Some(48.0 / 1024.0), Some(0.0)));
    assert!(score("1", "load") > score("2", "load"));
    assert_eq!(bench.metric("raftyard_pd_hot_regions", &[]), Some(1.0));

    bench.ask(|reply| Change::RemoveStore { store: StoreId(4), reply });
    assert_eq!((score("4", "fill"), status("4", "slow")), (None, None));
    bench.ask(|reply| Change::EvictStore { store: StoreId(1), reply });
    bench.hear_store(2, |stats| stats.is_slow = true);
    bench.hear_store(3, |stats| stats.available = 1 << 20);
    for (name, holder) in [("evicted", "1"), ("slow", "2"), ("shedding", "3")] {
        for store in ["1", "2", "3"] {
            assert_eq!(status(store, name), Some(f64::from(store == holder)), "{name}, store {store}");
        }
    }
    bench.coordinator.deposed();
    assert_eq!((score("1", "fill"), status("1", "evicted")), (None, None));
}

#[test]
fn metrics_count_the_regions_that_no_store_fits() {
    let bench = cluster();
    assert_eq!(bench.metric("raftyard_pd_regions_unplaced", &[]), Some(0.0));
    let settings = vec![("replication.max-replicas".to_owned(), "4".to_owned())];
    bench.hear_store(4, |stats| stats.available = 0);
    bench.ask(|reply| Change::Configure { settings, reply });
    bench.hear_store(1, |_| {});
    assert_eq!(bench.metric("raftyard_pd_regions_unplaced", &[]), Some(3.0));
}

#[test]
fn the_log_tells_of_changes_in_scheduling() {
    let bench = cluster();
    bench.log.lock().unwrap().clear();
    let duration = Some(Duration::from_secs(90));
    bench.ask(|reply| Change::PauseScheduler { scheduler: Scheduler::Fill, duration, reply });
    bench.ask(|reply| Change::EvictStore { store: StoreId(3), reply });
    let range = KeyRange::new("h", "q");
    let rule =
        Rule { id: "orders".to_owned(), range, replicas: 3, constraints: Vec::new(), leader_constraints: Vec::new() };
    bench.ask(|reply| Change::SetRules { rules: vec![rule], reply });
    bench.hear_store(2, |stats| stats.is_slow = true);
    let log = bench.log.lock().unwrap();
    let expected = [
        ["scheduler is paused", "duration=90s"],
        ["store is evicted", "store_id=3"],
        ["rule is set", "rule=orders"],
        ["store is slow", "store_id=2"],
    ];
    assert_eq!(log.len(), expected.len(), "{log:?}");
    for (line, parts) in log.iter().zip(expected) {
        assert!(parts.iter().all(|part| line.contains(part)), "{line}");
    }
}
