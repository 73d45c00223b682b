//! What one request costs in round trips and messages, in a cluster without faults.
//!
//! Each store has an etcd front, and leads one region of etcd's keys: `00/…`, `01/…` and so on. The requests use keys
//! of the second store. The third store leads the leases, and the coordinator stands beside the first one. A round trip
//! between two stores takes a fixed time, so the duration of a request tells its round trips.
//!
//! The first three fronts send the requests in turn, one at a time. A raw client is a round trip away from each store.
//! Each figure is a mean, without the highest quarter of each front's requests. So a rare event, such as a stalled
//! thread or the compaction of a log, does not count. The traffic of the idle cluster, with the same watches, is
//! counted in the same way and subtracted.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use apply::build;
use bytes::Bytes;
use etcd::{Config, Error, Front, WatchStream};
use futures::channel::oneshot;
use futures::future::{join, try_join};
use futures::{FutureExt, StreamExt, stream};
use node::serve::Request;
use parking_lot::Mutex;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    CampaignRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest, WatchRequest, request_op,
};
use store::Query;
use txn::{Client, GcConfig, TxnOptions};
use types::{ClusterKind, ColumnFamily, KeyRange, StoreId};

use super::prepare_scene;
use super::stage::{Played, StagedCluster, require};
use crate::fronts::{ANY_MEMORY, start_front};
use crate::node::Endpoint;
use crate::outcome::{Failure, caught};
use crate::phases::founding;
use crate::setup::Settings;
use crate::setup::profile::Profile;
use crate::setup::shape::{CLUSTER, border};
use crate::world::wire::Traffic;

const TRIP: Duration = Duration::from_millis(40);
/// The work that follows an answer ends within this time. It is no divisor of the periods of the idle traffic.
const AFTERMATH: Duration = Duration::from_millis(330);
const CALLERS: usize = 3;
const REQUESTS: usize = 8 * CALLERS;
const SHORT_TTL_S: i64 = 2;
const LONG_TTL_S: i64 = 3600;

/// The names of the figures. Calls go to stores, and do not include the polls of watches. Questions ask the
/// coordinator for timestamps or routes. Appends are the raft messages with entries: two for each write of a log.
pub const FIGURES: [&str; 5] = ["trips", "calls", "polls", "questions", "appends"];

/// The figures of one kind of request.
#[derive(Clone, Debug)]
pub struct Cost {
    /// The kind.
    pub request: String,
    /// In the order of [`FIGURES`].
    pub figures: [f64; 5],
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    RawGet,
    RawPut,
    /// A get and a put of one key.
    Transaction,
    Get,
    Put,
    TxnOfTwoRegions,
    /// Of all keys, one of which is in each region.
    Count,
    Grant,
    Renewal,
    LeasedPut,
    /// Of a lease with one key. No caller waits, so it has no round trips.
    Expiry,
    FreeLock,
    /// Each front watches keys of the first store.
    PutBesideWatches,
    /// Until the answer "created".
    ResumedWatch,
    /// From the unlock until the waiter has the lock.
    HandOver,
    /// Each front watches all keys. It lasts until the caller's front has the event.
    WatchedPut,
}

/// Watches stay open, and so the widest ones come last.
const AT_FRONTS: [Kind; 14] = [
    Kind::Transaction,
    Kind::Get,
    Kind::Put,
    Kind::TxnOfTwoRegions,
    Kind::Count,
    Kind::Grant,
    Kind::Renewal,
    Kind::LeasedPut,
    Kind::Expiry,
    Kind::FreeLock,
    Kind::PutBesideWatches,
    Kind::ResumedWatch,
    Kind::HandOver,
    Kind::WatchedPut,
];

/// The costs of all kinds of requests in a cluster of three or more stores.
///
/// # Errors
/// When a request or a checker fails.
pub fn measure(stores: usize, seed: u64) -> Result<Vec<Cost>, Box<Failure>> {
    let mut costs = Vec::new();
    for kind in [ClusterKind::Raw, ClusterKind::TXN] {
        let gc = GcConfig { walks: false, ..GcConfig::default() };
        caught(&Settings::new(seed, Profile::Calm), prepare_scene(seed, (stores, 0), kind, gc, false), |simulation| {
            let stage = &mut StagedCluster::new(simulation);
            stage.open_far()?;
            costs.extend(if kind == ClusterKind::Raw { stage.raw_costs()? } else { stage.costs_at_fronts()? });
            Ok(())
        })?;
    }
    Ok(costs)
}

/// Counts the traffic of some periods.
#[derive(Default)]
struct Meter {
    periods: Vec<[u64; 4]>,
    time: Duration,
}

impl Meter {
    fn during<T>(&mut self, stage: &mut StagedCluster<'_>, work: impl FnOnce(&mut StagedCluster<'_>) -> T) -> T {
        let read = |stage: &StagedCluster<'_>| {
            let Traffic { calls, polls, questions, appends } = stage.simulation.world.network.traffic;
            ([calls, polls, questions, appends], stage.simulation.world.now)
        };
        let (before, began) = read(stage);
        let result = work(stage);
        let (after, ended) = read(stage);
        self.periods.push(std::array::from_fn(|at| after[at] - before[at]));
        self.time += ended.since(began);
        result
    }

    fn usual(&self, figure: usize) -> f64 {
        usual(&Vec::from_iter(self.periods.iter().map(|counts| counts[figure] as f64)))
    }
}

/// The mean of the values of all requests, without each caller's highest quarter.
fn usual(values: &[f64]) -> f64 {
    let mut kept = Vec::new();
    for caller in 0..CALLERS {
        let mut own = Vec::from_iter(values.iter().skip(caller).step_by(CALLERS).copied());
        own.sort_by(f64::total_cmp);
        kept.extend_from_slice(&own[..own.len() * 3 / 4]);
    }
    kept.iter().sum::<f64>() / kept.len() as f64
}

impl StagedCluster<'_> {
    fn open_far(&mut self) -> Played {
        let shape = &mut self.simulation.world.shape;
        let (stores, kind) = (shape.stores, shape.kind);
        let keys = Vec::from_iter((0..stores).map(|region| format!("etcd/k/{region:02}")).chain(["etcd/l".into()]));
        shape.split_keys = keys[1..].iter().map(|key| border(kind, key.clone().into())).collect();
        (shape.regions, shape.replicas, shape.placement.replica_schedule_limit) = (keys.len(), 3, 0);
        founding::found(self.simulation)?;
        self.await_stores()?;
        // Raw requests use only the first region.
        let used = if kind == ClusterKind::Raw { vec!["a".to_owned()] } else { keys };
        for (key, leader) in used.iter().zip((0..stores).chain([2])) {
            self.place(key, &[0, 1, 2].map(|step| (leader + step) % stores))?;
        }
        let world = &mut self.simulation.world;
        let (home, clients) = (world.home(), world.clients_endpoint().0);
        let site = |endpoint| if endpoint == home { 0 } else { endpoint };
        for (from, to) in (0..=clients).flat_map(|from| (0..=clients).map(move |to| (from, to))) {
            world.network.slow(Endpoint(from), Endpoint(to), TRIP / 2 * u32::from(site(from) != site(to)));
        }
        // The leaders get their read leases.
        self.pass(Duration::from_secs(6))
    }

    /// `request` gets its number. It lets the meter count its own part, and gives its duration.
    fn cost(
        &mut self,
        kind: Kind,
        mut request: impl FnMut(&mut Self, &mut Meter, usize) -> Played<Duration>,
    ) -> Played<Cost> {
        let [mut warm_up, mut idle, mut busy] = [(); 3].map(|()| Meter::default());
        (0..CALLERS).try_for_each(|number| request(self, &mut warm_up, number).map(drop))?;
        let mut trips = Vec::new();
        for number in CALLERS..CALLERS + REQUESTS {
            trips.push(request(self, &mut busy, number)?.div_duration_f64(TRIP));
        }
        (0..REQUESTS).try_for_each(|_| idle.during(self, |stage| stage.pass(busy.time / REQUESTS as u32)))?;
        let own = |figure| (busy.usual(figure) - idle.usual(figure)).max(0.0);
        Ok(Cost { request: format!("{kind:?}"), figures: [usual(&trips), own(0), own(1), own(2), own(3)] })
    }

    fn raw_costs(&mut self) -> Played<Vec<Cost>> {
        let family = ColumnFamily::Default;
        let get = Request::Read(Query::Get { family, key: "a".into() });
        let put = Request::Write(build::batch(vec![build::put(family, "a", "value")]));
        let mut costs = Vec::new();
        for (kind, request) in [(Kind::RawGet, get), (Kind::RawPut, put)] {
            costs.push(self.cost(kind, |stage, meter, _| {
                meter.during(stage, |stage| {
                    let began = stage.simulation.world.now;
                    stage.raw(request.clone())?;
                    let took = stage.simulation.world.now.since(began);
                    stage.pass(AFTERMATH).map(|()| took)
                })
            })?);
        }
        Ok(costs)
    }

    fn costs_at_fronts(&mut self) -> Played<Vec<Cost>> {
        let mut callers = Vec::new();
        for node in 0..self.simulation.world.shape.stores {
            let client = self.client_at(node);
            let store = self.simulation.world.nodes[node].store;
            callers.push(self.at(node, &client, Caller::start(client.clone(), store))?);
        }
        let mut costs = Vec::new();
        for kind in AT_FRONTS {
            if let Kind::PutBesideWatches | Kind::WatchedPut = kind {
                for (node, caller) in callers.iter().enumerate() {
                    let keys = if kind == Kind::WatchedPut { all_keys() } else { of_prefix("00/") };
                    self.at(node, &caller.client, Arc::clone(caller).follow(keys))?;
                }
            }
            costs.push(self.cost(kind, |stage, meter, number| {
                let (node, caller) = (number % CALLERS, &callers[number % CALLERS]);
                stage.at(node, &caller.client, Arc::clone(caller).prepare(kind, number))?;
                let took = meter.during(stage, |stage| {
                    let took = stage.at(node, &caller.client, Arc::clone(caller).send(kind, number))?;
                    stage.pass(AFTERMATH).map(|()| took)
                })?;
                if kind == Kind::Expiry {
                    let front = caller.front.clone();
                    let found = async move { front.range(of_prefix("01/Expiry"), ANY_MEMORY).await };
                    let left = stage.at(node, &caller.client, found)?.kvs;
                    require(left.is_empty(), "a lease must end soon after its time", left)?;
                }
                Ok(took)
            })?);
        }
        Ok(costs)
    }
}

/// A front, and a program beside it.
struct Caller {
    client: Client,
    front: Front,
    leases: [i64; 2],
    /// The revision of the newest event of the front's watches.
    seen: AtomicI64,
    /// The key of a lock's owner, and the end of the wait behind it.
    contest: Mutex<Option<(Bytes, Win)>>,
}

type Win = oneshot::Receiver<Result<Bytes, Error>>;

fn all_keys() -> RangeRequest {
    RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() }
}

fn of_prefix(prefix: &str) -> RangeRequest {
    let KeyRange { start, end } = KeyRange::prefix(prefix);
    RangeRequest { key: start, range_end: end, ..Default::default() }
}

fn put(key: String, lease: i64) -> PutRequest {
    PutRequest { key: key.into(), value: "value".into(), lease, ..Default::default() }
}

async fn grant(front: &Front, ttl: i64) -> Result<i64, Error> {
    Ok(front.grant(LeaseGrantRequest { ttl, id: 0 }, None).await?.id)
}

async fn lock(front: Front, name: String, lease: i64) -> Result<Bytes, Error> {
    let candidate = front.enlist(CampaignRequest { name: name.into(), lease, value: Bytes::new() }, None).await?;
    Ok(candidate.win().await?.leader.unwrap_or_default().key)
}

impl Caller {
    async fn start(client: Client, store: StoreId) -> Result<Arc<Self>, Error> {
        let config = Config {
            cluster: CLUSTER,
            store,
            url: String::new(),
            max_request_bytes: 1 << 20,
            max_txn_operations: 8,
            max_watchers: 100,
            has_local_reads: false,
            checks_role: false,
            // Never within a run: rare work cannot be subtracted.
            history_period: Duration::from_secs(86_400),
            ring_bytes: 1 << 20,
            level: Arc::new(types::level::NEWEST.into()),
            spans: Default::default(),
        };
        let front = start_front(&client, config);
        front.put(put(format!("{:02}/first", store.0 - 1), 0), ANY_MEMORY).await?;
        let leases = try_join(grant(&front, LONG_TTL_S), grant(&front, LONG_TTL_S)).await?.into();
        Ok(Arc::new(Self { client, front, leases, seen: AtomicI64::new(0), contest: Mutex::default() }))
    }

    /// A stream with one watch, which is created.
    async fn watch(&self, keys: RangeRequest, start_revision: i64) -> Result<WatchStream, Error> {
        let create =
            WatchCreateRequest { key: keys.key, range_end: keys.range_end, start_revision, ..Default::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut answers = self.front.watch(stream::iter([request]).chain(stream::pending()).boxed(), false);
        let first = answers.next(&mut |_| true).await?;
        assert!(first[0].created && !first[0].canceled, "a watch is refused: {first:?}");
        Ok(answers)
    }

    /// Watches some keys until the end.
    async fn follow(self: Arc<Self>, keys: RangeRequest) -> Result<(), Error> {
        let mut answers = self.watch(keys, 0).await?;
        self.client.clone().host().spawn(async move {
            while let Ok(answers) = answers.next(&mut |_| true).await {
                let pairs = answers.iter().flat_map(|answer| &answer.events).filter_map(|event| event.kv.as_ref());
                pairs.for_each(|pair| self.seen.store(pair.mod_revision, Ordering::Relaxed));
            }
        });
        Ok(())
    }

    /// The requests that must come before the counted one.
    async fn prepare(self: Arc<Self>, kind: Kind, number: usize) -> Result<(), Error> {
        let (front, host, key) = (&self.front, self.client.host(), format!("01/{kind:?}/{number}"));
        if kind == Kind::Expiry {
            let lease = grant(front, SHORT_TTL_S).await?;
            let pause = host.sleep(Duration::from_secs(SHORT_TTL_S as u64) - AFTERMATH);
            return join(front.put(put(key, lease), ANY_MEMORY), pause).await.0.map(drop);
        }
        if kind == Kind::HandOver {
            let (sender, won) = oneshot::channel();
            let owner = lock(front.clone(), key.clone(), self.leases[0]).await?;
            *self.contest.lock() = Some((owner, won));
            host.spawn(lock(front.clone(), key, self.leases[1]).map(|result| drop(sender.send(result))));
            host.sleep(4 * AFTERMATH).await;
        }
        // In a server, the last probe of the front is never long ago (E13).
        front.sync().await?;
        host.sleep(3 * TRIP).await;
        Ok(())
    }

    /// Gives the duration of the request.
    async fn send(self: Arc<Self>, kind: Kind, number: usize) -> Result<Duration, Error> {
        let (front, host, key) = (&self.front, self.client.host(), format!("01/{kind:?}/{number}"));
        let began = host.now();
        match kind {
            Kind::RawGet | Kind::RawPut => unreachable!("a front takes no raw request"),
            Kind::Transaction => {
                let transaction = self.client.begin(TxnOptions::default()).await?;
                transaction.get(key.clone()).await?;
                transaction.put(key, "value");
                transaction.commit().await?;
            }
            Kind::Get => {
                _ = front.range(RangeRequest { key: "01/first".into(), ..Default::default() }, ANY_MEMORY).await?
            }
            Kind::Put | Kind::PutBesideWatches => _ = front.put(put(key, 0), ANY_MEMORY).await?,
            Kind::TxnOfTwoRegions => {
                let operation = |key| RequestOp { request: Some(request_op::Request::RequestPut(put(key, 0))) };
                let success = [format!("02/{number}"), key].map(operation).to_vec();
                front.txn(TxnRequest { success, ..Default::default() }, ANY_MEMORY).await?;
            }
            Kind::Count => _ = front.range(RangeRequest { count_only: true, ..all_keys() }, ANY_MEMORY).await?,
            Kind::Grant => _ = grant(front, LONG_TTL_S).await?,
            Kind::Renewal => _ = front.keep_alive(LeaseKeepAliveRequest { id: self.leases[0] }).await?,
            Kind::LeasedPut => _ = front.put(put(key, self.leases[0]), ANY_MEMORY).await?,
            Kind::Expiry => {
                host.sleep(5 * AFTERMATH).await;
                return Ok(Duration::ZERO);
            }
            Kind::FreeLock => _ = lock(front.clone(), key, self.leases[0]).await?,
            Kind::ResumedWatch => {
                let start = front.header().unwrap_or_default().revision + 1;
                let mut answers = self.watch(of_prefix("00/"), start).await?;
                let took = host.now().since(began);
                // The work for a watch may go on after its first answer.
                host.before(host.now() + AFTERMATH, answers.next(&mut |_| true)).await.transpose()?;
                return Ok(took);
            }
            Kind::HandOver => {
                let (owner, won) = self.contest.lock().take().expect("the lock has an owner and a waiter");
                let front = front.clone();
                host.spawn(async move { front.unlock(owner).await.map(drop).expect("an unlock succeeds") });
                won.await.expect("no store ends")?;
            }
            Kind::WatchedPut => {
                let revision = front.put(put(key, 0), ANY_MEMORY).await?.header.unwrap_or_default().revision;
                while self.seen.load(Ordering::Relaxed) < revision {
                    host.sleep(TRIP / 20).await;
                }
            }
        }
        Ok(host.now().since(began))
    }
}
