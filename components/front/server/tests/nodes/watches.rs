//! The stream of a watch in whole nodes, as a client with only generated code sees it.

use std::time::Duration;

use bytes::Bytes;
use proto::feed::feed_client::FeedClient;
use proto::feed::watch_request::Start;
use proto::feed::{Change, HoldRequest, WatchRequest, WatchResponse};
use proto::kvrpcpb::{Context, Mutation, PrewriteRequest, UnsafeDestroyRangeRequest};
use proto::tikvpb::tikv_client::TikvClient;
use server::config::{Api, Config, RangeDeletes};
use testkit::wait::eventually_within;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};
use types::{KeyRange, SafePoints, Timestamp};

use super::cluster::{NodeCluster, http_get};
use super::transactions::connect;

const TIMEOUT: Duration = Duration::from_secs(60);

fn transactional(config: &mut Config) {
    config.coordinator.encodes_split_keys = true;
    config.storage.api = Api::Txn;
}

/// A connection with a small window, so that a client that does not read soon stops the server.
async fn channel(address: &str) -> Channel {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    endpoint.initial_stream_window_size(16 << 10).connect().await.unwrap()
}

async fn open(address: &str, start: Option<Start>) -> Result<Streaming<WatchResponse>, Status> {
    let request = WatchRequest { start, ..WatchRequest::default() };
    Ok(FeedClient::new(channel(address).await).watch(request).await?.into_inner())
}

/// The changes up to the first mark at or above a timestamp, and the last response.
async fn read_to(stream: &mut Streaming<WatchResponse>, mark: Timestamp) -> (Vec<Change>, WatchResponse) {
    let mut changes = Vec::new();
    loop {
        let mut response = stream.message().await.unwrap().unwrap();
        changes.append(&mut response.changes);
        if response.resolved_ts >= mark.get() {
            return (changes, response);
        }
    }
}

fn keys(changes: &[Change]) -> Vec<&str> {
    changes.iter().map(|change| str::from_utf8(&change.key).unwrap()).collect()
}

async fn put(client: &txn::Client, keys: &[impl AsRef<[u8]>], value: impl AsRef<[u8]>) -> Timestamp {
    let txn = client.begin(txn::TxnOptions::default()).await.unwrap();
    keys.iter().for_each(|key| txn.put(key, &value));
    txn.commit().await.unwrap()
}

fn metric(cluster: &NodeCluster, name: &str) -> f64 {
    let page = cluster.registry.gather_text();
    page.lines()
        .filter(|line| line.starts_with(name))
        .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
        .sum()
}

#[test]
fn a_stream_resumes_at_another_server_and_its_server_stops_without_it() {
    let mut cluster = NodeCluster::with(transactional);
    let (pd, client) = connect(&cluster);
    let (mut stream, first) = cluster.runtime.block_on(async {
        put(&client, &["before"], "v").await;
        let mut stream = open(&cluster.addresses[0], None).await.unwrap();
        let commit = put(&client, &["quince", "apple"], "1").await;
        let (changes, last) = read_to(&mut stream, commit).await;
        assert_eq!(keys(&changes), ["apple", "quince"]);
        assert!(changes.iter().all(|change| change.commit_ts == commit.get() && change.value == Some("1".into())));
        assert!(!last.misses_range_deletes, "the range deletes of a new cluster leave versions");
        (stream, last.cursor)
    });
    cluster.stores[0].take().unwrap().stop(&mut |_| {}).unwrap();
    cluster.runtime.block_on(async {
        while stream.message().await.is_ok() {}
        let other = &cluster.addresses[1];
        let commit = put(&client, &["kiwi"], "").await;
        let (changes, _) = read_to(&mut open(other, Some(Start::Cursor(first.clone()))).await.unwrap(), commit).await;
        assert_eq!((keys(&changes), &changes[0].value), (vec!["kiwi"], &Some(Bytes::new())));
        let (pairs, _) = read_to(&mut open(other, Some(Start::Snapshot(true))).await.unwrap(), commit).await;
        assert_eq!(keys(&pairs), ["apple", "before", "kiwi", "quince"]);

        // The stores' own barriers would keep the history too.
        let forget = async || {
            let state: serde_json::Value = {
                let answer = http_get(&cluster.coordinator_address, "/pd/api/v1/gc/safepoint");
                serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
            };
            let names = state["service_gc_safe_points"].as_array().unwrap().iter();
            for name in names.map(|entry| entry["service_id"].as_str().unwrap()).filter(|name| !name.contains("hold")) {
                pd.set_barrier(&name.to_owned().into(), commit, Duration::ZERO).await.unwrap();
            }
            pd.advance_safe_points(SafePoints { txn: commit, ..SafePoints::default() }).await.unwrap();
            open(other, Some(Start::Cursor(first.clone()))).await
        };
        let mut feed = FeedClient::new(channel(other).await);
        let hold =
            |cursor: &Bytes| HoldRequest { name: "cache".to_owned(), cursor: cursor.clone(), ..Default::default() };
        feed.hold(hold(&first)).await.unwrap();
        forget().await.unwrap();
        feed.hold(hold(&Bytes::new())).await.unwrap();
        let gone = forget().await.unwrap_err();
        assert_eq!(gone.code(), Code::OutOfRange);
        assert_eq!(gone.metadata().get("raftyard-oldest-ts").unwrap(), &commit.to_string());
        assert_eq!(feed.hold(hold(&first)).await.unwrap_err().code(), Code::OutOfRange);

        for start in [Start::Cursor(first.slice(1..)), Start::AfterTs(u64::MAX / 2), Start::AfterTs(u64::MAX)] {
            assert_eq!(open(other, Some(start)).await.unwrap_err().code(), Code::InvalidArgument);
        }
    });
}

#[test]
fn a_client_that_does_not_read_has_no_reader_and_misses_nothing() {
    let cluster = NodeCluster::with(|config| {
        transactional(config);
        config.txn.max_watches = 1;
    });
    let (_, client) = connect(&cluster);
    cluster.runtime.block_on(async {
        let address = &cluster.addresses[0];
        let mut stream = open(address, None).await.unwrap();
        let refusal = open(address, None).await.unwrap_err();
        assert!(refusal.code() == Code::ResourceExhausted && refusal.message().contains("txn.max-watches"));

        let written = Vec::from_iter((0..16).map(|number| format!("key{number:02}")));
        let mut last = Timestamp::ZERO;
        for key in &written {
            last = put(&client, &[key], vec![7; if key == "key09" { 1 << 20 } else { 200 << 10 }]).await;
        }
        eventually_within(TIMEOUT, "a pause", async || metric(&cluster, "raftyard_watch_paused_total") == 1.0).await;
        assert!(metric(&cluster, "raftyard_watch_changes_total") < 8.0, "the reader has run without room");
        assert_eq!(keys(&read_to(&mut stream, last).await.0), written);

        drop(stream);
        eventually_within(TIMEOUT, "the place is free", async || open(address, None).await.is_ok()).await;
    });
}

#[test]
fn range_deletes_leave_versions_on_request_and_a_lock_shows_in_the_status() {
    let cluster = NodeCluster::with(|config| {
        transactional(config);
        config.txn.range_deletes = RangeDeletes::Versions;
    });
    let (pd, client) = connect(&cluster);
    cluster.runtime.block_on(async {
        let many = Vec::from_iter((0..600).map(|number| format!("h{number:03}")));
        put(&client, &many, "v").await;
        let before = put(&client, &["a", "b", "q", "r", "z"], "v").await;
        let mut stream = open(&cluster.addresses[0], None).await.unwrap();
        // First `DeleteRange` at each region's leader, then `UnsafeDestroyRange` at all stores at once.
        client.destroy_range(KeyRange::new("b", "r")).await.unwrap();
        let destroy = async |address: &String| {
            let request = UnsafeDestroyRangeRequest { context: None, start_key: "".into(), end_key: "z".into() };
            TikvClient::new(channel(address).await).unsafe_destroy_range(request).await.unwrap().into_inner().error
        };
        assert_eq!(futures::future::join_all(cluster.addresses.iter().map(destroy)).await, [""; 3]);
        let (changes, last) = read_to(&mut stream, client.timestamp().await.unwrap()).await;
        assert!(changes.iter().all(|change| change.value.is_none()) && !last.misses_range_deletes);
        let mut deleted = keys(&changes);
        deleted.sort_unstable();
        assert_eq!(deleted, [&["a", "b"][..], &Vec::from_iter(many.iter().map(String::as_str)), &["q", "r"]].concat());
        assert_eq!(client.snapshot(before).scan(KeyRange::all(), 1000).await.unwrap().len(), 605);

        // A lock without a least commit timestamp cannot be pushed.
        let prewrite = async || {
            let route = pd.get_region(&mvcc::key::encode(b"z")).await.unwrap()?;
            let store = pd.get_store(route.leader?.store_id).await.unwrap();
            let region_epoch = Some(route.descriptor.epoch.into());
            let request = PrewriteRequest {
                context: Some(Context { region_id: route.descriptor.id.0, region_epoch, ..Context::default() }),
                mutations: vec![Mutation { key: "z".into(), value: "locked".into(), ..Mutation::default() }],
                primary_lock: "z".into(),
                start_version: client.timestamp().await.unwrap().get(),
                lock_ttl: 600_000,
                ..PrewriteRequest::default()
            };
            let answer = TikvClient::new(channel(&store.address).await).kv_prewrite(request).await.unwrap();
            answer.get_ref().region_error.is_none().then_some(())
        };
        eventually_within(TIMEOUT, "a lock", prewrite).await;
        let stall = loop {
            let stall = stream.message().await.unwrap().unwrap().stall;
            if !stall.is_empty() {
                break stall;
            }
        };
        assert!(stall.contains("key 'z"), "{stall}");
        assert!(http_get(cluster.store(0).status_address(), "/status").contains(&stall));
        assert_eq!(metric(&cluster, "raftyard_watch_stalled_streams"), 1.0);
    });
}
