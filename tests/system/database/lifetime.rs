//! A `Database` outlives its servers.

use raftyard::watch::Start;
use raftyard::{Database, connect};
use tokio::time::timeout;

use super::connections::shape;
use super::suite::SECOND;
use crate::support::process::Process;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

async fn write(db: &Database, key: &str) {
    until("a write passes", async || db.put(key, "1").await.map_err(|error| error.to_string())).await;
}

#[test]
fn a_watch_that_rests_through_a_crash_of_all_servers_stops_no_write() {
    run(async {
        let mut cluster = Cluster::start(shape()).await;
        let db = connect(cluster.endpoints()).await.unwrap();
        let mut watch = db.watch("w".."x", Start::Now, Default::default()).await.unwrap();
        watch.next().await.unwrap().unwrap();
        cluster.stores.iter_mut().for_each(Process::kill);
        // These batches come while the watch looks for the servers.
        for _ in 0..3 {
            watch.next().await.unwrap().unwrap();
        }
        cluster.stores.iter_mut().for_each(Process::start);
        cluster.ready().await;
        write(&db, "cursor").await;
        write(&db, "w").await;
        while watch.next().await.unwrap().unwrap().changes.is_empty() {}
    });
}

#[test]
fn a_silent_first_address_costs_no_lock() {
    run(async {
        let cluster = Cluster::start(shape()).await;
        cluster.lead_coordinator(0).await;
        let db = connect(cluster.endpoints()).await.unwrap();
        let lock = db.lock("report", 15 * SECOND).await.unwrap();
        cluster.stores[0].pause();
        let loss = timeout(20 * SECOND, lock.lost()).await;
        assert!(loss.is_err(), "{loss:?}");
        write(&db, "a").await;
    });
}

#[test]
fn a_client_goes_on_when_all_its_addresses_are_gone() {
    run(async {
        let mut cluster = Cluster::start(ClusterShape { stores: 1, ..shape() }).await;
        let db = connect(cluster.endpoints()).await.unwrap();
        write(&db, "a").await;
        let old = cluster.store_id(0).await.to_string();
        let new = cluster.add_store().await;
        let ctl = |words: &[&str]| match cluster.start_ctl(&[cluster.stores[new].address.clone()], words).end() {
            (status, said) if status.success() => Ok(said),
            (_, said) => Err(said),
        };
        ctl(&["config", "set", "low-space-ratio", "1"]).unwrap();
        until("the drain begins", async || ctl(&["store", "remove", &old])).await;
        until("the drain ends", async || {
            let said = ctl(&["store", &old])?;
            if said.contains("Tombstone") { Ok(()) } else { Err(said) }
        })
        .await;
        write(&db, "a").await;
        cluster.stores[0].kill();
        write(&db, "a").await;
    });
}

#[test]
fn a_cluster_that_has_grown_from_one_server_is_healthy_only_with_three_replicas() {
    run(async {
        let mut cluster = Cluster::start(ClusterShape { stores: 1, ..shape() }).await;
        let db = connect(cluster.endpoints()).await.unwrap();
        write(&db, "order").await;
        cluster.healthy().await;
        cluster.add_store().await;
        cluster.add_store().await;
        let said = cluster.ctl(&["health"]).unwrap_err();
        assert!(said.contains("only one replica") && said.contains("config set replication.max-replicas 3"), "{said}");
        cluster.ctl(&["config", "set", "replication.max-replicas", "3"]).unwrap();
        cluster.healthy().await;
        let addresses = Vec::from_iter(cluster.stores.iter().map(|store| store.address.clone()));
        let db = connect(addresses).await.unwrap();
        cluster.stores[0].kill();
        let order = until("a read passes", async || db.get("order").await.map_err(|error| error.to_string())).await;
        assert_eq!(order.unwrap(), "1");
    });
}
