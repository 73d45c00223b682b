//! A small client of TiKV's protocol for raw requests and transactions alike, so that figures compare stores and not
//! clients.
//!
//! Like client-go, it sends all requests for a store on `BatchCommands` streams, and shares questions for timestamps.
//! It resolves no locks: no client of a bench dies.

mod transactions;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, RwLock};
use std::time::Duration;

use bytes::Bytes;
use client::PdClient;
use futures::StreamExt;
use futures::channel::{mpsc, oneshot};
use proto::kvrpcpb::{Context, KvPair, RawBatchPutRequest, RawGetRequest, RawPutRequest, RawScanRequest};
use proto::tikvpb::BatchCommandsRequest;
use proto::tikvpb::batch_commands_request::Request;
use proto::tikvpb::batch_commands_request::request::Cmd as Command;
use proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use proto::tikvpb::tikv_client::TikvClient;
use tonic::transport::{Channel, Endpoint};
use types::{KeyRange, Peer, StoreId, Timestamp};

use crate::harness::load::TIMEOUT;

pub use transactions::prewrite;

/// Most requests in one frame.
const FRAME_REQUESTS: usize = 128;
/// How often a request is sent to a region that refuses it, and the pause between two tries.
const TRIES: usize = 1000;
const PAUSE: Duration = Duration::from_millis(20);

/// Takes a request and the way back to a store's stream.
type Stream = mpsc::UnboundedSender<(Command, oneshot::Sender<Reply>)>;

/// The client. Clones share streams and routes.
#[derive(Clone)]
pub struct Batched(Arc<Inner>);

struct Inner {
    pd: PdClient,
    /// For timestamps. `None` in a raw cluster, whose borders are plain keys.
    oracle: Option<txn::Client>,
    /// The timestamp that reads share when they take no new one.
    known: OnceLock<Timestamp>,
    streams: BTreeMap<StoreId, Stream>,
    /// By the first key of the region.
    routes: RwLock<BTreeMap<Bytes, Arc<Route>>>,
}

struct Route {
    range: KeyRange,
    leader: Way,
    /// For stale reads. `None` in a region of one replica.
    follower: Option<Way>,
}

/// A store, and the context for the region's peer there.
type Way = (StoreId, Context);

impl Batched {
    /// Opens one stream to each store, and learns the routes, so that a turn does not begin with questions to the
    /// coordinator.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub async fn connect(pd: PdClient, oracle: Option<txn::Client>) -> Result<Self, String> {
        let mut streams = BTreeMap::new();
        for store in pd.get_all_stores().await.map_err(|error| error.to_string())? {
            let channel = if pd.security().is_encrypted() {
                net::grpc::connect_lazily(&store.address, TIMEOUT, pd.security())
            } else {
                Endpoint::from_shared(format!("http://{}", store.address)).ok().map(|endpoint| endpoint.connect_lazy())
            };
            streams.insert(StoreId(store.id), open(channel.ok_or("the address of a store makes no sense")?));
        }
        let (client, mut next) = (
            Self(Arc::new(Inner { pd, oracle, known: OnceLock::new(), streams, routes: RwLock::default() })),
            Bytes::new(),
        );
        while let Some(route) = client.learn(&next).await.filter(|route| !route.range.end.is_empty()) {
            next = route.range.end.clone();
        }
        Ok(client)
    }

    /// A raw put.
    pub async fn raw_put(&self, key: Bytes, value: Bytes) -> bool {
        self.raw_put_for(key, value, 0).await
    }

    /// The same for so many seconds; 0 for no end.
    pub async fn raw_put_for(&self, key: Bytes, value: Bytes, ttl: u64) -> bool {
        let build = |context| {
            Command::RawPut(RawPutRequest {
                context,
                key: key.clone(),
                value: value.clone(),
                ttl,
                ..Default::default()
            })
        };
        matches!(self.call(&key, &build).await, Some(Reply::RawPut(reply)) if reply.error.is_empty())
    }

    /// Whether a raw get finds a value.
    pub async fn raw_get(&self, key: Bytes) -> bool {
        let build = |context| Command::RawGet(RawGetRequest { context, key: key.clone(), ..Default::default() });
        matches!(self.call(&key, &build).await, Some(Reply::RawGet(reply)) if !reply.value.is_empty())
    }

    /// A raw put of several keys of one region.
    pub async fn raw_batch_put(&self, pairs: &[(Bytes, Bytes)]) -> bool {
        self.raw_batch_put_for(pairs, 0).await
    }

    /// The same for so many seconds; 0 for no end.
    pub async fn raw_batch_put_for(&self, pairs: &[(Bytes, Bytes)], ttl: u64) -> bool {
        let pair =
            |(key, value): &(Bytes, Bytes)| KvPair { key: key.clone(), value: value.clone(), ..Default::default() };
        let build = |context| {
            let pairs = pairs.iter().map(pair).collect();
            Command::RawBatchPut(RawBatchPutRequest { context, pairs, ttl, ..Default::default() })
        };
        matches!(self.call(&pairs[0].0, &build).await, Some(Reply::RawBatchPut(reply)) if reply.error.is_empty())
    }

    /// Whether a raw scan finds keys. It ends with the region of its first key.
    pub async fn raw_scan(&self, start: Bytes, limit: u32) -> bool {
        let build = |context| {
            Command::RawScan(RawScanRequest { context, start_key: start.clone(), limit, ..Default::default() })
        };
        matches!(self.call(&start, &build).await, Some(Reply::RawScan(reply)) if !reply.kvs.is_empty())
    }

    /// Sends a request to the leader of a key, until the answer is no region error.
    async fn call(&self, key: &Bytes, build: &(dyn Fn(Option<Context>) -> Command + Sync)) -> Option<Reply> {
        self.call_at(key, |route| Some(&route.leader), build).await
    }

    /// The same for a peer of the caller's choice.
    async fn call_at(
        &self,
        key: &Bytes,
        choose: fn(&Route) -> Option<&Way>,
        build: &(dyn Fn(Option<Context>) -> Command + Sync),
    ) -> Option<Reply> {
        let stored = if self.0.oracle.is_some() { mvcc::key::encode(key) } else { key.clone() };
        for tried in 0..TRIES {
            let known = if tried == 0 { self.known(&stored) } else { None };
            let route = if known.is_some() { known } else { self.learn(&stored).await };
            if let Some(route) = route {
                let (answer, reply) = oneshot::channel();
                let (store, context) = choose(&route)?;
                self.0.streams.get(store)?.unbounded_send((build(Some(context.clone())), answer)).ok()?;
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
        let way = |peer: Peer| {
            let region_epoch = Some(region.epoch.into());
            let stale_read = peer.id != leader.id;
            let context = Context {
                region_id: region.id.0,
                region_epoch,
                peer: Some(peer.into()),
                stale_read,
                ..Default::default()
            };
            (peer.store_id, context)
        };
        // The next store after the leader's, so that stale reads spread as the leaders do.
        let others = region.peers.iter().filter(|peer| peer.id != leader.id);
        let follower = others.min_by_key(|peer| peer.store_id.0.wrapping_sub(leader.store_id.0)).copied().map(way);
        let route = Arc::new(Route { range: region.range.clone(), leader: way(leader), follower });
        let mut routes = self.0.routes.write().expect("no client panics");
        routes.retain(|start, _| !route.range.contains(start));
        routes.insert(route.range.start.clone(), Arc::clone(&route));
        Some(route)
    }
}

fn is_refusal(reply: &Reply) -> bool {
    match reply {
        Reply::RawPut(reply) => reply.region_error.is_some(),
        Reply::RawGet(reply) => reply.region_error.is_some(),
        Reply::RawBatchPut(reply) => reply.region_error.is_some(),
        Reply::RawScan(reply) => reply.region_error.is_some(),
        Reply::PessimisticLock(reply) => reply.region_error.is_some(),
        Reply::Get(reply) => reply.region_error.is_some(),
        Reply::Prewrite(reply) => reply.region_error.is_some(),
        Reply::Commit(reply) => reply.region_error.is_some(),
        _ => false,
    }
}

/// Starts a stream. When it breaks, all of its requests fail.
fn open(channel: Channel) -> Stream {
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
    let mut stub = TikvClient::new(channel);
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
