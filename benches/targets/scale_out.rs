//! SCALE-OUT: how much more twelve servers can do than three.
//!
//! One machine cannot give each server its own cores. So the bench measures the CPU of one request at the busiest
//! server. That server is the first to be full, and the cluster's capacity is the inverse of this figure.

use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::future::{join_all, try_join_all};
use proto::etcdserverpb::RangeRequest;
use tokio::runtime::Runtime;
use types::KeyRange;

use super::turns::directory;
use crate::harness::load::{Keys, Load};
use crate::harness::options::Options;
use crate::harness::report::{Goal, Report};
use crate::harness::rounds::Spread;
use crate::harness::{clients, cpu, wait};
use crate::sides::batched::Batched;
use crate::sides::etcd_client::{self, EtcdClient};
use crate::sides::placing::{Place, place};
use crate::sides::service::{Hosted, Service};
use crate::sides::{Write, first_key};

const SIZES: [usize; 2] = [3, 12];
const CLIENTS_PER_SERVER: u64 = 32;
/// Between two lone requests. The work for one has ended before the next one begins.
const LONE_PAUSE: Duration = Duration::from_millis(100);
/// No load writes such keys. They share the last region with the leases.
const OTHER_KEYS: &str = "other/";

#[derive(Clone, Copy, PartialEq)]
enum Work {
    RawPut,
    /// A get and a put of one key.
    Transaction,
    Get,
    Put,
    LeasedPut,
    Grant,
    /// A put while each server watches other keys, or all keys.
    Watched {
        all_keys: bool,
        is_lone: bool,
    },
}

/// Each part with its goal for the capacity. Watches stay open, and so they come last.
const PARTS: [(&str, Work, Goal); 10] = [
    ("raw-put", Work::RawPut, Goal::AtLeast(3.0)),
    ("txn", Work::Transaction, Goal::AtLeast(3.0)),
    ("get", Work::Get, Goal::None),
    ("put", Work::Put, Goal::AtLeast(3.0)),
    ("leased", Work::LeasedPut, Goal::None),
    ("grant", Work::Grant, Goal::None),
    ("watch-other-lone", Work::Watched { all_keys: false, is_lone: true }, Goal::None),
    ("watch-other-full", Work::Watched { all_keys: false, is_lone: false }, Goal::AtLeast(3.0)),
    ("watch-all-lone", Work::Watched { all_keys: true, is_lone: true }, Goal::None),
    ("watch-all-full", Work::Watched { all_keys: true, is_lone: false }, Goal::None),
];

/// What one request takes, without the work of the idle cluster.
#[derive(Clone, Copy)]
struct Cost {
    busiest_micros: f64,
    polls: f64,
    calls: f64,
}

/// Measures the wanted parts.
pub fn measure(options: &Options, report: &mut Report) -> Result<(), String> {
    let parts = Vec::from_iter(PARTS.into_iter().filter(|(id, ..)| options.wants_part(&format!("SCALE-OUT-{id}"))));
    let mut costs = vec![[Vec::new(), Vec::new()]; parts.len()];
    for round in 1..=options.rounds {
        for (at, servers) in SIZES.into_iter().enumerate() {
            for is_raw in [true, false] {
                let mut rows =
                    parts.iter().zip(&mut costs).filter(|(part, _)| (part.1 == Work::RawPut) == is_raw).peekable();
                if rows.peek().is_none() {
                    continue;
                }
                let (directory, runtime) = (directory(options)?, clients::runtime()?);
                let hosted = Hosted { stores: servers, is_raw, serves_etcd: !is_raw, ..Hosted::default() };
                let mut cluster = Cluster::open(Service::host(&hosted, directory.path(), &runtime)?, is_raw, &runtime)?;
                for ((id, work, _), costs) in rows {
                    print!("  round {round} {servers:2} servers, {id:16} ");
                    costs[at].push(cluster.cost(*work, options)?);
                }
            }
        }
    }
    for ((id, _, goal), [few, many]) in parts.iter().zip(&costs) {
        let gains = few.iter().zip(many).map(|(few, many)| few.busiest_micros / many.busiest_micros);
        report.add("SCALE-OUT", format!("{id}: capacity of 12 servers ÷ 3"), Spread::of(gains), *goal);
        for (servers, costs) in SIZES.into_iter().zip([few, many]) {
            let mut add = |what, figure: fn(&Cost) -> f64| {
                report.add("", format!("{what}, {servers} servers"), Spread::of(costs.iter().map(figure)), Goal::None);
            };
            add("µs at the busiest server", |cost| cost.busiest_micros);
            add("polls", |cost| cost.polls);
            add("calls between servers", |cost| cost.calls);
        }
    }
    Ok(())
}

/// Each server leads two regions of each load.
struct Cluster<'a> {
    service: Service,
    runtime: &'a Runtime,
    batched: Batched,
    /// A client of each server's etcd port, and a lease of it.
    fronts: Vec<(EtcdClient, i64)>,
    /// Whether the open watches have all keys.
    watches: Option<bool>,
}

impl<'a> Cluster<'a> {
    fn open(service: Service, is_raw: bool, runtime: &'a Runtime) -> Result<Self, String> {
        let servers = service.processes().len();
        let mut regions: Vec<Place> = Vec::new();
        for prefix in if is_raw { &[""][..] } else { &["", "etcd/k/"] } {
            regions.extend((0..2 * servers).map(|region| {
                // A server shares its first region with its neighbours, and its second one with other servers.
                let step = if region < servers { 1 } else { servers / 3 };
                (
                    [prefix.as_bytes(), &first_key(region)].concat().into(),
                    [0, 1, 2].map(|at| (region + at * step) % servers),
                )
            }));
        }
        regions
            .extend((!is_raw).then(|| (format!("etcd/k/{OTHER_KEYS}").into(), [1, 2, 3].map(|back| servers - back))));
        place(&service, &regions, runtime)?;
        let fronts = service.etcd_ports(runtime)?.into_iter();
        let fronts =
            try_join_all(fronts.map(async |front| etcd_client::grant(&front).await.map(|lease| (front, lease))));
        let fronts = runtime.block_on(fronts).map_err(|status| status.to_string())?;
        Ok(Self { batched: service.batched(runtime)?, service, runtime, fronts, watches: None })
    }

    fn cost(&mut self, work: Work, options: &Options) -> Result<Cost, String> {
        if let Work::Watched { all_keys, .. } = work {
            self.watch(all_keys)?;
        }
        self.load(work, options.warm_up, options);
        wait::pause(options.warm_up);
        let ((), idle_seconds, idle) = self.during(|| wait::pause(options.measured))?;
        let ([served, failed], seconds, busy) = self.during(|| self.load(work, options.measured, options))?;
        if served == 0 {
            return Err(format!("no request was served, {failed} failed"));
        }
        let own = |(busy, idle): (&f64, &f64)| (busy - idle * seconds / idle_seconds).max(0.0) / served as f64;
        let own = Vec::from_iter(busy.iter().zip(&idle).map(own));
        let [polls, calls, micros @ ..] = &own[..] else { unreachable!("`during` gives the two counts first") };
        let (busiest, most) =
            micros.iter().enumerate().max_by(|one, other| one.1.total_cmp(other.1)).expect("a server runs");
        println!(
            "{:6.0} requests/s, {failed} failed; each: {:.0} µs of CPU, {most:.0} at server {}, {polls:.1} polls, {calls:.1} calls",
            served as f64 / seconds,
            micros.iter().sum::<f64>(),
            busiest + 1
        );
        Ok(Cost { busiest_micros: *most, polls: *polls, calls: *calls })
    }

    fn watch(&mut self, all_keys: bool) -> Result<(), String> {
        if self.watches.replace(all_keys) == Some(all_keys) {
            return Ok(());
        }
        let keys = if all_keys { KeyRange::new("\0", "\0") } else { KeyRange::prefix(OTHER_KEYS) };
        for (front, _) in &self.fronts {
            let events = self.runtime.block_on(etcd_client::watch(front, keys.clone()));
            self.runtime.spawn(events.map_err(|status| status.to_string())?.for_each(async |_| {}));
        }
        Ok(())
    }

    /// Gives the result of some work, its seconds, and what it took: polls, calls, and each server's µs of CPU.
    fn during<T>(&self, work: impl FnOnce() -> T) -> Result<(T, f64, Vec<f64>), String> {
        let counts = || {
            let names = ["raftyard_txn_poll_duration_seconds_count", "raftyard_grpc_msg_from_stores_total"];
            // A raw cluster has neither.
            let count = |name| if self.fronts.is_empty() { Ok(0.0) } else { self.service.metric(name, self.runtime) };
            names.into_iter().map(count).collect::<Result<Vec<f64>, String>>()
        };
        let micros = || {
            let used = self.service.processes().iter().map(|server| cpu::of_process(server.for_what().1));
            Vec::from_iter(used.map(|used| used.as_secs_f64() * 1e6))
        };
        // The metrics come first and last, because they take CPU.
        let (before, began) = ([counts()?, micros()].concat(), Instant::now());
        let result = work();
        let (seconds, used) = (began.elapsed().as_secs_f64(), micros());
        let after = [counts()?, used].concat();
        Ok((result, seconds, after.iter().zip(before).map(|(after, before)| after - before).collect()))
    }

    /// Gives the numbers of the served and the failed requests.
    fn load(&self, work: Work, time: Duration, options: &Options) -> [u64; 2] {
        let servers = self.service.processes().len();
        let is_lone = matches!(work, Work::Watched { is_lone: true, .. });
        let writers = if is_lone { 1 } else { servers * options.size.unwrap_or(CLIENTS_PER_SERVER) as usize };
        let load = Load { writers, regions: 2 * servers, value_bytes: 256, rate: None };
        let end = Instant::now() + time;
        let client = async |writer: usize| {
            let (mut keys, mut counts) = (Keys::new(load, writer), [0, 0]);
            while Instant::now() < end {
                let front = (writer + counts[0] as usize) % servers;
                counts[usize::from(!self.request(work, front, keys.next()).await)] += 1;
                if is_lone {
                    tokio::time::sleep(LONE_PAUSE).await;
                }
            }
            counts
        };
        let counts = self.runtime.block_on(join_all((0..writers).map(client)));
        [0, 1].map(|at| counts.iter().map(|counts| counts[at]).sum())
    }

    async fn request(&self, work: Work, front: usize, Write { key, value, .. }: Write) -> bool {
        let batched = &self.batched;
        match (work, self.fronts.get(front)) {
            (Work::RawPut, _) | (_, None) => batched.raw_put(key, value).await,
            (Work::Transaction, _) => {
                let Some(now) = batched.timestamp().await else { return false };
                // Most keys are absent.
                batched.get(key.clone(), now).await;
                batched.put(key, value).await
            }
            (Work::Get, Some((front, _))) => front.range(RangeRequest { key, ..Default::default() }).await.is_ok(),
            (Work::Put | Work::Watched { .. }, Some((front, _))) => front.put(key, value).await.is_ok(),
            (Work::LeasedPut, Some((front, lease))) => etcd_client::put_leased(front, key, value, *lease).await.is_ok(),
            (Work::Grant, Some((front, _))) => etcd_client::grant(front).await.is_ok(),
        }
    }
}
