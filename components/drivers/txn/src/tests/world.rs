//! The test cluster, called the *world*. It runs on one thread, and has real `mvcc` regions without raft, a fake TSO,
//! and a clock that advances when all tasks wait. A test can install a *rule* that delays, loses or refuses requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::ready;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use layer::{BoxFuture, Call, Executor, Host, Led, Links, Reply, Sandbox};
use mvcc::{Answer, Mvcc, Request, key};
use observe::{Registry, TxnMetrics};
use parking_lot::Mutex;
use routes::Seek;
use types::{
    Instant, KeyRange, Peer, PeerId, PeerRole, RegionDescriptor, RegionEpoch, RegionId, RequestError, Responder,
    SafePoints, StoreId, Timestamp,
};

use crate::{Client, Error, GcConfig, Oracle, Protocol, Tasks, Transaction, TxnOptions};

pub const SECOND: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(10);
/// How long a message takes.
const LATENCY: Duration = Duration::from_millis(1);
/// The last kind of request that release 0.2 knows. The kind is the last byte of an encoded request.
const LAST_RELEASED_KIND: u8 = 19;
const PEER: Peer = Peer { id: PeerId(1), store_id: StoreId(1), role: PeerRole::Voter };

/// What becomes of a request.
#[derive(Clone, Copy, PartialEq)]
pub enum Fate {
    Serve,
    Refuse,
    DiskFull,
    TooLarge,
    Deny,
    /// The store's release does not know the request.
    Unknown,
    LoseAnswer,
    /// The request is served only if its caller is willing to wait for four seconds.
    Slow,
    /// The caller hears of an unknown outcome, and the request waits in `WorldState::delayed`.
    Delay,
}

/// Serves the requests that are addressed to a store and not to a region.
pub type StoreCalls = Box<dyn Fn(StoreId, Request) -> Reply<Answer> + Send>;
type Rule = Box<dyn FnMut(&Request) -> Fate + Send>;

/// The state that the world shares with the tasks that run in it.
#[derive(Default)]
pub struct WorldState {
    now: AtomicU64,
    seed: AtomicU64,
    is_woken: AtomicBool,
    pub timers: Mutex<BTreeMap<Instant, Vec<oneshot::Sender<()>>>>,
    spawned: Mutex<Vec<BoxFuture<'static, ()>>>,
    regions: Mutex<Vec<Arc<Sandbox<Mvcc>>>>,
    rule: Mutex<Option<Rule>>,
    last_timestamp: Mutex<Timestamp>,
    barriers: Mutex<BTreeMap<Bytes, (Timestamp, Instant)>>,
    pub denies_barriers: AtomicBool,
    pub safe_points: Mutex<SafePoints>,
    pub timestamp_questions: AtomicU64,
    /// The extra delay of the TSO's next answers, on top of the usual latency.
    pub oracle_delay: Mutex<Duration>,
    /// The region whose leader `nearest` reports as the replica next to the client. Other regions have no such replica.
    pub near: Mutex<Option<RegionId>>,
    pub scarce_bytes: Mutex<Option<u64>>,
    /// Whether the store acts like release 0.2, which has no watches.
    pub is_released: AtomicBool,
    /// The handler of requests to stores. Without one, these requests are refused, and watches read each region.
    pub store_calls: Mutex<Option<StoreCalls>>,
    /// A region that refuses all requests.
    pub absent: Mutex<Option<RegionId>>,
    pub sent: Mutex<Vec<Request>>,
    pub delayed: Mutex<Vec<Request>>,
}

/// The fake network: it delivers the client's requests to the regions, and answers as the TSO.
struct Wire(Arc<WorldState>);

pub struct World {
    pub shared: Arc<WorldState>,
    pub client: Client,
    pub tasks: Tasks,
    pub mvcc: Mvcc,
    running: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl World {
    /// Creates a cluster whose regions have their borders at these *plain* keys: user keys, before their MVCC encoding.
    pub fn new(borders: &[&str]) -> Self {
        Self::with(borders, GcConfig::default())
    }

    pub fn with(borders: &[&str], config: GcConfig) -> Self {
        let shared = Arc::new(WorldState::default());
        let store = PEER.store_id;
        let (mvcc, queue) = Mvcc::new(TxnMetrics::new(&Registry::new(), store));
        let epoch = RegionEpoch { conf_ver: 1, version: 1 };
        let region = RegionDescriptor { id: RegionId(1), range: KeyRange::all(), epoch, peers: vec![PEER] };
        shared.regions.lock().push(Arc::new(Sandbox::new(mvcc.clone(), region)));
        borders.iter().for_each(|border| shared.split(border));
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let tasks =
            crate::start(&shared.client(), store, mvcc.clone(), queue, config, &[super::commands::APPEND], &logger);
        Self { client: shared.client(), shared, tasks, mvcc, running: FuturesUnordered::new() }
    }

    /// Ends the store's tasks, and starts new ones. The store forgets which timestamps its recent reads have used.
    pub fn restart(&mut self, config: GcConfig) {
        self.running.clear();
        self.shared.spawned.lock().clear();
        let (mvcc, queue) = Mvcc::new(TxnMetrics::new(&Registry::new(), PEER.store_id));
        for region in self.shared.regions.lock().iter_mut() {
            *region = Arc::new(Sandbox::on(mvcc.clone(), region.region().clone(), Arc::clone(region.state())));
            region.pass(self.shared.now().since(Instant::ORIGIN));
        }
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        self.tasks = crate::start(
            &self.shared.client(),
            PEER.store_id,
            mvcc.clone(),
            queue,
            config,
            &[super::commands::APPEND],
            &logger,
        );
        self.mvcc = mvcc;
    }

    /// Runs all tasks until the future ends.
    pub fn run<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = Box::pin(future);
        let mut result = None;
        self.run_until(&mut |context| future.poll_unpin(context).map(|done| result = Some(done)).is_ready());
        result.unwrap()
    }

    fn run_until(&mut self, is_done: &mut dyn FnMut(&mut Context<'_>) -> bool) {
        let waker = Waker::from(Arc::clone(&self.shared));
        let end = self.shared.now() + 600 * SECOND;
        let mut context = Context::from_waker(&waker);
        while !is_done(&mut context) {
            self.running.extend(std::mem::take(&mut *self.shared.spawned.lock()));
            while self.running.poll_next_unpin(&mut context).is_ready() {}
            if !self.shared.is_woken.swap(false, Ordering::SeqCst) {
                assert!(self.shared.now() < end, "the future does not end");
                self.shared.step_clock();
            }
        }
    }

    pub fn pass(&mut self, time: Duration) {
        self.run(self.client.host().sleep(time));
    }

    /// Decides the fate of each later request.
    pub fn rule(&self, rule: impl FnMut(&Request) -> Fate + Send + 'static) {
        *self.shared.rule.lock() = Some(Box::new(rule));
    }

    pub fn begin(&mut self, commit: Protocol) -> Transaction {
        let client = self.client.clone();
        self.run(client.begin(TxnOptions { commit, ..Default::default() })).unwrap()
    }

    /// Commits one value under some keys, and waits for the clean-up.
    pub fn put(&mut self, keys: &[&'static str], value: &'static str) {
        self.write(|txn| keys.iter().for_each(|key| txn.put(*key, value))).unwrap();
    }

    /// Runs a closure once in a new transaction, and commits.
    pub fn write(&mut self, body: impl FnOnce(&Transaction)) -> Result<(), Error> {
        let txn = self.begin(Protocol::OnePhase);
        body(&txn);
        let result = self.run(txn.commit());
        self.pass(TICK);
        result.map(drop)
    }

    /// Returns all pairs, formatted like `a=1 b=2`.
    pub fn data(&mut self) -> String {
        let txn = self.begin(Protocol::OnePhase);
        text(self.run(txn.scan(KeyRange::all(), usize::MAX)).unwrap())
    }

    pub fn locks(&mut self) -> usize {
        let client = self.client.clone();
        self.run(client.locks(KeyRange::all(), Duration::ZERO, usize::MAX)).unwrap().len()
    }

    pub fn count(&self, is_counted: fn(&Request) -> bool) -> usize {
        self.sum(|request| usize::from(is_counted(request)))
    }

    pub fn sum(&self, amount: impl Fn(&Request) -> usize) -> usize {
        self.shared.sent.lock().iter().map(amount).sum()
    }

    /// Serves a request in the region of a plain key, bypassing the test's rule.
    pub fn serve(&mut self, key: &str, request: impl Into<Request>) -> Answer {
        self.run(self.shared.serve(key, request.into())).unwrap()
    }
}

pub fn denial() -> RequestError {
    RequestError::Invalid { reason: rights::Refusal::NoUser("one".to_owned()).to_string() }
}

pub fn text(pairs: Vec<(Bytes, Bytes)>) -> String {
    let pair = |(key, value): &(Bytes, Bytes)| format!("{}={}", key.escape_ascii(), value.escape_ascii());
    pairs.iter().map(pair).collect::<Vec<_>>().join(" ")
}

fn serve(region: &Sandbox<Mvcc>, request: Request, is_background: bool) -> Reply<Answer> {
    let (sender, answer) = oneshot::channel();
    region.call(request, is_background, Responder::new(|result| drop(sender.send(result))));
    answer.map(Result::unwrap).boxed()
}

impl WorldState {
    /// A client that shares nothing with other clients.
    pub fn client(self: &Arc<Self>) -> Client {
        let wire = Arc::new(Wire(Arc::clone(self)));
        Client::new(Host::new(Arc::clone(self) as _, Arc::clone(&wire) as _), wire)
    }

    /// Like [`World::serve`], but returns the future of the answer instead of running it.
    pub fn serve(&self, key: &str, request: Request) -> Reply<Answer> {
        serve(&self.region(Seek::At(&key::encode(key.as_bytes()))), request, false)
    }

    /// Drops the tasks that have not run yet, as the end of their process would.
    pub fn forget_new_tasks(&self) {
        self.spawned.lock().clear();
    }

    pub fn split(&self, plain: &str) {
        let border = key::encode(plain.as_bytes());
        let mut regions = self.regions.lock();
        let at = regions.iter().position(|region| region.region().range.contains(&border)).unwrap();
        let old = Arc::clone(&regions[at]);
        let mut left = regions[at].region().clone();
        left.epoch.version += 1;
        let mut right = RegionDescriptor { id: RegionId(regions.len() as u64 + 1), ..left.clone() };
        (left.range.end, right.range.start) = (border.clone(), border);
        let [left, right] = [left, right].map(|region| {
            let sandbox = Sandbox::on(old.layer().clone(), region, Arc::clone(old.state()));
            sandbox.pass(self.now().since(Instant::ORIGIN));
            Arc::new(sandbox)
        });
        regions[at] = left;
        regions.insert(at + 1, right);
    }

    /// Simulates an election in the region of a plain key: a new leadership begins, without the old leader's memory.
    pub fn elect(&self, plain: &str) {
        let row = key::encode(plain.as_bytes());
        let mut regions = self.regions.lock();
        let old = regions.iter_mut().find(|region| region.region().range.contains(&row)).unwrap();
        let next = Sandbox::on(old.layer().clone(), old.region().clone(), Arc::clone(old.state()));
        next.pass(self.now().since(Instant::ORIGIN));
        *old = Arc::new(next);
    }

    fn region(&self, seek: Seek<'_>) -> Arc<Sandbox<Mvcc>> {
        self.regions.lock().iter().find(|region| seek.fits(&region.region().range)).cloned().unwrap()
    }

    fn step_clock(&self) {
        let before = self.now();
        let mut timers = self.timers.lock();
        let now = timers.keys().next().map_or(before + TICK, |next| (*next).clamp(before, before + TICK));
        self.now.store(now.0, Ordering::SeqCst);
        while timers.keys().next().is_some_and(|next| *next <= now) {
            timers.pop_first();
        }
        drop(timers);
        let regions = self.regions.lock().clone();
        regions.iter().for_each(|region| region.pass(now.since(before)));
    }

    fn deliver(&self, to: StoreId, mut call: Call<Request>) -> Reply<Answer> {
        self.sent.lock().push(call.request.clone());
        if let (Request::Scan(scan), true) = (&mut call.request, self.is_released.load(Ordering::SeqCst)) {
            (scan.skip, scan.max_bytes) = (0, 0);
        }
        if self.is_released.load(Ordering::SeqCst)
            && layer::Wire::encode(&call.request).last() > Some(&LAST_RELEASED_KIND)
        {
            let unknown = <Request as layer::Wire>::decode(Bytes::from_static(&[u8::MAX])).unwrap_err();
            return ready(Err(unknown.into())).boxed();
        }
        if call.header.region_id == RegionId::default() {
            let refused = || ready(Err(RequestError::ServerIsBusy { reason: "the store has no journal" })).boxed();
            return self.store_calls.lock().as_ref().map_or_else(refused, |serve| serve(to, call.request));
        }
        let fate = self.rule.lock().as_mut().map_or(Fate::Serve, |rule| rule(&call.request));
        let fate = if *self.absent.lock() == Some(call.header.region_id) { Fate::Refuse } else { fate };
        let regions = self.regions.lock().clone();
        let region = regions.iter().find(|region| region.region().id == call.header.region_id).unwrap();
        let unknown = RequestError::Undetermined { reason: "the wire is cut" };
        let error = match fate {
            _ if region.region().epoch != call.header.epoch => {
                let current = regions.iter().map(|region| region.region().clone()).collect();
                RequestError::EpochNotMatch { region: call.header.region_id, current }
            }
            Fate::Slow if call.deadline < Some(self.now() + 4 * SECOND) => unknown,
            Fate::Serve | Fate::Slow => return serve(region, call.request, call.is_background),
            Fate::Refuse => RequestError::ServerIsBusy { reason: "the region has no quorum" },
            Fate::DiskFull => RequestError::DiskFull { region: call.header.region_id, stores: vec![PEER.store_id] },
            Fate::TooLarge => RequestError::Invalid { reason: "the answer would be too large".to_owned() },
            Fate::Deny => denial(),
            Fate::Unknown => layer::WireError::unknown_kind(None).into(),
            Fate::LoseAnswer => return serve(region, call.request, call.is_background).map(|_| Err(unknown)).boxed(),
            Fate::Delay => {
                self.delayed.lock().push(call.request);
                unknown
            }
        };
        ready(Err(error)).boxed()
    }
}

impl Wake for WorldState {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
    }
}

impl Executor for WorldState {
    fn now(&self) -> Instant {
        Instant(self.now.load(Ordering::SeqCst))
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        let (timer, dropped) = oneshot::channel();
        self.timers.lock().entry(at).or_default().push(timer);
        dropped.map(|_| ()).boxed()
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.spawned.lock().push(task);
        self.is_woken.store(true, Ordering::SeqCst);
    }

    fn seed(&self) -> u64 {
        self.seed.fetch_add(1, Ordering::SeqCst)
    }
}

impl Wire {
    /// An answer that is fixed now, and arrives later.
    fn answer<T: Send + 'static>(&self, answer: T) -> Reply<T> {
        self.0.sleep_until(self.0.now() + LATENCY).map(|()| Ok(answer)).boxed()
    }
}

impl Links<Mvcc> for Wire {
    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        self.answer((self.0.region(seek).region().clone(), Some(PEER)))
    }

    fn send(&self, to: StoreId, call: Call<Request>) -> Reply<Answer> {
        let shared = Arc::clone(&self.0);
        shared.sleep_until(shared.now() + LATENCY).then(move |()| shared.deliver(to, call)).boxed()
    }

    fn nearest(&self, region: &RegionDescriptor) -> Option<Peer> {
        (*self.0.near.lock() == Some(region.id)).then_some(PEER)
    }

    fn scarce_bytes(&self) -> Option<u64> {
        *self.0.scarce_bytes.lock()
    }

    /// Lists the led regions for GC. Each prewrite in the world counts as one written key in every region.
    fn led(&self, from: &[u8], limit: usize) -> Vec<Led> {
        let written_keys = self.0.sent.lock().iter().filter(|sent| matches!(sent, Request::Prewrite(_))).count() as u64;
        let regions = self.0.regions.lock();
        let regions = regions.iter().map(|region| region.region()).filter(|region| &region.range.start[..] >= from);
        regions
            .take(limit)
            .map(|region| Led { region: Arc::new(region.clone()), term: types::Term(1), keys: 0, written_keys })
            .collect()
    }
}

/// Like pd-server, this TSO moves its clock in steps of 50 ms.
impl Oracle for Wire {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        self.0.timestamp_questions.fetch_add(1, Ordering::SeqCst);
        let clock = Timestamp::from_parts(1_700_000_000_000 + self.0.now().0 / 50_000_000 * 50, 0);
        let mut last = self.0.last_timestamp.lock();
        *last = Timestamp(clock.max(*last).get() + u64::from(count));
        let last = *last;
        self.0.sleep_until(self.0.now() + LATENCY + *self.0.oracle_delay.lock()).map(move |()| Ok(last)).boxed()
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        self.answer(*self.0.safe_points.lock())
    }

    fn advance(&self, to: SafePoints) -> Reply<SafePoints> {
        let barriers = self.0.barriers.lock();
        let allowed = barriers.values().filter(|(_, end)| *end > self.0.now()).fold(to.txn, |to, (at, _)| to.min(*at));
        let mut points = self.0.safe_points.lock();
        *points = SafePoints { txn: points.txn.max(allowed), gc: points.gc.max(to.gc), ..*points };
        self.answer(*points)
    }

    fn advance_history(&self, to: Timestamp) -> Reply<()> {
        let mut points = self.0.safe_points.lock();
        points.history = Some(points.history.unwrap_or(points.txn).max(to));
        self.answer(())
    }

    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()> {
        if self.0.denies_barriers.load(Ordering::SeqCst) {
            return ready(Err(denial())).boxed();
        }
        self.0.barriers.lock().insert(name, (at, self.0.now() + ttl));
        self.answer(())
    }

    fn renew_barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<Option<bool>> {
        if self.0.denies_barriers.load(Ordering::SeqCst) {
            return ready(Err(denial())).boxed();
        }
        let mut barriers = self.0.barriers.lock();
        let exists = barriers.get(&name).is_some_and(|(_, end)| *end > self.0.now());
        if exists && !ttl.is_zero() {
            barriers.insert(name, (at, self.0.now() + ttl));
        }
        self.answer(Some(exists))
    }
}
