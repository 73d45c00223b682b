//! Transactions in whole nodes: the choice of the kind, calls between stores, and the coordinator as the oracle.

use std::time::Duration;

use bytes::Bytes;
use client::{PdClient, PdConfig};
use server::StoreNode;
use server::config::{Api, Config};
use testkit::wait::{eventually_within, until};
use types::{ClusterKind, ColumnFamily, KeyRange, SafePoints, Timestamp};

use super::cluster::{NodeCluster, http_get, http_post, logger};

const KEYS: [&str; 3] = ["apple", "kiwi", "quince"];

/// Encoded borders without a choice of the kind make an open cluster.
fn open(config: &mut Config) {
    config.coordinator.encodes_split_keys = true;
}

pub fn connect(cluster: &NodeCluster) -> (PdClient, txn::Client) {
    cluster.runtime.block_on(async {
        let pd = PdClient::connect(PdConfig::new([&cluster.coordinator_address]), logger()).await.unwrap();
        (pd.clone(), client::layer::transactions(pd).with_timeout(Duration::from_secs(60)))
    })
}

async fn put_all(client: &txn::Client, value: &'static str) -> Result<(), txn::Error> {
    let put = |txn: txn::Transaction| async move {
        KEYS.into_iter().for_each(|key| txn.put(key, value));
        Ok(())
    };
    client.transact(put).await
}

async fn values(client: &txn::Client) -> Vec<Bytes> {
    let snapshot = client.snapshot(client.timestamp().await.unwrap());
    snapshot.scan(KeyRange::all(), 10).await.unwrap().into_iter().map(|(_, value)| value).collect()
}

fn until_kind(cluster: &NodeCluster, kind: ClusterKind) {
    until("the kind at all stores", || cluster.stores.iter().flatten().all(|store| store.handle().kind() == kind));
}

#[test]
fn the_first_transaction_decides_the_kind_for_life() {
    let mut cluster = NodeCluster::with(open);
    let (raw, (_, client)) = (cluster.client(), connect(&cluster));
    assert_eq!(cluster.get(&raw, "apple"), None);
    cluster.runtime.block_on(raw.delete("apple")).unwrap();
    until_kind(&cluster, ClusterKind::Open);

    cluster.runtime.block_on(put_all(&client, "first")).unwrap();
    let refused = cluster.runtime.block_on(raw.put("apple", "raw")).unwrap_err().to_string();
    assert!(refused.contains("txn") && refused.contains("--api"), "{refused}");
    until_kind(&cluster, ClusterKind::TXN);

    // The restart needs the engines closed: no task of the layer may have outlived its node.
    cluster.stores[0].take().unwrap().stop(&mut |_| {}).unwrap();
    cluster.runtime.block_on(put_all(&client, "second")).unwrap();
    let mut contrary = cluster.config(0);
    contrary.storage.api = Api::Raw;
    let refused = StoreNode::start(&contrary, &cluster.registry, &logger()).err().unwrap().to_string();
    assert!(refused.contains("storage.api"), "{refused}");
    cluster.stores[0] = Some(cluster.open(0).unwrap());
    cluster.stores[1].take().unwrap().kill();
    assert_eq!(cluster.runtime.block_on(values(&client)), ["second"; 3]);
}

#[test]
fn the_first_raw_write_shuts_transactions_out() {
    let cluster = NodeCluster::with(open);
    let (raw, (_, client)) = (cluster.client(), connect(&cluster));
    cluster.put(&raw, "apple", "raw");
    let refused = cluster.runtime.block_on(put_all(&client, "v")).unwrap_err().to_string();
    assert!(refused.contains("kind raw and serves no transactions") && refused.contains("--api"), "{refused}");
    until_kind(&cluster, ClusterKind::Raw);
    assert_eq!(cluster.get(&raw, "apple").unwrap(), "raw");
}

#[test]
fn a_compaction_runs_gc_first() {
    let cluster = NodeCluster::with(open);
    let (_, client) = connect(&cluster);
    cluster.runtime.block_on(async {
        put_all(&client, "old").await.unwrap();
        put_all(&client, "new").await.unwrap();
        client.collect(client.timestamp().await.unwrap()).await.unwrap();
    });
    let collects = |store: &StoreNode| http_get(store.status_address(), "/status").contains("gc_safe_point");
    until("all stores have started their tasks", || cluster.stores.iter().flatten().all(collects));
    let compact = |store: &StoreNode| http_post(store.status_address(), "/compact", "");
    // Each leader learns the safe point with its own compaction.
    cluster.stores.iter().flatten().map(compact).for_each(drop);
    for store in cluster.stores.iter().flatten() {
        until("a compaction without trouble", || compact(store).contains(r#""sweep_trouble":null"#));
        let state = &store.handle().engines().state;
        let rows = engine::IterRange::new(KeyRange::new(mvcc::key::encode(b"a"), ""));
        let mut keys = state.iter(ColumnFamily::Write.into(), rows).unwrap();
        let first = keys.seek_to_first().unwrap().then_some(());
        let versions = std::iter::successors(first, |()| keys.next().unwrap().then_some(())).count();
        assert!(versions <= KEYS.len(), "store {} has {versions} versions", store.handle().ident().store);
    }
    assert_eq!(cluster.runtime.block_on(values(&client)), ["new"; 3]);
}

#[test]
fn stores_advance_the_safe_points_as_far_as_barriers_allow() {
    let cluster = NodeCluster::with(|config| {
        open(config);
        (config.storage.api, config.gc.life_time_ms) = (Api::Txn, 1000);
    });
    let (pd, client) = connect(&cluster);
    cluster.runtime.block_on(async {
        let (name, hour) = (Bytes::from_static(b"export"), Duration::from_secs(3600));
        // First: on a slow machine, a transaction may take longer than the life time.
        pd.set_barrier(&name, Timestamp(1), hour).await.unwrap();
        put_all(&client, "old").await.unwrap();
        let held = client.timestamp().await.unwrap();
        pd.set_barrier(&name, held.next(), hour).await.unwrap();
        put_all(&client, "new").await.unwrap();
        let walked = async || pd.safe_points().await.unwrap().gc >= held;
        eventually_within(Duration::from_secs(60), "a resolve-locks pass", walked).await;
        let present = client.timestamp().await.unwrap();
        let to_present = SafePoints { gc: Timestamp::ZERO, txn: present, ..SafePoints::default() };
        assert_eq!(
            pd.advance_safe_points(to_present).await.unwrap(),
            SafePoints { gc: held, txn: held, ..SafePoints::default() }
        );

        // A late barrier holds the point where it is.
        pd.set_barrier(&Bytes::from_static(b"late"), Timestamp(1), hour).await.unwrap();
        pd.set_barrier(&name, present, hour).await.unwrap();
        assert_eq!(pd.advance_safe_points(to_present).await.unwrap().txn, held);
        assert_eq!(client.snapshot(held).get("kiwi").await.unwrap().unwrap(), "old");
    });
}

#[test]
fn pages_that_are_read_backwards_split_a_busy_table() {
    let cluster = NodeCluster::with(|config| {
        open(config);
        config.raftstore.split_region_check_tick_interval_ms = 500;
        (config.raftstore.split_qps_threshold, config.raftstore.split_detect_times) = (1, 1);
    });
    let (_, client) = connect(&cluster);
    let key = |number: u32| format!("table/{number:03}");
    let fill = move |txn: txn::Transaction| async move {
        (0..200).for_each(|number| txn.put(key(number), "value"));
        Ok::<_, txn::Error>(())
    };
    cluster.runtime.block_on(client.transact(fill)).unwrap();
    let snapshot = client.snapshot(cluster.runtime.block_on(client.timestamp()).unwrap());
    let region_of = |number| cluster.store(0).handle().region_at(&mvcc::key::encode(key(number).as_bytes()));
    until("a split inside the table", || {
        let page = |at: u32| snapshot.scan_back(KeyRange::new("table/", key(at * 37 % 200 + 1)), 3);
        cluster.runtime.block_on(futures::future::try_join_all((0..200).map(page))).unwrap();
        region_of(0).zip(region_of(199)).is_some_and(|(first, last)| first.descriptor.id != last.descriptor.id)
    });
}
