//! Raw keys that expire, in clusters of processes: the setting store by store, TiKV's client for Rust, `ctl`, and
//! copies.

use serde_json::{Value, json};
use tikv_client::RawClient;

use crate::support::placement::Placement;
use crate::support::wait::until;
use crate::support::{Cluster, ClusterShape, run};

pub const SETTING: &str = "STORAGE__ENABLE_TTL";
const DAY: u64 = 86_400;

/// Restarts the stores one by one with the setting, and waits until each has TTL on.
pub async fn turn_on(cluster: &mut Cluster) {
    for store in 0..cluster.stores.len() {
        restart_with_setting(cluster, store).await;
    }
    await_on(cluster).await;
}

async fn restart_with_setting(cluster: &mut Cluster, store: usize) {
    cluster.stores[store].set(SETTING, "true");
    cluster.stores[store].stop().await;
    cluster.restart(store).await;
}

/// Waits until each store has TTL on.
pub async fn await_on(cluster: &Cluster) {
    for store in 0..cluster.stores.len() {
        until("the store has TTL on", async || match cluster.metric(store, "raftyard_ttl_on").await {
            1.0 => Ok(()),
            _ => Err(cluster.stores[store].log_tail()),
        })
        .await;
    }
}

/// Writes a key for a second, and waits until a store has deleted it without a reader.
pub async fn see_a_key_expire(cluster: &Cluster) {
    let expired = async || {
        let mut sum = 0.0;
        for store in 0..cluster.stores.len() {
            sum += cluster.metric(store, "raftyard_ttl_expired_keys_total").await;
        }
        sum
    };
    let before = expired().await;
    let client = cluster.raw_client().await;
    client.put_for("~mortal".into(), "value".into(), 1).await.unwrap();
    until("a key expires", async || if expired().await > before { Ok(()) } else { Err("none has".to_owned()) }).await;
    // A slow follower may have counted an earlier key.
    until("the key is gone", async || match client.get("~mortal").await.map_err(|error| error.to_string())? {
        None => Ok(()),
        Some(_) => Err("it is there".to_owned()),
    })
    .await;
}

/// Succeeds if `ctl health` has these words. Its status does not count, because the machine's disk may be nearly full.
fn health_says(cluster: &Cluster, words: &str) -> Result<(), String> {
    let (Ok(said) | Err(said)) = cluster.ctl(&["health"]);
    if said.contains(words) { Ok(()) } else { Err(said) }
}

fn ttl_seconds(cluster: &Cluster, key: &str) -> Option<u64> {
    let said = cluster.ctl(&["--json", "ttl", key]).unwrap();
    serde_json::from_str::<Value>(&said).unwrap()["ttl_seconds"].as_u64()
}

#[test]
fn a_cluster_with_data_turns_ttl_on_and_serves_clients_and_copies() {
    run(async {
        let mut cluster = Cluster::start(ClusterShape::default().hosted()).await;
        cluster.ctl(&["put", "old", "value"]).unwrap();
        restart_with_setting(&mut cluster, 0).await;
        restart_with_setting(&mut cluster, 1).await;
        let missing = format!("store {} ", cluster.store_id(2).await);
        until("the refusal names the last store", async || match cluster.ctl(&["put", "new", "1", "--ttl", "1d"]) {
            Err(said) if said.contains("storage.enable-ttl") && said.contains(&missing) => Ok(()),
            Err(said) => Err(said),
            Ok(said) => panic!("a TTL is taken too early: {said}"),
        })
        .await;
        let notice = format!("TTL is not on until {missing}");
        until("health names the last store", async || health_says(&cluster, &notice)).await;
        restart_with_setting(&mut cluster, 2).await;
        await_on(&cluster).await;

        calls_of_the_rust_client(&cluster.tikv_client().await).await;
        see_a_key_expire(&cluster).await;
        cluster.ctl(&["put", "new", "1", "--ttl", "1d"]).unwrap();
        assert!(cluster.ctl(&["ttl", "old"]).unwrap().contains("'old' does not expire"));
        assert!(cluster.ctl(&["ttl", "absent"]).unwrap_err().contains("there is no key"));
        assert!(cluster.ctl(&["put", "new", "1", "--ttl", "0s"]).unwrap_err().contains("whole seconds"));
        copies_keep_the_ends(&cluster).await;

        // A new store without the setting gets no replica, and health says why.
        let new = cluster.add_store().await;
        let store = cluster.store_id(new).await;
        let region = cluster.routes().await[0].descriptor.id.0;
        let placement = Placement::of(&cluster).await;
        until("health names the new store", async || {
            // The store hears of TTL only from a region that wants it. A second operator is refused.
            let added =
                placement.add_operator(&json!({ "name": "add-learner", "region_id": region, "store_id": store })).await;
            health_says(&cluster, "gets no replica").map_err(|said| format!("{said}; the operator: {added:?}"))
        })
        .await;
        cluster.assert_no_panic();
    });
}

#[test]
fn an_open_cluster_waits_for_a_new_store_without_the_setting() {
    run(async {
        let mut cluster =
            Cluster::start(ClusterShape { split_keys: Vec::new(), ..ClusterShape::default() }.hosted()).await;
        for store in 0..cluster.stores.len() {
            restart_with_setting(&mut cluster, store).await;
        }
        until("no store is missing", async || {
            let (Ok(said) | Err(said)) = cluster.ctl(&["health"]);
            if said.contains("TTL is not on") { Err(said) } else { Ok(()) }
        })
        .await;
        cluster.add_store().await;
        until("health names the new store", async || health_says(&cluster, "TTL is not on until")).await;
    });
}

async fn calls_of_the_rust_client(client: &RawClient) {
    let ttl = async |key: &str| client.get_key_ttl_secs(key.to_owned()).await.unwrap();
    client.put_with_ttl("a/long".to_owned(), "1".to_owned(), DAY).await.unwrap();
    let pairs = ["a/short", "h/none", "z/long"].map(|key| (key.to_owned(), "2".to_owned()));
    client.batch_put_with_ttl(pairs, [1, 0, 2 * DAY]).await.unwrap();
    assert!(ttl("a/long").await.is_some_and(|left| (DAY / 2..=DAY + 2).contains(&left)));
    assert!(ttl("z/long").await > Some(DAY + 2));
    assert_eq!([ttl("h/none").await, ttl("absent").await], [Some(0), None]);
    until("the short key is gone", async || match client.get("a/short".to_owned()).await.unwrap() {
        None => Ok(()),
        Some(_) => Err("it is there".to_owned()),
    })
    .await;
    client.put("a/long".to_owned(), "3".to_owned()).await.unwrap();
    assert_eq!([ttl("a/long").await, ttl("a/short").await], [Some(0), None]);
}

/// The target is a new, open cluster.
async fn copies_keep_the_ends(source: &Cluster) {
    let dir = tempfile::tempdir().unwrap();
    let [backup, file] = ["backup", "pairs.jsonl"].map(|name| dir.path().join(name).to_str().unwrap().to_owned());
    source.ctl(&["backup", "create", &backup]).unwrap();
    source.ctl(&["export", &file]).unwrap();
    let exported = std::fs::read_to_string(&file).unwrap();
    assert_eq!(exported.matches("expires_ms").count(), 2, "{exported}");

    let shape = ClusterShape { stores: 1, split_keys: Vec::new(), ..ClusterShape::default() };
    let target = Cluster::start(shape.hosted().setting(SETTING, true)).await;
    for command in [["restore", &backup], ["import", &file]] {
        target.ctl(&command).unwrap();
        // The summary on standard error may come before any of these lines.
        let said = target.ctl(&["export"]).unwrap();
        assert!(said.lines().filter(|line| line.starts_with('{')).eq(exported.lines()), "{command:?}: {said}");
        assert!(ttl_seconds(&target, "new") > Some(DAY / 2));
        target.ctl(&["put", "new", "1"]).unwrap();
        assert_eq!(ttl_seconds(&target, "new"), None);
    }
}
