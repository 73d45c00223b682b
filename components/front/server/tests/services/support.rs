//! A store of one member on threads, with its services on a loopback port. Its engines are in memory.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use engine::memory::{Fault, FaultPoint, MemDisk};
use engine::{RegionSnapshot, StoreIdent};
use observe::{Registry, ServerMetrics, StoreMetrics};
use parking_lot::Mutex;
use proto::grpc::health::v1::health_client::HealthClient;
use proto::kvrpcpb::Context;
use proto::tikvpb::tikv_client::TikvClient;
use proto::{errorpb, metapb};
use region::{RegionMessage, Role};
use runtime::clock::MonotonicClock;
use runtime::spawn::ThreadSpawner;
use server::config::KvConfig;
use server::http::status::{Differing, StatusPort, StoreOperations, StoreStatus};
use services::activity::Activity;
use services::health;
use services::kv::moves::{SplitRequests, Splits};
use services::kv::{Forwarder, TikvService, Transactions};
use store::layout::static_regions;
use store::{
    Engines, Outbox, RegionView, RunningStore, SplitIds, SplitIdsAnswer, Store, StoreConfig, StoreEnv, StoreError,
    StoreHandle, StoreObserver,
};
use testkit::wait::eventually;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::service::Routes;
use tonic::transport::{Channel, Server};
use types::{
    ClusterId, ClusterKind, InstanceId, NewRegionIds, RegionDescriptor, RequestError, RequestHeader, Responder, StoreId,
};

use super::oracle::{TestOracle, attach};

pub const CLUSTER: u64 = 7;
pub const STORE: u64 = 3;
/// Long enough for any machine; a test that meets it has failed.
pub const TIMEOUT: Duration = Duration::from_secs(60);

struct NoOutbox;

impl Outbox for NoOutbox {
    fn send(&self, _: RegionMessage) -> bool {
        false
    }

    fn flush(&self) {}
}

/// Ids for splits, as a coordinator gives them.
#[derive(Clone, Default)]
pub struct Ids {
    given: Arc<Mutex<u64>>,
    /// Whether there are none.
    pub are_out: Arc<AtomicBool>,
}

impl SplitIds for Ids {
    fn ask(&self, region: &RegionDescriptor, count: usize, responder: Responder<Option<SplitIdsAnswer>>) {
        let mut given = self.given.lock();
        let mut next = || {
            *given += 1;
            5000 + *given
        };
        let new =
            |_| NewRegionIds { region: next().into(), peers: region.peers.iter().map(|_| next().into()).collect() };
        let ids = (0..count).map(new).collect();
        responder.respond((!self.are_out.load(Ordering::Relaxed)).then_some(ids));
    }
}

/// Tells waiting tests that something changed.
struct Changes(watch::Sender<()>);

impl StoreObserver for Changes {
    fn region_changed(&self, _: &RegionView) {
        self.0.send_replace(());
    }

    fn store_failed(&self, _: &StoreError) {
        self.0.send_replace(());
    }
}

pub struct TestStore {
    pub disk: MemDisk,
    pub handle: StoreHandle,
    pub regions: Vec<RegionDescriptor>,
    pub grpc: SocketAddr,
    pub http: SocketAddr,
    pub registry: Registry,
    pub ids: Ids,
    pub differing: Differing,
    /// Used only by a store of transactions.
    pub oracle: TestOracle,
    running: Option<RunningStore>,
    /// Dropping it ends the servers.
    _stop: oneshot::Sender<()>,
}

impl TestStore {
    pub async fn start(split_keys: &[&'static str]) -> Self {
        Self::with_config(split_keys, KvConfig::default()).await
    }

    pub async fn with_config(split_keys: &[&'static str], kv: KvConfig) -> Self {
        Self::open(ClusterKind::Raw, split_keys, kv, StoreConfig::default()).await
    }

    /// A store of transactions, whose regions are cut at these plain keys.
    pub async fn transactional(split_keys: &[&'static str], kv: KvConfig) -> Self {
        Self::open(ClusterKind::TXN, split_keys, kv, StoreConfig::default()).await
    }

    /// A store of transactions with the smallest entries that the setting allows.
    pub async fn with_small_entries() -> Self {
        let mut config = StoreConfig::default();
        config.region.max_entry_bytes = 1 << 10;
        Self::open(ClusterKind::TXN, &[], KvConfig::default(), config).await
    }

    /// A store whose reads all pass the raft poller.
    pub async fn without_leases() -> Self {
        let mut config = StoreConfig::default();
        config.region.lease_reads = false;
        Self::open(ClusterKind::Raw, &[], KvConfig::default(), config).await
    }

    async fn open(kind: ClusterKind, split_keys: &[&'static str], kv: KvConfig, config: StoreConfig) -> Self {
        let disk = MemDisk::default();
        let engines = Engines::in_memory(&disk).unwrap();
        let split_keys: Vec<Bytes> = split_keys.iter().map(|key| stored(kind, key)).collect();
        let regions = static_regions(&[StoreId(STORE)], &split_keys).unwrap();
        let ident = StoreIdent { cluster: ClusterId(CLUSTER), store: StoreId(STORE), instance: InstanceId(1), kind };
        store::bootstrap(&engines, ident, &regions).unwrap();

        let registry = Registry::new();
        let (sender, mut changes) = watch::channel(());
        let clock = MonotonicClock::new();
        let around = StoreEnv {
            outbox: Arc::new(NoOutbox),
            carrier: Arc::new(store::NoCarrier),
            observer: Arc::new(Changes(sender)),
            clock: Arc::new(clock),
            metrics: Arc::new(StoreMetrics::new(&registry, StoreId(STORE))),
            logger: observe::discard_logger(),
        };
        let config = StoreConfig { tick: Duration::from_millis(2), ..config };
        let running = Store::open(config, engines, around).unwrap().start(&ThreadSpawner).unwrap();
        let handle = running.handle();
        while !handle.regions().iter().all(|view| view.role == Role::Leader) {
            tokio::time::timeout(TIMEOUT, changes.changed()).await.expect("every region gets a leader").unwrap();
        }
        let oracle = TestOracle::default();
        let transactions = (kind == ClusterKind::TXN).then(|| attach(&handle, clock, &oracle, &registry));
        if kind == ClusterKind::Raw {
            settle(&handle).await;
        }

        let (stop, stopped) = oneshot::channel::<()>();
        let (ids, differing) = (Ids::default(), Differing::default());
        let (grpc, http) = serve(&handle, transactions, kv, &registry, ids.clone(), differing.clone(), stopped).await;
        Self {
            disk,
            handle,
            regions,
            grpc,
            http,
            registry,
            ids,
            differing,
            oracle,
            running: Some(running),
            _stop: stop,
        }
    }

    pub async fn client(&self) -> TikvClient {
        TikvClient::new(self.channel().await).max_decoding_message_size(1 << 30)
    }

    pub async fn health(&self) -> HealthClient {
        HealthClient::new(self.channel().await)
    }

    /// Serves the store at another address, where requests for other stores are handed on.
    pub async fn forwarding(&self, forwarder: Forwarder) -> SocketAddr {
        let splits = Splits::new(self.handle.clone(), SplitRequests::default(), None, observe::discard_logger());
        let metrics = Arc::new(ServerMetrics::new(&Registry::new(), StoreId(STORE)));
        let activity = Activity::new(0, Arc::new(MonotonicClock::new()), observe::discard_logger());
        let service =
            TikvService::new(self.handle.clone(), splits, None, KvConfig::default(), metrics, activity, authorizer());
        let (listener, address) = listen().await;
        let server = Server::builder().add_routes(service.add_to(Routes::default(), Some(forwarder)));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        address
    }

    pub async fn channel(&self) -> Channel {
        Channel::from_shared(format!("http://{}", self.grpc)).unwrap().connect().await.unwrap()
    }

    /// What a client that knows the region of the key says.
    pub fn context(&self, key: &str) -> Option<Context> {
        let key = stored(self.handle.kind(), key);
        let region = self.regions.iter().find(|region| region.range.contains(&key)).unwrap();
        Some(Context {
            region_id: region.id.0,
            region_epoch: Some(region.epoch.into()),
            peer: Some(metapb::Peer::from(region.peers[0])),
            ..Context::default()
        })
    }

    /// Makes the next call that reaches a point of the disk stand still until the sender is dropped. The future ends
    /// when it does.
    pub fn stall(&self, point: FaultPoint) -> (impl Future<Output = ()>, mpsc::Sender<()>) {
        let (stalled, stall) = oneshot::channel();
        let (release, released) = mpsc::channel::<()>();
        let hook = move || {
            stalled.send(()).unwrap();
            // The test ends the stall by dropping its end.
            let _ = released.recv();
        };
        self.disk.inject(point, 1, Fault::Stall(Box::new(hook)));
        (async { stall.await.unwrap() }, release)
    }

    /// Waits until the metrics have this line.
    pub async fn until_shown(&self, line: &str) {
        eventually(line, || self.registry.gather_text().lines().any(|found| found == line)).await;
    }

    /// Stops the store and lets its services go on.
    pub fn stop(&mut self) {
        self.running.take().unwrap().stop(&mut |_| {}).unwrap();
    }
}

/// Waits until each region has applied the entry with which its leader began: nothing is under way then, so that a
/// fault strikes what the test does next.
async fn settle(handle: &StoreHandle) {
    for view in handle.regions() {
        let (sender, receiver) = oneshot::channel();
        let header =
            RequestHeader { region_id: view.descriptor.id, epoch: view.descriptor.epoch, ..RequestHeader::default() };
        handle.read(
            header,
            Responder::new(|snapshot: Result<RegionSnapshot, RequestError>| sender.send(snapshot.map(|_| ())).unwrap()),
        );
        tokio::time::timeout(TIMEOUT, receiver).await.expect("a leader serves reads").unwrap().unwrap();
    }
}

async fn serve(
    handle: &StoreHandle,
    transactions: Option<Transactions>,
    kv: KvConfig,
    registry: &Registry,
    ids: Ids,
    differing: Differing,
    stopped: oneshot::Receiver<()>,
) -> (SocketAddr, SocketAddr) {
    let (grpc_listener, grpc) = listen().await;
    let (http_listener, http) = listen().await;
    let metrics = Arc::new(ServerMetrics::new(registry, StoreId(STORE)));
    handle.attach_split_ids(Arc::new(ids));
    let splits = Splits::new(handle.clone(), SplitRequests::default(), None, observe::discard_logger());
    let activity = Activity::new(0, Arc::new(MonotonicClock::new()), observe::discard_logger());
    let service = TikvService::new(handle.clone(), splits.clone(), transactions, kv, metrics, activity, authorizer());
    let config = serde_json::json!({ "raftstore": { "pollers": 1 } });
    let source =
        Arc::new(StoreStatus::new(handle.clone(), registry.clone(), differing, config, "8.5.6", 1_700_000_000));
    let health = health::service(handle.clone());
    let operations = StoreOperations::new(handle.clone(), splits, None, observe::discard_logger()).routes();
    tokio::spawn(async move {
        let server = Server::builder().add_routes(service.add_to(Routes::default(), None)).add_service(health);
        let serving = server.serve_with_incoming(TcpListenerStream::new(grpc_listener));
        let status = StatusPort::new(source, operations, server::http::Guard::default()).serve(
            http_listener,
            services::access::Authorizer::new(net::Security::plain(), observe::discard_logger()),
            observe::discard_logger(),
        );
        tokio::select! {
            ended = serving => panic!("the gRPC server ended: {ended:?}"),
            ended = status => panic!("the status server ended: {ended:?}"),
            _ = stopped => {}
        }
    });
    (grpc, http)
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// A key as borders have it.
fn stored(kind: ClusterKind, key: &str) -> Bytes {
    if kind == ClusterKind::Raw { b(key) } else { mvcc::key::encode(key.as_bytes()) }
}

pub fn b(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// Which fields of an error are set.
pub fn kind(error: &Option<Box<errorpb::Error>>) -> &'static str {
    let Some(error) = error else { return "none" };
    match () {
        () if error.not_leader.is_some() => "not_leader",
        () if error.region_not_found.is_some() => "region_not_found",
        () if error.key_not_in_region.is_some() => "key_not_in_region",
        () if error.epoch_not_match.is_some() => "epoch_not_match",
        () if error.server_is_busy.is_some() => "server_is_busy",
        () if error.stale_command.is_some() => "stale_command",
        () if error.store_not_match.is_some() => "store_not_match",
        () if error.raft_entry_too_large.is_some() => "raft_entry_too_large",
        () if error.mismatch_peer_id.is_some() => "mismatch_peer_id",
        () => "message",
    }
}

fn authorizer() -> services::access::Authorizer {
    services::access::Authorizer::new(net::Security::default(), observe::discard_logger())
}
