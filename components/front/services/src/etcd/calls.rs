//! The calls of the etcd port: their paths, who may make them, and their way through the server's bounds.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use etcd::{Budget, Candidate, Error, Front};
use futures::future::{BoxFuture, FutureExt, ok, ready};
use futures::stream::{self, BoxStream, StreamExt};
use net::ReadOnly;
use observe::metrics::etcd::{EtcdCall, EtcdFailure};
use parking_lot::Mutex;
use prost::Message;
use proto::etcdserverpb::{self as pb};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;

use super::json::{FromJson, ToJson};
use super::member::Member;
use super::memory::Pool;
use super::outbox::Outbox;
use super::wire::{Messages, Wire, status};
use crate::kv::{Outgoing, Reservation, Reservations, SharedBounds};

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
    pub(crate) bounds: SharedBounds,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) member: Arc<Member>,
    pub(crate) renewals: Semaphore,
    /// The memory for the answers about ranges, and that for all others.
    pub(super) lists: Pool,
    pub(super) singles: Pool,
}

type Answers = BoxStream<'static, Result<Bytes, Status>>;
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
    ("/etcdserverpb.Maintenance/Defragment", &["/maintenance/defragment"], unary::<pb::DefragmentRequest>),
    ("/v3lockpb.Lock/Lock", &["/lock/lock"], lock),
    ("/v3lockpb.Lock/Unlock", &["/lock/unlock"], unary::<pb::UnlockRequest>),
    ("/v3electionpb.Election/Campaign", &["/election/campaign"], campaign),
    ("/v3electionpb.Election/Proclaim", &["/election/proclaim"], unary::<pb::ProclaimRequest>),
    ("/v3electionpb.Election/Leader", &["/election/leader"], unary::<pb::LeaderRequest>),
    ("/v3electionpb.Election/Observe", &["/election/observe"], observe),
    ("/v3electionpb.Election/Resign", &["/election/resign"], unary::<pb::ResignRequest>),
];

/// What a request's connection and headers say.
#[derive(Clone, Copy)]
struct Caller {
    wire: Wire,
    is_reader: bool,
    requires_leader: bool,
}

impl Caller {
    fn of(wire: Wire, request: &Request) -> Self {
        let name = if wire == Wire::Grpc { "hasleader" } else { "grpc-metadata-hasleader" };
        let requires_leader = request.headers().get(name).is_some_and(|value| value == "true");
        Self { wire, is_reader: ReadOnly::of(request.extensions()).is_some(), requires_leader }
    }
}

/// A request with one answer.
trait Call: Message + Default + FromJson + 'static {
    type Answer: Send;
    const LABEL: EtcdCall;

    /// Whether a read-only certificate is refused.
    fn may_write(&self) -> bool;

    /// Whether the answer may have any number of keys.
    fn is_list(&self) -> bool;

    fn serve<'a>(self, member: &'a Member, budget: Budget<'a>) -> BoxFuture<'a, Result<Self::Answer, Error>>;
}

macro_rules! calls {
    (
        |$request:ident, $member:ident, $front:ident, $budget:ident|
        $($call:ident -> $answer:ty, $label:ident, $writes:expr, $serve:expr $(, list if $is_list:expr)?;)*
    ) => {$(
        #[allow(unused_variables, reason = "each call takes the parts that it needs")]
        impl Call for pb::$call {
            type Answer = $answer;
            const LABEL: EtcdCall = EtcdCall::$label;

            fn may_write(&self) -> bool {
                let $request = self;
                $writes
            }

            fn is_list(&self) -> bool {
                let $request = self;
                [$($is_list)?].contains(&true)
            }

            fn serve<'a>(self, $member: &'a Member, $budget: Budget<'a>) -> BoxFuture<'a, Result<Self::Answer, Error>> {
                let ($request, $front) = (self, &$member.front);
                $serve.boxed()
            }
        }
    )*};
}

calls! { |request, member, front, budget|
    RangeRequest -> pb::RangeResponse, Range, false, front.range(request, budget),
        list if !request.range_end.is_empty();
    TxnRequest -> pb::TxnResponse, Txn, Front::may_write(request), front.txn(request, budget),
        list if Front::has_range(request);
    PutRequest -> pb::PutResponse, Put, true, front.put(request, budget);
    DeleteRangeRequest -> pb::DeleteRangeResponse, DeleteRange, true, front.delete_range(request, budget),
        list if !request.range_end.is_empty();
    CompactionRequest -> pb::CompactionResponse, Compact, true, front.compact(request);
    LeaseGrantRequest -> pb::LeaseGrantResponse, Lease, true, front.grant(request);
    LeaseRevokeRequest -> pb::LeaseRevokeResponse, Lease, true, front.revoke(request);
    LeaseKeepAliveRequest -> pb::LeaseKeepAliveResponse, KeepAlive, true, front.keep_alive(request);
    LeaseTimeToLiveRequest -> pb::LeaseTimeToLiveResponse, Lease, false, front.time_to_live(request, budget),
        list if request.keys;
    LeaseLeasesRequest -> pb::LeaseLeasesResponse, Lease, false, front.leases(budget),
        list if true;
    MemberListRequest -> pb::MemberListResponse, Other, false, member.members(request);
    StatusRequest -> pb::StatusResponse, Other, false, member.status().map(Ok);
    AlarmRequest -> pb::AlarmResponse, Other, false, ready(member.alarms(request));
    // The stores give their space back by themselves.
    DefragmentRequest -> pb::HeaderResponse, Other, true, ok(pb::HeaderResponse { header: front.header() });
    LockRequest -> Candidate, Txn, true,
        front.enlist(pb::CampaignRequest { name: request.name, lease: request.lease, value: Bytes::new() });
    UnlockRequest -> pb::HeaderResponse, DeleteRange, true, front.unlock(request.key);
    CampaignRequest -> Candidate, Txn, true, front.enlist(request);
    ProclaimRequest -> pb::HeaderResponse, Txn, true, front.proclaim(request);
    LeaderRequest -> pb::LeaderResponse, Range, false, front.leader(request.name, budget);
    ResignRequest -> pb::HeaderResponse, Txn, true, front.resign(request.leader);
}

impl Service {
    /// The message of a call that has only one.
    async fn message(&self, wire: Wire, request: Request) -> Result<Bytes, Status> {
        let mut messages =
            self.messages(wire, request.into_body(), self.member.front.config().max_request_bytes + SPARE_BYTES);
        let silent = |_| Status::deadline_exceeded("raftyard: the request's message has not come");
        let message = timeout(MESSAGE_TIMEOUT, messages.next()).await.map_err(silent)??;
        // The gateway takes an empty body for an empty request.
        Ok(message.unwrap_or(Bytes::from_static(if wire == Wire::Json { b"{}" } else { b"" })))
    }

    /// Waits for a lock or an election. The wait takes no part of the bound of requests.
    async fn compete<C: Call<Answer = Candidate>>(
        &self,
        wire: Wire,
        request: Request,
    ) -> Result<pb::CampaignResponse, Status> {
        let caller = Caller::of(wire, &request);
        let (candidate, _) = self.serve::<C>(caller, self.message(wire, request).await?).await?;
        let result = tokio::select! {
            biased;
            result = candidate.win() => result,
            error = self.member.dismissal(caller.requires_leader) => Err(error),
        };
        result.map_err(|error| self.member.failure(&error))
    }

    /// Ends the answers of a stream when its client must go to another server.
    fn until_dismissal(&self, caller: Caller, answers: Answers) -> Answers {
        let mut answers = answers.take_until(self.member.dismissal(caller.requires_leader).boxed());
        stream::poll_fn(move |task| {
            answers.poll_next_unpin(task).map(|next| next.or_else(|| Some(Err(status(&answers.take_result()?)))))
        })
        .boxed()
    }

    fn messages(&self, wire: Wire, body: Body, max_bytes: usize) -> Messages {
        Messages::new(wire, body, max_bytes, self.bounds.intake.hold())
    }

    /// Serves one message of a call within the server's bounds. Gives the answer's memory too.
    async fn serve<C: Call>(
        &self,
        Caller { wire, is_reader, requires_leader }: Caller,
        message: Bytes,
    ) -> Result<(C::Answer, Arc<Reservation>), Status> {
        let metrics = self.member.front.metrics();
        let began = Instant::now();
        let decode = || wire.decode::<C>(message.clone()).inspect_err(|_| metrics.failures[EtcdFailure::Refused].inc());
        let mut request = decode()?;
        let mut claim = if request.is_list() { self.lists.claim() } else { self.singles.claim() };
        let answer = match self.bounds.admission.admit(message.len()) {
            _ if is_reader && request.may_write() => Err(Error::PermissionDenied),
            _ if requires_leader && self.member.is_cut_off() => Err(Error::NoLeader),
            Ok(_ticket) => loop {
                let answer = request.serve(&self.member, &|bytes| claim.take(bytes)).await;
                if !matches!(answer, Err(Error::TooManyRequests)) || !Box::pin(claim.wait()).await {
                    break answer;
                }
                request = decode()?;
            },
            Err(busy) => Err(Error::of_bound(busy)),
        };
        metrics.request_duration[C::LABEL].observe(began.elapsed().as_secs_f64());
        Ok((answer.map_err(|error| self.member.failure(&error))?, claim.reservation))
    }
}

fn unary<C: Call<Answer: Message + ToJson>>(
    service: Arc<Service>,
    wire: Wire,
    request: Request,
) -> BoxFuture<'static, Response> {
    answer(wire, async move {
        let caller = Caller::of(wire, &request);
        let message = service.message(wire, request).await?;
        let (answer, reservation) = service.serve::<C>(caller, message).await?;
        let mut response = wire.answer(wire.encode(&answer, false));
        if !reservation.is_taken() {
            return Ok(response);
        }
        let answers = Arc::clone(reservation.answers());
        let reservations = Reservations::default();
        reservations.add(Some(reservation));
        response.extensions_mut().insert(reservations);
        Ok(Outgoing::wrap(response.map(tonic::body::Body::new), &answers).map(Body::new))
    })
}

fn lock(service: Arc<Service>, wire: Wire, request: Request) -> BoxFuture<'static, Response> {
    answer(wire, async move {
        let pb::CampaignResponse { header, leader } = service.compete::<pb::LockRequest>(wire, request).await?;
        Ok(wire.answer(wire.encode(&pb::LockResponse { header, key: leader.unwrap_or_default().key }, false)))
    })
}

fn campaign(service: Arc<Service>, wire: Wire, request: Request) -> BoxFuture<'static, Response> {
    answer(wire, async move {
        Ok(wire.answer(wire.encode(&service.compete::<pb::CampaignRequest>(wire, request).await?, false)))
    })
}

fn observe(service: Arc<Service>, wire: Wire, request: Request) -> BoxFuture<'static, Response> {
    answer(wire, async move {
        let caller = Caller::of(wire, &request);
        let pb::LeaderRequest { name } = wire.decode(service.message(wire, request).await?)?;
        let leaders = service.member.front.observe(&name);
        let member = Arc::clone(&service.member);
        let answers =
            leaders.map(move |leader| Ok(wire.encode(&leader.map_err(|error| member.failure(&error))?, true)));
        Ok(respond(wire, service.until_dismissal(caller, answers.boxed())).await)
    })
}

fn answer(
    wire: Wire,
    response: impl Future<Output = Result<Response, Status>> + Send + 'static,
) -> BoxFuture<'static, Response> {
    response.map(move |response| response.unwrap_or_else(|status| wire.refusal(status))).boxed()
}

/// The messages of a stream, up to the first error.
fn streamed(service: &Service, wire: Wire, request: Request) -> BoxStream<'static, Result<Bytes, Status>> {
    let messages = service.messages(wire, request.into_body(), MAX_STREAMED_BYTES);
    stream::try_unfold(messages, async |mut messages| Ok(messages.next().await?.map(|message| (message, messages))))
        .boxed()
}

fn keep_alive(service: Arc<Service>, wire: Wire, request: Request) -> BoxFuture<'static, Response> {
    let caller = Caller::of(wire, &request);
    let shared = Arc::clone(&service);
    let messages = streamed(&service, wire, request);
    let renew = move |message: Result<Bytes, Status>| {
        let service = Arc::clone(&shared);
        // A task, because a renewal must end and give its ticket back also when its client reads no answers.
        let renewal = tokio::spawn(async move {
            let _place = service.renewals.acquire().await;
            let (answer, _) = service.serve::<pb::LeaseKeepAliveRequest>(caller, message?).await?;
            Ok::<_, Status>(wire.encode(&answer, true))
        });
        renewal.map(|ended| ended.unwrap_or_else(|_| Err(status(&Error::Timeout))))
    };
    // The answers keep the order of the requests, and so does the error for a request without sense.
    respond(wire, service.until_dismissal(caller, messages.map(renew).buffered(MAX_RENEWALS).boxed()))
}

fn watch(service: Arc<Service>, wire: Wire, request: Request) -> BoxFuture<'static, Response> {
    let Caller { requires_leader, .. } = Caller::of(wire, &request);
    let version = request.version();
    // A request without sense ends the stream, and the client gets the reason.
    let (failure, failed) = futures::channel::oneshot::channel();
    let failure = Mutex::new(Some(failure));
    let requests = streamed(&service, wire, request).filter_map(move |message| {
        let request = message.and_then(|message| wire.decode::<pb::WatchRequest>(message));
        ready(request.map_err(|status| failure.lock().take().map(|failure| failure.send(status))).ok())
    });
    let stream = service.member.front.watch(requests.boxed(), requires_leader);
    // A watch has a longer patience of its own, because "no leader" ends it for good (E6).
    let stopped = service.member.dismissal(false);
    let failed = async move {
        tokio::select! {
            Ok(status) = failed => status,
            error = stopped => status(&error),
        }
    };
    respond(wire, service.outbox.serve(stream, failed.boxed(), wire, version))
}

/// The gateway waits for the first answer, so that an early error has its own status of HTTP. A client of gRPC may wait
/// for the headers before it sends a request.
fn respond(wire: Wire, mut answers: Answers) -> BoxFuture<'static, Response> {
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
    ready(wire.refusal(Status::failed_precondition("etcdserver: authentication is not enabled"))).boxed()
}
