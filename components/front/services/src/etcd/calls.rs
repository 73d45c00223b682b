//! The calls of the etcd port: their paths, who may make them, and their way through the server's bounds.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use client::PdClient;
use etcd::{Budget, Error, Front};
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt};
use net::ReadOnly;
use observe::metrics::etcd::{EtcdCall, EtcdFailure};
use observe::prometheus::IntGauge;
use parking_lot::Mutex;
use prost::Message;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{self as pb};
use store::MemoryBudget;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;

use super::json::{FromJson, ToJson};
use super::outbox::Outbox;
use super::wire::{Messages, Wire, status};
use crate::kv::{Outgoing, Reservations, SharedBounds};

/// A message may be so much larger than the largest write. Such a write then gets etcd's own error.
const SPARE_BYTES: usize = 512 << 10;
/// The largest request on a stream.
const MAX_STREAMED_BYTES: usize = 64 << 10;
/// How long a call that is no stream may take to send its message.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The most renewals of one stream that are in progress.
const MAX_RENEWALS: usize = 4096;
/// The same for all streams. Renewals that wait for a slow disk must leave room for other calls.
pub(super) const MAX_SERVER_RENEWALS: usize = 8192;

/// The parts of a server that the calls use.
pub(crate) struct Service {
    pub(crate) front: Front,
    pub(crate) bounds: SharedBounds,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) pd: PdClient,
    pub(crate) renewals: Semaphore,
    /// The bytes of the store on its disk.
    pub(crate) used_bytes: IntGauge,
}

pub(super) type Handler = fn(Arc<Service>, Wire, Request) -> BoxFuture<'static, Response>;

/// Each call with its path in gRPC, and its paths in the gateway behind `/v3`.
#[rustfmt::skip]
pub(super) const CALLS: &[(&str, &[&str], Handler)] = &[
    ("/etcdserverpb.KV/Range", &["/kv/range"], unary::<pb::RangeRequest>),
    ("/etcdserverpb.KV/Txn", &["/kv/txn"], unary::<pb::TxnRequest>),
    ("/etcdserverpb.KV/Put", &["/kv/put"], unary::<pb::PutRequest>),
    ("/etcdserverpb.KV/DeleteRange", &["/kv/deleterange"], unary::<pb::DeleteRangeRequest>),
    ("/etcdserverpb.KV/Compact", &["/kv/compaction"], unary::<pb::CompactionRequest>),
    ("/etcdserverpb.Watch/Watch", &["/watch"], watch),
    ("/etcdserverpb.Lease/LeaseGrant", &["/lease/grant"], unary::<pb::LeaseGrantRequest>),
    ("/etcdserverpb.Lease/LeaseRevoke", &["/lease/revoke", "/kv/lease/revoke"], unary::<pb::LeaseRevokeRequest>),
    ("/etcdserverpb.Lease/LeaseKeepAlive", &["/lease/keepalive"], keep_alive),
    ("/etcdserverpb.Lease/LeaseTimeToLive", &["/lease/timetolive", "/kv/lease/timetolive"], unary::<pb::LeaseTimeToLiveRequest>),
    ("/etcdserverpb.Lease/LeaseLeases", &["/lease/leases", "/kv/lease/leases"], unary::<pb::LeaseLeasesRequest>),
    ("/etcdserverpb.Cluster/MemberList", &["/cluster/member/list"], unary::<pb::MemberListRequest>),
    ("/etcdserverpb.Maintenance/Status", &["/maintenance/status"], unary::<pb::StatusRequest>),
    ("/etcdserverpb.Maintenance/Alarm", &["/maintenance/alarm"], unary::<pb::AlarmRequest>),
    ("/etcdserverpb.Auth/Authenticate", &["/auth/authenticate"], authenticate),
];

/// A request with one answer.
trait Call: Message + Default + FromJson + 'static {
    type Answer: Message + ToJson;
    const LABEL: EtcdCall;

    /// Whether a read-only certificate is refused.
    fn may_write(&self) -> bool;

    fn serve<'a>(self, service: &'a Service, budget: Budget<'a>) -> BoxFuture<'a, Result<Self::Answer, Error>>;
}

macro_rules! calls {
    (|$request:ident, $service:ident, $budget:ident| $($call:ident -> $answer:ident, $label:ident, $writes:expr, $serve:expr;)*) => {$(
        #[allow(unused_variables, reason = "each call takes the parts that it needs")]
        impl Call for pb::$call {
            type Answer = pb::$answer;
            const LABEL: EtcdCall = EtcdCall::$label;

            fn may_write(&self) -> bool {
                let $request = self;
                $writes
            }

            fn serve<'a>(self, $service: &'a Service, $budget: Budget<'a>) -> BoxFuture<'a, Result<Self::Answer, Error>> {
                let $request = self;
                $serve.boxed()
            }
        }
    )*};
}

calls! { |request, service, budget|
    RangeRequest -> RangeResponse, Range, false, service.front.range(request, budget);
    TxnRequest -> TxnResponse, Txn, Front::may_write(request), service.front.txn(request, budget);
    PutRequest -> PutResponse, Put, true, service.front.put(request, budget);
    DeleteRangeRequest -> DeleteRangeResponse, DeleteRange, true, service.front.delete_range(request, budget);
    CompactionRequest -> CompactionResponse, Compact, true, service.front.compact(request);
    LeaseGrantRequest -> LeaseGrantResponse, Lease, true, service.front.grant(request);
    LeaseRevokeRequest -> LeaseRevokeResponse, Lease, true, service.front.revoke(request);
    LeaseKeepAliveRequest -> LeaseKeepAliveResponse, KeepAlive, true, service.front.keep_alive(request);
    LeaseTimeToLiveRequest -> LeaseTimeToLiveResponse, Lease, false, service.front.time_to_live(request, budget);
    LeaseLeasesRequest -> LeaseLeasesResponse, Lease, false, service.front.leases(budget);
    MemberListRequest -> MemberListResponse, Other, false, service.members();
    StatusRequest -> StatusResponse, Other, false, service.status();
    AlarmRequest -> AlarmResponse, Other, false, service.alarms(request);
}

impl Service {
    async fn members(&self) -> Result<pb::MemberListResponse, Error> {
        let mut response = self.front.members().await?;
        let stores = self.pd.list_stores(true).await.map_err(|_| Error::Timeout)?;
        response.members.retain(|member| stores.iter().any(|store| store.id == member.id));
        Ok(response)
    }

    async fn status(&self) -> Result<pb::StatusResponse, Error> {
        let bytes = self.used_bytes.get();
        Ok(pb::StatusResponse { db_size: bytes, db_size_in_use: bytes, ..self.front.status().await? })
    }

    async fn alarms(&self, request: pb::AlarmRequest) -> Result<pb::AlarmResponse, Error> {
        if request.action() == AlarmAction::Activate {
            return Err(Error::Unserved("there are no alarms: `raftyard ctl health` shows the problems".to_owned()));
        }
        Ok(pb::AlarmResponse { header: self.front.status().await?.header })
    }

    fn messages(&self, wire: Wire, body: Body, max_bytes: usize) -> Messages {
        Messages::new(wire, body, max_bytes, self.bounds.intake.hold())
    }

    /// Serves one message of a call within the server's bounds.
    async fn serve<C: Call>(
        &self,
        wire: Wire,
        message: Bytes,
        is_reader: bool,
        budget: Budget<'_>,
    ) -> Result<C::Answer, Status> {
        let metrics = self.front.metrics();
        let began = Instant::now();
        let bytes = message.len();
        let request = wire.decode::<C>(message).inspect_err(|_| metrics.failures[EtcdFailure::Refused].inc())?;
        let answer = match self.bounds.admission.admit(bytes) {
            _ if is_reader && request.may_write() => Err(Error::PermissionDenied),
            Ok(_ticket) => request.serve(self, budget).await,
            Err(busy) => Err(Error::of_bound(busy)),
        };
        metrics.request_duration[C::LABEL].observe(began.elapsed().as_secs_f64());
        answer.inspect_err(|error| metrics.failures[error.label()].inc()).map_err(|error| status(&error))
    }
}

fn unary<C: Call>(service: Arc<Service>, wire: Wire, request: Request) -> BoxFuture<'static, Response> {
    let is_reader = ReadOnly::of(request.extensions()).is_some();
    let mut messages =
        service.messages(wire, request.into_body(), service.front.config().max_request_bytes + SPARE_BYTES);
    let response = async move {
        let silent = |_| Status::deadline_exceeded("raftyard: the request's message has not come");
        let message = timeout(MESSAGE_TIMEOUT, messages.next()).await.map_err(silent)??;
        // The gateway takes an empty body for an empty request.
        let message = message.unwrap_or(Bytes::from_static(if wire == Wire::Json { b"{}" } else { b"" }));
        let reservation = service.bounds.answers.reserve();
        let answer = service.serve::<C>(wire, message, is_reader, &|bytes| reservation.take(bytes)).await?;
        let mut response = wire.answer(wire.encode(&answer, false));
        if !reservation.is_taken() {
            return Ok(response);
        }
        let reservations = Reservations::default();
        reservations.add(Some(reservation));
        response.extensions_mut().insert(reservations);
        Ok(Outgoing::wrap(response.map(tonic::body::Body::new), &service.bounds.answers).map(Body::new))
    };
    response.map(move |response| response.unwrap_or_else(|status| wire.refusal(status))).boxed()
}

/// The messages of a stream, up to the first error.
fn streamed(service: &Service, wire: Wire, request: Request) -> BoxStream<'static, Result<Bytes, Status>> {
    let messages = service.messages(wire, request.into_body(), MAX_STREAMED_BYTES);
    stream::try_unfold(messages, async |mut messages| Ok(messages.next().await?.map(|message| (message, messages))))
        .boxed()
}

fn keep_alive(service: Arc<Service>, wire: Wire, request: Request) -> BoxFuture<'static, Response> {
    let is_reader = ReadOnly::of(request.extensions()).is_some();
    let messages = streamed(&service, wire, request);
    let renew = move |message: Result<Bytes, Status>| {
        let service = Arc::clone(&service);
        // A task, because a renewal must end and give its ticket back also when its client reads no answers.
        let renewal = tokio::spawn(async move {
            let _place = service.renewals.acquire().await;
            let answer = service.serve::<pb::LeaseKeepAliveRequest>(wire, message?, is_reader, &|_| Ok(())).await?;
            Ok::<_, Status>(wire.encode(&answer, true))
        });
        renewal.map(|ended| ended.unwrap_or_else(|_| Err(status(&Error::Timeout))))
    };
    // The answers keep the order of the requests, and so does the error for a request without sense.
    respond(wire, messages.map(renew).buffered(MAX_RENEWALS).boxed())
}

fn watch(service: Arc<Service>, wire: Wire, request: Request) -> BoxFuture<'static, Response> {
    let name = if wire == Wire::Grpc { "hasleader" } else { "grpc-metadata-hasleader" };
    let requires_leader = request.headers().get(name).is_some_and(|value| value == "true");
    let version = request.version();
    // A request without sense ends the stream, and the client gets the reason.
    let (failure, failed) = futures::channel::oneshot::channel();
    let failure = Mutex::new(Some(failure));
    let requests = streamed(&service, wire, request).filter_map(move |message| {
        let request = message.and_then(|message| wire.decode::<pb::WatchRequest>(message));
        std::future::ready(request.map_err(|status| failure.lock().take().map(|failure| failure.send(status))).ok())
    });
    let stream = service.front.watch(requests.boxed(), requires_leader);
    let failed = async move {
        match failed.await {
            Ok(status) => status,
            Err(_) => std::future::pending::<Status>().await,
        }
    };
    respond(wire, service.outbox.serve(stream, failed.boxed(), wire, version))
}

/// The gateway waits for the first answer, so that an early error has its own status of HTTP. A client of gRPC may wait
/// for the headers before it sends a request.
fn respond(wire: Wire, mut answers: BoxStream<'static, Result<Bytes, Status>>) -> BoxFuture<'static, Response> {
    async move {
        if wire == Wire::Grpc {
            return wire.stream(answers);
        }
        match answers.next().await {
            Some(Err(status)) => wire.refusal(status),
            Some(first) => wire.stream(stream::iter([first]).chain(answers).boxed()),
            None => wire.stream(stream::empty().boxed()),
        }
    }
    .boxed()
}

/// A client with a password goes on without one after this error.
fn authenticate(_: Arc<Service>, wire: Wire, _: Request) -> BoxFuture<'static, Response> {
    std::future::ready(wire.refusal(Status::failed_precondition("etcdserver: authentication is not enabled"))).boxed()
}
