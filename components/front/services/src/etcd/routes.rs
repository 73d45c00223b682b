//! The router of the etcd port. It maps the paths of gRPC and of the JSON gateway to the calls, and serves the other
//! paths, such as `/version` and `/health`.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, Uri};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use axum::{Json, Router};
use client::admin::AdminClient;
use etcd::Error;
use futures::FutureExt;
use proto::etcdserverpb::RangeRequest;
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::Status;
use tonic::service::Routes;

use super::auth::Auth;
use super::calls::{CALLS, Service, enter};
use super::member::Member;
use super::memory::Pool;
use super::outbox::Outbox;
use super::owners::Owners;
use super::renewals::Renewals;
use super::wire::{Wire, status};
use crate::access::Authorizer;
use crate::activity::Activity;
use crate::failure::is_grpc;
use crate::health::HealthService;
use crate::http::guard::{Guard, keep_out};
use crate::kv::SharedBounds;
use crate::port::Shortcut;

/// The path prefixes that the JSON gateway has had in the versions of etcd. A client chooses one by the answer of
/// `/version`.
const PREFIXES: [&str; 3] = ["/v3", "/v3beta", "/v3alpha"];
/// These sections of etcd's JSON gateway have calls that are not served. Such a call gets "unimplemented", and not "not
/// found".
const UNSERVED: [&str; 2] = ["cluster", "maintenance"];
/// The calls of these services begin in the task of their connection, because a task of their own would cost more than
/// their work (E20).
const SHORT_SERVICES: [&str; 2] = ["/etcdserverpb.KV/", "/etcdserverpb.Lease/"];
/// How long a health check waits for its read.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns all routes of the port, and the shortcut that serves short calls without the router. `admin` sends changes
/// of the RBAC policy to the coordinator, with the rights of a store.
pub fn routes(
    member: Arc<Member>,
    bounds: SharedBounds,
    guard: Guard,
    authorizer: Authorizer,
    admin: AdminClient,
    activity: Arc<Activity>,
    max_leases: usize,
) -> (Routes, Shortcut) {
    let front = &member.front;
    authorizer.report(front.watchers());
    let outbox = Outbox::new(front.config().ring_bytes, front.metrics(), Arc::clone(&activity));
    let service = Arc::new(Service {
        renewals: Renewals::new(),
        lists: Pool::new(Arc::clone(&bounds.answers)),
        singles: Pool::new(bounds.answers.quarter()),
        owners: Owners::start(front.clone(), &authorizer, max_leases),
        auth: Auth::new(front.clone(), authorizer, admin),
        bounds,
        activity,
        outbox,
        member,
    });
    let mut http = Router::new()
        .route("/version", get(version))
        .route("/metrics", get(async |State(service): State<Arc<Service>>| service.member.metrics()))
        .route("/health", get(health))
        .route("/readyz", get(readiness))
        .route("/readyz/linearizable_read", get(readiness))
        .route("/readyz/serializable_read", get(liveness))
        .route("/livez", get(liveness))
        .route("/livez/serializable_read", get(liveness))
        .fallback(any(unserved))
        .layer(from_fn_with_state(Arc::clone(&service), admit));
    let mut grpc = Router::new();
    for &(grpc_path, paths, handler) in CALLS {
        let call = move |wire: Wire| {
            let call = Uri::from_static(grpc_path);
            move |State(service): State<Arc<Service>>, request: Request| enter(service, wire, &call, handler, request)
        };
        grpc = grpc.route(grpc_path, post(call(Wire::Grpc)));
        for path in PREFIXES.iter().flat_map(|prefix| paths.iter().map(move |path| format!("{prefix}{path}"))) {
            http = http.route(&path, post(call(Wire::Json)));
        }
    }
    let shortcut = shortcut(Arc::clone(&service), guard.clone());
    // The guard against foreign web pages covers the gRPC paths too, because a web page can post any bytes.
    let router = http.merge(grpc).layer(from_fn_with_state(guard, keep_out));
    let probe = Arc::clone(&service);
    let health = HealthService::server(&[], move || check(Arc::clone(&probe)).map(|checked| checked.is_ok()).boxed());
    (Routes::from(router.with_state(service)).add_service(health), shortcut)
}

/// Returns the shortcut for the gRPC calls about keys and leases. They pass the same guard against foreign web pages,
/// and the same `enter`, as in the router. A request that the guard refuses goes to the router, which answers it.
fn shortcut(service: Arc<Service>, guard: Guard) -> Shortcut {
    let is_short = |path: &str| SHORT_SERVICES.iter().any(|service| path.starts_with(service));
    let calls = CALLS.iter().filter(|(path, ..)| is_short(path));
    let calls: Vec<_> = calls.map(|&(path, _, handler)| (Uri::from_static(path), handler)).collect();
    Arc::new(move |request| {
        let is_call = request.method() == Method::POST && is_grpc(request.headers());
        match calls.iter().find(|(call, _)| call.path() == request.uri().path()) {
            Some((call, handler)) if is_call && guard.admit(&request).is_ok() => {
                Ok(enter(Arc::clone(&service), Wire::Grpc, call, *handler, request))
            }
            _ => Err(Box::new(request)),
        }
    })
}

/// Authorizes the paths that are not in `CALLS`, such as `/version`.
async fn admit(State(service): State<Arc<Service>>, request: Request, next: Next) -> Response {
    let admitted = service.admit(&request, request.uri());
    match admitted {
        Ok(_) => next.run(request).await,
        Err(status) => wire_of(&request).refusal(status),
    }
}

fn wire_of(request: &Request) -> Wire {
    if is_grpc(request.headers()) { Wire::Grpc } else { Wire::Json }
}

async fn version(State(service): State<Arc<Service>>) -> Json<Value> {
    Json(json!({ "etcdserver": service.member.version, "etcdcluster": service.member.minor_version() }))
}

/// Checks the health by reading a key, as etcd does.
async fn check(service: Arc<Service>) -> Result<(), Error> {
    let request = RangeRequest { key: "health".into(), count_only: true, ..Default::default() };
    timeout(HEALTH_TIMEOUT, service.member.front.range(request, &|_| Ok(())))
        .await
        .unwrap_or(Err(Error::Timeout))
        .map(drop)
}

async fn health(State(service): State<Arc<Service>>, uri: Uri) -> Response {
    let has = |wanted| uri.query().unwrap_or_default().split('&').any(|part| part == wanted);
    let checked = if service.member.lacks_space() && !has("exclude=NOSPACE") {
        Err("ALARM NOSPACE".to_owned())
    } else if has("serializable=true") {
        Ok(())
    } else {
        check(service).await.map_err(|error| error.to_string())
    };
    match checked {
        Ok(()) => Json(json!({ "health": "true", "reason": "" })).into_response(),
        Err(error) => {
            (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "health": "false", "reason": error }))).into_response()
        }
    }
}

/// Answers the checks that need no quorum in etcd.
async fn liveness() -> &'static str {
    "ok\n"
}

async fn readiness(State(service): State<Arc<Service>>) -> (StatusCode, String) {
    match check(service).await {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    }
}

async fn unserved(request: Request) -> Response {
    let path: String = request.uri().path().chars().take(100).collect();
    let wire = wire_of(&request);
    let reason = format!(
        "the etcd port does not serve {path}: it has KV, Watch, Lease, Lock, Election, Auth, Status, Snapshot and MemberList of etcd's API 3; \
         `raftyard ctl` manages members, with the server's --addr as --pd"
    );
    let is_of_etcd =
        path.split('/').nth(2).is_some_and(|part| UNSERVED.contains(&part)) && request.method() == Method::POST;
    if wire == Wire::Grpc || is_of_etcd {
        return wire.refusal(status(&Error::Unserved(reason)));
    }
    wire.refusal(Status::not_found(format!("raftyard: {reason}")))
}
