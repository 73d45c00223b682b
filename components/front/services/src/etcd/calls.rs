//! The calls of the etcd port: the table of their paths, and their handlers. A handler authorizes a request, takes it
//! through the server's limits, and passes it to `Front`, which turns etcd's calls into transactions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::Request;
use axum::http::Uri;
use axum::http::header::{AUTHORIZATION, HeaderName};
use axum::response::Response;
use bytes::Bytes;
use etcd::{Candidate, Error};
use futures::future::{BoxFuture, FutureExt, TryFutureExt, ready, select};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use layer::slow::{Phase, during};
use observe::Label;
use observe::metrics::etcd::EtcdCall;
use parking_lot::Mutex;
use prost::Message;
use proto::etcdserverpb::{self as pb};
use rights::{Need, Port};
use tokio::time::timeout;
use tonic::Status;

use super::auth::Auth;
use super::backlog::{Answer, Backlog, KeepAlive};
use super::json::{FromJson, ToJson};
use super::member::Member;
use super::memory::Pool;
use super::needs::{Check, of_refusal, of_stream, revocation};
use super::outbox::Outbox;
use super::owners::Owners;
use super::range_stream;
use super::renewals::Renewals;
use super::unary::{Call, authorize};
use super::wire::{Messages, Wire, status};
use crate::access::{Access, claim_connection};
use crate::activity::{Activity, Report, Source};
use crate::kv::{Entry, Outgoing, Reservation, Reservations, SharedBounds};
use crate::port::{ReceivedBytes, own_task};

/// A message may exceed the largest allowed write by this many bytes. A write that is a little too large is thus
/// decoded, and gets etcd's own error for its size.
const SPARE_BYTES: usize = 512 << 10;
/// The largest request on a stream.
const MAX_STREAMED_BYTES: usize = 64 << 10;
/// The largest message of a login.
const MAX_LOGIN_BYTES: usize = 8 << 10;
/// A unary call must send its message within this time.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// At most this many keep-alives of one stream are in progress at a time.
const MAX_RENEWALS: usize = 4096;

/// The parts of a server that the calls use.
pub(crate) struct Service {
    pub(crate) bounds: SharedBounds,
    pub(crate) activity: Arc<Activity>,
    pub(crate) outbox: Arc<Outbox>,
    pub(crate) member: Arc<Member>,
    pub(super) renewals: Renewals,
    /// The memory for answers that may have any number of keys. `singles` is the memory for all other answers.
    pub(super) lists: Pool,
    pub(super) singles: Pool,
    pub(super) owners: Owners,
    pub(super) auth: Auth,
}

type Answers = BoxStream<'static, Result<Bytes, Status>>;
pub(super) type Handler = fn(Arc<Service>, Caller, Request) -> BoxFuture<'static, Response>;

/// Each row has a call's path in gRPC, its paths in the JSON gateway without the prefix `/v3`, and its handler.
#[rustfmt::skip]
pub(super) const CALLS: &[(&str, &[&str], Handler)] = &[
    ("/etcdserverpb.KV/Range", &["/kv/range"], unary::<pb::RangeRequest>),
    ("/etcdserverpb.KV/RangeStream", &[], range_stream),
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
    ("/etcdserverpb.Maintenance/Defragment", &["/maintenance/defragment"], unary::<pb::DefragmentRequest>),
    ("/etcdserverpb.Maintenance/Snapshot", &["/maintenance/snapshot"], snapshot),
    ("/v3lockpb.Lock/Lock", &["/lock/lock"], lock),
    ("/v3lockpb.Lock/Unlock", &["/lock/unlock"], unary::<pb::UnlockRequest>),
    ("/v3electionpb.Election/Campaign", &["/election/campaign"], campaign),
    ("/v3electionpb.Election/Proclaim", &["/election/proclaim"], unary::<pb::ProclaimRequest>),
    ("/v3electionpb.Election/Leader", &["/election/leader"], unary::<pb::LeaderRequest>),
    ("/v3electionpb.Election/Observe", &["/election/observe"], observe),
    ("/v3electionpb.Election/Resign", &["/election/resign"], unary::<pb::ResignRequest>),
    ("/etcdserverpb.Auth/Authenticate", &["/auth/authenticate"], authenticate),
    ("/etcdserverpb.Auth/AuthEnable", &["/auth/enable"], unary::<pb::AuthEnableRequest>),
    ("/etcdserverpb.Auth/AuthDisable", &["/auth/disable"], unary::<pb::AuthDisableRequest>),
    ("/etcdserverpb.Auth/AuthStatus", &["/auth/status"], unary::<pb::AuthStatusRequest>),
    ("/etcdserverpb.Auth/UserAdd", &["/auth/user/add"], unary::<pb::AuthUserAddRequest>),
    ("/etcdserverpb.Auth/UserGet", &["/auth/user/get"], unary::<pb::AuthUserGetRequest>),
    ("/etcdserverpb.Auth/UserList", &["/auth/user/list"], unary::<pb::AuthUserListRequest>),
    ("/etcdserverpb.Auth/UserDelete", &["/auth/user/delete"], unary::<pb::AuthUserDeleteRequest>),
    ("/etcdserverpb.Auth/UserChangePassword", &["/auth/user/changepw"], unary::<pb::AuthUserChangePasswordRequest>),
    ("/etcdserverpb.Auth/UserGrantRole", &["/auth/user/grant"], unary::<pb::AuthUserGrantRoleRequest>),
    ("/etcdserverpb.Auth/UserRevokeRole", &["/auth/user/revoke"], unary::<pb::AuthUserRevokeRoleRequest>),
    ("/etcdserverpb.Auth/RoleAdd", &["/auth/role/add"], unary::<pb::AuthRoleAddRequest>),
    ("/etcdserverpb.Auth/RoleGet", &["/auth/role/get"], unary::<pb::AuthRoleGetRequest>),
    ("/etcdserverpb.Auth/RoleList", &["/auth/role/list"], unary::<pb::AuthRoleListRequest>),
    ("/etcdserverpb.Auth/RoleDelete", &["/auth/role/delete"], unary::<pb::AuthRoleDeleteRequest>),
    ("/etcdserverpb.Auth/RoleGrantPermission", &["/auth/role/grant"], unary::<pb::AuthRoleGrantPermissionRequest>),
    ("/etcdserverpb.Auth/RoleRevokePermission", &["/auth/role/revoke"], unary::<pb::AuthRoleRevokePermissionRequest>),
];

/// What the connection and the headers of a request say: its protocol, its caller's rights, and whether the client has
/// set etcd's `hasleader` option.
#[derive(Clone)]
pub(super) struct Caller {
    wire: Wire,
    access: Access,
    requires_leader: bool,
}

/// Passes a request to its handler, if the caller may use the gRPC path `call`. Otherwise answers with the refusal.
pub(super) fn enter(
    service: Arc<Service>,
    wire: Wire,
    call: &Uri,
    handler: Handler,
    request: Request,
) -> BoxFuture<'static, Response> {
    let name = if wire == Wire::Grpc { "hasleader" } else { "grpc-metadata-hasleader" };
    let requires_leader = request.headers().get(name).is_some_and(|value| value == "true");
    match service.admit(&request, call) {
        Ok(access) => handler(service, Caller { wire, access, requires_leader }, request),
        Err(status) => answer(wire, async move {
            // Read the body first. An unread body would close an HTTP/1 connection, and the client might miss the
            // answer that tells it to log in.
            if wire == Wire::Json {
                let _ = service.bounded_message(wire, request, MAX_STREAMED_BYTES).await;
            }
            Err(status)
        }),
    }
}

impl Service {
    /// Finds the caller of a request by its auth token or its certificate (J1), and checks that it may use `path`.
    pub(super) fn admit(&self, request: &Request, path: &Uri) -> Result<Access, Status> {
        static TOKEN: HeaderName = HeaderName::from_static("token");
        let headers = request.headers();
        let header = headers.get(&TOKEN).or_else(|| headers.get(AUTHORIZATION));
        let shown = header.map(|value| value.as_bytes()).filter(|shown| !shown.is_empty());
        let token = shown.map(|shown| Bytes::copy_from_slice(shown.strip_prefix(b"Bearer ").unwrap_or(shown)));
        let caller = rights::Caller { token, ..net::Caller::at(Port::Etcd, request.extensions()) };
        let admitted = self.auth.authorizer.admit(caller, request.method(), path).map(|access| access.named(headers));
        if shown.is_some()
            && let Ok(access) = &admitted
            && let Some(user) = access.rights().shared_user()
        {
            claim_connection(request.extensions(), user).map_err(|sentence| status(&Error::Exhausted(sentence)))?;
        }
        admitted.map_err(|refusal| self.member.failure(&of_refusal(refusal)))
    }

    /// Reads the message of a unary call.
    fn message(&self, wire: Wire, request: Request) -> impl Future<Output = Result<Bytes, Status>> {
        self.bounded_message(wire, request, self.member.front.config().max_request_bytes + SPARE_BYTES)
    }

    async fn bounded_message(&self, wire: Wire, request: Request, max_bytes: usize) -> Result<Bytes, Status> {
        let mut messages = self.messages(wire, request.into_body(), max_bytes);
        let silent = |_| Status::deadline_exceeded("raftyard: the request's message has not come");
        let message = timeout(MESSAGE_TIMEOUT, messages.next()).await.map_err(silent)??;
        // etcd's JSON gateway treats an empty body as an empty request.
        Ok(message.unwrap_or(Bytes::from_static(if wire == Wire::Json { b"{}" } else { b"" })))
    }

    /// Serves Lock or Campaign: puts the caller's key, and waits until the caller holds the lock or has won the
    /// election. The wait does not count against the server's limit of requests in progress.
    async fn compete<C: Call<Answer = Candidate> + Message + Default + FromJson>(
        &self,
        caller: Caller,
        request: Request,
    ) -> Result<pb::CampaignResponse, Status> {
        let message = self.message(caller.wire, request).await?;
        let (candidate, _) = self.serve::<C, _>(caller.clone(), message, |_, candidate| (candidate, 0)).await?;
        let name = candidate.name();
        let revoked = revocation(caller.access, move |check| check.compete(&name));
        let result = tokio::select! {
            biased;
            error = revoked => Err(error),
            result = candidate.win() => result,
            error = self.member.dismissal(caller.requires_leader) => Err(error),
        };
        result.map_err(|error| self.member.failure(&error))
    }

    /// Ends a stream of answers with an error when its client loses its rights, or must go to another server.
    fn until_dismissal(&self, requires_leader: bool, revoked: BoxFuture<'static, Error>, answers: Answers) -> Answers {
        let end = select(revoked, self.member.dismissal(requires_leader).boxed());
        let mut answers = answers.take_until(end.map(|end| end.factor_first().0).boxed());
        stream::poll_fn(move |task| {
            answers.poll_next_unpin(task).map(|next| next.or_else(|| Some(Err(status(&answers.take_result()?)))))
        })
        .boxed()
    }

    fn messages(&self, wire: Wire, body: Body, max_bytes: usize) -> Messages {
        Messages::new(wire, body, max_bytes, self.bounds.intake.hold())
    }

    /// Decodes a message. A malformed one counts as a failure.
    fn decode<M: Message + Default + FromJson>(&self, wire: Wire, message: Bytes) -> Result<M, Status> {
        wire.decode(message).inspect_err(|status| self.member.note_malformed(status))
    }

    /// Decodes a message, and [runs](Self::run) it.
    fn serve<C: Call + Message + Default + FromJson, T>(
        &self,
        caller: Caller,
        message: Bytes,
        finish: fn(Wire, C::Answer) -> (T, usize),
    ) -> impl Future<Output = Result<(T, Arc<Reservation>), Status>> {
        let wire = caller.wire;
        self.run(caller, message.len(), move || self.decode::<C>(wire, message.clone()), finish)
    }

    /// Authorizes and runs one request of `bytes` within the server's limits. Returns the answer, and the reservation
    /// of its memory. `make` gives the request, and does so again after each wait for memory. `finish` converts the
    /// answer to its final form, and returns its size too.
    pub(super) async fn run<C: Call, T>(
        &self,
        Caller { wire, mut access, requires_leader }: Caller,
        bytes: usize,
        make: impl Fn() -> Result<C, Status>,
        finish: fn(Wire, C::Answer) -> (T, usize),
    ) -> Result<(T, Arc<Reservation>), Status> {
        let metrics = self.member.front.metrics();
        let mut request = make()?;
        let mut permit = if request.is_list() {
            own_task().await;
            self.lists.permit()
        } else {
            self.singles.permit()
        };
        let verdict = authorize(&mut access, &request);
        let key = request.first_key();
        let compared = request.compared_key();
        let kind = C::LABEL.value();
        let report = Report { kind, access: &access, source: Source::Etcd, key: &key, bytes, conflict: None };
        let mut running = self.activity.begin(report);
        // `fairness` limits how many requests of one user run at a time (J20). The request keeps its slot there until
        // the answer is encoded, because encoding is much of the work of a large Range.
        let (verdict, _slot) = match self.bounds.fairness.enter(access.rights(), request.cost(), bytes) {
            Entry::Now(slot) => (verdict, slot),
            Entry::Later(waiter) => {
                (verdict, Some(running.follow(during(Phase::Queue, Box::pin(waiter.slot()))).await))
            }
            Entry::Never(busy) => (verdict.and(Err(Error::of_bound(busy))), None),
        };
        let answer = match verdict.map(|leases| (leases, self.bounds.admission.admit(bytes))) {
            // A standby cluster, which is a read-only copy of another cluster, serves no keys here. It answers
            // "standby" in place of "denied", because `etcdctl` takes a denied read for good health.
            Err(_) if self.member.front.is_standby() && matches!(C::LABEL, EtcdCall::Range) => Err(Error::Standby),
            Err(refusal) => Err(refusal),
            _ if requires_leader && self.member.is_cut_off() => Err(Error::NoLeader),
            Ok((leases, Ok(_ticket))) => loop {
                if let Err(refusal) = self.owners.authorize(&access, &leases).await {
                    break Err(refusal);
                }
                let answer = running.follow(request.serve(self, &access, &|bytes| permit.take(bytes))).await;
                if !matches!(answer, Err(Error::TooManyRequests))
                    || !running.follow(during(Phase::Queue, Box::pin(permit.wait()))).await
                {
                    break answer;
                }
                request = make()?;
            },
            Ok((_, Err(busy))) => Err(Error::of_bound(busy)),
        };
        if let Some(key) = &compared
            && answer.as_ref().is_ok_and(C::is_conflict)
        {
            running.lose_at(key);
        }
        let answer = answer.map(|answer| finish(wire, answer));
        let total = match &answer {
            Ok((_, bytes)) => running.end(*bytes, None),
            Err(error) => running.end(0, Some(error)),
        };
        metrics.request_duration[C::LABEL].observe(total.as_secs_f64());
        Ok((answer.map_err(|error| self.member.failure(&error))?.0, permit.reservation))
    }
}

fn encoded<A: Message + ToJson>(wire: Wire, answer: A) -> (Bytes, usize) {
    let answer = wire.encode(&answer, false);
    let bytes = answer.len();
    (answer, bytes)
}

fn unary<C: Call<Answer: Message + ToJson> + Message + Default + FromJson>(
    service: Arc<Service>,
    caller: Caller,
    request: Request,
) -> BoxFuture<'static, Response> {
    let wire = caller.wire;
    answer(wire, async move {
        let message = service.message(wire, request).await?;
        let (answer, reservation) = service.serve::<C, _>(caller, message, encoded).await?;
        let mut response = wire.answer(answer);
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

fn range_stream(service: Arc<Service>, caller: Caller, request: Request) -> BoxFuture<'static, Response> {
    let wire = caller.wire;
    answer(wire, async move {
        let request = service.decode(wire, service.message(wire, request).await?)?;
        Ok(wire.stream(range_stream::serve(service, caller, request)))
    })
}

fn lock(service: Arc<Service>, caller: Caller, request: Request) -> BoxFuture<'static, Response> {
    let wire = caller.wire;
    answer(wire, async move {
        let pb::CampaignResponse { header, leader } = service.compete::<pb::LockRequest>(caller, request).await?;
        Ok(wire.answer(wire.encode(&pb::LockResponse { header, key: leader.unwrap_or_default().key }, false)))
    })
}

fn campaign(service: Arc<Service>, caller: Caller, request: Request) -> BoxFuture<'static, Response> {
    let wire = caller.wire;
    answer(wire, async move {
        Ok(wire.answer(wire.encode(&service.compete::<pb::CampaignRequest>(caller, request).await?, false)))
    })
}

fn observe(service: Arc<Service>, caller: Caller, request: Request) -> BoxFuture<'static, Response> {
    let Caller { wire, mut access, requires_leader } = caller;
    answer(wire, async move {
        let pb::LeaderRequest { name } = wire.decode(service.message(wire, request).await?)?;
        let leaders = service.member.front.for_user(access.rights()).observe(&name);
        let observed = name.clone();
        let revoked = revocation(access.clone(), move |check| check.observe(&observed));
        let member = Arc::clone(&service.member);
        let answers = leaders.map(move |leader| {
            // This answer may have been read after a change of the policy that `revoked` has not seen yet. So check
            // again.
            access.refresh();
            let leader = Check::new(&access).observe(&name).map_err(of_stream).and(leader);
            Ok(wire.encode(&leader.map_err(|error| member.failure(&error))?, true))
        });
        Ok(respond(wire, service.until_dismissal(requires_leader, revoked, answers.boxed())).await)
    })
}

fn snapshot(service: Arc<Service>, caller: Caller, request: Request) -> BoxFuture<'static, Response> {
    let Caller { wire, mut access, requires_leader } = caller;
    answer(wire, async move {
        let pb::SnapshotRequest {} = wire.decode(service.message(wire, request).await?)?;
        // Read the policy before the rights are refreshed. The snapshot contains this policy, and must not contain a
        // newer one than the caller was checked against.
        let rules = service.auth.authorizer.rules();
        access.refresh();
        Check::new(&access).need(Need::Root).map_err(|error| service.member.failure(&error))?;
        access.audit_reading();
        let (out, parts) = futures::channel::mpsc::channel(1);
        let member = Arc::clone(&service.member);
        // The snapshot is written in a task, because it must be able to end even if its client reads nothing.
        let saved = tokio::spawn(async move {
            member.front.snapshot(rules.policy(), out).await.map_err(|error| member.failure(&error))
        });
        let failure = stream::once(saved)
            .filter_map(|saved| ready(saved.unwrap_or_else(|_| Err(status(&Error::Stopped))).err().map(Err)));
        let answers = parts.map(move |part| Ok(wire.encode(&part, true))).chain(failure);
        let revoked = revocation(access, |check| check.need(Need::Root));
        Ok(respond(wire, service.until_dismissal(requires_leader, revoked, answers.boxed())).await)
    })
}

fn answer(
    wire: Wire,
    response: impl Future<Output = Result<Response, Status>> + Send + 'static,
) -> BoxFuture<'static, Response> {
    response.map(move |response| response.unwrap_or_else(|status| wire.refusal(status))).boxed()
}

/// Returns the messages of a client's stream, up to the first error. Each message comes with the position of its end in
/// the request's body.
fn streamed(service: &Service, wire: Wire, request: Request) -> BoxStream<'static, Result<(Bytes, u64), Status>> {
    let messages = service.messages(wire, request.into_body(), MAX_STREAMED_BYTES);
    stream::try_unfold(messages, async |mut messages| {
        Ok(messages.next().await?.map(|message| ((message, messages.position()), messages)))
    })
    .boxed()
}

fn keep_alive(service: Arc<Service>, mut caller: Caller, request: Request) -> BoxFuture<'static, Response> {
    let Caller { wire, requires_leader, .. } = caller;
    let revoked = revocation(caller.access.clone(), |check| check.need(Need::Writer));
    let shared = Arc::clone(&service);
    let received = request.extensions().get::<ReceivedBytes>().cloned();
    let mut backlog = Backlog::new();
    let renewals = streamed(&service, wire, request).map_ok(move |(message, position)| {
        let received = || received.as_ref().map_or(0, ReceivedBytes::count);
        let answer = backlog.answer(KeepAlive { message, position }, Instant::now(), &received, &mut |message| {
            caller.access.refresh();
            renew(Arc::clone(&shared), caller.clone(), message)
        });
        answer.map_ok(move |answer| wire.encode(&answer, true))
    });
    // The answers keep the order of the requests, and so does the error for a malformed request.
    let answers = renewals.map(|renewal| async move { renewal?.await }).buffered(MAX_RENEWALS);
    respond(wire, service.until_dismissal(requires_leader, revoked, answers.boxed()))
}

/// Begins the renewal for one keep-alive, and returns its answer.
fn renew(service: Arc<Service>, caller: Caller, message: Bytes) -> impl Future<Output = Answer> {
    // The renewal has a task of its own, because it must end and free its place in the server's bounds also when its
    // client reads no answers.
    let renewal = tokio::spawn(async move {
        let _place = service.renewals.enter(caller.access.rights()).await;
        let with_size = |_, answer: pb::LeaseKeepAliveResponse| {
            let bytes = answer.encoded_len();
            (answer, bytes)
        };
        let (answer, _) = service.serve::<pb::LeaseKeepAliveRequest, _>(caller, message, with_size).await?;
        Ok(answer)
    });
    renewal.map(|ended| ended.unwrap_or_else(|_| Err(status(&Error::Timeout))))
}

fn watch(service: Arc<Service>, caller: Caller, request: Request) -> BoxFuture<'static, Response> {
    let Caller { wire, access, requires_leader } = caller;
    let version = request.version();
    // A malformed request ends the stream, and the client gets the reason.
    let (failure, failed) = futures::channel::oneshot::channel();
    let failure = Mutex::new(Some(failure));
    let shared = Arc::clone(&service);
    let decode = move |message: Result<(Bytes, u64), Status>| {
        let request = message.and_then(|(message, _)| shared.decode::<pb::WatchRequest>(wire, message));
        match request {
            Ok(request) => Some(request),
            Err(status) => {
                if let Some(failure) = failure.lock().take() {
                    let _ = failure.send(status);
                }
                None
            }
        }
    };
    let requests = streamed(&service, wire, request).map(decode).filter_map(ready);
    let stream =
        service.member.front.watch(requests.boxed(), requires_leader).with_authorizer(Box::new(access.clone()));
    // A watch is not ended as soon as the server is cut off from the cluster. It has a longer timeout of its own,
    // because clients do not resume a watch after "no leader" (E6).
    let stopped = service.member.dismissal(false);
    let failed = async move {
        tokio::select! {
            Ok(status) = failed => status,
            error = stopped => status(&error),
        }
    };
    respond(wire, service.outbox.serve(stream, failed.boxed(), wire, version, access))
}

/// Builds the response for a stream of answers. For JSON it waits for the first answer, so that an early error gets its
/// own HTTP status. For gRPC it does not wait, because the client may wait for the headers before it sends a request.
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

/// Serves a login. Logins do not count against the limit of requests in progress, because a flood of wrong passwords
/// must not keep other calls out (J17).
fn authenticate(service: Arc<Service>, caller: Caller, request: Request) -> BoxFuture<'static, Response> {
    let Caller { wire, access, .. } = caller;
    answer(wire, async move {
        let extensions = request.extensions().clone();
        let login: pb::AuthenticateRequest =
            wire.decode(service.bounded_message(wire, request, MAX_LOGIN_BYTES).await?)?;
        let name = login.name.as_str().into();
        let token = service.auth.log_in(&access, login).await.map_err(|error| status(&error))?;
        claim_connection(&extensions, &name).map_err(|sentence| status(&Error::Exhausted(sentence)))?;
        Ok(wire.answer(wire.encode(&pb::AuthenticateResponse { header: service.member.front.header(), token }, false)))
    })
}
