//! The time from the answer to a commit to its event, and the longest pause of a watch while something happens.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::admin::AdminClient;
use embed::{Config, LocalNetwork, Store};
use futures::future::{BoxFuture, join_all, ready};
use futures::{FutureExt, StreamExt};
use tokio::runtime::Runtime;
use txn::watch::{Start, WatchOptions};
use types::{KeyRange, RegionId, StoreId};

use super::{Events, LOAD, open, words};
use crate::harness::load::{Keys, TIMEOUT};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::sample::REPLICAS;
use crate::harness::{clients, wait};
use crate::sides::service::Service;
use crate::sides::{Write, first_key, key};
use crate::targets::turns::directory;

/// The time between two commits, for the delays and for the pauses.
const BUSY: Duration = Duration::from_millis(1);
const CALM: Duration = Duration::from_millis(5);
/// A pause is looked for from so long before an action until so long after it.
const BEFORE: Duration = Duration::from_millis(300);
const AFTER: Duration = Duration::from_millis(700);
const AFTER_KILL: Duration = Duration::from_secs(3);

/// Commits one key, and says whether that was acknowledged.
type Commit = Arc<dyn Fn(Bytes, Bytes) -> BoxFuture<'static, bool> + Send + Sync>;

/// Steady commits of new keys under a watch of all keys.
struct Watched {
    commit: Commit,
    events: Events,
    keys: Keys,
}

/// When each commit was answered, and when its event came.
type Timeline = Vec<(Instant, Instant)>;

impl Watched {
    fn new(commit: Commit, events: Events) -> Self {
        Self { commit, events, keys: Keys::new(LOAD, 0) }
    }

    fn of(service: &Service, runtime: &Runtime) -> Result<Self, String> {
        let client = service.batched(runtime)?;
        let commit = move |key, value| {
            let client = client.clone();
            // A request to a killed store may never end.
            async move { tokio::time::timeout(AFTER_KILL, client.put(key, value)).await == Ok(true) }.boxed()
        };
        Ok(Self::new(Arc::new(commit), open(service.address(0), [KeyRange::all()], runtime)?.remove(0)))
    }

    /// Commits for a time, and waits for the events of all acknowledged commits.
    async fn run(&mut self, length: Duration, period: Duration) -> Result<Timeline, String> {
        let Self { commit, events, keys } = self;
        let mut seen = BTreeMap::<Bytes, Instant>::new();
        let write = async {
            let mut ticks = tokio::time::interval(period);
            let mut commits = Vec::new();
            for _ in 0..length.div_duration_f64(period) as usize {
                ticks.tick().await;
                let Write { key, value, .. } = keys.next();
                commits.push(tokio::spawn(
                    commit(key.clone(), value).map(|is_done| is_done.then(|| (key, Instant::now()))),
                ));
            }
            Vec::from_iter(join_all(commits).await.into_iter().flatten().flatten())
        };
        let mut write = Box::pin(write.fuse());
        let mut answered: Option<Vec<(Bytes, Instant)>> = None;
        let mut limit = Box::pin(tokio::time::sleep(length + TIMEOUT));
        while answered.as_ref().is_none_or(|answered| answered.iter().any(|(key, _)| !seen.contains_key(key))) {
            tokio::select! {
                all = &mut write => answered = Some(all),
                keys = events.next() => {
                    let now = Instant::now();
                    seen.extend(keys.ok_or("the watch has ended")?.into_iter().map(|key| (key, now)));
                }
                () = &mut limit => return Err("the watch has not shown each commit".to_owned()),
            }
        }
        let timeline = Timeline::from_iter(answered.into_iter().flatten().map(|(key, at)| (at, seen[&key])));
        if timeline.is_empty() { Err("no commit was acknowledged".to_owned()) } else { Ok(timeline) }
    }

    fn report_delays(
        mut self,
        how: &str,
        goals: [f64; 2],
        runtime: &Runtime,
        options: &Options,
        report: &mut Report,
    ) -> Result<(), String> {
        runtime.block_on(self.run(options.warm_up, BUSY))?;
        let mut rounds = Vec::new();
        for _ in 0..options.rounds {
            let timeline = runtime.block_on(self.run(options.measured, BUSY))?;
            // An event may come before the answer.
            let mut delays =
                Vec::from_iter(timeline.iter().map(|(answer, event)| event.saturating_duration_since(*answer)));
            delays.sort();
            rounds.push([50, 99].map(|percent| delays[delays.len() * percent / 100].as_secs_f64() * 1e3));
        }
        for (at, (name, goal)) in ["median", "p99"].into_iter().zip(goals).enumerate() {
            let what = format!("ms from a commit's answer to its event, {how}, {name}");
            report.add("WATCH", what, Spread::of(rounds.iter().map(|round| round[at])), Goal::AtMost(goal));
        }
        Ok(())
    }

    /// The longest time without an event around an action, in milliseconds.
    fn pause(
        &mut self,
        runtime: &Runtime,
        after: Duration,
        action: impl Future<Output = Result<(), String>>,
    ) -> Result<f64, String> {
        let act = async {
            tokio::time::sleep(BEFORE).await;
            action.await
        };
        let (timeline, ()) = runtime.block_on(async { tokio::try_join!(self.run(BEFORE + after, CALM), act) })?;
        let mut events = Vec::from_iter(timeline.into_iter().map(|(_, event)| event));
        events.sort();
        Ok(events.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default().as_secs_f64() * 1e3)
    }
}

pub fn embedded(options: &Options, report: &mut Report) -> Result<(), String> {
    let directory = directory(options)?;
    let runtime = clients::runtime()?;
    let network = Arc::new(LocalNetwork::new());
    let members = Vec::from_iter((1..=REPLICAS as u64).map(StoreId));
    let open = |id: &StoreId| {
        let config = Config::new(*id, directory.path().join(id.to_string()), network.clone()).members(members.clone());
        let config = config.transactions().split_keys((1..LOAD.regions).map(first_key)).timeout(TIMEOUT);
        Store::open(config.first_start(true)).map(Arc::new).map_err(words)
    };
    let stores = members.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let watch = stores[0].watch(KeyRange::all(), Start::Now, WatchOptions::default()).wait().map_err(words)?;
    let batches = watch.take_while(|batch| ready(batch.is_ok())).filter_map(|batch| ready(batch.ok()));
    let events = batches.map(|batch| batch.changes.into_iter().map(|change| change.key).collect()).boxed();
    let writer = Arc::clone(&stores[1]);
    let commit = move |key: Bytes, value: Bytes| {
        let store = Arc::clone(&writer);
        let put = move |txn: txn::Transaction| {
            txn.put(&key, &value);
            ready(Ok::<_, txn::Error>(()))
        };
        async move { store.transact(put).await.is_ok() }.boxed()
    };
    Watched::new(Arc::new(commit), events).report_delays("embedded", [5.0, 30.0], &runtime, options, report)
}

pub fn over_grpc(options: &Options, report: &mut Report) -> Result<(), String> {
    let directory = directory(options)?;
    let runtime = clients::runtime()?;
    let service = Service::transactional(directory.path(), LOAD.regions, &[], &runtime)?;
    Watched::of(&service, &runtime)?.report_delays("over gRPC", [10.0, 50.0], &runtime, options, report)
}

/// Each round has a cluster of its own, because it ends with the death of a store.
pub fn pauses(options: &Options, report: &mut Report) -> Result<(), String> {
    let rounds = (0..options.rounds).map(|_| pauses_of_a_cluster(options)).collect::<Result<Vec<_>, _>>()?;
    let rows =
        [("a split", 150.0), ("a transfer", 150.0), ("a dead client's lock", 500.0), ("a killed leader", 1500.0)];
    for (at, (cause, goal)) in rows.into_iter().enumerate() {
        let what = format!("longest pause of a watch in ms, {cause}");
        report.add("WATCH", what, Spread::of(rounds.iter().map(|round| round[at])), Goal::AtMost(goal));
    }
    Ok(())
}

fn pauses_of_a_cluster(options: &Options) -> Result<[f64; 4], String> {
    let directory = directory(options)?;
    let runtime = clients::runtime()?;
    let mut service = Service::transactional(directory.path(), LOAD.regions, &[], &runtime)?;
    let admin = AdminClient::new(service.endpoints().to_vec(), TIMEOUT);
    let client = service.batched(&runtime)?;
    let stores = runtime.block_on(service.pd(&runtime)?.get_all_stores()).map_err(words)?;
    // The watch runs at the first store, and the second one is killed.
    let victim = stores.iter().find(|store| store.address == service.address(1)).ok_or("a store is missing")?.id;
    let other = stores.iter().find(|store| store.id != victim).ok_or("a store is missing")?.id;
    let region: RegionId = runtime.block_on(admin.region_at(&[])).map_err(words)?.id.into();
    let transfer =
        async |to: u64| admin.command(region, &format!("transfer?to_store={to}"), None).await.map(drop).map_err(words);
    let is_led_by_other = async || {
        admin.region(region).await.is_ok_and(|region| region.leader_store() == Some(StoreId(other)))
            || transfer(other).await.is_ok()
    };
    wait::until("a leader at another store", TIMEOUT, || runtime.block_on(is_led_by_other()))?;
    let mut watched = Watched::of(&service, &runtime)?;
    runtime.block_on(watched.run(BEFORE, CALM))?;

    let border = [mvcc::key::encode(&key(1, 1 << 43))];
    let split = watched.pause(&runtime, AFTER, async { admin.split(&border).await.map(drop).map_err(words) })?;
    let moved = watched.pause(&runtime, AFTER, transfer(victim))?;
    let lock = async { client.lock_and_die(key(2, 0)).await.ok_or_else(|| "the prewrite has failed".to_owned()) };
    let locked = watched.pause(&runtime, 2 * AFTER, lock)?;
    let kill = async {
        service.kill_store(1);
        Ok(())
    };
    Ok([split, moved, locked, watched.pause(&runtime, AFTER_KILL, kill)?])
}
