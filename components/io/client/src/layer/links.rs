//! The way to the stores: regions and addresses from the coordinator, calls over the service `raftyard.txn.Layers`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use layer::{Call, Layer, Links, Reply, Wire, in_parallel};
use proto::kvrpcpb::Context;
use proto::metapb;
use proto::tikvpb::batch_commands_request::request::Cmd as Command;
use proto::tikvpb::batch_commands_response::response::Cmd as StreamReply;
use proto::txn::layers_client::LayersClient;
use proto::txn::{HelloRequest, HelloResponse, LayerRequest, LayerResponse};
use routes::Seek;
use runtime::clock::Clock;
use tokio::time::timeout;
use tonic::{Code, Status};
use txn::Error;
use types::{Peer, RegionDescriptor, RequestError, RequestHeader, StoreId};

use super::wire;
use crate::denial;
use crate::forwarding::REFUSED;
use crate::pd::PdClient;
use crate::raw::ClientConfig;
use crate::raw::retry::Failure;
use crate::raw::stores::{SendError, Store, Stores, unary};

/// A larger request goes alone. On a stream it would delay the other calls, and its refusal would end them all.
const MAX_SHARED_BYTES: usize = 64 << 10;

/// The most calls on one stream. Thousands of them may wait for long: renewals on a slow disk, or `News`.
const MAX_SHARED_CALLS: usize = 32 << 10;

/// A store that hangs then delays no `hello`.
const GREETED_AT_ONCE: usize = 3;
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);

/// Takes the calls of any layer to the stores; cheap to clone. Its futures need a tokio runtime.
#[derive(Clone)]
pub struct GrpcLinks {
    pub(crate) pd: PdClient,
    stores: Arc<Stores>,
    pub(crate) clock: Arc<dyn Clock>,
    is_client: bool,
    /// Zero for a tool or a program.
    from: StoreId,
}

impl GrpcLinks {
    /// Links to the stores that this coordinator knows. Deadlines are moments of `clock`.
    pub fn new(pd: PdClient, clock: Arc<dyn Clock>) -> Self {
        Self::with_config(pd, clock, ClientConfig::default())
    }

    /// The same for many small calls: they share the frames of one `BatchCommands` stream to each store (E11).
    pub fn multiplexed(pd: PdClient, clock: Arc<dyn Clock>) -> Self {
        Self::with_config(
            pd,
            clock,
            ClientConfig { batch_commands: true, batch_max_in_flight: MAX_SHARED_CALLS, ..ClientConfig::default() },
        )
    }

    fn with_config(pd: PdClient, clock: Arc<dyn Clock>, config: ClientConfig) -> Self {
        let stores = Arc::new(Stores::new(pd.clone(), Arc::new(config)));
        Self { pd, stores, clock, is_client: false, from: StoreId(0) }
    }

    /// The same links for a program, whose calls the stores count as traffic of clients.
    pub(crate) fn of_client(self) -> Self {
        Self { is_client: true, ..self }
    }

    /// The same links for a store. The others refuse its calls as soon as they know of its removal (J18).
    pub fn of_store(self, from: StoreId) -> Self {
        Self { from, ..self }
    }

    /// The first answer of any store; `None` if those that answer are of a release without this call.
    ///
    /// # Errors
    /// `Unreachable` with the last cause, if no store has answered. `Request` for a lack of rights, for an unknown
    /// space of leases, or if the entrance forwards no calls.
    pub async fn hello(&self, space: Option<&str>) -> Result<Option<HelloResponse>, Error> {
        let stores = self.pd.get_all_stores().await.map_err(|error| match error {
            error if error.is_denied() => Error::Request(error.into()),
            error => Error::Unreachable { reason: error.to_string() },
        })?;
        let mut outcome = Err("the cluster has no store yet".to_owned());
        let mut refusal = None;
        let ask = |store: metapb::Store| async move { (self.greet(store.id.into(), space).await, store.address) };
        let mut answers = in_parallel(GREETED_AT_ONCE, stores.into_iter().map(ask));
        while let Some((answer, address)) = answers.next().await {
            match answer {
                Ok(hello) => return Ok(Some(hello)),
                Err(status) if status.code() == Code::Unimplemented => outcome = Ok(None),
                Err(status) if status.metadata().contains_key(REFUSED) => {
                    let reason = "the certificate may only read: leave one_address out".to_owned();
                    return Err(Error::Request(RequestError::Invalid { reason }));
                }
                // Another store may have a newer policy (J6).
                Err(status) if matches!(status.code(), Code::PermissionDenied | Code::NotFound) => {
                    refusal = Some(RequestError::Invalid { reason: status.message().to_owned() });
                }
                Err(status) => outcome = outcome.map_err(|_| format!("the store at {address}: {}", status.message())),
            }
        }
        refusal.map_or(outcome.map_err(|reason| Error::Unreachable { reason }), |error| Err(Error::Request(error)))
    }

    async fn greet(&self, id: StoreId, space: Option<&str>) -> Result<HelloResponse, Status> {
        let store = self.stores.get(id).await.map_err(|_| Status::unavailable("its address is unknown"))?;
        let lease_space = space.filter(|name| *name != rights::DEFAULT_SPACE).map(str::to_owned);
        let is_default = lease_space.is_none();
        let request = store.host.request(HelloRequest { cluster_id: self.pd.cluster_id().0, lease_space });
        let answer = timeout(HELLO_TIMEOUT, LayersClient::new(store.channel()).hello(request)).await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("no answer"))?;
        let hello = answer.inspect_err(|_| self.stores.forget(&store))?.into_inner();
        // Such a store names the default space, where a lock would get a second holder (J14).
        let ignores_space =
            !hello.lease_prefix.is_empty() && !hello.lease_prefix.starts_with(rights::SPACES.as_bytes());
        if is_default || !ignores_space { Ok(hello) } else { Err(Status::unimplemented("it knows no spaces")) }
    }

    fn find_region(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        let (Seek::At(key) | Seek::Before(key)) = seek;
        let pd = self.pd.clone();
        let key = key.clone();
        let is_end = matches!(seek, Seek::Before(_));
        Box::pin(async move {
            let found = pd.find_region(if is_end { Seek::Before(&key) } else { Seek::At(&key) }).await?;
            let found =
                found.ok_or(RequestError::ServerIsBusy { reason: "the coordinator knows no such region yet" })?;
            Ok((found.descriptor, found.leader))
        })
    }

    /// Takes the poll of a watch of raw keys to a store (W17).
    pub fn poll_notices(&self, to: StoreId, poll: Bytes) -> Reply<Bytes> {
        let call = Call { header: RequestHeader::default(), deadline: None, is_background: true, request: poll };
        self.send_encoded(to, "raw", call)
    }

    /// Not generic, so that gRPC's code is compiled once for all layers.
    fn send_encoded(&self, to: StoreId, layer: &'static str, call: Call<Bytes>) -> Reply<Bytes> {
        let stores = Arc::clone(&self.stores);
        let clock = Arc::clone(&self.clock);
        let cluster = self.pd.cluster_id();
        let is_from_client = self.is_client;
        let from_store_id = self.from.0;
        Box::pin(async move {
            // A call for the store itself has no peer, and must name the store all the same.
            let names_store = call.header.peer_id.is_some() || call.is_for_store();
            let Call { header, deadline, is_background, request } = call;
            // The caller tries another peer then.
            let not_sent = RequestError::NotLeader { region: header.region_id, leader: None };
            let store = stores.get(to).await.map_err(|failure| match failure {
                Failure::Fatal(error) => RequestError::Invalid { reason: error.to_string() },
                _ => not_sent.clone(),
            })?;
            // Zero would mean "no deadline".
            let left_ms = deadline.map(|deadline| deadline.since(clock.now()).as_millis().max(1));
            let peer =
                metapb::Peer { id: header.peer_id.map_or(0, |peer| peer.0), store_id: to.0, ..Default::default() };
            let context = Context {
                cluster_id: cluster.0,
                region_id: header.region_id.0,
                region_epoch: Some(header.epoch.into()),
                peer: names_store.then_some(peer),
                term: header.term.map_or(0, |term| term.0),
                max_execution_duration_ms: left_ms.map_or(0, |left_ms| u64::try_from(left_ms).unwrap_or(u64::MAX)),
                ..Context::default()
            };
            let request = LayerRequest {
                context: Some(context),
                layer: layer.to_owned(),
                request,
                is_background,
                is_from_client,
                from_store_id,
            };
            let outcome = match exchange(&store, request).await.inspect_err(|error| stores.failed(&store, error)) {
                Ok(response) => wire::outcome(header.region_id, response),
                Err(SendError::Refused(status)) => Err(refused(to, &status)),
                Err(SendError::NotSent(_)) => Err(not_sent),
                Err(SendError::Broken(_)) => {
                    Err(RequestError::Undetermined { reason: "the connection to the store broke" })
                }
            };
            if let Err(RequestError::StoreNotMatch { .. }) = outcome {
                stores.forget(&store);
            }
            outcome
        })
    }
}

async fn exchange(store: &Store, request: LayerRequest) -> Result<LayerResponse, SendError> {
    if let Some(stream) = store.stream().filter(|_| request.request.len() <= MAX_SHARED_BYTES) {
        match stream.call(Command::Layer(request.clone())).await {
            Ok(StreamReply::Layer(response)) => return Ok(response),
            Ok(_) => return Err(SendError::broken("the reply is another command's")),
            // The store has not begun the call. It may take the call alone, or will name the cause.
            Err(SendError::Refused(_)) => {}
            Err(error) => return Err(error),
        }
    }
    // The store bounds its answers.
    let mut stub = LayersClient::new(store.channel()).max_decoding_message_size(usize::MAX);
    let request = store.host.request(request);
    unary(Box::pin(async move { stub.call(request).await })).await
}

fn refused(store: StoreId, status: &Status) -> RequestError {
    let reason = match status.code() {
        Code::Unimplemented => format!("store {store} is of a release that serves raw requests only: use a raw client"),
        _ => denial(status).unwrap_or_else(|| format!("store {store}: {}", status.message())),
    };
    RequestError::Invalid { reason }
}

impl<L: Layer> Links<L> for GrpcLinks {
    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        self.find_region(seek)
    }

    fn send(&self, to: StoreId, call: Call<L::Request>) -> Reply<L::Answer> {
        let answer = self.send_encoded(to, L::NAME, call.map(|request| request.encode()));
        Box::pin(async move {
            // The request was served, so a plain refusal would be a false promise.
            let unreadable = |_| RequestError::Undetermined { reason: "the store's answer does not decode" };
            L::Answer::decode(answer.await?).map_err(unreadable)
        })
    }
}
