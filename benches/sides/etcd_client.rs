//! A client of etcd's API over gRPC, for etcd and for our servers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, Compare, Event, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RequestOp, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use tokio::runtime::Runtime;
use tonic::Status;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;
use types::KeyRange;

use crate::harness::clients::Client;

/// Sends each call to the next member, like etcd's own client. As a [`Client`] it puts.
pub struct EtcdClient {
    channels: Arc<[Channel]>,
    next: AtomicUsize,
    token: Option<AsciiMetadataValue>,
}

impl Clone for EtcdClient {
    fn clone(&self) -> Self {
        Self {
            channels: Arc::clone(&self.channels),
            next: self.next.load(Ordering::Relaxed).into(),
            token: self.token.clone(),
        }
    }
}

impl EtcdClient {
    /// So many connections and clients for each address. Neighbours in the result begin at different addresses.
    ///
    /// # Errors
    /// When an address makes no sense.
    pub fn connect(addresses: &[String], connections: usize, runtime: &Runtime) -> Result<Vec<Self>, String> {
        let _in_runtime = runtime.enter();
        let connect = |address: &String| {
            let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(|error| error.to_string())?;
            Ok(endpoint.connect_lazy())
        };
        let channels: Arc<[Channel]> =
            std::iter::repeat_n(addresses, connections).flatten().map(connect).collect::<Result<_, String>>()?;
        Ok((0..channels.len())
            .map(|first| Self { channels: Arc::clone(&channels), next: first.into(), token: None })
            .collect())
    }

    /// A client with one connection.
    pub fn over(channel: Channel) -> Self {
        Self { channels: Arc::new([channel]), next: AtomicUsize::new(0), token: None }
    }

    /// Whether the next member takes a put. Blocks, and leaves the key `first` behind.
    pub fn is_served(&self, runtime: &Runtime) -> bool {
        runtime.block_on(self.clone().request(Bytes::from("first"), Bytes::from("write")))
    }

    async fn ready(&self) -> Result<Grpc<Channel>, Status> {
        let channel = &self.channels[self.next.fetch_add(1, Ordering::Relaxed) % self.channels.len()];
        let mut grpc = Grpc::new(channel.clone()).max_decoding_message_size(usize::MAX);
        grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(grpc)
    }

    async fn call<Q, A>(&self, path: &'static str, request: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let path = PathAndQuery::from_static(path);
        let mut request = tonic::Request::new(request);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        let answer = self.ready().await?.unary(request, path, ProstCodec::default()).await?;
        Ok(answer.into_inner())
    }

    /// `Auth.Authenticate`. Later calls have the token.
    pub async fn log_in(&mut self, name: &str, password: &str) -> Result<(), Status> {
        let request = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
        let answer: AuthenticateResponse = self.call("/etcdserverpb.Auth/Authenticate", request).await?;
        self.token = Some(answer.token.parse().map_err(|_| Status::internal("the token fits no header"))?);
        Ok(())
    }

    /// `KV.Range`.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        self.call("/etcdserverpb.KV/Range", request).await
    }

    /// Puts all pairs in one Txn.
    pub async fn put_all(&self, pairs: impl IntoIterator<Item = (Bytes, Bytes)>) -> Result<(), Status> {
        let success = pairs.into_iter().map(|(key, value)| put(key, value)).collect();
        self.txn(TxnRequest { success, ..TxnRequest::default() }).await.map(drop)
    }

    /// The write of kube-apiserver: a put if the key was last changed at `revision`, and else a get. The revision of an
    /// absent key is 0. Gives the new revision after a put.
    pub async fn compare_and_put(&self, key: Bytes, revision: i64, value: Bytes) -> Option<i64> {
        let compare = Compare {
            key: key.clone(),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Compare::default()
        };
        let get = Request::RequestRange(RangeRequest { key: key.clone(), ..RangeRequest::default() });
        let failure = vec![RequestOp { request: Some(get) }];
        let request = TxnRequest { compare: vec![compare], success: vec![put(key, value)], failure };
        Some(self.txn(request).await.ok().filter(|answer| answer.succeeded)?.header?.revision)
    }

    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.call("/etcdserverpb.KV/Txn", request).await
    }

    /// The events of a range with their previous values, on a stream of its own. The stream ends when the watch fails.
    pub async fn watch(&self, keys: KeyRange) -> Result<BoxStream<'static, Vec<Event>>, Status> {
        let create = WatchCreateRequest { key: keys.start, range_end: keys.end, prev_kv: true, ..Default::default() };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let requests = tonic::Request::new(stream::iter([request]).chain(stream::pending()));
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let codec = ProstCodec::<WatchRequest, WatchResponse>::default();
        let mut answers = self.ready().await?.streaming(requests, path, codec).await?.into_inner();
        let created = answers.message().await?.filter(|answer| answer.created && !answer.canceled);
        created.ok_or_else(|| Status::aborted("the watch was not created"))?;
        let events = stream::unfold(answers, async |mut answers| {
            let answer = answers.message().await.ok()?.filter(|answer| !answer.canceled)?;
            Some((answer.events, answers))
        });
        Ok(events.boxed())
    }
}

fn put(key: Bytes, value: Bytes) -> RequestOp {
    RequestOp { request: Some(Request::RequestPut(PutRequest { key, value, ..PutRequest::default() })) }
}

impl Client for EtcdClient {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        let request = PutRequest { key, value, ..PutRequest::default() };
        self.call::<_, PutResponse>("/etcdserverpb.KV/Put", request).await.is_ok()
    }
}

/// Writes with a transaction that checks that the key is new, as our one-key transactions check for a conflict.
#[derive(Clone)]
pub struct EtcdTransactions(pub EtcdClient);

impl Client for EtcdTransactions {
    async fn request(&self, key: Bytes, value: Bytes) -> bool {
        self.0.compare_and_put(key, 0, value).await.is_some()
    }
}
