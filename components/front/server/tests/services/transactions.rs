//! Requests of transactions, over a socket: their way to the layer, and the forms of their errors.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use engine::memory::{Fault, FaultPoint};
use layer::Wire;
use mvcc::key::encode;
use proto::kvrpcpb::*;
use proto::tikvpb::batch_commands_request::request::Cmd as Command;
use proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use proto::tikvpb::tikv_client::TikvClient;
use proto::txn::LayerRequest;
use proto::txn::layers_client::LayersClient;
use server::config::KvConfig;
use tonic::Code;
use types::Timestamp;

use super::batch::Stream;
use super::support::{CLUSTER, TestStore, b, kind};

struct Test {
    store: TestStore,
    client: TikvClient,
}

impl Test {
    async fn start(split_keys: &[&'static str]) -> Self {
        Self::with_config(split_keys, KvConfig::default()).await
    }

    async fn with_config(split_keys: &[&'static str], config: KvConfig) -> Self {
        let store = TestStore::transactional(split_keys, config).await;
        Self { client: store.client().await, store }
    }

    /// The prewrite of a new transaction of one key.
    fn prewrite(&self, key: &str, value: impl Into<Bytes>) -> PrewriteRequest {
        PrewriteRequest {
            context: self.store.context(key),
            mutations: vec![Mutation { key: b(key), value: value.into(), ..Default::default() }],
            primary_lock: b(key),
            start_version: self.store.oracle.next(),
            lock_ttl: 60_000,
            ..Default::default()
        }
    }

    fn commit(&self, prewrite: &PrewriteRequest) -> CommitRequest {
        CommitRequest {
            context: prewrite.context.clone(),
            start_version: prewrite.start_version,
            keys: vec![prewrite.primary_lock.clone()],
            commit_version: self.store.oracle.next(),
            ..Default::default()
        }
    }

    fn get(&self, key: &str) -> GetRequest {
        GetRequest {
            context: self.store.context(key),
            key: b(key),
            version: self.store.oracle.next(),
            ..Default::default()
        }
    }

    async fn put(&mut self, key: &str, value: impl Into<Bytes>) {
        let request = PrewriteRequest { try_one_pc: true, ..self.prewrite(key, value) };
        let answer = self.client.kv_prewrite(request).await.unwrap().into_inner();
        assert!(answer.one_pc_commit_ts > 0, "{answer:?}");
    }

    async fn send(&mut self, request: GetRequest) -> GetResponse {
        self.client.kv_get(request).await.unwrap().into_inner()
    }

    async fn value(&mut self, key: &str) -> Option<Bytes> {
        let answer = self.send(self.get(key)).await;
        assert!(answer.region_error.is_none() && answer.error.is_none(), "{answer:?}");
        (!answer.not_found).then_some(answer.value)
    }
}

#[tokio::test]
async fn a_transaction_locks_commits_and_is_counted() {
    let mut test = Test::start(&[]).await;
    let prewrite = test.prewrite("k", "v");
    assert_eq!(test.client.kv_prewrite(prewrite.clone()).await.unwrap().into_inner(), PrewriteResponse::default());
    let lock = test.send(test.get("k")).await.error.unwrap().locked.unwrap();
    assert_eq!((lock.key, lock.lock_version), (b("k"), prewrite.start_version));
    let commit = test.commit(&prewrite);
    let answer = test.client.kv_commit(commit).await.unwrap().into_inner();
    assert_eq!((answer.region_error, answer.error), (None, None));
    assert_eq!(test.value("k").await, Some(b("v")));
    test.store.until_shown(r#"raftyard_grpc_msg_duration_seconds_count{type="kv_get",store="3"} 2"#).await;
}

/// Each command, with a context that names no region.
#[tokio::test]
async fn each_command_of_a_stream_gets_an_answer_of_its_kind() {
    let test = Test::start(&[]).await;
    let mut stream = Stream::open(&test.store).await;
    macro_rules! check {
        ($($name:ident)*) => {$(
            stream.send(vec![(1, Some(Command::$name(Default::default())))]).await;
            let Some(Some(Reply::$name(answer))) = stream.answers(1).await.remove(&1) else { panic!(stringify!($name)) };
            assert_eq!(kind(&answer.region_error), "region_not_found", "{answer:?}");
        )*};
    }
    check!(Get BatchGet Scan Prewrite Commit BatchRollback Cleanup TxnHeartBeat CheckTxnStatus CheckSecondaryLocks);
    check!(ResolveLock ScanLock PessimisticLock PessimisticRollback DeleteRange);

    let prewrite = PrewriteRequest { try_one_pc: true, ..test.prewrite("k", "v") };
    stream.send(vec![(2, Some(Command::Prewrite(prewrite))), (3, Some(Command::Gc(GcRequest::default())))]).await;
    let answers = stream.answers(2).await;
    assert!(matches!(&answers[&2], Some(Reply::Prewrite(answer)) if answer.one_pc_commit_ts > 0), "{answers:?}");
    assert!(matches!(&answers[&3], Some(Reply::Gc(answer)) if answer.error.is_some()), "{answers:?}");
}

#[tokio::test]
async fn an_unknown_prewrite_ends_its_call_without_an_answer() {
    let mut test = Test::start(&[]).await;
    test.put("settled", "v").await;
    test.store.disk.inject(FaultPoint::LogSync, 1, Fault::Io);
    let prewrite = test.prewrite("k", "v");
    let status = test.client.kv_prewrite(prewrite).await.unwrap_err();
    assert!(status.code() == Code::Unavailable && status.message().contains("outcome unknown"), "{status}");
}

#[tokio::test]
async fn a_stream_says_nothing_about_an_unknown_commit() {
    let mut test = Test::start(&[]).await;
    let prewrite = test.prewrite("k", "v");
    test.client.kv_prewrite(prewrite.clone()).await.unwrap();
    test.store.disk.inject(FaultPoint::LogSync, 1, Fault::Io);
    let mut stream = Stream::open(&test.store).await;
    stream.send(vec![(1, Some(Command::Commit(test.commit(&prewrite))))]).await;
    stream.close();
    assert!(stream.next().await.is_none(), "the stream ends when the request has ended");
    test.store.until_shown(r#"raftyard_grpc_msg_fail_total{type="kv_commit",store="3"} 1"#).await;
}

#[tokio::test]
async fn a_read_waits_for_its_timestamp_unless_that_is_far_away() {
    let mut test = Test::start(&[]).await;
    let ahead = |test: &Test, time| {
        let get = test.get("k");
        GetRequest { version: Timestamp(get.version).plus(time).get(), ..get }
    };
    let far = test.send(ahead(&test, Duration::from_secs(3600))).await;
    assert!(!far.error.unwrap().abort.is_empty());
    let near = ahead(&test, Duration::from_millis(200));
    assert!(test.send(near.clone()).await.not_found);
    assert!(test.store.oracle.next() > near.version, "the read was served before the oracle had passed it");
    // The client of a stale read chooses the timestamp by its own clock, so even a small lead counts (T12).
    let mut stale = ahead(&test, Duration::from_millis(60));
    stale.context.as_mut().unwrap().stale_read = true;
    assert!(test.send(stale.clone()).await.not_found);
    assert!(test.store.oracle.next() > stale.version, "the stale read was served too early");
    // No read hides a later commit.
    test.put("k", "v").await;
    assert_eq!(test.value("k").await, Some(b("v")));
}

#[tokio::test]
async fn without_the_oracle_a_client_is_told_to_try_again() {
    let mut test = Test::start(&[]).await;
    test.store.oracle.is_silent.store(true, Ordering::Relaxed);
    let mut get = test.get("k");
    get.context.as_mut().unwrap().max_execution_duration_ms = 50;
    let answer = test.send(get).await;
    assert_eq!(kind(&answer.region_error), "not_leader", "{answer:?}");
    assert!(answer.region_error.unwrap().message.contains("store is busy"));
    test.store.oracle.is_silent.store(false, Ordering::Relaxed);
    assert_eq!(test.value("k").await, None);
}

#[tokio::test]
async fn prewrites_share_the_bound_on_bytes() {
    let mut test = Test::with_config(&[], KvConfig { max_write_bytes: 1000, ..KvConfig::default() }).await;
    test.put("settled", "v").await;
    let (stall, release) = test.store.stall(FaultPoint::LogSync);
    let (mut client, first) = (test.client.clone(), test.prewrite("a", vec![0; 600]));
    let first = tokio::spawn(async move { client.kv_prewrite(first).await.unwrap().into_inner() });
    stall.await;
    let second = test.prewrite("b", vec![0; 600]);
    let refused = test.client.kv_prewrite(second.clone()).await.unwrap().into_inner();
    assert_eq!(kind(&refused.region_error), "not_leader");
    assert!(refused.region_error.unwrap().message.contains("too many bytes"));
    drop(release);
    assert_eq!(first.await.unwrap(), PrewriteResponse::default());
    assert_eq!(test.client.kv_prewrite(second).await.unwrap().into_inner(), PrewriteResponse::default());
}

#[tokio::test]
async fn limits_are_final_and_named() {
    let mut test = Test::start(&[]).await;
    let long_key = "k".repeat(mvcc::MAX_KEY_BYTES + 1);
    for (request, limit) in [
        (test.prewrite(&long_key, "v"), mvcc::MAX_KEY_BYTES),
        (test.prewrite("k", vec![0; mvcc::MAX_VALUE_BYTES + 1]), mvcc::MAX_VALUE_BYTES),
    ] {
        let answer = test.client.kv_prewrite(request).await.unwrap().into_inner();
        assert!(answer.errors[0].abort.contains(&limit.to_string()), "{:?}", answer.errors[0].abort);
    }
    let mut large = PrewriteRequest { try_one_pc: true, ..test.prewrite("k", vec![0; 5 << 20]) };
    large.mutations.push(Mutation { key: b("l"), ..large.mutations[0].clone() });
    let answer = test.client.kv_prewrite(large).await.unwrap().into_inner();
    assert_eq!(kind(&answer.region_error), "raft_entry_too_large", "{answer:?}");
    assert!(answer.region_error.unwrap().message.contains(&types::limits::MAX_ENTRY_BYTES.to_string()));
}

#[tokio::test]
async fn requests_above_the_largest_entry_are_served_in_several() {
    let store = TestStore::with_small_entries().await;
    let mut test = Test { client: store.client().await, store };
    let keys: Vec<Bytes> = (0..200).map(|number| b(&format!("k{number}"))).collect();
    let mutations: Vec<_> = keys
        .iter()
        .map(|key| Mutation { key: key.clone(), value: key.repeat(70).into(), ..Default::default() })
        .collect();
    for commits in [false, true] {
        let prewrite = PrewriteRequest { mutations: mutations.clone(), ..test.prewrite("k199", "") };
        assert_eq!(test.client.kv_prewrite(prewrite.clone()).await.unwrap().into_inner(), PrewriteResponse::default());
        if commits {
            let commit = CommitRequest { keys: keys.clone(), ..test.commit(&prewrite) };
            let answer = test.client.kv_commit(commit).await.unwrap().into_inner();
            assert_eq!((answer.region_error, answer.error), (None, None));
        } else {
            let PrewriteRequest { context, start_version, .. } = prewrite;
            let rollback = BatchRollbackRequest { context, start_version, keys: keys.clone(), ..Default::default() };
            let answer = test.client.kv_batch_rollback(rollback).await.unwrap().into_inner();
            assert_eq!(answer, BatchRollbackResponse::default());
        }
        for key in ["k0", "k100", "k198"] {
            assert_eq!(test.value(key).await, commits.then(|| b(&key.repeat(70))));
        }
    }
}

#[tokio::test]
async fn the_resolver_finishes_a_large_async_commit() {
    let mut test = Test::start(&[]).await;
    let secondaries: Vec<Bytes> = (0..7000).map(|number| b(&format!("k{number:042}"))).collect();
    let mut prewrite = PrewriteRequest { use_async_commit: true, ..test.prewrite("k", "v") };
    prewrite.mutations.extend(secondaries.iter().map(|key| Mutation { key: key.clone(), ..Default::default() }));
    let PrewriteRequest { context, start_version, .. } = prewrite.clone();
    let locked = test.client.kv_prewrite(PrewriteRequest { secondaries, ..prewrite }).await.unwrap().into_inner();
    assert!(locked.min_commit_ts > start_version, "{locked:?}");
    let cleanup = CleanupRequest { context, key: b("k"), start_version, current_ts: 0 };
    assert_eq!(test.client.kv_cleanup(cleanup).await.unwrap().into_inner().commit_version, locked.min_commit_ts);
}

#[tokio::test]
async fn keys_outside_of_the_region_are_named_encoded() {
    let mut test = Test::start(&["m"]).await;
    let (left, right) = (test.store.context("a"), test.store.context("z"));
    let answer = test.send(GetRequest { context: left.clone(), ..test.get("z") }).await;
    let error = answer.region_error.unwrap().key_not_in_region.unwrap();
    assert_eq!((error.key, error.end_key), (encode(b"z"), encode(b"m")));

    // A scan that begins outside would skip keys without notice. One that ends outside is cut.
    let version = test.store.oracle.next();
    for (context, start, reverse, expected) in [
        (&right, "a", false, "key_not_in_region"),
        (&left, "z", true, "key_not_in_region"),
        (&left, "a", false, "none"),
        (&right, "m", false, "none"),
        (&left, "m", true, "none"),
        (&right, "", true, "none"),
    ] {
        let (context, start_key) = (context.clone(), b(start));
        let scan = ScanRequest { context, start_key, reverse, version, limit: 9, ..Default::default() };
        let answer = test.client.kv_scan(scan).await.unwrap().into_inner();
        assert_eq!(kind(&answer.region_error), expected, "{start:?}, {reverse}");
    }
}

#[tokio::test]
async fn a_raw_client_is_refused_but_may_delete_a_range() {
    let mut test = Test::start(&[]).await;
    test.put("k", "v").await;
    let context = test.store.context("k");
    let put = RawPutRequest { context: context.clone(), key: b("k"), ..Default::default() };
    let get = RawGetRequest { context: context.clone(), key: b("k"), ..Default::default() };
    let split = SplitRegionRequest {
        context: context.clone(),
        split_keys: vec![b("m")],
        is_raw_kv: true,
        ..Default::default()
    };
    for refusal in [
        test.client.raw_put(put).await.unwrap().into_inner().error,
        test.client.raw_get(get).await.unwrap().into_inner().error,
        test.client.split_region(split.clone()).await.unwrap().into_inner().errors.remove(0).abort,
    ] {
        assert!(refusal.contains("txn") && refusal.contains("--api"), "{refusal}");
    }
    for cf in ["default", "write", "lock"] {
        let all = RawDeleteRangeRequest { context: context.clone(), cf: cf.to_owned(), ..Default::default() };
        assert_eq!(test.client.raw_delete_range(all).await.unwrap().into_inner(), RawDeleteRangeResponse::default());
    }
    assert_eq!(test.value("k").await, Some(b("v")));

    let split = SplitRegionRequest { is_raw_kv: false, ..split };
    assert_eq!(test.client.split_region(split).await.unwrap().into_inner().regions[0].end_key, encode(b"m"));
}

#[tokio::test]
async fn a_range_is_destroyed_in_all_regions_and_nowhere_else() {
    const KEYS: [&str; 6] = ["", "a", "c", "h", "q", "t"];
    // The row of the empty key is a border too.
    let mut test = Test::start(&["", "g", "p"]).await;
    for key in KEYS {
        test.put(key, "v").await;
    }
    for (start, end, left) in
        [("t", "c", &KEYS[..]), ("c", "t", &["", "a", "t"][..]), ("", "b", &["t"][..]), ("", "", &[][..])]
    {
        let request = UnsafeDestroyRangeRequest { context: None, start_key: b(start), end_key: b(end) };
        let answer = test.client.unsafe_destroy_range(request).await.unwrap().into_inner();
        assert_eq!(answer, UnsafeDestroyRangeResponse::default());
        for key in KEYS {
            assert_eq!(test.value(key).await.is_some(), left.contains(&key), "{key:?} after {start:?}..{end:?}");
        }
    }
}

#[tokio::test]
async fn calls_of_our_own_pass_the_same_checks() {
    let mut test = Test::start(&[]).await;
    test.put("k", "v").await;
    let mut layers = LayersClient::new(test.store.channel().await);
    let call = |get: GetRequest| LayerRequest {
        from_store_id: 0,
        is_from_client: false,
        context: get.context.clone(),
        layer: "txn".to_owned(),
        request: mvcc::Request::Get(get).encode(),
        is_background: false,
    };
    let get = call(test.get("k"));
    let answer = mvcc::Answer::decode(layers.call(get.clone()).await.unwrap().into_inner().answer);
    assert!(matches!(&answer, Ok(mvcc::Answer::Get(answer)) if answer.value == "v"), "{answer:?}");

    let version = Timestamp(test.store.oracle.next()).plus(Duration::from_secs(3600)).get();
    for (request, cause) in [
        (call(GetRequest { version, ..test.get("k") }), &*version.to_string()),
        (LayerRequest { layer: "queue".to_owned(), ..get.clone() }, "no layer \"queue\""),
        (LayerRequest { request: b("nonsense"), ..get.clone() }, "cannot decode"),
    ] {
        let invalid = layers.call(request).await.unwrap().into_inner().invalid;
        assert!(invalid.contains(cause), "{invalid}");
    }
    let context = Some(Context { cluster_id: CLUSTER + 1, ..Default::default() });
    let foreign = LayerRequest { context, ..get.clone() };
    assert_eq!(layers.call(foreign.clone()).await.unwrap_err().code(), Code::FailedPrecondition);

    // On a stream, the call for another cluster must not end the other calls (E11).
    let mut stream = Stream::open(&test.store).await;
    stream.send(vec![(1, Some(Command::Layer(foreign))), (2, Some(Command::Layer(get.clone())))]).await;
    let answers = stream.answers(2).await;
    assert_eq!(answers[&1], None);
    assert_eq!(answers[&2], Some(Reply::Layer(layers.call(get).await.unwrap().into_inner())));
}
