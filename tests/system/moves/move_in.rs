//! A single coordinator moves into its stores under a load, and no client sees an error.

use std::fs;
use std::path::Path;

use super::ending::{Clients, check_logs, check_same, stop};
use super::restless;
use super::upgrade::replace;
use crate::support::process::this_version;
use crate::support::timestamps::Timestamps;
use crate::support::wait::until;
use crate::support::{Cluster, http};

const MOVE_IN: [&str; 5] = ["coordinator", "move-in", "--yes", "--timeout", "100"];

/// A cluster that begins with the program of a released version is upgraded first.
pub async fn under_load(released: Option<&Path>) {
    let first = released.map_or_else(this_version, Path::to_owned);
    let mut cluster = Cluster::start_placed(restless(), |process, _| process.of_version(&first)).await;
    let clients = Clients::start(&cluster).await;
    clients.progress().await;
    if released.is_some() {
        upgrade(&mut cluster).await;
    }
    let timestamps = Timestamps::start(&cluster, 2);
    // The coordinator learns the release of a store from its next report.
    println!("{}", until("the coordinator has moved", async || cluster.ctl(&MOVE_IN)).await);
    clients.progress().await;

    // Also after a restart the old process gives no timestamp by itself, and still leads new clients to the stores.
    let before = cluster.timestamps().await;
    replace(&mut cluster.coordinator, &this_version()).await;
    cluster.leaders_known().await;
    let after = cluster.timestamps().await;
    assert!(before.1 < after.0, "timestamps went back: {before:?}, then {after:?}");
    let status = http::json(&cluster.coordinator.status_address, "/status").await.unwrap();
    assert!(status["leader"] == false && status["moved_to"].as_array().unwrap().len() == 3, "{status}");

    let (given, failed) = timestamps.finish().await;
    assert!(given > 0 && failed == 0, "{failed} requests for timestamps have failed, and {given} were answered");

    cluster.shape.is_hosted = true;
    for store in 0..cluster.stores.len() {
        cluster.lead_coordinator(store).await;
        cluster.stores[store].seeds = cluster.endpoints();
        replace(&mut cluster.stores[store], &this_version()).await;
        let log = cluster.stores[store].whole_log();
        assert!(log.contains("the store hands the coordinator over"), "store {store} has stopped as the leader");
    }
    assert!(cluster.coordinator.stop().await.status.success());
    let page = clients.judge(&cluster).await;
    assert_eq!(page.counts()[1], 0, "a client that repeats its writes sees no error");
    cluster.healthy().await;
    no_second_coordinator(&mut cluster).await;
    cluster.caught_up().await;
    check_logs(&cluster);
    check_same(&stop(&mut cluster.stores).await, &page);
    if let Some(released) = released {
        released.clone_into(&mut cluster.stores[0].program);
        cluster.stores[0].start();
        let ended = cluster.stores[0].end().await;
        assert!(!ended.status.success() && ended.log.contains("newer build"), "{}", ended.log);
    }
}

/// Upgrades all processes. There is no move while a store of the released version is left.
async fn upgrade(cluster: &mut Cluster) {
    replace(&mut cluster.coordinator, &this_version()).await;
    for store in 0..cluster.stores.len() {
        let refusal = cluster.ctl(&MOVE_IN).expect_err("a store of the released version is left");
        println!("no move yet: {refusal}");
        replace(&mut cluster.stores[store], &this_version()).await;
    }
}

async fn no_second_coordinator(cluster: &mut Cluster) {
    fs::remove_dir_all(&cluster.coordinator.data_dir).unwrap();
    for address in [&cluster.stores[0].address, &cluster.stores[0].status_address] {
        cluster.coordinator.start_once_with(&["--recover-from", address, "--recover-incomplete"]);
        let ended = cluster.coordinator.end().await;
        assert!(ended.status.code() == Some(2) && ended.log.contains("RY-SERVER-013"), "{}", ended.log);
    }
}
