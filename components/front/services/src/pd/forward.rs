//! Forwards gRPC calls, HTTP requests and the messages of streams to the coordinator's leader. This is needed when the
//! coordinator (PD) is *hosted* inside the stores, and clients may ask any of them (C9).
//!
//! A call is forwarded as bytes, so no service needs code of its own for that. A client's stream can outlive several
//!
//! The other form is a *single* coordinator, which is a process of its own, and forwards nothing.
//! leaders, so each of its messages is forwarded separately.

use std::error::Error;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, TE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, Version};
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, Iter};
use proto::pdpb::pd_client::PdClient;
use tonic::codegen::Service;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use types::ClusterId;

use super::bridge::Bridge;
use super::refusal::status;
use super::relay::{Miss, Relay, not_leader};
use super::services::MAX_REQUEST_BYTES;
use super::wrong_kind::TRANSACTIONAL;
use crate::access::{CALLER, FORWARDED, caller_header};
use crate::failure::failure;

/// This header marks the answer of a server that has not begun a forwarded request. Sending the request again is safe.
const DECLINED: &str = "raftyard-declined";
/// The size of the flag and the length that precede a gRPC message.
const FRAME_HEADER_BYTES: usize = 5;
/// A call whose name begins with one of these words changes nothing, and so may be sent again after a lost answer.
const READS: [&str; 7] = ["Get", "Is", "Scan", "BatchScan", "Load", "Range", "MemberList"];

/// The middleware that has the coordinator's leader answer a request. `next` answers at this server.
pub async fn request(State(bridge): State<Bridge>, request: Request, next: Next) -> Response {
    let Some(relay) = bridge.relay() else { return next.run(request).await };
    let (head, body) = request.into_parts();
    let sender = head.headers.get(FORWARDED);
    if sender.is_none() && !relay.wait_for_membership_list().await {
        return failure(&head.headers, &not_leader());
    }
    let cluster = match relay.cluster() {
        Some(cluster) if sender.is_none_or(|sender| *sender == HeaderValue::from(cluster.0)) => cluster,
        _ if sender.is_some() => return decline(&head),
        _ if relay.hosted.ident().is_some() => {
            return failure(&head.headers, &Status::unimplemented(client::admin::NOT_HOSTED));
        }
        _ => {
            let sentence = "this server is in no cluster yet: a new cluster needs `raftyard ctl init`";
            return failure(&head.headers, &Status::unavailable(sentence));
        }
    };
    match head.uri.path() {
        "/pdpb.PD/Tso" | "/pdpb.PD/QueryRegion" | "/pdpb.PD/ReportBuckets" => {}
        // This stream is never forwarded. It brings a store the coordinator's commands, and the store must know which
        // leader sends them, so that it can drop those of a deposed leader (C12).
        "/pdpb.PD/RegionHeartbeat" => relay.wait_for_own(&|| Box::pin(bridge.serves())).await,
        _ if sender.is_none() => return call(&bridge, relay, cluster, &head, body, next).await,
        _ if !bridge.serves().await => return decline(&head),
        _ => {}
    }
    next.run(Request::from_parts(head, body)).await
}

fn decline(head: &Parts) -> Response {
    let mut response = failure(&head.headers, &not_leader());
    response.headers_mut().insert(DECLINED, HeaderValue::from(1));
    response
}

async fn call(bridge: &Bridge, relay: &Relay, cluster: ClusterId, head: &Parts, body: Body, next: Next) -> Response {
    let Ok(body) = to_bytes(body, MAX_REQUEST_BYTES + FRAME_HEADER_BYTES).await else {
        let sentence = format!("the request is cut off, or has more than {MAX_REQUEST_BYTES} bytes: send it in parts");
        return failure(&head.headers, &Status::out_of_range(sentence));
    };
    let attempt = |channel: Option<Channel>| -> BoxFuture<'_, Result<Response, Miss>> {
        let body = body.clone();
        let next = next.clone();
        Box::pin(async move {
            match channel {
                Some(channel) => send(channel, cluster, head, body).await,
                None if bridge.serves().await => Ok(next.run(Request::from_parts(head.clone(), body.into())).await),
                None => Err(Miss::Declined),
            }
        })
    };
    relay.pass(is_read(head), &attempt).await.unwrap_or_else(|status| failure(&head.headers, &status))
}

fn is_read(head: &Parts) -> bool {
    let call = head.uri.path().rsplit('/').next().unwrap_or_default();
    // The last part of an HTTP path may be a name that a user has chosen.
    let is_call = !head.uri.path().starts_with("/pd/") && !head.uri.path().starts_with("/raftyard/");
    matches!(head.method, Method::GET | Method::HEAD) || is_call && READS.iter().any(|word| call.starts_with(word))
}

async fn send(mut channel: Channel, cluster: ClusterId, head: &Parts, body: Bytes) -> Result<Response, Miss> {
    let mut request = Request::new(tonic::body::Body::new(Body::from(body)));
    (*request.method_mut(), *request.uri_mut()) = (head.method.clone(), head.uri.clone());
    *request.version_mut() = Version::HTTP_2;
    // Forward only these headers. This port has already checked a browser's `Host` and `Origin`, and the leader's port
    // would refuse them because it has other names.
    for (name, value) in &head.headers {
        if [CONTENT_TYPE, TE].contains(name) || name.as_str().starts_with("grpc-") || name == TRANSACTIONAL {
            request.headers_mut().append(name, value.clone());
        }
    }
    request.headers_mut().insert(FORWARDED, cluster.0.into());
    request.headers_mut().insert(CALLER, caller_header(&head.extensions));
    std::future::poll_fn(|context| channel.poll_ready(context)).await.map_err(|_| Miss::Unreachable)?;
    match channel.call(request).await {
        Ok(response) if response.headers().contains_key(DECLINED) => Err(Miss::Declined),
        Ok(response) => Ok(response.map(Body::new)),
        Err(error) => Err(miss(&error)),
    }
}

fn miss(error: &(dyn Error + 'static)) -> Miss {
    if net::grpc::dial_error(error).is_some() { Miss::Unreachable } else { Miss::Lost }
}

/// A streaming request with exactly one message.
pub(super) type Single<Q> = tonic::Request<Iter<std::iter::Once<Q>>>;
/// The future of the answers to such a request.
pub(super) type Answers<A> = BoxFuture<'static, Result<tonic::Response<Streaming<A>>, Status>>;

/// Forwards the messages of a client's stream, such as `Tso`. Each message must be safe to repeat, and have exactly one
/// answer.
pub(super) struct Conversation {
    pub(super) bridge: Bridge,
    pub(super) cluster: ClusterId,
    is_forwarded: bool,
    caller: HeaderValue,
}

impl Conversation {
    /// Accepts a new stream. A single coordinator does so only while it serves, and a store at any time.
    pub(super) async fn begin(
        bridge: &Bridge,
        headers: &tonic::metadata::MetadataMap,
        extensions: &tonic::Extensions,
    ) -> Result<Self, Status> {
        let cluster = match bridge.relay().and_then(Relay::cluster) {
            Some(cluster) => cluster,
            None => bridge.cluster().await.map_err(|error| status(&error))?,
        };
        Ok(Self {
            bridge: bridge.clone(),
            cluster,
            is_forwarded: headers.contains_key(FORWARDED),
            caller: caller_header(extensions),
        })
    }

    /// Answers a message. It calls `here` if the coordinator of this server serves. Otherwise it sends the message to
    /// the leader by `there`.
    pub(super) async fn answer<Q, A, F>(
        &self,
        message: &Q,
        here: impl Fn() -> F + Send + Sync,
        there: fn(PdClient, Single<Q>) -> Answers<A>,
    ) -> Result<A, Status>
    where
        Q: Clone + Send + Sync + 'static,
        A: Send + 'static,
        F: Future<Output = Result<A, Status>> + Send,
    {
        let first = here().await;
        if self.is_forwarded || !first.as_ref().is_err_and(is_unavailable) {
            return first;
        }
        let Some(relay) = self.bridge.relay() else { return first };
        let attempt = |channel: Option<Channel>| -> BoxFuture<'_, Result<Result<A, Status>, Miss>> {
            let here = &here;
            Box::pin(async move {
                let outcome = match channel {
                    None => here().await,
                    Some(channel) => self.ask(channel, message.clone(), there).await,
                };
                match outcome {
                    // Only an error of the connection has a source.
                    Err(status) if status.source().is_some() => Err(Miss::Lost),
                    Err(status) if is_unavailable(&status) => Err(Miss::Declined),
                    outcome => Ok(outcome),
                }
            })
        };
        // Box this large future. Otherwise it would be a part of the future of every request for timestamps.
        Box::pin(relay.pass(true, &attempt)).await?
    }

    async fn ask<Q, A>(
        &self,
        channel: Channel,
        message: Q,
        call: fn(PdClient, Single<Q>) -> Answers<A>,
    ) -> Result<A, Status> {
        let mut request = tonic::Request::new(stream::iter(std::iter::once(message)));
        request.metadata_mut().insert(FORWARDED, self.cluster.0.into());
        request.metadata_mut().as_mut().insert(CALLER, self.caller.clone());
        let leader = PdClient::new(channel).max_decoding_message_size(usize::MAX);
        call(leader, request).await?.into_inner().message().await?.ok_or_else(not_leader)
    }
}

fn is_unavailable(status: &Status) -> bool {
    status.code() == Code::Unavailable
}
