//! A cluster of a released version that becomes one of this version: one process after the other, under a load. And a
//! coordinator of this version that balances stores of the released version, and then makes way for the released one
//! again.

use std::path::Path;

use serde_json::json;
use types::seed::Rng;

use super::ending::{Clients, check_empty, check_logs, check_same, stop};
use super::restless;
use crate::support::placement::Placement;
use crate::support::process::{Process, this_version};
use crate::support::settings::is_first_version;
use crate::support::{Cluster, ClusterShape, bands};

/// Peers that are moved between stores of both versions, at each step.
const MOVES: usize = 4;
/// Leaderships that are handed over at each step.
const TRANSFERS: usize = 4;
/// Regions that end in their neighbours at each step at which all processes know merges.
const MERGES: usize = 3;
/// Where regions are cut, one key at each step.
const CUTS: [&str; 5] = ["b", "f", "k", "p", "t"];

/// Upgrades a cluster whose processes are begun with the program of a released version. The seed says which process
/// comes when.
pub async fn one_by_one(seed: u64, released: &Path) {
    let mut rng = Rng::new(seed);
    // Stores that were away for a moment are behind the logs of the others, so that snapshots go both ways.
    let shape =
        restless().setting("RAFTSTORE__MAX_ENTRY_BYTES", 64 << 10).setting("RAFTSTORE__MAX_LOG_BYTES", 256 << 10);
    let mut cluster = Cluster::start_placed(shape, |process, _| process.of_version(released)).await;
    let placement = Placement::of(&cluster).await;
    let clients = Clients::start(&cluster).await;
    clients.progress().await;
    // The first release alone knows no merges.
    let released_merges = std::env::var_os("RAFTYARD_RELEASED_MERGES").is_some();
    if released_merges {
        // So this version also restarts on merges that the released version has written.
        placement.merge_and_cut(&mut rng, MERGES).await;
    }

    let knows_backups = !is_first_version(released);
    let first_backup = copy_out(&cluster);
    assert_eq!(first_backup.is_ok(), knows_backups, "{first_backup:?}");
    assert!(first_backup.err().is_none_or(|refusal| refusal.contains("upgrade")));

    let mut order: Vec<Option<usize>> = (0..cluster.stores.len()).map(Some).chain([None]).collect();
    for (step, cut) in CUTS.into_iter().enumerate() {
        if order.is_empty() {
            break;
        }
        let next = order.swap_remove(rng.below(order.len() as u64) as usize);
        let process = next.map_or(&mut cluster.coordinator, |store| &mut cluster.stores[store]);
        replace(process, &this_version()).await;
        println!("step {step}: {} is of this version", process.name);
        if step == 0 {
            // A fourth store, of this version, joins the mixed cluster.
            cluster.add_store().await;
        }
        cluster.leaders_known().await;
        let ids = placement.ids(&cluster.stores).await;
        placement.split_at(cut).await;
        placement.spread_over(&ids).await;
        placement.shuffle(&mut rng, &ids, MOVES).await;
        placement.hand_over(&mut rng, TRANSFERS).await;
        if released_merges || order.is_empty() {
            placement.merge_and_cut(&mut rng, MERGES).await;
            println!("step {step}: {MERGES} regions have merged");
        } else {
            println!("no merge yet: {}", placement.refuses_merge().await);
        }
        if let Err(refusal) = copy_out(&cluster) {
            assert!(!knows_backups && !order.is_empty() && refusal.contains("upgrade"), "{refusal}");
        }
        clients.progress().await;
    }
    assert!(order.is_empty(), "every process was upgraded");

    // With the fourth store gone, each of the others holds everything.
    let mut fourth = cluster.stores.split_off(3);
    let leaving = placement.id(&fourth[0]).await;
    placement.let_leave(leaving).await;
    placement.gone(leaving).await;
    placement.settled_on(&placement.ids(&cluster.stores).await).await;
    let page = clients.judge(&cluster).await;
    assert_eq!(page.counts()[1], 0, "a client that repeats its writes sees no error");
    cluster.caught_up().await;
    check_logs(&cluster);
    check_empty(&stop(&mut fourth).await);
    check_same(&stop(&mut cluster.stores).await, &page);
}

/// An export works with all versions. Gives the outcome of a backup, which needs leaders of this version.
fn copy_out(cluster: &Cluster) -> Result<String, String> {
    assert!(cluster.ctl(&["export"]).unwrap().contains(r#"{"key"#));
    cluster.ctl(&["backup", "create", tempfile::tempdir().unwrap().path().to_str().unwrap()])
}

/// Upgrades the coordinator alone, lets its schedulers work on the released stores, and goes back to the released
/// coordinator.
pub async fn coordinator_and_back(released: &Path) {
    let split_keys = ('b'..='z').step_by(2).map(String::from).collect();
    let shape = ClusterShape { split_keys, ..restless() };
    let mut cluster = Cluster::start_placed(shape, |process, _| process.of_version(released)).await;
    let placement = Placement::of(&cluster).await;
    let clients = Clients::start(&cluster).await;
    clients.progress().await;

    replace(&mut cluster.coordinator, &this_version()).await;
    // The coordinator refuses a setting while it loads.
    cluster.leaders_known().await;
    // The clients are as fast as the machine allows. Above the floor their load may keep the counts uneven (B2).
    placement.configure(json!({ "load-floor": 1_000_000, "leader-rest-time": "1s" })).await;
    cluster.add_store().await;
    let ids = placement.ids(&cluster.stores).await;
    println!("a store of this version has joined: {}", bands::reached(&placement, &ids).await);
    assert!(placement.begun_by("fill").await > 0, "no scheduler has filled the new store");

    let evicted = placement.id(&cluster.stores[0]).await;
    placement.ctl(&["scheduler", "evict", &evicted.to_string()], "");
    let shares = bands::Shares::of(&placement.routes().await.unwrap(), &ids);
    assert_eq!(shares.leaders[&evicted], 0, "{shares}");
    println!("store {evicted} of the released version is evicted: {shares}");
    placement.ctl(&["scheduler", "unevict", &evicted.to_string()], "");
    println!("store {evicted} leads again: {}", bands::reached(&placement, &ids).await);
    placement.pause_schedulers().await;
    placement.ctl(&["rule", "set", "-"], r#"{"id": "middle", "from": "h", "to": "n", "replicas": 3}"#);
    clients.progress().await;

    // The released coordinator could not keep the pauses and the rule. It must not serve without them.
    cluster.coordinator.stop_in_order().await;
    released.clone_into(&mut cluster.coordinator.program);
    cluster.coordinator.start();
    let refusal = cluster.coordinator.logged(&["use a newer build"]);
    println!("the released coordinator refuses: {}", refusal.await);
    placement.operators().await.expect_err("the released coordinator serves without the records");
    cluster.coordinator.kill();
    cluster.coordinator.start_as(&this_version()).await;

    placement.ctl(&["rule", "remove", "middle"], "");
    placement.configure(json!({ "load-floor": 2000, "leader-rest-time": "1m" })).await;
    placement.ctl(&["scheduler", "resume", "all"], "");
    replace(&mut cluster.coordinator, released).await;
    cluster.leaders_known().await;
    placement.shuffle(&mut Rng::new(1), &ids, MOVES).await;
    placement.settled_on(&ids).await;
    println!("the released coordinator serves again, and has moved {MOVES} peers");

    let page = clients.judge(&cluster).await;
    assert_eq!(page.counts()[1], 0, "a client that repeats its writes sees no error");
    check_logs(&cluster);
}

/// Stops a process gracefully, and starts it on its data with another program.
pub async fn replace(process: &mut Process, program: &Path) {
    process.stop_in_order().await;
    process.start_as(program).await;
}
