//! A small client of TiKV's protocol for raw requests and transactions alike, so that their ratios compare the stores.
//!
//! Like client-go, it sends all requests for a store on `BatchCommands` streams, and shares questions for timestamps. It resolves no
//! locks: no client of a bench dies.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use bytes::Bytes;
use client::PdClient;
use futures::StreamExt;
use futures::channel::{mpsc, oneshot};
use futures::future::join_all;
use proto::kvrpcpb::{CommitRequest, Context, GetRequest, Mutation, PrewriteRequest, RawGetRequest, RawPutRequest};
use proto::tikvpb::BatchCommandsRequest;
use proto::tikvpb::batch_commands_request::Request;
use proto::tikvpb::batch_commands_request::request::Cmd as Command;
use proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use proto::tikvpb::tikv_client::TikvClient;
use tonic::transport::Endpoint;
use types::{KeyRange, StoreId, Timestamp};

/// Most requests in one frame.
const FRAME_REQUESTS: usize = 128;
/// How often a request is sent to a region that refuses it, and the pause between two tries.
const TRIES: usize = 200;
const PAUSE: Duration = Duration::from_millis(20);
/// How often a transaction is run again after a conflict.
const CONFLICTS: usize = 100;
const LOCK_TTL_MS: u64 = 3000;

/// Takes a request and the way back to a store's stream.
type Stream = mpsc::UnboundedSender<(Command, oneshot::Sender<Reply>)>;

/// The client. Clones share streams and routes.
#[derive(Clone)]
pub struct Batched(Arc<Inner>);

struct Inner {
    pd: PdClient,
    /// For timestamps. `None` in a raw cluster, whose borders are plain keys.
    oracle: Option<txn::Client>,
    streams: BTreeMap<StoreId, Stream>,
    /// By the first key of the region.
    routes: RwLock<BTreeMap<Bytes, Arc<Route>>>,
}

struct Route {
    range: KeyRange,
    leader: StoreId,
    context: Context,
}

impl Batched {
    /// Opens one stream to each store, and learns the routes, so that a turn does not begin with questions to the coordinator.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub async fn connect(pd: PdClient, oracle: Option<txn::Client>) -> Result<Self, String> {
        let mut streams = BTreeMap::new();
        for store in pd.get_all_stores().await.map_err(|error| error.to_string())? {
            let endpoint = Endpoint::from_shared(format!("http://{}", store.address));
            streams.insert(StoreId(store.id), open(&endpoint.map_err(|error| error.to_string())?));
        }
        let (client, mut next) =
            (Self(Arc::new(Inner { pd, oracle, streams, routes: RwLock::default() })), Bytes::new());
        while let Some(route) = client.learn(&next).await.filter(|route| !route.range.end.is_empty()) {
            next = route.range.end.clone();
        }
        Ok(client)
    }

    /// A raw put.
    pub async fn raw_put(&self, key: Bytes, value: Bytes) -> bool {
        let build = |context| {
            Command::RawPut(RawPutRequest { context, key: key.clone(), value: value.clone(), ..Default::default() })
        };
        matches!(self.call(&key, &build).await, Some(Reply::RawPut(reply)) if reply.error.is_empty())
    }

    /// Whether a raw get finds a value.
    pub async fn raw_get(&self, key: Bytes) -> bool {
        let build = |context| Command::RawGet(RawGetRequest { context, key: key.clone(), ..Default::default() });
        matches!(self.call(&key, &build).await, Some(Reply::RawGet(reply)) if !reply.value.is_empty())
    }

    /// A new timestamp.
    pub async fn timestamp(&self) -> Option<Timestamp> {
        self.0.oracle.as_ref()?.timestamp().await.ok()
    }

    /// Whether a read at a timestamp finds a value.
    pub async fn get(&self, key: Bytes, at: Timestamp) -> bool {
        let build =
            |context| Command::Get(GetRequest { context, key: key.clone(), version: at.0, ..Default::default() });
        matches!(self.call(&key, &build).await, Some(Reply::Get(reply)) if !reply.value.is_empty())
    }

    /// Writes one key with a one-phase commit.
    pub async fn put(&self, key: Bytes, value: Bytes) -> bool {
        for _ in 0..CONFLICTS {
            let Some(start) = self.timestamp().await else { return false };
            let request = PrewriteRequest { try_one_pc: true, ..prewrite(&key, &value, &key, start) };
            let build = |context| Command::Prewrite(PrewriteRequest { context, ..request.clone() });
            let Some(Reply::Prewrite(reply)) = self.call(&key, &build).await else { return false };
            if reply.errors.iter().all(|error| error.conflict.is_none()) {
                return reply.one_pc_commit_ts != 0;
            }
        }
        false
    }

    /// Writes keys of different regions with an async commit. As in client-go, the commits follow after the return.
    pub async fn put_all(&self, keys: Vec<Bytes>, value: Bytes) -> bool {
        let Some(start) = self.timestamp().await else { return false };
        let mut locks = Vec::new();
        for key in &keys {
            let secondaries = if *key == keys[0] { keys[1..].to_vec() } else { Vec::new() };
            locks.push(self.lock(key, PrewriteRequest { secondaries, ..prewrite(key, &value, &keys[0], start) }));
        }
        let least: Option<Vec<u64>> = join_all(locks).await.into_iter().collect();
        let Some(commit_version) = least.and_then(|least| least.into_iter().max()) else { return false };
        for key in keys {
            let client = self.clone();
            tokio::spawn(async move {
                let (keys, start_version) = (vec![key.clone()], start.0);
                let request = CommitRequest { keys, start_version, commit_version, ..Default::default() };
                client.call(&key, &|context| Command::Commit(CommitRequest { context, ..request.clone() })).await;
            });
        }
        true
    }

    /// Prewrites one key of an async commit. Returns its least commit timestamp.
    async fn lock(&self, key: &Bytes, request: PrewriteRequest) -> Option<u64> {
        let build = |context| Command::Prewrite(PrewriteRequest { context, ..request.clone() });
        let Reply::Prewrite(reply) = self.call(key, &build).await? else { return None };
        (reply.errors.is_empty() && reply.min_commit_ts != 0).then_some(reply.min_commit_ts)
    }

    /// Sends a request to the leader of a key, until the answer is no region error.
    async fn call(&self, key: &Bytes, build: &(dyn Fn(Option<Context>) -> Command + Sync)) -> Option<Reply> {
        let stored = if self.0.oracle.is_some() { mvcc::key::encode(key) } else { key.clone() };
        for tried in 0..TRIES {
            let known = if tried == 0 { self.known(&stored) } else { None };
            let route = if known.is_some() { known } else { self.learn(&stored).await };
            if let Some(route) = route {
                let (answer, reply) = oneshot::channel();
                self.0.streams.get(&route.leader)?.unbounded_send((build(Some(route.context.clone())), answer)).ok()?;
                let reply = reply.await.ok()?;
                if !is_refusal(&reply) {
                    return Some(reply);
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
        None
    }

    fn known(&self, key: &Bytes) -> Option<Arc<Route>> {
        let routes = self.0.routes.read().expect("no client panics");
        let (_, route) = routes.range::<Bytes, _>(..=key).next_back()?;
        route.range.contains(key).then(|| Arc::clone(route))
    }

    async fn learn(&self, key: &Bytes) -> Option<Arc<Route>> {
        let found = self.0.pd.get_region(key).await.ok()??;
        let (region, leader) = (found.descriptor, found.leader?);
        let (region_epoch, peer) = (Some(region.epoch.into()), Some(leader.into()));
        let context = Context { region_id: region.id.0, region_epoch, peer, ..Default::default() };
        let route = Arc::new(Route { range: region.range, leader: leader.store_id, context });
        let mut routes = self.0.routes.write().expect("no client panics");
        routes.retain(|start, _| !route.range.contains(start));
        routes.insert(route.range.start.clone(), Arc::clone(&route));
        Some(route)
    }
}

fn prewrite(key: &Bytes, value: &Bytes, primary: &Bytes, start: Timestamp) -> PrewriteRequest {
    PrewriteRequest {
        mutations: vec![Mutation { key: key.clone(), value: value.clone(), ..Default::default() }],
        primary_lock: primary.clone(),
        start_version: start.0,
        min_commit_ts: start.next().0,
        lock_ttl: LOCK_TTL_MS,
        txn_size: 1,
        use_async_commit: true,
        ..Default::default()
    }
}

fn is_refusal(reply: &Reply) -> bool {
    match reply {
        Reply::RawPut(reply) => reply.region_error.is_some(),
        Reply::RawGet(reply) => reply.region_error.is_some(),
        Reply::Get(reply) => reply.region_error.is_some(),
        Reply::Prewrite(reply) => reply.region_error.is_some(),
        Reply::Commit(reply) => reply.region_error.is_some(),
        _ => false,
    }
}

/// Starts a stream. When it breaks, all of its requests fail.
fn open(endpoint: &Endpoint) -> Stream {
    let (stream, submitted): (Stream, _) = mpsc::unbounded();
    let waiting = Arc::new(Mutex::new(BTreeMap::new()));
    let (sent, mut last_id) = (Arc::clone(&waiting), 0_u64);
    let frames = submitted.ready_chunks(FRAME_REQUESTS).map(move |requests| {
        let (mut frame, mut waiting) = (BatchCommandsRequest::default(), sent.lock().expect("no client panics"));
        for (command, answer) in requests {
            last_id += 1;
            waiting.insert(last_id, answer);
            frame.request_ids.push(last_id);
            frame.requests.push(Request { cmd: Some(command) });
        }
        frame
    });
    let mut stub = TikvClient::new(endpoint.connect_lazy());
    tokio::spawn(async move {
        let Ok(mut replies) = stub.batch_commands(frames).await.map(tonic::Response::into_inner) else { return };
        while let Ok(Some(frame)) = replies.message().await {
            let mut waiting = waiting.lock().expect("no client panics");
            for (id, response) in frame.request_ids.iter().zip(frame.responses) {
                if let (Some(answer), Some(reply)) = (waiting.remove(id), response.cmd) {
                    // A turn that has failed does not wait.
                    let _ = answer.send(reply);
                }
            }
        }
    });
    stream
}
