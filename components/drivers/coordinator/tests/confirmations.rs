//! The driver of a hosted coordinator: confirmed answers (C5), and what store threads and tasks do (C6).

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use coordinator::{
    ConfirmDone, Coordinator, CoordinatorEnv, HandOver, Hosting, Journal, LoadDone, ROUTE_TIMEOUT, ReplicatedJournal,
    WriteDone,
};
use layer::{BoxFuture, Executor};
use metadata::records::first_records::for_founding;
use metadata::{Admission, CoordinatorConfig, CoordinatorError, RecordWrite, Reply, Request};
use observe::{CoordinatorMetrics, Registry};
use placement::{LEAST_LEADERSHIP, RegionReport, TICK};
use runtime::clock::{Clock, ManualClock, ManualWallClock};
use types::{InstanceId, Instant, RegionDescriptor, RequestError, Term, Timestamp};

use crate::common::{Outcomes, config, description, reply};
use crate::driver::FakeJournal;

/// The store around the coordinator. Its tasks run only when the test says so.
#[derive(Clone, Default)]
struct Store {
    clock: Arc<ManualClock>,
    tasks: Arc<Mutex<Vec<BoxFuture<'static, ()>>>>,
    journal: FakeJournal,
    lease: Arc<Mutex<Option<Term>>>,
    /// Confirmations that wait for a quorum.
    read_indexes: Arc<Mutex<Vec<ConfirmDone>>>,
}

impl Executor for Store {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        let clock = Arc::clone(&self.clock);
        Box::pin(std::future::poll_fn(move |_| if clock.now() >= at { Poll::Ready(()) } else { Poll::Pending }))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.lock().unwrap().push(task);
    }

    fn seed(&self) -> u64 {
        0
    }
}

impl Journal for Store {
    fn write(&self, term: Term, writes: Vec<RecordWrite>, done: WriteDone) {
        self.journal.write(term, writes, done);
    }

    fn load(&self, done: LoadDone) {
        self.journal.load(done);
    }
}

impl ReplicatedJournal for Store {
    fn confirm(&self, term: Term, done: ConfirmDone) {
        let lease = *self.lease.lock().unwrap();
        match lease {
            Some(leased) if leased == term => done.respond(Ok(())),
            Some(_) => done.respond(Err(RequestError::StaleCommand { region: 1.into() })),
            None => self.read_indexes.lock().unwrap().push(done),
        }
    }
}

struct Bench {
    store: Store,
    coordinator: Coordinator,
    regions: Vec<RegionDescriptor>,
    hand_overs: Arc<Mutex<Vec<HandOver>>>,
}

impl Bench {
    /// A coordinator that serves in term 6, under a lease.
    fn serving() -> Self {
        let (store, hand_overs) = (Store::default(), Arc::new(Mutex::new(Vec::new())));
        let alone = CoordinatorConfig { replicas: 1, ..config() };
        let (first, regions) = for_founding(&alone, description(1), InstanceId(11), 5).unwrap();
        let records = first.records.into_iter().map(|(key, value)| RecordWrite::Put(key, value));
        store.journal.apply(records.collect()).unwrap();
        let around = CoordinatorEnv {
            clock: store.clock.clone(),
            wall_clock: Arc::new(ManualWallClock::new(1_700_000_000_000)),
            metrics: Arc::new(CoordinatorMetrics::new(&Registry::new())),
            logger: slog::Logger::root(slog::Discard, slog::o!()),
        };
        let reasons = Arc::clone(&hand_overs);
        let hand_over = Box::new(move |reason: HandOver| reasons.lock().unwrap().push(reason));
        let hosting = Hosting { executor: Arc::new(store.clone()), admission: Admission::Servers, hand_over };
        let coordinator = Coordinator::hosted(config(), store.clone(), around, hosting).unwrap();
        let bench = Self { store, coordinator, regions, hand_overs };
        bench.elect(6);
        bench
    }

    fn lease(&self, term: Option<u64>) {
        *self.store.lease.lock().unwrap() = term.map(Term);
    }

    fn elect(&self, term: u64) {
        self.lease(Some(term));
        self.coordinator.elected(Term(term));
        self.settle();
    }

    /// Lets a machine claim, load and open.
    fn settle(&self) {
        for _ in 0..6 {
            self.run_tasks();
            self.store.journal.finish();
        }
    }

    /// Polls each task, and then the tasks that these have spawned.
    fn run_tasks(&self) {
        let mut pending = Vec::new();
        while let Some(mut task) = { self.store.tasks.lock().map(|mut tasks| tasks.pop()).unwrap() } {
            if task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
                pending.push(task);
            }
        }
        self.store.tasks.lock().unwrap().extend(pending);
    }

    fn pass(&self, duration: Duration) {
        for _ in 0..duration.as_millis() / TICK.as_millis() {
            self.store.clock.advance(TICK);
            self.run_tasks();
        }
    }

    /// Ends the only read index, as a store thread would.
    fn answer_read_index(&self, result: Result<(), RequestError>) {
        let mut asked = std::mem::take(&mut *self.store.read_indexes.lock().unwrap());
        assert_eq!(asked.len(), 1);
        asked.remove(0).respond(result);
    }

    fn timestamp(&self) -> Outcomes<Timestamp> {
        let outcomes = Outcomes::default();
        self.coordinator.request(Request::Timestamps { count: 1, reply: reply(&outcomes) });
        outcomes
    }

    fn query(&self) -> Outcomes<()> {
        let outcomes = Outcomes::default();
        let seen = Arc::clone(&outcomes);
        self.coordinator.query(move |view| seen.lock().unwrap().push(view.map(drop)));
        outcomes
    }

    fn hand_overs(&self) -> Vec<HandOver> {
        std::mem::take(&mut self.hand_overs.lock().unwrap())
    }
}

/// `None` while there is no answer.
fn served<T>(outcomes: &Outcomes<T>) -> Option<bool> {
    outcomes.lock().unwrap().first().map(|outcome| match outcome {
        Ok(_) => true,
        Err(CoordinatorError::NotLeader) => false,
        Err(other) => panic!("{other}"),
    })
}

#[test]
fn a_lease_of_exactly_the_machines_term_confirms_within_the_call() {
    let bench = Bench::serving();
    assert_eq!((served(&bench.timestamp()), served(&bench.query())), (Some(true), Some(true)));
    bench.lease(Some(8));
    assert_eq!((served(&bench.timestamp()), served(&bench.query())), (Some(false), Some(false)));
}

#[test]
fn a_confirmation_counts_only_for_the_questions_that_came_before_it() {
    let bench = Bench::serving();
    bench.lease(None);
    let (early, late, query) = (bench.timestamp(), bench.timestamp(), bench.query());
    bench.answer_read_index(Ok(()));
    assert_eq!(served(&early), None, "a store's thread only posts");
    bench.run_tasks();
    assert_eq!((served(&early), served(&late), served(&query)), (Some(true), None, None));
    bench.answer_read_index(Err(RequestError::NotLeader { region: 1.into(), leader: None }));
    bench.run_tasks();
    assert_eq!((served(&late), served(&query)), (Some(false), Some(false)));
}

#[test]
fn a_confirmation_does_not_count_in_a_later_term() {
    let bench = Bench::serving();
    bench.lease(None);
    let asked = bench.timestamp();
    bench.elect(8);
    bench.answer_read_index(Ok(()));
    bench.run_tasks();
    assert_eq!((served(&asked), served(&bench.timestamp())), (Some(false), Some(true)));
}

#[test]
fn timestamps_go_first_and_a_caller_leaves_a_long_queue_to_a_task() {
    let (bench, order) = (Bench::serving(), Arc::new(Mutex::new(Vec::new())));
    let (coordinator, noted) = (bench.coordinator.clone(), Arc::clone(&order));
    bench.coordinator.query(move |_| {
        for _ in 0..1000 {
            let noted = Arc::clone(&noted);
            coordinator.query(move |_| noted.lock().unwrap().push("query"));
        }
        let reply = Reply::new(move |_| noted.lock().unwrap().push("timestamp"));
        coordinator.request(Request::Timestamps { count: 1, reply });
    });
    assert_eq!(order.lock().unwrap()[0], "timestamp");
    assert!(order.lock().unwrap().len() <= 256);
    bench.run_tasks();
    assert_eq!(order.lock().unwrap().len(), 1001);
}

#[test]
fn ticks_wait_for_a_confirmation_and_end_with_the_leadership() {
    let (bench, ticks) = (Bench::serving(), Arc::new(Mutex::new(0)));
    let counted = Arc::clone(&ticks);
    bench.coordinator.after_ticks(Box::new(move |_| *counted.lock().unwrap() += 1));
    bench.pass(3 * TICK);
    bench.lease(None);
    bench.pass(3 * TICK);
    assert_eq!(*ticks.lock().unwrap(), 3);
    bench.coordinator.deposed();
    bench.pass(TICK);
    assert!(bench.store.tasks.lock().unwrap().is_empty());
}

#[test]
fn a_stalled_store_hands_over_after_ten_seconds() {
    let bench = Bench::serving();
    let write = |bench: &Bench| {
        bench.coordinator.request(metadata::Change::AllocateIds { count: 5000, reply: Reply::new(drop) });
    };
    write(&bench);
    bench.pass(LEAST_LEADERSHIP - TICK);
    assert_eq!(bench.hand_overs(), []);
    bench.pass(5 * TICK);
    assert_eq!(bench.hand_overs(), [HandOver::Stalled]);
    bench.store.journal.finish();
    bench.pass(20 * TICK);
    write(&bench);
    bench.pass(9 * TICK);
    assert_eq!(bench.hand_overs(), []);
    bench.pass(TICK);
    assert_eq!(bench.hand_overs(), [HandOver::Stalled]);
}

#[test]
fn a_panic_costs_the_term_and_not_the_store() {
    let bench = Bench::serving();
    // This write ends only when another machine runs.
    bench.coordinator.request(metadata::Change::AllocateIds { count: 5000, reply: Reply::new(drop) });
    assert!(catch_unwind(AssertUnwindSafe(|| bench.coordinator.query(|_| panic!("a test")))).is_err());
    assert_eq!(served(&bench.timestamp()), Some(false));
    bench.pass(LEAST_LEADERSHIP);
    assert_eq!(bench.hand_overs(), [HandOver::Failed]);
    bench.elect(8);
    assert_eq!(served(&bench.timestamp()), Some(true));
    bench.pass(2 * LEAST_LEADERSHIP);
    assert_eq!(bench.hand_overs(), []);
}

#[test]
fn a_coordinator_without_a_successor_begins_anew_after_a_panic() {
    let bench = Bench::serving();
    let before = bench.timestamp().lock().unwrap().pop().unwrap().unwrap();
    assert!(catch_unwind(AssertUnwindSafe(|| bench.coordinator.query(|_| panic!("a test")))).is_err());
    bench.pass(LEAST_LEADERSHIP + Duration::from_secs(5));
    bench.settle();
    assert!(bench.timestamp().lock().unwrap().pop().unwrap().unwrap() > before);
}

#[test]
fn a_look_up_waits_for_its_route_but_not_for_ever() {
    let bench = Bench::serving();
    let look_up = |key: &'static [u8]| {
        let found = Arc::new(Mutex::new(None));
        let seen = Arc::clone(&found);
        bench.coordinator.query_when(
            ROUTE_TIMEOUT,
            move |view| view.route_at(key).is_some(),
            move |view| *seen.lock().unwrap() = Some(view.unwrap().route_at(key).is_some()),
        );
        move || *found.lock().unwrap()
    };
    let (reported, silent) = (look_up(b"a"), look_up(b"z"));
    bench.pass(TICK);
    assert_eq!(reported(), None);
    let (descriptor, leader) = (bench.regions[0].clone().into(), bench.regions[0].peers[0]);
    let report = Box::new(RegionReport { descriptor, leader, ..RegionReport::default() });
    bench.coordinator.request(Request::RegionHeartbeat { report, reply: Reply::new(drop) });
    bench.pass(TICK);
    assert_eq!((reported(), silent()), (Some(true), None));
    bench.pass(ROUTE_TIMEOUT);
    assert_eq!(silent(), Some(false));
}

#[test]
fn only_a_look_up_passes_a_slow_confirmation_and_only_soon_after_a_good_one() {
    let bench = Bench::serving();
    bench.pass(TICK);
    bench.lease(None);
    let passes = || {
        let timestamp = bench.timestamp();
        let (sender, answers) = std::sync::mpsc::channel();
        let other = sender.clone();
        bench.coordinator.query(move |_| other.send("query").unwrap_or_default());
        bench.coordinator.query_when(
            ROUTE_TIMEOUT,
            |_| true,
            move |view| {
                sender.send(view.map_or("refusal", |_| "look-up")).unwrap_or_default();
            },
        );
        bench.run_tasks();
        assert!(timestamp.lock().unwrap().is_empty());
        answers.try_iter().collect::<String>()
    };
    assert_eq!(passes(), "look-up");
    bench.store.clock.advance(Duration::from_secs(2));
    assert_eq!(passes(), "", "a coordinator that hangs must lose its clients");
    bench.answer_read_index(Ok(()));
    assert_eq!(passes(), "look-up");
    bench.answer_read_index(Err(RequestError::StaleCommand { region: 1.into() }));
    assert_eq!(passes(), "");
}
