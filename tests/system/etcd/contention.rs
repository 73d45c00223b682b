//! Busy keys give no errors, a leader's death runs no write twice, and a full disk ends no lease.

use std::cell::Cell;
use std::time::Duration;

use futures::future::{join, join_all};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Fronts;
use super::bounds::with;
use super::calls::{Endpoint, base64, number, revision, with_prefix};
use crate::support::disks::{SlowDisks, enter_namespace, free_bytes, mount_small};
use crate::support::noise::noise;
use crate::support::process::{Process, start_spawner};
use crate::support::wait::until;
use crate::support::{ClusterShape, http, run};

const PAUSE: Duration = Duration::from_millis(20);

pub async fn served(endpoint: &Endpoint, path: &str, request: Value) -> Value {
    let answer = endpoint.call(path, request).await;
    assert!(answer["error"].is_null(), "{path}: {answer}");
    answer
}

pub async fn grant(endpoint: &Endpoint, ttl: u64) -> Value {
    served(endpoint, "lease/grant", json!({ "TTL": ttl })).await["ID"].take()
}

/// Runs `work` while a client at each of these stores puts a key. Gives the number of those puts.
async fn beside_puts(fronts: &Fronts, stores: &[usize], key: &str, work: impl Future<Output = ()>) -> i64 {
    let is_done = Cell::new(false);
    let puts = Cell::new(0);
    let write = async |store: &usize| {
        while !is_done.get() {
            fronts.at(*store).put(key, "busy").await;
            puts.set(puts.get() + 1);
        }
    };
    let work = async {
        work.await;
        is_done.set(true);
    };
    join(join_all(stores.iter().map(write)), work).await;
    puts.get()
}

#[test]
fn a_busy_prefix_is_counted_and_deleted() {
    run(async {
        let fronts = Fronts::start(ClusterShape::default(), &["cut/1000"]).await;
        for prefix in ["whole/", "cut/"] {
            let put = |key: usize| json!({ "request_put": { "key": base64(format!("{prefix}{key:04}")) } });
            for first in (0..2000).step_by(100) {
                served(&fronts.at(0), "kv/txn", json!({ "success": Vec::from_iter((first..first + 100).map(put)) }))
                    .await;
            }
            let work = async {
                let count = json!({ "request_range": with(with_prefix(prefix), "count_only", true) });
                let counted = served(&fronts.at(1), "kv/txn", json!({ "success": [count, put(9999)] })).await;
                assert_eq!(number(&counted["responses"][0]["response_range"]["count"]), 2000);
                assert_eq!(
                    number(&served(&fronts.at(2), "kv/deleterange", with_prefix(prefix)).await["deleted"]),
                    2001
                );
            };
            beside_puts(&fronts, &[0, 1, 2], &format!("{prefix}1500"), work).await;
        }
    });
}

/// With a border each join is a transaction, and their queue takes longer than the port's timeout.
#[test]
fn a_crowd_at_one_mutex_forms_a_queue() {
    run(async {
        let disks = SlowDisks::new();
        let fronts =
            Fronts::start_placed(ClusterShape::default(), &["cut/5"], |process, at| disks.fit(at, process)).await;
        (0..3).for_each(|store| disks.delay(store, Duration::from_millis(25)));
        for (prefix, crowd) in [("whole/", 200), ("cut/", 100)] {
            let join = async |caller: usize| {
                let put =
                    json!({ "key": base64(format!("{prefix}{caller}")), "lease": grant(&fronts.at(0), 600).await });
                let oldest =
                    with(with(with(with_prefix(prefix), "limit", 1), "sort_target", "CREATE"), "sort_order", "ASCEND");
                let request = json!({ "success": [{ "request_put": put }, { "request_range": oldest }] });
                served(&fronts.at(caller % 3), "kv/txn", request).await
            };
            let mut answers = join_all((0..crowd).map(join)).await;
            answers.sort_by_key(revision);
            for (place, answer) in (1..).zip(&answers) {
                let queue = &answer["responses"][1]["response_range"];
                assert_eq!(
                    [&queue["count"], &queue["kvs"][0]["create_revision"]].map(number),
                    [place, revision(&answers[0])]
                );
            }
        }
    });
}

/// N5
#[test]
fn the_death_of_a_leader_costs_the_other_servers_no_error_and_repeats_no_put() {
    run(async {
        let disks = SlowDisks::new();
        let fronts = Fronts::start_placed(ClusterShape::default(), &[], |process, at| disks.fit(at, process)).await;
        fronts.cluster.healthy().await;
        // So a group is nearly always on its way.
        (0..3).for_each(|store| disks.delay(store, PAUSE));
        let (_, leader) = fronts.cluster.route(&mvcc::key::encode(b"etcd/k/hot")).await;
        let others = [1, 2].map(|step| (leader + step) % 3).repeat(8);
        let work = async {
            sleep(25 * PAUSE).await;
            // Its connections stay open, which is the harder case.
            fronts.cluster.stores[leader].pause();
            fronts.at(others[0]).put("afterwards", "").await;
        };
        let puts = beside_puts(&fronts, &others, "hot", work).await;
        fronts.cluster.stores[leader].resume();
        assert_eq!(number(&fronts.at(leader).pairs("hot").await[0]["version"]), puts);
    });
}

/// X12
#[test]
fn a_full_disk_takes_renewals_and_deletes_beside_refused_puts() {
    if let Err(error) = enter_namespace() {
        println!("skipped: small disks cannot be mounted here: {error}");
        return;
    }
    start_spawner();
    run(async {
        let root = tempfile::tempdir().unwrap();
        let disk = root.path().join("disk");
        mount_small(&disk, 128 << 20);
        let fit = |mut process: Process, _| {
            process.data_dir = disk.join("data");
            process
        };
        let fronts = Fronts::start_placed(ClusterShape { stores: 1, ..ClusterShape::default() }, &[], fit).await;
        let port = fronts.at(0);
        let lease = grant(&port, 600).await;
        port.put("doomed", "").await;
        // A delete writes its key again, so the deletes of all these keys need more space than the disk will have.
        let long_key = |number: u64| [format!("long/{number:03}/").into_bytes(), noise(number, 7000)].concat();
        for number in 0..400 {
            served(&port, "kv/put", json!({ "key": base64(long_key(number)) })).await;
        }
        let put = async || port.call("kv/put", json!({ "key": base64("more") })).await;
        // A tenth of the disk is kept back, and a quarter of that is a file. This leaves 11 of these 12.8 MiB.
        std::fs::write(disk.join("others"), vec![1; free_bytes(&disk) - (8 << 20)]).unwrap();
        until("the disk is full", async || (put().await["code"] == 8).then_some(()).ok_or("a put passes".to_owned()))
            .await;

        let renew = served(&port, "lease/keepalive", json!({ "ID": lease }));
        let delete = served(&port, "kv/deleterange", with_prefix("doomed"));
        let (puts, (renewed, deleted)) = join(join_all((0..8).map(|_| put())), join(renew, delete)).await;
        assert!(puts.iter().all(|answer| answer["code"] == 8), "{puts:?}");
        assert_eq!([&renewed["TTL"], &deleted["deleted"]].map(number), [600, 1]);

        let refusal = port.call("kv/deleterange", with_prefix("long/")).await;
        assert!(refusal["code"] == 8 && refusal["error"].as_str().unwrap().contains("smaller ranges"), "{refusal}");
        assert_eq!(number(&served(&port, "kv/deleterange", with_prefix("long/00")).await["deleted"]), 10);

        served(&port, "kv/compaction", json!({ "revision": revision(&deleted) })).await;
        assert_eq!(served(&port, "maintenance/alarm", json!({})).await["alarms"][0]["alarm"], "NOSPACE");
        assert!(port.health().await.is_err());
        assert_eq!(http::json(&fronts.addresses[0], "/health?exclude=NOSPACE").await.unwrap()["health"], "true");
    });
}

#[test]
fn local_reads_show_own_writes_at_once_and_pages_at_three_servers_have_true_counts() {
    run(async {
        let fronts = Fronts::start(ClusterShape::default().setting("ETCD__LOCAL_READS", true), &["key/5"]).await;
        let local = with(with_prefix("key/"), "serializable", true);
        let count_at =
            async |store: usize| number(&served(&fronts.at(store % 3), "kv/range", local.clone()).await["count"]);
        let mut last = 0;
        for key in 0..9 {
            last = fronts.at(key % 3).put(&format!("key/{key}"), "").await;
            assert_eq!(count_at(key).await, key as i64 + 1);
            sleep(Duration::from_millis(100)).await;
            assert_eq!(count_at(key + 1).await, key as i64 + 1);
        }
        fronts.at(0).put("key/later", "").await;
        for key in 0..9 {
            let page = with(
                with(with(with_prefix("key/"), "key", base64(format!("key/{key}"))), "limit", 1),
                "revision",
                last,
            );
            assert_eq!(number(&served(&fronts.at(key % 3), "kv/range", page).await["count"]), 9 - key as i64);
        }
    });
}
