//! Three store processes and a coordinator with real disks, under SIGKILL, SIGSTOP, clock jumps and broken connections,
//! while TiKV's client works on them. A plan drawn from a seed disturbs them; then everything is healed, and
//!
//! - every process runs on, no process has panicked or given up, and all regions serve,
//! - the history of what the clients saw is linearizable, compare-and-swap has counted right, timestamps have only
//!   grown,
//! - everything that was acknowledged is there, and nothing that no client wrote,
//! - and all stores hold the same on disk.
//!
//! Other rounds run [`transactions`], [`etcd`] and [`backups`] under the same faults. With every second seed the stores
//! host the coordinator. [`everything`] has all features at once, under mild faults that last.
//!
//! The seed decides the faults, their times and the cluster's settings. It does not decide how threads and packets
//! fall, so that a failure comes back with its seed often, not always.
//!
//! `CHAOS_SEED` gives the first seed, `CHAOS_MINUTES` lets rounds of ever new seeds follow each other, `CHAOS_NETWORK`
//! is the only network to use (`proxies` or `namespaces`, which then must be possible).
//!
//! Reading order: this file, [`plan`], [`disturber`], [`network`], then the two networks and what is checked.

mod backups;
mod clocks;
mod connected;
mod disturber;
mod etcd;
mod everything;
mod leaders;
mod mover;
pub mod namespaces;
pub mod network;
pub mod plan;
mod probes;
pub mod proxies;
mod sockets;
mod transactions;

use std::collections::BTreeSet;
use std::env;
use std::time::Duration;

use client::admin::AdminClient;
use disturber::Disturber;
use namespaces::Namespaces;
use network::Network;
use plan::Party;
use probes::Probes;
use proxies::Proxies;
use runtime::spawn::{Spawner, ThreadSpawner};
use testkit::ports::free_address;
use types::seed::Rng;
use types::{ColumnFamily, StoreId};

use crate::client_go::program::Program;
use crate::etcd::calls::{Endpoint, Wire};
use crate::support::contents::Contents;
use crate::support::counter::count;
use crate::support::history;
use crate::support::ledger::Ledger;
use crate::support::load::Load;
use crate::support::placement::Placement;
use crate::support::process::{Process, start_spawner};
use crate::support::settings::{minutes, seeds_for};
use crate::support::timestamps::Timestamps;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, disks, run_within};

const STORES: usize = 3;
/// How long a round is disturbed.
const LENGTH: Duration = Duration::from_secs(25);
/// Only a round that hangs takes longer.
const ROUND_BOUND: Duration = Duration::from_secs(480);
/// Requests that are answered after the disturbance, before it is looked at what was seen.
const REQUESTS_AFTER: u64 = 500;

#[test]
fn behind_proxies() {
    rounds("proxies", proxies, round);
}

#[test]
#[ignore = "make chaos runs it"]
fn in_namespaces() {
    on_own_thread(|| rounds("namespaces", || Ok(Box::new(Namespaces::enter(STORES)?)), round));
}

#[test]
fn transactions_behind_proxies() {
    let Some(program) = Program::build() else { return };
    rounds("proxies", proxies, async |seed, network| transactions::round(&program, seed, network).await);
}

#[test]
#[ignore = "make chaos runs it"]
fn transactions_in_namespaces() {
    let Some(program) = Program::build() else { return };
    on_own_thread(move || {
        let round = async |seed, network| transactions::round(&program, seed, network).await;
        rounds("namespaces", || Ok(Box::new(Namespaces::enter(mover::STORES)?)), round);
    });
}

#[test]
fn etcd_behind_proxies() {
    let Some(program) = etcd::program() else { return };
    rounds("proxies", proxies, async |seed, network| etcd::round(&program, seed, network).await);
}

#[test]
#[ignore = "make chaos runs it"]
fn etcd_in_namespaces() {
    let Some(program) = etcd::program() else { return };
    on_own_thread(move || {
        let round = async |seed, network| etcd::round(&program, seed, network).await;
        rounds("namespaces", || Ok(Box::new(Namespaces::enter(mover::STORES)?)), round);
    });
}

#[test]
fn a_follower_of_a_bank_behind_proxies() {
    rounds("proxies", proxies, backups::round);
}

#[test]
#[ignore = "make chaos runs it"]
fn everything_under_lasting_faults() {
    rounds_of_everything(STORES, Duration::ZERO);
}

#[test]
#[ignore = "make chaos runs it"]
fn everything_on_seven_servers() {
    rounds_of_everything(7, Duration::ZERO);
}

#[test]
#[ignore = "make chaos runs it"]
fn everything_with_50_ms_between_servers() {
    rounds_of_everything(STORES, Duration::from_millis(50));
}

fn rounds_of_everything(stores: usize, round_trip: Duration) {
    let Some(program) = etcd::program() else { return };
    let can_mount = disks::enter_namespace().inspect_err(|error| println!("no disk fills up: {error}")).is_ok();
    // Processes are started by a thread that sees the disks.
    start_spawner();
    let round = async |seed, network| everything::round(&program, seed, network, stores, can_mount).await;
    rounds("proxies", || Ok(Box::new(Proxies::far(round_trip))), round);
}

/// B11: the coordinator's new leader gets no report from store 2.
#[test]
fn raw_keys_have_routes_while_a_link_to_the_coordinator_is_broken() {
    run_within(ROUND_BOUND, async {
        let mut network = Proxies::default();
        let place = |process, store: Option<usize>| network.place(Party::Store(store.unwrap()), process);
        let split_keys = ["g", "n", "t"].map(String::from).to_vec();
        let shape = ClusterShape { split_keys, api: Some("raw"), ..ClusterShape::default() }.hosted();
        let cluster = Cluster::start_placed(shape, place).await;
        cluster.ctl(&["put", "a", "found"]).unwrap();
        cluster.lead_coordinator(0).await;
        let placement = Placement::of(&cluster).await;
        placement.pause_schedulers().await;
        let region = until("the routes", async || placement.routes().await).await[0].descriptor.id.to_string();
        let store = cluster.store_id(2).await.to_string();
        until("store 2 leads a region", async || cluster.ctl(&["transfer", &region, &store])).await;
        network.set_cut(Party::Store(1), Party::Store(2), true);
        network.set_cut(Party::Store(2), Party::Store(1), true);
        cluster.lead_coordinator(1).await;
        let pairs = until("a new client reads all regions", async || cluster.ctl(&["export"])).await;
        assert!(pairs.contains("found"), "{pairs}");
    });
}

/// The server at one end has no replica. The other end leads the coordinator and the keys (B11).
#[test]
fn a_port_serves_while_its_link_to_a_store_without_a_common_region_is_broken() {
    run_within(ROUND_BOUND, async {
        let mut network = Proxies::default();
        let ports = [(); 4].map(|()| free_address());
        let place = |process, store: Option<usize>| {
            network.place(Party::Store(store.unwrap()), process).flag("--etcd-addr", &ports[store.unwrap()])
        };
        let shape = ClusterShape { split_keys: Vec::new(), spare_stores: 1, ..ClusterShape::default() };
        let cluster = Cluster::start_placed(shape.transactional().hosted(), place).await;
        let placement = Placement::of(&cluster).await;
        placement.pause_schedulers().await;
        let admin = AdminClient::new(cluster.endpoints(), ROUND_BOUND);
        let voters = until("three voters", async || {
            let voters = admin.hosting().await.map_err(|error| error.to_string())?.voters;
            if voters.len() == 3 {
                Ok(BTreeSet::from_iter(voters.into_iter().map(StoreId)))
            } else {
                Err(format!("{voters:?}"))
            }
        })
        .await;
        placement.put_on("etcd/k/key", &voters).await;
        let mut empty = 0;
        while voters.contains(&StoreId(cluster.store_id(empty).await)) {
            empty += 1;
        }
        let leader = (empty + 1) % ports.len();
        cluster.lead_coordinator(leader).await;
        let region = until("the routes", async || placement.routes().await).await[0].descriptor.id.to_string();
        let store = cluster.store_id(leader).await.to_string();
        until("that store leads the keys", async || cluster.ctl(&["transfer", &region, &store])).await;
        let port = Endpoint::new(&ports[empty], Wire::Json);
        port.insist("key", "before").await;
        network.set_cut(Party::Store(leader), Party::Store(empty), true);
        network.set_cut(Party::Store(empty), Party::Store(leader), true);
        port.insist("key", "served").await;
    });
}

fn proxies() -> Result<Box<dyn Network>, String> {
    Ok(Box::new(Proxies::default()))
}

/// Runs a test on a thread that takes the namespace of the test with it when it ends.
fn on_own_thread(test: impl FnOnce() + Send + 'static) {
    let inside = ThreadSpawner.spawn("in-namespaces", Box::new(test)).unwrap();
    assert!(inside.join().is_ok(), "the thread of the test has panicked");
}

/// How long the rounds of a test in this network may take. `None` if another network is wanted.
fn share_of_time(network: &str) -> Option<Duration> {
    // Raw requests, transactions and etcd's client run in each network. The five other kinds run only behind
    // proxies. Unless a network is named, the exchange of stores takes four more shares.
    let shares = match env::var("CHAOS_NETWORK").ok().as_deref() {
        None => 15,
        Some(only) if only != network => {
            println!("skipped: CHAOS_NETWORK asks for {only}");
            return None;
        }
        Some("proxies") => 8,
        Some(_) => 3,
    };
    Some(Duration::from_secs(minutes() * 60 / shares))
}

/// One round, or as many as fit into the time that was asked for, each in a fresh network.
fn rounds(
    name: &str,
    network: impl Fn() -> Result<Box<dyn Network>, String>,
    round: impl AsyncFn(u64, Box<dyn Network>),
) {
    let Some(length) = share_of_time(name) else { return };
    for seed in seeds_for(length) {
        let network = match network() {
            Ok(network) => network,
            Err(reason) if env::var_os("CHAOS_NETWORK").is_some() => panic!("{reason}"),
            Err(reason) => return println!("skipped: {reason}"),
        };
        println!("CHAOS_SEED={seed} CHAOS_NETWORK={name}");
        run_within(ROUND_BOUND, round(seed, network));
    }
}

async fn round(seed: u64, network: Box<dyn Network>) {
    let shape = ClusterShape { is_hosted: seed.is_multiple_of(2), ..shape(seed) };
    let steps = plan::draw(seed, LENGTH, STORES, shape.is_hosted, network.abilities());
    println!("hosted: {}; settings: {:?}", shape.is_hosted, shape.settings);
    steps.iter().for_each(|step| println!("{step}"));

    let mut disturber = Disturber::start(shape, network).await;
    let clients = [disturber.cluster.tikv_client().await, disturber.cluster.tikv_client().await];
    let ours = disturber.cluster.raw_client_that_writes_once().await;
    let load = Load::start(&clients, 4, Some(&ours));
    let ledger = Ledger::start(&clients[0], 6, Duration::ZERO);
    let probes = Probes::start(&disturber.cluster).await;
    let timestamps = Timestamps::start(&disturber.cluster, 2);
    let counter = clients[1].clone();
    let counting = tokio::spawn(async move { count(&counter, "n/counter", 4, 30).await });
    disturber.disturb(&steps).await;

    let mut cluster = disturber.cluster;
    cluster.ready().await;
    load.progress(REQUESTS_AFTER).await;
    let finished = load.finish(&cluster.tikv_client().await).await;
    let page = ledger.finish().await;
    let [acknowledged, unknown] = page.counts();
    println!("{}; errors: {}", finished.counts, finished.errors);
    println!("the ledger: {acknowledged} writes acknowledged, {unknown} of unknown outcome");
    probes.read_at_a_follower().await;
    let leased = until("a read under a lease", async || {
        let mut leased = 0.0;
        for store in 0..STORES {
            leased += cluster.metric(store, "raftyard_lease_read_total").await;
        }
        if leased > 0.0 { Ok(leased) } else { Err("the stores count none".to_owned()) }
    })
    .await;
    let (probed, [answered, reads, at_followers]) = probes.finish().await;
    println!(
        "{answered} probes answered: {reads} reads, {at_followers} of them at a store that had just refused as a follower"
    );
    println!("{leased} reads under leases since the stores started last");
    println!("{} timestamps", timestamps.finish().await.0);
    println!("the counter: {:?}", counting.await.expect("the counter is right"));
    history::check(&finished.operations).unwrap_or_else(|found| panic!("{found}"));
    history::check(&probed).unwrap_or_else(|found| panic!("probes: {found}"));

    cluster.caught_up().await;
    page.check(&page.read(&cluster.raw_client().await).await).unwrap_or_else(|found| panic!("clients see: {found}"));
    cluster.assert_no_panic();
    cluster.stores.iter().for_each(Process::terminate);
    for store in &mut cluster.stores {
        let ended = store.end().await;
        assert!(ended.status.success(), "{} ended with {}:\n{}", store.name, ended.status, ended.log);
    }
    let contents: Vec<_> = cluster.stores.iter().map(Contents::of).collect();
    for (store, other) in cluster.stores.iter().zip(&contents).skip(1) {
        let (first, second) = (&cluster.stores[0].name, &store.name);
        contents[0].check_same(other).unwrap_or_else(|found| panic!("{first} and {second} differ: {found}"));
    }
    page.check(&contents[0].family(ColumnFamily::Write)).unwrap_or_else(|found| panic!("the disks hold: {found}"));
    println!("every store holds the same {} keys", contents[0].keys());
}

/// A cluster whose settings make it flush, compact and delete all the time, or hardly ever.
fn shape(seed: u64) -> ClusterShape {
    let mut rng = Rng::new(!seed);
    let mut one_of = |values: &[u64]| values[rng.below(values.len() as u64) as usize];
    ClusterShape::default()
        .setting("RAFTSTORE__RAFT_POLLERS", one_of(&[1, 2]))
        .setting("RAFTSTORE__APPLY_POLLERS", one_of(&[1, 2]))
        .setting("RAFTSTORE__LOG_WRITER_THREAD", one_of(&[0, 1]) == 1)
        .setting("RAFTSTORE__COMPACT_ENTRIES", one_of(&[16, 128, 1024]))
        .setting("RAFTSTORE__MAX_UNFLUSHED_AGE_MS", one_of(&[300, 2_000, 600_000]))
        .setting("RAFTSTORE__MAX_UNFLUSHED_LOG_BYTES", one_of(&[256 << 10, 4 << 20, 1 << 40]))
        .setting("LOG_ENGINE__MEMTABLE_BYTES", one_of(&[1 << 20, 64 << 20]))
        .setting("STATE_ENGINE__MEMTABLE_BYTES", one_of(&[1 << 20, 16 << 20]))
        .setting("STORAGE__VERSION_CACHE_BYTES", one_of(&[1 << 10, 1 << 10, 16 << 20]))
}
