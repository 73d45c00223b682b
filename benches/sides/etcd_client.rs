//! The client of etcd's API as a [`Client`], which puts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub use client::bench::EtcdClient;
use client::bench::put_operation;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use futures::stream::{self, BoxStream, StreamExt};
use proto::etcdserverpb as pb;
use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    Compare, Event, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tokio::runtime::Runtime;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;
use types::KeyRange;

use crate::harness::clients::Client;

/// Longer than a turn.
const TTL: Duration = Duration::from_secs(600);

/// So many connections and clients for each address. Neighbours in the result begin at different addresses.
///
/// # Errors
/// When an address makes no sense.
pub fn connect(addresses: &[String], connections: usize, runtime: &Runtime) -> Result<Vec<EtcdClient>, String> {
    let _in_runtime = runtime.enter();
    let connect = |address: &String| {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
        Ok(endpoint.connect_lazy())
    };
    let channels: Arc<[Channel]> =
        std::iter::repeat_n(addresses, connections).flatten().map(connect).collect::<Result<_, String>>()?;
    Ok((0..channels.len()).map(|first| EtcdClient::over(Arc::clone(&channels), first)).collect())
}

/// Whether the next member takes a put. Blocks, and leaves the key `first` behind.
pub fn is_served(client: &EtcdClient, runtime: &Runtime) -> bool {
    runtime.block_on(client.clone().request(Bytes::from("first"), Bytes::from("write")))
}

/// The write of kube-apiserver: a put if the key was last changed at `revision`, and else a get. The revision of an
/// absent key is 0. Gives the new revision after a put.
pub async fn compare_and_put(client: &EtcdClient, key: Bytes, revision: i64, value: Bytes) -> Option<i64> {
    let compare = Compare {
        key: key.clone(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Compare::default()
    };
    let get = Request::RequestRange(RangeRequest { key: key.clone(), ..RangeRequest::default() });
    let failure = vec![RequestOp { request: Some(get) }];
    let request = TxnRequest { compare: vec![compare], success: vec![put_operation(key, value)], failure };
    Some(client.txn(request).await.ok().filter(|answer| answer.succeeded)?.header?.revision)
}

/// The events of a range with their previous values, on a stream of its own. The stream ends when the watch fails.
pub async fn watch(client: &EtcdClient, keys: KeyRange) -> Result<BoxStream<'static, Vec<Event>>, Status> {
    watch_from(client, keys, 0).await
}

/// The same from a revision on.
pub async fn watch_from(
    client: &EtcdClient,
    keys: KeyRange,
    start_revision: i64,
) -> Result<BoxStream<'static, Vec<Event>>, Status> {
    let KeyRange { start: key, end: range_end } = keys;
    let create = WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = tonic::Request::new(stream::iter([request]).chain(stream::pending()));
    let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
    let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
    let mut answers = client.ready().await?.streaming(requests, path, codec).await?.into_inner();
    let created = answers.message().await?.filter(|answer| answer.created && !answer.canceled);
    created.ok_or_else(|| Status::aborted("the watch was not created"))?;
    let events = stream::unfold(answers, async |mut answers| {
        let answer = answers.message().await.ok()?.filter(|answer| !answer.canceled)?;
        Some((answer.events, answers))
    });
    Ok(events.boxed())
}

/// A lease that outlasts a turn.
pub async fn grant(client: &EtcdClient) -> Result<i64, Status> {
    grant_for(client, TTL).await
}

/// A lease with a time to live of whole seconds.
pub async fn grant_for(client: &EtcdClient, ttl: Duration) -> Result<i64, Status> {
    let request = pb::LeaseGrantRequest { ttl: ttl.as_secs() as i64, id: 0 };
    let answer: pb::LeaseGrantResponse = client.call("/etcdserverpb.Lease/LeaseGrant", request).await?;
    Ok(answer.id)
}

/// A put with a lease.
pub async fn put_leased(client: &EtcdClient, key: Bytes, value: Bytes, lease: i64) -> Result<(), Status> {
    let put = pb::PutRequest { key, value, lease, ..Default::default() };
    client.call::<_, pb::PutResponse>("/etcdserverpb.KV/Put", put).await.map(drop)
}

/// Takes a mutex by the service `Lock`, and gives the owner's key.
pub async fn lock(client: &EtcdClient, name: Bytes, lease: i64) -> Result<Bytes, Status> {
    let answer: pb::LockResponse = client.call("/v3lockpb.Lock/Lock", pb::LockRequest { name, lease }).await?;
    Ok(answer.key)
}

/// Gives it back.
pub async fn unlock(client: &EtcdClient, key: Bytes) -> Result<(), Status> {
    client.call("/v3lockpb.Lock/Unlock", pb::UnlockRequest { key }).await
}

/// A new lease, and a stream that renews it.
pub struct Renewals {
    request: pb::LeaseKeepAliveRequest,
    requests: UnboundedSender<pb::LeaseKeepAliveRequest>,
    answers: Streaming<pb::LeaseKeepAliveResponse>,
}

impl Renewals {
    /// Grants the lease, and renews it once.
    pub async fn open(client: &EtcdClient) -> Result<Self, Status> {
        let request = pb::LeaseKeepAliveRequest { id: grant(client).await? };
        let (requests, stream) = unbounded();
        // Before the call, because etcd sends its headers only with the first answer.
        requests.unbounded_send(request).expect("the stream is still here");
        let path = PathAndQuery::from_static("/etcdserverpb.Lease/LeaseKeepAlive");
        let call = client.ready().await?.streaming(tonic::Request::new(stream), path, ProstCodec::default()).await?;
        let mut answers = call.into_inner();
        answers.message().await?;
        Ok(Self { request, requests, answers })
    }

    /// One keep-alive.
    pub async fn renew(&mut self) -> Result<(), Status> {
        // A stream that has ended gives no answer.
        let _ = self.requests.unbounded_send(self.request);
        let answer = self.answers.message().await?.filter(|answer| answer.ttl > 0);
        answer.map(drop).ok_or_else(|| Status::aborted("the lease or its stream has ended"))
    }
}

impl Client for EtcdClient {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        self.put(key, value).await.is_ok()
    }
}

/// Writes with a transaction that checks that the key is new, as our one-key transactions check for a conflict.
#[derive(Clone)]
pub struct EtcdTransactions(pub EtcdClient);

impl Client for EtcdTransactions {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        compare_and_put(&self.0, key, 0, value).await.is_some()
    }
}
