//! A certificate that may only read.

use std::fmt::Display;
use std::time::Duration;

use client::admin::{AdminClient, AskError, Watch};
use client::database::{ConnectOptions, connect_with};
use client::http::{Method, request};
use client::{ClientConfig, PdClient, PdConfig, RawClient};
use futures::stream;
use net::{Protocol, Security};
use observe::Registry;
use overview::problem::Kind;
use proto::feed::feed_client::FeedClient;
use proto::feed::{HoldRequest, WatchRequest};
use proto::kvrpcpb::{CommitRequest, Context, Mutation, PrewriteRequest, ResolveLockRequest};
use proto::pdpb::{AllocIdRequest, GetRegionRequest, RequestHeader, pd_client};
use proto::tikvpb::batch_commands_request::{self, request::Cmd};
use proto::tikvpb::{BatchCommandsRequest, tikv_client::TikvClient};
use proto::transport::store_transport_client::StoreTransportClient;
use server::config::Config;
use server::{CoordinatorNode, StoreNode};
use tempfile::TempDir;
use testkit::ports::free_address;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use tonic::transport::Channel;
use tonic::{Code, Request};
use types::range::HexKey;
use types::{ClusterKind, KeyRange};

use super::cluster::{coordinator_config, logger, store_config};
use crate::certificates::{Authority, open};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The certificates of a cluster and of its clients.
struct Certificates {
    writer: Security,
    reader: Security,
    /// Of the cluster's authority, with a name that no list has.
    stranger: Security,
    data: TempDir,
}

impl Certificates {
    fn new(config: impl FnOnce(&TempDir) -> Config) -> (Self, Config) {
        let (data, authority) = (TempDir::new().unwrap(), Authority::new("ours"));
        let [own, reader, stranger] =
            ["raftyard", "reports", "other"].map(|name| authority.issue(data.path(), name, |_| {}));
        let (mut config, writer) = (config(&data), open(&own));
        let security = &mut config.security;
        (security.ca_path, security.cert_path, security.key_path) = (own.ca, own.cert, own.key);
        (security.cert_allowed_cn, security.cert_read_only_cn) = (vec!["raftyard".into()], vec!["reports".into()]);
        (Self { writer, reader: open(&reader), stranger: open(&stranger), data }, config)
    }

    /// A cluster of one process, without a kind.
    fn start() -> (Self, StoreNode) {
        let (certificates, mut config) =
            Self::new(|data| store_config(&data.path().join("store"), "", &free_address()));
        (config.server.single, config.server.pd_endpoints) = (true, Config::default().server.pd_endpoints);
        (certificates, StoreNode::start(&config, &Registry::new(), &logger()).unwrap())
    }
}

async fn pd(node: &StoreNode, security: &Security) -> PdClient {
    let config = PdConfig { security: security.clone(), ..PdConfig::new([node.address()]) };
    PdClient::connect(config, logger()).await.unwrap()
}

async fn channel(address: &str, security: &Security) -> Channel {
    net::grpc::connect(address, TIMEOUT, security).await.unwrap()
}

#[track_caller]
fn assert_refused<T>(outcome: Result<T, impl Display>) {
    let said = outcome.err().expect("a refusal").to_string();
    assert!(said.contains("may only read") && said.contains("reports") && said.contains("cert-allowed-cn"), "{said}");
}

async fn http(address: &str, method: Method, path: &str, security: &Security) -> Result<u16, String> {
    let answer = request(address, method, path, None, TIMEOUT, security).await.unwrap();
    if answer.status == 403 { Err(String::from_utf8_lossy(&answer.body).into_owned()) } else { Ok(answer.status) }
}

/// A stream with one command.
fn batch(command: Cmd) -> Request<impl futures::Stream<Item = BatchCommandsRequest>> {
    let requests = vec![batch_commands_request::Request { cmd: Some(command) }];
    Request::new(stream::iter([BatchCommandsRequest { requests, request_ids: vec![1], ..Default::default() }]))
}

#[test]
fn a_reader_reads_raw_keys_and_changes_nothing() {
    let (Certificates { writer, reader, data: _data, .. }, node) = Certificates::start();
    Runtime::new().unwrap().block_on(async {
        RawClient::new(pd(&node, &writer).await, ClientConfig::default()).put("fruit", "apple").await.unwrap();
        for batch_commands in [true, false] {
            let config = ClientConfig { batch_commands, ..ClientConfig::default() };
            let raw = RawClient::new(pd(&node, &reader).await, config);
            assert_refused(raw.put("fruit", "pear").await);
            assert_refused(raw.batch_put([("fruit", "pear")]).await);
            assert_refused(raw.delete("fruit").await);
            assert_refused(raw.batch_delete(["fruit"]).await);
            assert_refused(raw.delete_range(KeyRange::all()).await);
            assert_refused(raw.split("m".into()).await);
            assert_eq!(raw.get("fruit").await.unwrap().unwrap(), "apple");
            assert_eq!(raw.batch_get(["fruit"]).await.unwrap().len(), 1);
        }

        let (address, grpc) = (node.address(), channel(node.address(), &reader).await);
        assert_refused(pd_client::PdClient::new(grpc.clone()).alloc_id(AllocIdRequest::default()).await.map_err(said));
        assert_eq!(http(address, Method::Get, "/pd/api/v1/stores", &reader).await, Ok(200));
        assert_refused(http(address, Method::Delete, "/pd/api/v1/store/1", &reader).await);
        assert_refused(http(node.status_address(), Method::Post, "/compact", &reader).await);
        assert_eq!(http(node.status_address(), Method::Post, "/compact", &writer).await, Ok(200));

        // The store would hand the stream on with its own certificate.
        let mut forwarded = batch(Cmd::RawDeleteRange(Default::default()));
        forwarded.metadata_mut().insert("tikv-forwarded-host", address.parse().unwrap());
        assert_eq!(
            TikvClient::new(grpc.clone()).batch_commands(forwarded).await.unwrap_err().code(),
            Code::Unavailable
        );

        assert_refused(StoreTransportClient::new(grpc).exchange(stream::empty()).await.map_err(said));
        let mut frames = net::connect(address, Protocol::Frames, TIMEOUT, &reader).await.unwrap();
        let strangers = || node_metric(&node, &writer, "raftyard_grpc_connection_strangers_total");
        assert_eq!(strangers().await, "0");
        frames.write_all(b"RAFTYARD").await.unwrap();
        frames.flush().await.unwrap();
        assert_eq!(frames.read(&mut [0]).await.unwrap_or(0), 0);
        testkit::wait::eventually_within(TIMEOUT, "the refusal counts", async || strangers().await == "1").await;
    });
}

#[test]
fn a_reader_reads_a_database_and_is_not_forwarded() {
    let (Certificates { writer, reader, data: _data, .. }, node) = Certificates::start();
    let connect = |security: &Security, one_address| {
        let options =
            ConnectOptions { security: security.clone(), one_address, timeout: TIMEOUT, ..Default::default() };
        connect_with([node.address()], options).wait()
    };
    connect(&writer, true).unwrap().put("fruit", "apple").wait().unwrap();
    let db = connect(&reader, false).unwrap();
    assert_refused(db.put("fruit", "pear").wait());
    assert_eq!(db.get("fruit").wait().unwrap().unwrap(), "apple");
    assert!(connect(&reader, true).unwrap_err().to_string().contains("leave one_address out"));
}

#[test]
fn a_status_port_shows_keys_only_to_known_certificates() {
    const SECRET: &str = "token/secret";
    let (Certificates { writer, reader, stranger, data: _data }, node) = Certificates::start();
    Runtime::new().unwrap().block_on(async {
        let raw = RawClient::new(pd(&node, &writer).await, ClientConfig::default());
        raw.split(SECRET.into()).await.unwrap();
        let region = node.handle().regions()[0].descriptor.id;
        let get = async |path: &str, security| {
            let answer = request(node.status_address(), Method::Get, path, None, TIMEOUT, security).await.unwrap();
            (answer.status, String::from_utf8_lossy(&answer.body).into_owned())
        };
        let hex = HexKey(SECRET.as_bytes()).to_string();
        let shown = async || get("/regions", &reader).await.1.contains(&hex);
        testkit::wait::eventually_within(TIMEOUT, "a reader sees the border", shown).await;
        for path in ["/", "/livez", "/readyz", "/health", "/metrics", "/targets"] {
            let (status, text) = get(path, &stranger).await;
            assert!(status != 403 && !text.contains(SECRET) && !text.contains(&hex), "{path}: {status} {text}");
        }
        let private = "/regions /overview /heat /status /status?vitals /config /snapshots /traffic /traffic/stores /log-level /new";
        let of_region = [format!("/regions/{region}"), format!("/region/{region}")];
        for path in private.split(' ').chain(of_region.iter().map(String::as_str)) {
            let (status, text) = get(path, &stranger).await;
            assert!(status == 403 && text.contains("needs_certificate"), "{path}: {status} {text}");
            // A path that the table does not list needs root (J3).
            assert_eq!(get(path, &reader).await.0 == 403, path == "/new", "{path}");
        }
    });
}

#[test]
fn a_mistake_with_certificates_is_named_and_leaves_no_doubt_about_a_command() {
    let (Certificates { stranger, data: _data, .. }, node) = Certificates::start();
    Runtime::new().unwrap().block_on(async {
        for (security, words) in
            [(Security::plain(), "needs TLS; give the certificates"), (stranger, "not allowed there")]
        {
            let cluster = AdminClient::new(vec![free_address(), node.address().to_owned()], TIMEOUT).secured(security);
            for error in [cluster.init(None, None).await.unwrap_err(), cluster.check_reach().await.unwrap_err()] {
                assert!(matches!(error, AskError::Tls { .. }) && error.to_string().contains(words), "{error}");
            }
        }
    });
}

#[test]
fn health_tries_a_client_and_decides_no_kind() {
    let (Certificates { reader, data: _data, .. }, node) = Certificates::start();
    Runtime::new().unwrap().block_on(async {
        let watch =
            Watch::new(&AdminClient::new(vec![node.address().to_owned()], TIMEOUT).secured(reader.clone()), Vec::new);
        let is_served = async || {
            let overview = watch.overview().await;
            // The disk is the machine's.
            overview.problems.iter().all(|problem| !problem.is_critical || problem.kind == Kind::DiskFull)
        };
        testkit::wait::eventually_within(TIMEOUT, "health finds that clients are served", is_served).await;
        assert_eq!(node.handle().kind(), ClusterKind::Open);
    });
}

fn said(status: tonic::Status) -> String {
    assert_eq!(status.code(), Code::PermissionDenied);
    status.message().to_owned()
}

async fn node_metric(node: &StoreNode, security: &Security, name: &str) -> String {
    let page = request(node.status_address(), Method::Get, "/metrics", None, TIMEOUT, security).await.unwrap().body;
    let line = str::from_utf8(&page).unwrap().lines().find(|line| line.starts_with(name));
    line.unwrap().rsplit(' ').next().unwrap().to_owned()
}

#[test]
fn the_store_resolves_locks_for_a_reader_of_transactions() {
    let (Certificates { writer, reader, data: _data, .. }, node) = Certificates::start();
    Runtime::new().unwrap().block_on(async {
        let connect = async |security| client::layer::transactions(pd(&node, security).await).with_timeout(TIMEOUT);
        let (writes, reads) = (connect(&writer).await, connect(&reader).await);
        let now = async || reads.snapshot(reads.timestamp().await.unwrap());
        let put = |txn: txn::Transaction| async move {
            ["a", "b", "c", "d"].into_iter().for_each(|key| txn.put(key, "old"));
            Ok::<_, txn::Error>(())
        };
        assert!(now().await.get("a").await.unwrap_err().to_string().contains("cannot choose the kind"));
        assert_refused(reads.transact(put).await);
        assert_eq!(node.handle().kind(), ClusterKind::Open);
        writes.transact(put).await.unwrap();

        let grpc = channel(node.address(), &writer).await;
        let header = Some(RequestHeader { cluster_id: node.handle().ident().cluster.0, ..Default::default() });
        let find = GetRegionRequest { header, region_key: mvcc::key::encode(b"a"), ..Default::default() };
        let found = pd_client::PdClient::new(grpc.clone()).get_region(find).await.unwrap().into_inner();
        let (region, peer, mut store) = (found.region.unwrap(), found.leader, TikvClient::new(grpc));
        let context =
            Some(Context { region_id: region.id, region_epoch: region.region_epoch, peer, ..Default::default() });
        let mut prewrite = async |keys: &[&'static str], lock_ttl| {
            let start_version = writes.timestamp().await.unwrap().get();
            let mutation =
                |key: &&'static str| Mutation { key: (*key).into(), value: "new".into(), ..Default::default() };
            let request = PrewriteRequest {
                context: context.clone(),
                mutations: keys.iter().map(mutation).collect(),
                primary_lock: keys[0].into(),
                start_version,
                min_commit_ts: start_version + 1,
                lock_ttl,
                ..Default::default()
            };
            let answer = store.kv_prewrite(request).await.unwrap().into_inner();
            assert_eq!((answer.region_error, answer.errors), (None, Vec::new()));
            start_version
        };
        // One client has died after the commit of its primary key, one has died before, and one still runs.
        let half_done = prewrite(&["a", "b"], 3_600_000).await;
        prewrite(&["c"], 1).await;
        let running = prewrite(&["d"], 3_600_000).await;
        let commit = async |store: &mut TikvClient, key: &'static str, start_version| {
            let (context, commit_version) = (context.clone(), writes.timestamp().await.unwrap().get());
            let request =
                CommitRequest { context, keys: vec![key.into()], start_version, commit_version, ..Default::default() };
            let answer = store.kv_commit(request).await.unwrap().into_inner();
            assert_eq!((answer.region_error, answer.error), (None, None));
        };
        commit(&mut store, "a", half_done).await;

        let roll_back = ResolveLockRequest { context: context.clone(), start_version: half_done, ..Default::default() };
        let mut at_reader = TikvClient::new(channel(node.address(), &reader).await);
        let answer = at_reader.kv_resolve_lock(roll_back.clone()).await.unwrap().into_inner();
        assert_refused(Err::<(), _>(answer.error.unwrap().abort));
        let mut answers = at_reader.batch_commands(batch(Cmd::ResolveLock(roll_back))).await.unwrap().into_inner();
        assert_refused(Err::<(), _>(format!("{:?}", answers.message().await.unwrap().unwrap())));

        let snapshot = now().await;
        assert_eq!(snapshot.get("b").await.unwrap().unwrap(), "new");
        assert_eq!(snapshot.batch_get(["c", "d"]).await.unwrap(), [Some("old".into()), Some("old".into())]);
        let pairs = snapshot.scan(KeyRange::all(), 10).await.unwrap();
        assert_eq!(pairs.into_iter().map(|(_, value)| value).collect::<Vec<_>>(), ["new", "new", "old", "old"]);
        // A backup cannot set its barrier, and must ask for the lock that it waits for.
        let read = txn::LongRead::begin(&reads).await.unwrap();
        assert_eq!(read.first_holder(KeyRange::all()).await, Ok(Some(types::Timestamp(running))));
        assert_eq!(read.first_holder(KeyRange::new("a", "d")).await, Ok(None));
        read.check_range_deletes(KeyRange::all()).await.unwrap();
        read.end().await;
        commit(&mut store, "d", running).await;
        assert_eq!(now().await.get("d").await.unwrap().unwrap(), "new");
    });
}

/// Each batch is a millisecond of the cluster's time.
#[test]
fn a_reader_cannot_push_the_time_ahead() {
    let (certificates, node) = Certificates::start();
    Runtime::new().unwrap().block_on(async {
        let (reader, began) = (pd(&node, &certificates.reader).await, tokio::time::Instant::now());
        for _ in 0..40 {
            reader.timestamps((1 << 18) - 1).await.unwrap();
        }
        assert!(began.elapsed() > Duration::from_secs(1), "{:?}", began.elapsed());
    });
}

#[test]
fn a_single_coordinator_takes_no_command_of_a_reader() {
    let (certificates, config) = Certificates::new(|data| coordinator_config(data.path(), &free_address()));
    let node = CoordinatorNode::start(&config, &Registry::new(), &logger()).unwrap();
    Runtime::new().unwrap().block_on(async {
        assert_eq!(http(node.address(), Method::Get, "/pd/api/v1/ping", &certificates.reader).await, Ok(200));
        assert_refused(http(node.address(), Method::Post, "/pd/api/v1/config", &certificates.reader).await);
    });
}

#[test]
fn a_reader_watches_and_neither_sets_a_hold_nor_decides_the_kind() {
    let (Certificates { writer, reader, data: _data, .. }, node) = Certificates::start();
    Runtime::new().unwrap().block_on(async {
        let mut feed = FeedClient::new(channel(node.address(), &reader).await);
        assert_eq!(feed.watch(WatchRequest::default()).await.unwrap_err().code(), Code::Unavailable);
        assert_eq!(node.handle().kind(), ClusterKind::Open);
        let client = client::layer::transactions(pd(&node, &writer).await).with_timeout(TIMEOUT);
        let put = |txn: txn::Transaction| async move {
            txn.put("fruit", "apple");
            Ok::<_, txn::Error>(())
        };
        client.transact(put).await.unwrap();
        let mut stream = feed.watch(WatchRequest::default()).await.unwrap().into_inner();
        let cursor = stream.message().await.unwrap().unwrap().cursor;
        client.transact(put).await.unwrap();
        while stream.message().await.unwrap().unwrap().changes.is_empty() {}
        assert_refused(
            feed.hold(HoldRequest { name: "reports".to_owned(), cursor, ..Default::default() }).await.map_err(said),
        );
    });
}
