//! The control plane of a Kubernetes with 1,000 nodes and 10,000 pods, at a fixed rate, on both sides at once.
//!
//! The periods, the numbers of keys and our servers' sizes are a 16th of those in life, and the rates are whole. So a
//! key gets as many versions as in life, and one minute has the GC passes, flushes and compactions of 16 minutes.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use futures::stream::{self, StreamExt, TryStreamExt};
use proto::etcdserverpb::{CompactionRequest, CompactionResponse, RangeRequest};
use tokio::time::{interval, sleep};
use types::KeyRange;

use super::streams::anonymous_mib;
use super::{Cluster, Layout, objects, words};
use crate::harness::cpu;
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::sides::etcd_client::{self, EtcdClient};

const SCALE: u32 = 16;
/// A 16th of the defaults for a machine with 16 GiB.
pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("SERVER__MEMORY_USAGE_LIMIT", "768MiB"),
    ("GC__LIFE_TIME", "37500ms"),
    ("RAFTSTORE__MAX_UNFLUSHED_AGE_MS", "37500"),
    ("RAFTSTORE__MAX_UNFLUSHED_LOG_BYTES", "32MiB"),
    ("RAFTSTORE__SPLIT_REGION_CHECK_TICK_INTERVAL_MS", "625"),
    ("RAFTSTORE__REGION_SPLIT_SIZE", "16MiB"),
    ("RAFTSTORE__REGION_MAX_SIZE", "24MiB"),
    ("RAFTSTORE__REGION_SPLIT_CHECK_DIFF", "1MiB"),
    ("STATE_ENGINE__MEMTABLE_BYTES", "1MiB"),
    ("STATE_ENGINE__MAX_MEMTABLE_BYTES", "8MiB"),
    ("LOG_ENGINE__MEMTABLE_BYTES", "4MiB"),
    ("LOG_ENGINE__MAX_MEMTABLE_BYTES", "24MiB"),
    ("ETCD__HISTORY_BYTES", "8MiB"),
];

/// The minutes in life of a run, and of each of its measured periods.
const MINUTES: u64 = 96;
const PERIOD_MINUTES: u64 = 16;
const PODS: u64 = 10_000 / SCALE as u64;
const NODES: u64 = 1000 / SCALE as u64;
/// The most calls of one kind in flight. A side that falls behind sends its late calls as soon as it can.
const MAX_CALLS: usize = 32;

/// Returns the real length of so many minutes in life.
fn scaled(minutes: u64) -> Duration {
    Duration::from_secs(60 * minutes) / SCALE
}

/// What one side has used in one period.
struct Period {
    /// The share of a core of all three servers.
    cpu: f64,
    /// The anonymous memory of the largest server at the period's end.
    heap_mib: f64,
    list_ms: f64,
}

pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let periods = options.size.unwrap_or(MINUTES).div_ceil(PERIOD_MINUTES);
    let (ours, etcd) = (Cluster::ours(Layout::Scaled, options)?, Cluster::etcd(options)?);
    let both = try_join(Plane::new(&ours).run("raftyard", periods), Plane::new(&etcd).run("etcd", periods));
    let (our_periods, etcd_periods) = ours.runtime.block_on(both)?;
    let last = our_periods.len() - 1;
    let mut ratio = |what: &str, at: usize, figure: fn(&Period) -> f64, most: f64| {
        let ratio = figure(&our_periods[at]) / figure(&etcd_periods[at]);
        report.add("ETCD", format!("steady Kubernetes: {what} ÷ etcd"), Spread::of([ratio]), Goal::AtMost(most));
    };
    ratio("CPU in the last period", last, |period| period.cpu, 1.0);
    ratio("heap at the end", last, |period| period.heap_mib, 2.5);
    ratio("a list in the first period", 0, |period| period.list_ms, 1.1);
    ratio("a list in the last period", last, |period| period.list_ms, 1.1);
    report.add("", "regions of the keys at the end", Spread::of([ours.regions()? as f64]), Goal::AtMost(1.0));
    Ok(())
}

/// The clients of one side.
struct Plane<'a> {
    cluster: &'a Cluster,
    client: &'a EtcdClient,
    /// The oldest pod. Each replacement deletes it, and adds a pod behind the newest one.
    first_pod: Cell<u64>,
    /// The lease of new events.
    lease: Cell<i64>,
    /// The revision at the last Compact, to which the next one compacts.
    compactable: Cell<i64>,
    /// The times of the lists of the present period.
    lists_ms: RefCell<Vec<f64>>,
}

impl<'a> Plane<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let (first_pod, lease, compactable, lists_ms) = Default::default();
        Self { cluster, client: &cluster.clients[0], first_pod, lease, compactable, lists_ms }
    }

    async fn run(self, side: &str, periods: u64) -> Result<Vec<Period>, String> {
        for pod in 0..PODS {
            self.put_pod(pod, 0).await?;
        }
        self.grant().await?;
        let watches = ["events", "leases", "pods"].map(|kind| self.watch(kind));
        let second = Duration::from_secs(1);
        let load = async {
            tokio::try_join!(
                try_join_all(watches),
                repeat(second / 100, |call| self.renew_node(call)),
                repeat(second / 40, |call| self.put_pod(self.some_pod(call), call)),
                repeat(second / 10, |call| self.replace_pod(call)),
                repeat(second / 20, |call| self.put_event(call)),
                repeat(second / 20, |call| self.get(pod_key(self.some_pod(call)))),
                repeat(scaled(1), |_| self.grant()),
                repeat(scaled(1), |_| self.list()),
                repeat(scaled(5), |_| self.compact()),
            )
        };
        tokio::select! {
            ended = load => Err(format!("{side}: {}", ended.err().unwrap_or_default())),
            periods = self.observe(side, periods) => periods,
        }
    }

    async fn observe(&self, side: &str, periods: u64) -> Result<Vec<Period>, String> {
        let servers = self.cluster.processes();
        let cpu = || servers.iter().map(|server| cpu::of_process(server.for_what().1)).sum::<Duration>();
        let mut observed = Vec::new();
        for period in 1..=periods {
            let (before, began) = (cpu(), Instant::now());
            sleep(scaled(PERIOD_MINUTES)).await;
            let cpu = cpu().saturating_sub(before).div_duration_f64(began.elapsed());
            let heap_mib = servers.iter().map(anonymous_mib).fold(0.0, f64::max);
            let lists_ms = self.lists_ms.take();
            if lists_ms.is_empty() {
                return Err(format!("{side}: no list has ended within a period"));
            }
            let list_ms = Spread::of(lists_ms).median;
            let minute = period * PERIOD_MINUTES;
            println!("  minute {minute:3} {side:8} {cpu:.2} cores, {heap_mib:.0} MiB of heap, {list_ms:.0} ms a list");
            observed.push(Period { cpu, heap_mib, list_ms });
        }
        Ok(observed)
    }

    /// Chooses among the newer half of the pods, which no replacement deletes meanwhile.
    fn some_pod(&self, call: u64) -> u64 {
        self.first_pod.get() + PODS / 2 + scatter(call) % (PODS / 2)
    }

    async fn put_pod(&self, pod: u64, call: u64) -> Result<(), String> {
        let bytes = 3000 + scatter(pod) as usize % 5000;
        self.client.put(pod_key(pod), object(pod ^ scatter(call), bytes)).await.map_err(words)
    }

    async fn replace_pod(&self, call: u64) -> Result<(), String> {
        let oldest = self.first_pod.replace(self.first_pod.get() + 1);
        self.client.delete_all(vec![pod_key(oldest)]).await.map_err(words)?;
        self.put_pod(oldest + PODS, call).await
    }

    async fn renew_node(&self, call: u64) -> Result<(), String> {
        let key = format!("/registry/leases/node-{:04}", call % NODES);
        self.client.put(key.into(), object(call, 500)).await.map_err(words)
    }

    async fn put_event(&self, call: u64) -> Result<(), String> {
        let key = format!("/registry/events/{:016x}", scatter(call));
        etcd_client::put_leased(self.client, key.into(), object(call, 600), self.lease.get()).await.map_err(words)
    }

    /// Events live for an hour.
    async fn grant(&self) -> Result<(), String> {
        self.lease.set(etcd_client::grant_for(self.client, scaled(61)).await.map_err(words)?);
        Ok(())
    }

    async fn get(&self, key: Bytes) -> Result<(), String> {
        self.client.range(RangeRequest { key, ..RangeRequest::default() }).await.map(drop).map_err(words)
    }

    async fn list(&self) -> Result<(), String> {
        let began = Instant::now();
        objects::list(self.client, |_| {}).await?;
        self.lists_ms.borrow_mut().push(began.elapsed().as_secs_f64() * 1e3);
        Ok(())
    }

    /// Compacts to the revision of the last call, as kube-apiserver does.
    async fn compact(&self) -> Result<(), String> {
        let any = RangeRequest { key: "compact".into(), ..RangeRequest::default() };
        let present = self.client.range(any).await.map_err(words)?.header.map_or(0, |header| header.revision);
        let revision = self.compactable.replace(present);
        if revision == 0 {
            return Ok(());
        }
        let request = CompactionRequest { revision, ..CompactionRequest::default() };
        self.client.call::<_, CompactionResponse>("/etcdserverpb.KV/Compact", request).await.map(drop).map_err(words)
    }

    async fn watch(&self, kind: &str) -> Result<(), String> {
        let events = etcd_client::watch(self.client, KeyRange::prefix(format!("/registry/{kind}/"))).await;
        events.map_err(words)?.count().await;
        Err(format!("the watch of the {kind} has ended"))
    }
}

/// Starts a call once in each period, until one fails. Each call gets its number.
async fn repeat<F: Future<Output = Result<(), String>>>(
    period: Duration,
    call: impl Fn(u64) -> F,
) -> Result<(), String> {
    let ticks = stream::unfold((interval(period), 0), async |(mut timer, number)| {
        timer.tick().await;
        Some((Ok(number), (timer, number + 1)))
    });
    ticks.try_for_each_concurrent(MAX_CALLS, call).await
}

/// Returns a value that compresses to half its size, as the objects of Kubernetes do.
fn object(number: u64, bytes: usize) -> Bytes {
    objects::value(number, bytes / 2).repeat(2).into()
}

/// Pods have random names, so that deleted and living ones lie between each other.
fn pod_key(pod: u64) -> Bytes {
    objects::key(scatter(pod))
}

/// Maps neighbouring numbers to distant ones, and different numbers to different ones.
fn scatter(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(32)
}
