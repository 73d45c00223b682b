//! Each cause of a slow request names its phase, with each kind of client.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join;
use overview::activity::{Slow, SlowRequest};
use raftyard::embedded::{Level, Logger, closure_logger};
use raftyard::{Config, ConnectOptions, KeyRange, LocalNetwork, Store, StoreId, TxnOptions};
use serde_json::json;
use tikv_client::TransactionClient;
use tokio::time::timeout;

use crate::etcd::Fronts;
use crate::etcd::calls::{base64, with_prefix};
use crate::support::disks::SlowDisks;
use crate::support::process::line_with;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, http, run};

const THRESHOLD: &str = "LOG__SLOW_THRESHOLD_MS";
/// Above the default threshold.
const FAULT: Duration = Duration::from_millis(800);
const SYNC: Duration = Duration::from_millis(100);

/// The warnings of a program.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Lines {
    fn logger(&self) -> Logger {
        let lines = self.clone();
        closure_logger(Level::Warning, move |_, line| lines.0.lock().unwrap().push(line.to_owned()))
    }

    fn find(&self, parts: &[&str]) -> Result<(), String> {
        line_with(&self.0.lock().unwrap().join("\n"), parts).map(drop)
    }
}

async fn listed(cluster: &Cluster) -> Result<Vec<SlowRequest>, String> {
    let answer = http::json(&cluster.stores[0].status_address, "/slow").await?;
    Ok(serde_json::from_value::<Slow>(answer).unwrap().requests)
}

/// Whether the first store lists a request with this longest phase.
async fn shows(cluster: &Cluster, kind: &str, key: &str, phase: &str) -> Result<(), String> {
    let all = listed(cluster).await?;
    let fits = |slow: &SlowRequest| {
        let longest = slow.phases.iter().max_by_key(|(_, ms)| **ms);
        slow.request == kind && slow.key.contains(key) && longest.is_some_and(|(name, _)| name == phase)
    };
    if all.iter().any(fits) { Ok(()) } else { Err(format!("no {kind} of {key} with {phase}: {all:?}")) }
}

#[test]
fn a_slow_sync_a_held_lock_and_a_large_scan_name_their_phases() {
    run(async {
        let disks = SlowDisks::new();
        let shape = ClusterShape { stores: 1, ..ClusterShape::default() }.setting(THRESHOLD, 1);
        let fronts = Fronts::start_placed(shape, &[], |process, at| disks.fit(at, process)).await;
        let (cluster, etcd) = (&fronts.cluster, fronts.at(0));
        let db = raftyard::connect(cluster.endpoints()).await.unwrap();
        let tikv = TransactionClient::new(cluster.endpoints()).await.unwrap();
        let _watch = etcd.stream("watch", &[json!({ "create_request": { "key": base64("/idle") } })]).await;

        disks.delay(0, SYNC);
        until("a slow sync is named", async || {
            let mut txn = tikv.begin_optimistic().await.unwrap();
            txn.put("sync/tikv".to_owned(), "secret-value").await.unwrap();
            txn.commit().await.map_err(|error| error.to_string())?;
            db.put("sync/db", "secret-value").await.unwrap();
            etcd.put("/sync", "secret-value").await;
            shows(cluster, "prewrite", "sync/tikv", "replicate").await?;
            shows(cluster, "prewrite", "sync/db", "replicate").await?;
            shows(cluster, "etcd_put", "/sync", "store").await?;
            shows(cluster, "group", "/sync", "replicate").await
        })
        .await;
        disks.delay(0, Duration::ZERO);

        until("a held lock is named", async || {
            let holder = db.begin(TxnOptions::default()).await.unwrap();
            for key in ["held/db", "held/tikv", "etcd/k//held"] {
                holder.get_for_update(key).await.unwrap();
            }
            let mut txn = tikv.begin_pessimistic().await.unwrap();
            let mut waiters = Box::pin(async {
                let ours = db.transact(async |txn| txn.get_for_update("held/db").await);
                drop(tokio::join!(ours, txn.get_for_update("held/tikv".to_owned()), etcd.put("/held", "1")));
            });
            assert!(timeout(3 * SYNC, &mut waiters).await.is_err());
            drop(holder);
            waiters.await;
            txn.rollback().await.unwrap();
            shows(cluster, "pessimistic_lock", "held/db", "lock").await?;
            shows(cluster, "pessimistic_lock", "held/tikv", "lock").await?;
            shows(cluster, "etcd_put", "/held", "lock").await
        })
        .await;

        for batch in 0..32 {
            let put = |number| json!({ "request_put": { "key": base64(format!("/many/z{batch}-{number}")), "value": base64([7; 300]) } });
            let answer = etcd.call("kv/txn", json!({ "success": Vec::from_iter((0..128).map(put)) })).await;
            assert!(answer["error"].is_null(), "{answer}");
        }
        // Our client's first page is too short to be slow. Keys of its own let the later pages tell whose they are.
        let fill = db.transact(async |txn| {
            (0..10_000).for_each(|number| txn.put(format!("wide/db/{number}"), "1"));
            Ok(())
        });
        fill.await.unwrap();
        until("a large scan is named", async || {
            let mut txn = tikv.begin_optimistic().await.unwrap();
            drop(txn.scan("wide/by-tikv".to_owned().."x".to_owned(), 9999).await);
            txn.rollback().await.unwrap();
            let client = db.client().unwrap();
            let snapshot = client.snapshot(client.timestamp().await.unwrap());
            snapshot.scan(KeyRange::prefix("wide/db/"), 9999).await.unwrap();
            etcd.call("kv/range", with_prefix("/many/z")).await;
            shows(cluster, "scan", "wide/by-tikv", "read").await?;
            shows(cluster, "scan", "wide/db/", "read").await?;
            shows(cluster, "etcd_range", "/many/z", "store").await?;
            shows(cluster, "scan", "/many/z", "read").await
        })
        .await;

        let all = listed(cluster).await.unwrap();
        assert!(!all.iter().any(|slow| slow.key.contains("/idle") || ["poll", "news"].contains(&&*slow.request)));
        cluster.stores[0].assert_never_told("secret-value");
        cluster.assert_no_panic();
    });
}

#[test]
#[ignore = "waits for several timeouts; `make test-long` runs it"]
fn a_silent_coordinator_is_named_also_when_the_client_gives_up() {
    run(async {
        let fronts = Fronts::start(ClusterShape::default(), &[]).await;
        let cluster = &fronts.cluster;
        cluster.lead_coordinator(1).await;
        let first = vec![cluster.stores[0].address.clone()];
        let lines = Lines::default();
        // Other clients ask the paused leader itself, which logs nothing.
        let options = ConnectOptions { logger: lines.logger(), one_address: true, ..Default::default() };
        let db = raftyard::connect_with(first, options).await.unwrap();
        db.get("first").await.unwrap();
        let etcd = fronts.at(0);
        cluster.stores[1..].iter().for_each(|store| store.pause());

        let range = etcd.call("kv/range", with_prefix("/silent"));
        assert!(timeout(FAULT, join(db.get("silent"), range)).await.is_err());
        lines.find(&["get key='silent'", "coordinator=", "stopped waiting"]).unwrap();
        until("the coordinator is named", async || {
            shows(cluster, "etcd_range", "/silent", "coordinator").await?;
            shows(cluster, "timestamps", "", "coordinator").await?;
            line_with(&cluster.stores[0].whole_log(), &["etcd_range", "127.0.0.1", "/silent", "stopped waiting"])
        })
        .await;
        cluster.stores[1..].iter().for_each(|store| store.resume());
    });
}

#[test]
fn a_raw_write_names_a_slow_sync() {
    run(async {
        let disks = SlowDisks::new();
        let shape = ClusterShape { stores: 1, ..ClusterShape::default() }.hosted().setting(THRESHOLD, 50);
        let cluster = Cluster::start_placed(shape, |process, _| disks.fit(0, process)).await;
        let client = cluster.tikv_client().await;
        disks.delay(0, SYNC);
        until("a slow sync is named", async || {
            client.put("raw/1".to_owned(), "1").await.map_err(|error| error.to_string())?;
            shows(&cluster, "raw_put", "raw/1", "replicate").await
        })
        .await;
    });
}

#[test]
fn an_embedded_store_logs_requests_and_conflicts() {
    let dir = tempfile::tempdir().unwrap();
    let lines = Lines::default();
    let config = |name: &str| {
        let config = Config::new(StoreId(1), dir.path().join(name), Arc::new(LocalNetwork::new())).first_start(true);
        config.logger(lines.logger()).slow_threshold(Duration::from_millis(1))
    };
    let raw = Store::open(config("raw")).unwrap();
    let db = Store::open(config("txn").transactions()).unwrap().database();
    let large = vec![7_u8; 2 << 20];
    run(until("the lines are written", async || {
        raw.raw().put("large", &large).await.unwrap();
        db.delete("hot").await.unwrap();
        let loser = db.transact(async |txn| {
            if txn.get("hot").await?.is_none() {
                db.put("hot", &large).await?;
            }
            txn.put("hot", "1");
            Ok(())
        });
        loser.await.unwrap();
        lines.find(&["raw_write key='large'", "replicate="])?;
        lines.find(&["prewrite key='hot'", "replicate="])?;
        lines.find(&["transact", "conflicts=1 ", "blocked_at='hot'"])
    }));
}
