//! A future that is no longer polled, and not dropped, delays no other call.

use std::time::Duration;

use bytes::Bytes;
use client::feed::{RemoteNotices, RemoteWatch};
use client::{ClientConfig, PdClient, PdConfig, RawClient, ScanOptions};
use futures::future::LocalBoxFuture;
use futures::{FutureExt, StreamExt, stream};
use routes::Seek;
use testkit::park::ends_within;
use testkit::wait::eventually;
use types::{KeyRange, SafePoints, Timestamp};

use crate::common::{CLUSTER, MockCluster, soon};

/// The calls mostly wait for the sockets of the fakes.
const AT_ONCE: usize = 12;

type Call = fn(PdClient, RawClient) -> LocalBoxFuture<'static, ()>;

macro_rules! calls {
    (|$pd:ident, $raw:ident| $($call:expr),+ $(,)?) => {
        [$((stringify!($call), (|$pd: PdClient, $raw: RawClient| {
            async move {
                let _either_is_used = (&$pd, &$raw);
                let _any_outcome = $call.await;
            }
            .boxed_local()
        }) as Call)),+]
    };
}

fn key() -> Bytes {
    Bytes::from_static(b"h")
}

#[tokio::test(flavor = "multi_thread")]
async fn each_call_may_rest_after_each_poll() {
    let cluster = MockCluster::start().await;
    let calls = calls!(
        |pd, raw| raw.get("h"),
        raw.put("h", "1"),
        raw.put_for(key(), key(), 9),
        raw.ttl(key()),
        raw.delete("h"),
        raw.compare_and_swap("h", None, "1"),
        raw.batch_get(["a", "h", "z"]),
        raw.batch_put([("a", "1"), ("z", "1")]),
        raw.batch_delete(["a", "z"]),
        raw.scan(KeyRange::all(), 9, ScanOptions::default()),
        raw.scan(KeyRange::all(), 9, ScanOptions { reverse: true, key_only: true }),
        raw.delete_range(KeyRange::all()),
        raw.checksum(KeyRange::all()),
        raw.region_range(key()),
        raw.scan_in_region(KeyRange::new("h", ""), 9),
        raw.export(key(), Default::default()),
        raw.put_in_region(&[(key(), key())]),
        raw.import_in_region(&[(key(), key())], &[0]),
        raw.delete_in_region(&[(key(), key())]),
        raw.split(key()),
        pd.get_members(),
        pd.alloc_id(),
        pd.is_bootstrapped(),
        pd.is_coordinator(),
        pd.get_store(1.into()),
        pd.get_all_stores(),
        pd.find_region(Seek::Before(&Bytes::new())),
        pd.get_region_by_id(1.into()),
        pd.scan_regions(&KeyRange::all(), 9),
        pd.timestamps(1),
        pd.safe_points(),
        pd.advance_safe_points(SafePoints::default()),
        pd.set_barrier(&key(), Timestamp(1), Duration::ZERO),
        pd.region_heartbeats().next(),
        client::database::hello(&pd),
        RemoteWatch::new(pd.clone(), Vec::new(), Default::default(), Timestamp(1)).next(),
        RemoteNotices::new(pd.clone(), Vec::new(), Default::default()).next(),
    );
    for batch_commands in [false, true] {
        // The fake serves these only by themselves.
        let is_unary =
            |name: &str| ["delete_range", "batch_delete", "delete_in"].iter().any(|call| name.contains(call));
        let calls = calls.iter().filter(|(name, _)| !batch_commands || !is_unary(name));
        let check = |(name, call): &(&'static str, Call)| park_at_each_poll(&cluster, batch_commands, name, *call);
        stream::iter(calls).for_each_concurrent(AT_ONCE, check).await;
    }
}

async fn park_at_each_poll(cluster: &MockCluster, batch_commands: bool, name: &str, call: Call) {
    for polls in 1.. {
        // A client that knows no leader, no region and no store.
        let config = PdConfig::new([&cluster.pd.server.address]);
        let pd = PdClient::of_cluster(config, CLUSTER.into(), observe::discard_logger());
        let raw = RawClient::new(pd.clone(), ClientConfig { batch_commands, ..Default::default() });
        let mut parked = call(pd.clone(), raw.clone());
        if soon(ends_within(polls, parked.as_mut())).await {
            return;
        }
        let others = soon(async { (raw.batch_get(["a", "h", "z"]).await, pd.timestamps(1).await) }).await;
        assert!(matches!(others, (Ok(_), Ok(_))), "{name} rests after {polls} polls: {others:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resting_calls_keep_no_place_in_the_queue_of_a_stream() {
    let cluster = MockCluster::start().await;
    let config = ClientConfig { batch_commands: true, batch_max_requests: 1, ..Default::default() };
    let raw = cluster.client(config).await;
    raw.get("h").await.unwrap();
    let mut parked = Vec::from_iter((0..500).map(|_| Box::pin(tokio::task::unconstrained(raw.get("h")))));
    for call in &mut parked {
        ends_within(1, call.as_mut()).await;
    }
    soon(raw.get("h")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_answers_do_not_fill_the_window_of_a_connection() {
    const VALUE_BYTES: usize = 1 << 20;
    let cluster = MockCluster::start().await;
    let patient = Duration::from_secs(60);
    let config = ClientConfig { request_timeout: patient, attempt_timeout: patient, ..Default::default() };
    let raw = cluster.client(config).await;
    raw.put("h", vec![7; VALUE_BYTES]).await.unwrap();
    let calls = 2 * net::limits::CONNECTION_WINDOW_BYTES as usize / VALUE_BYTES;
    let mut parked = Vec::from_iter((0..calls).map(|_| Box::pin(tokio::task::unconstrained(raw.get("h")))));
    for call in &mut parked {
        ends_within(1, call.as_mut()).await;
    }
    eventually("the store has served them", || cluster.state.lock().asked_for("get") == calls).await;
    assert_eq!(soon(raw.get("h")).await.unwrap().unwrap().len(), VALUE_BYTES);
}
