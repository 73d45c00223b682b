//! The coordinator's disk is lost, and a new one is made out of what the stores know.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use client::store_report;

use crate::support::process::Process;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http, run};

/// A key of each region of the default shape.
const ONE_OF_EACH_REGION: [&str; 6] = ["a", "e", "i", "n", "s", "x"];

/// Ids that are drawn before the loss: more than are reserved at once.
const DRAWN: u32 = 5000;

/// Stores that report often, so that the test need not wait until they know something.
async fn cluster() -> Cluster {
    Cluster::start(ClusterShape::default().setting("RAFTSTORE__PD_STORE_HEARTBEAT_INTERVAL_MS", 100)).await
}

async fn write(cluster: &Cluster, value: &str) {
    let client = cluster.raw_client().await;
    for region in ONE_OF_EACH_REGION {
        client.put(region, value.to_owned()).await.unwrap();
    }
}

async fn check(cluster: &Cluster, value: &str) {
    let client = cluster.raw_client().await;
    for region in ONE_OF_EACH_REGION {
        assert_eq!(client.get(region).await.unwrap().as_deref(), Some(value.as_bytes()), "{region}");
    }
}

/// Every id that the cluster's regions have.
async fn ids(cluster: &Cluster) -> BTreeSet<u64> {
    let regions = cluster.routes().await.into_iter().map(|route| route.descriptor);
    regions.flat_map(|region| region.peers.into_iter().map(|peer| peer.id.0).chain([region.id.0])).collect()
}

/// Cuts the region of a key there.
async fn split(cluster: &Cluster, key: &str) {
    let known = ids(cluster).await;
    let hex: String = key.bytes().map(|byte| format!("{byte:02X}")).collect();
    until("the region splits", async || {
        let (route, leader) = cluster.route(key.as_bytes()).await;
        // A leadership that moves leaves the outcome of an earlier try unknown.
        if route.descriptor.range.start == key {
            return Ok(());
        }
        let path = format!("/regions/{}/split", route.descriptor.id);
        let address = &cluster.stores[leader].status_address;
        let answer = http::send(address, "POST", &path, &format!("{{\"keys\": [\"{hex}\"]}}")).await;
        let (status, body) = answer.map_err(|error| error.to_string())?;
        if status == 200 { Ok(()) } else { Err(body) }
    })
    .await;
    until("the coordinator knows the new region", async || {
        let now = ids(cluster).await;
        if now.len() > known.len() { Ok(()) } else { Err(format!("it knows {now:?}")) }
    })
    .await;
}

/// Ends the coordinator and loses its disk.
fn lose_coordinator(cluster: &mut Cluster) {
    cluster.coordinator.kill();
    fs::remove_dir_all(&cluster.coordinator.data_dir).unwrap();
}

/// A coordinator that is made anew asks each store only once.
async fn until_stores_answer(cluster: &Cluster) {
    for store in &cluster.stores {
        until("a store that waits answers", async || {
            let answer = store_report(&store.address, Duration::from_secs(5), &net::Security::plain()).await;
            answer.map_err(|error| error.to_string())
        })
        .await;
    }
}

#[test]
fn a_lost_coordinator_is_made_anew_from_its_stores() {
    run(async {
        let mut cluster = cluster().await;
        write(&cluster, "before").await;
        let cluster_id = cluster.pd().await.cluster_id();
        let drawn = cluster.pd().await.alloc_ids(DRAWN).await.unwrap();
        let (before, timestamps) = (ids(&cluster).await, cluster.timestamps().await);
        for store in &cluster.stores {
            until("the store knows how many ids were given", async || {
                let known = store_report(&store.address, Duration::from_secs(5), &net::Security::plain())
                    .await
                    .map_err(|error| error.to_string())?;
                let ids = known.bounds.map_or(0, |bounds| bounds.ids);
                if ids >= *drawn.end() { Ok(()) } else { Err(format!("it was told {ids}")) }
            })
            .await;
        }
        lose_coordinator(&mut cluster);
        cluster.stores[2].kill();

        // One store names the others, and where the one is that is down.
        let first = cluster.stores[0].address.clone();
        cluster.coordinator.start_once_with(&["--recover-from", &first]);
        cluster.ready().await;
        let roll = cluster.coordinator.logged(&["the coordinator is made anew"]).await;
        let missing = roll.split("missing stores: ").nth(1).unwrap();
        assert!(missing.contains(&cluster.stores[2].address) && !missing.contains(&first), "{roll}");
        assert_eq!(cluster.pd().await.cluster_id(), cluster_id);
        check(&cluster, "before").await;
        write(&cluster, "without one store").await;

        // The store that was down, and each of the others, is taken in as who it was.
        cluster.restart(2).await;
        for store in 0..3 {
            let ended = cluster.stores[store].stop().await;
            assert!(ended.status.success(), "{}", ended.log);
            cluster.leaders_known().await;
            cluster.restart(store).await;
        }
        cluster.caught_up().await;
        check(&cluster, "without one store").await;
        let stores = cluster.pd().await.get_all_stores().await.unwrap();
        let known: BTreeSet<&str> = stores.iter().map(|store| store.address.as_str()).collect();
        assert_eq!(known, cluster.stores.iter().map(|store| store.address.as_str()).collect());
        assert_eq!(ids(&cluster).await, before, "nothing was made twice");

        split(&cluster, "b").await;
        let fresh: Vec<u64> = ids(&cluster).await.difference(&before).copied().collect();
        assert!(fresh.len() == 4 && fresh.iter().all(|id| id > drawn.end()), "{fresh:?} behind {drawn:?}");
        let later = cluster.timestamps().await;
        assert!(later.0 > timestamps.1, "{timestamps:?}, then {later:?}");

        // From here on it is a coordinator like any other.
        cluster.coordinator.kill();
        cluster.coordinator.start();
        cluster.ready().await;
        split(&cluster, "c").await;
        check(&cluster, "without one store").await;
        let latest = cluster.timestamps().await;
        assert!(latest.0 > later.1, "{later:?}, then {latest:?}");
        cluster.assert_no_panic();
    });
}

/// After a power cut the stores wait for their coordinator, and the coordinator for the stores.
#[test]
fn stores_that_wait_for_their_coordinator_tell_what_they_know() {
    run(async {
        let mut cluster = cluster().await;
        write(&cluster, "before").await;
        lose_coordinator(&mut cluster);
        cluster.stores.iter_mut().for_each(Process::kill);
        cluster.stores.iter_mut().for_each(Process::start);
        let addresses: Vec<&str> = cluster.stores.iter().map(|store| store.address.as_str()).collect();
        until_stores_answer(&cluster).await;
        let addresses = addresses.join(",");
        cluster.coordinator.start_once_with(&["--recover-from", &addresses]);
        cluster.ready().await;
        check(&cluster, "before").await;
        cluster.assert_no_panic();
    });
}

#[test]
fn a_coordinator_is_not_made_where_it_would_do_harm() {
    run(async {
        let mut cluster = cluster().await;
        let addresses: Vec<String> = cluster.stores.iter().map(|store| store.address.clone()).collect();
        let refuses = async |coordinator: &mut Process, flags: &[&str], part: &str| {
            coordinator.start_once_with(flags);
            let ended = coordinator.end().await;
            assert!(!ended.status.success() && ended.log.contains(part), "{part:?} is not in {}", ended.log);
        };
        cluster.coordinator.kill();
        refuses(&mut cluster.coordinator, &["--recover-from", &addresses[0]], "holds a coordinator").await;

        fs::remove_dir_all(&cluster.coordinator.data_dir).unwrap();
        cluster.stores[1..].iter_mut().for_each(Process::kill);
        refuses(&mut cluster.coordinator, &["--recover-from", &addresses[0]], "too little of the cluster was found")
            .await;
        refuses(&mut cluster.coordinator, &["--recover-from", &addresses[1]], "no store at --recover-from").await;

        // What was refused left nothing behind that stands in the way.
        cluster.stores[1..].iter_mut().for_each(Process::start);
        until_stores_answer(&cluster).await;
        cluster.coordinator.start_once_with(&["--recover-from", &addresses.join(",")]);
        cluster.ready().await;
        cluster.assert_no_panic();
    });
}
