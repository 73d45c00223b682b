//! The status of a process over HTTP, for people, for Prometheus, and for TiKV's `pd-server`, which reads `/config`.
//!
//! | path | answer |
//! |---|---|
//! | `/metrics` | every metric, in Prometheus' text format |
//! | `/status` | the identity and the state of the process, as JSON; with `?vitals` also a store's evidence for the cluster's health |
//! | `/livez` | 200 for as long as the process answers at all |
//! | `/readyz`, `/health` | 200 while it serves, has caught up since its start and has replaced its predecessor, 503 with the `reason` otherwise; says so when its disk is full or `regions_without_leader` are there: neither keeps it from serving, unless no region has a leader |
//! | `/readyz?whole` | the same, and 503 while a damaged store waits for its replacement |
//! | `/config` | its configuration, as JSON |
//! | `/log-level` | the level of its log; a POST with `?level=` changes it |
//! | `/targets` | the status addresses of all stores, for Prometheus |
//! | `/regions` | a store's regions as of their last change, as a JSON array |
//! | `/regions/{id}`, `/region/{id}` | one of them, asked at this moment |
//! | `/du` | the space by prefix, and the parts of the data directory |
//! | `/snapshots` | a store's snapshots in flight, as a JSON array |
//!
//! These are for GET, and so are `/`, a page for people, and the paths of its data (see `page`). A store takes commands
//! too, for POST; users send them with `raftyard ctl`:
//!
//! | path | effect | answer |
//! |---|---|---|
//! | `/regions/{id}/split`, body `{"keys": ["6D", …]}` | splits a region that is led here | its parts, by key |
//! | `/regions/{id}/transfer?to_store={id}` | makes another member lead | once that one does |
//! | `/regions/{id}/consistency-check` | has the replicas compared | 202 at once |
//! | `/compact?start_key={hex}&end_key={hex}` | compacts a range of the state engine, or all | at its end |
//!
//! With TLS, [`services::access`] says who may use which path.
//!
//! Keys are hex. Everything else is 404. Errors are `{"error": "…"}`: 400 for what is wrong, 404 for a region that is
//! not here, 409 where the store does not lead the region (with `leader`, where it is known) or the region is not as it
//! was thought to be, 421 for a request that names other ids (see `identity`), 503 for what may be tried again later.

pub(crate) mod activity;
mod collection;
mod config;
pub(crate) mod coordinator;
mod differing;
mod engines;
pub(crate) mod health;
mod heat;
mod history;
mod identity;
mod log_level;
mod operations;
pub(crate) mod page;
pub(crate) mod process;
mod readiness;
mod region;
mod snapshots;
mod source;
mod starting;
mod store;
mod succession;
pub(crate) mod targets;
mod traffic;
pub(crate) mod usage;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::connect_info::{ConnectInfo, Connected};
use axum::extract::{Path, Request, State};
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::{IncomingStream, Listener};
use axum::{Extension, Json, Router};
use net::{Bounds, Connection, Port};
use observe::{ConnectionMetrics, LevelControl};
use parking_lot::RwLock;
use rights::Refusal;
use runtime::clock::{SystemWallClock, WallClock};
use serde_json::{Value, json};
use services::access::Authorizer;
use slog::Logger;
use tokio::net::TcpListener;
use tonic::codegen::Service;
use types::frozen_words::NO_PATH;
use types::{ClusterId, RegionId, StoreId};

pub use collection::CollectionStatus;
pub use config::shown;
pub use node::agent::Differing;
pub use operations::StoreOperations;
pub use readiness::Readiness;
pub use source::{RegionAnswer, StatusSource};
pub use starting::Starting;
pub use store::StoreStatus;
pub(crate) use store::Watchers;
pub(crate) use succession::Succession;

use identity::Identity;
use log_level::LogLevel;

use super::Guard;
use super::error::{HttpError, as_object, refuse};
use super::guard::keep_out;

/// A status port. A process shows the steps of its start from the moment at which it listens, and later its work: a
/// probe that gets no answer would have it killed.
#[derive(Clone)]
pub struct StatusPort {
    shown: Arc<RwLock<Router>>,
    /// `None` until the process knows its ids.
    identity: Arc<RwLock<Option<Identity>>>,
    guard: Guard,
    log_level: LogLevel,
}

impl StatusPort {
    /// A port that tells the status of `source`, and answers `others`. The `guard` keeps foreign web pages out.
    pub fn new(source: Arc<dyn StatusSource>, others: Router, guard: Guard) -> Self {
        let shown = Arc::new(RwLock::new(router(source, others)));
        Self { shown, identity: Arc::default(), guard, log_level: LogLevel::default() }
    }

    /// Refuses requests for other ids from here on. A separate coordinator has no `store`.
    pub(crate) fn identify(&self, cluster: ClusterId, store: Option<StoreId>) {
        *self.identity.write() = Some(Identity { cluster, store });
    }

    /// Tells the status of another source from here on.
    pub fn show(&self, source: Arc<dyn StatusSource>, others: Router) {
        *self.shown.write() = router(source, others);
    }

    /// Lets callers see and change the level of this log.
    pub(crate) fn offer_log_level(&self, control: &LevelControl) {
        self.log_level.attach(control);
    }

    /// Answers at `listener` for as long as that stands. Where connections are encrypted, only probes and Prometheus
    /// need no certificate.
    ///
    /// # Errors
    /// When the listener fails for good.
    pub async fn serve(self, listener: TcpListener, authorizer: Authorizer, logger: Logger) -> io::Result<()> {
        let guard = self.guard.clone();
        let security = authorizer.security().clone();
        let answer = async move |ConnectInfo(caller): ConnectInfo<Caller>, mut request: Request| -> Response {
            let identity = *self.identity.read();
            let mut response = if let Err(refusal) = authorizer.admit(caller.0, request.method(), request.uri()) {
                forbidden(&refusal, request.method()).into_response()
            } else if let Some(Err(refusal)) = identity.map(|identity| identity.check(request.headers())) {
                refusal.into_response()
            } else {
                request.extensions_mut().insert(authorizer.clone());
                request.extensions_mut().insert(self.log_level.clone());
                let mut shown = self.shown.read().clone();
                shown.call(request).await.unwrap_or_else(|never| match never {})
            };
            // Kept open, connections of many tools would use up the connections that probes need.
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            response
        };
        let port = Port::new(listener, Bounds::STATUS, security, ConnectionMetrics::default(), logger);
        let routes =
            Router::new().fallback(answer).layer(from_fn_with_state(guard, keep_out)).layer(map_response(as_object));
        axum::serve(StatusListener(port), routes.into_make_service_with_connect_info::<Caller>()).await
    }
}

fn forbidden(refusal: &Refusal, method: &Method) -> HttpError {
    match refusal {
        Refusal::Anonymous => {}
        Refusal::UnknownPolicy => return refuse(StatusCode::SERVICE_UNAVAILABLE, refusal),
        _ => return refuse(StatusCode::FORBIDDEN, refusal),
    }
    let purpose = if method.is_safe() { "read this path" } else { "send commands" };
    let text =
        format!("show a certificate to {purpose}, with one of the names in security.cert-allowed-cn if that has any");
    let mut refused = refuse(StatusCode::FORBIDDEN, text);
    // The page then explains how a browser gets a certificate.
    refused.details.insert("needs_certificate".to_owned(), true.into());
    refused
}

/// A port as axum takes it.
struct StatusListener(Port);

impl Listener for StatusListener {
    type Io = Connection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Connection, SocketAddr) {
        self.0.next().await
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

#[derive(Clone)]
struct Caller(rights::Caller);

impl Connected<IncomingStream<'_, StatusListener>> for Caller {
    fn connect_info(stream: IncomingStream<'_, StatusListener>) -> Self {
        Self(stream.io().caller(rights::Port::Status))
    }
}

type Source = State<Arc<dyn StatusSource>>;

/// The longest wait for fresh metrics.
const METRICS_TIMEOUT: Duration = Duration::from_secs(8);

/// Most ids of regions in an answer that is about something else.
const MAX_IDS: usize = 100;

fn first_ids(regions: &[RegionId]) -> Vec<u64> {
    regions.iter().take(MAX_IDS).map(|region| region.0).collect()
}

fn router(source: Arc<dyn StatusSource>, others: Router) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/status", get(status))
        .route("/livez", get(async || Json(json!({ "live": true }))))
        .route("/readyz", get(ready))
        // The path at which people and load balancers look first.
        .route("/health", get(ready))
        .route("/config", get(settings))
        .route("/regions", get(regions))
        .route("/regions/{id}", get(region))
        .route("/snapshots", get(in_flight))
        // The name that TiKV has for it.
        .route("/region/{id}", get(region))
        .with_state(source)
        .method_not_allowed_fallback(async || refuse(StatusCode::METHOD_NOT_ALLOWED, "use GET"))
        .route("/log-level", log_level::methods())
        .merge(others)
        .fallback(async || refuse(StatusCode::NOT_FOUND, NO_PATH))
}

async fn status(State(source): Source, Extension(authorizer): Extension<Authorizer>, uri: Uri) -> Json<Value> {
    let mut status = source.status();
    if let Some(end) = authorizer.security().expires_at() {
        status["certificate_expires_at"] = end.into();
    }
    if let Some(cause) = authorizer.security().failed_renewal() {
        status["failed_renewal"] = cause.to_string().into();
    }
    let revision = authorizer.rules().policy().revision;
    if revision > 0 {
        status["policy_revision"] = revision.into();
    }
    if let Some(ports) = authorizer.open_ports() {
        status["open_ports"] = json!(ports);
    }
    let mut holdings = authorizer.holdings();
    // The smaller users of a bound may be near their shares only because of the largest one.
    holdings.dedup_by(|next, largest| next.what == largest.what);
    holdings.retain(rights::Holding::is_near);
    if !holdings.is_empty() {
        status["holdings"] = json!(holdings);
    }
    let mut quotas = authorizer.quotas();
    quotas.retain(|usage| usage.used_bytes.is_some() && usage.is_near());
    quotas.sort_by_key(|usage| !usage.quota.is_full);
    if !quotas.is_empty() {
        status["quotas"] = json!(quotas[..quotas.len().min(MAX_IDS)]);
    }
    if let Some(vitals) = (uri.query() == Some("vitals")).then(|| source.vitals()).flatten() {
        status["vitals"] = json!(vitals);
        status["unix_ms"] = SystemWallClock.unix_ms().into();
    }
    Json(status)
}

async fn settings(State(source): Source, Extension(log): Extension<LogLevel>) -> Json<Value> {
    let mut config = source.config();
    if let Some(level) = log.name() {
        config["log"]["level"] = level.into();
    }
    Json(config)
}

/// Waits for fresh values for half of the time that Prometheus gives. A scrape that fails would make the process look
/// dead.
pub(crate) async fn metrics(State(source): Source, headers: HeaderMap) -> Response {
    let given =
        headers.get("x-prometheus-scrape-timeout-seconds").and_then(|seconds| seconds.to_str().ok()?.parse().ok());
    let given = given.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let timeout = given.map_or(METRICS_TIMEOUT, |given| METRICS_TIMEOUT.min(given / 2));
    let _older_values_do = tokio::time::timeout(timeout, source.refresh_metrics()).await;
    let content_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    (content_type, source.metrics()).into_response()
}

async fn ready(State(source): Source, uri: Uri) -> Response {
    let damage = || {
        let cause = (uri.query() == Some("whole")).then(|| source.replaceable_damage())??;
        Some(format!("the store is damaged, so stop no other server until it is replaced: {cause}"))
    };
    let obstacle = source.obstacle().or_else(damage);
    let ready = obstacle.is_none();
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let mut answer = json!({ "ready": ready });
    if let Some(reason) = obstacle {
        answer["reason"] = reason.into();
    }
    let leaderless = source.leaderless();
    if !leaderless.is_empty() {
        answer["regions_without_leader"] = first_ids(&leaderless).into();
    }
    if source.is_disk_full() {
        answer["disk_full"] = true.into();
    }
    (status, Json(answer)).into_response()
}

async fn regions(State(source): Source) -> Result<Json<Value>, HttpError> {
    let regions = source.regions().ok_or_else(|| refuse(StatusCode::NOT_FOUND, "this process holds no regions"))?;
    Ok(Json(json!(regions)))
}

async fn in_flight(State(source): Source) -> Result<Json<Value>, HttpError> {
    let snapshots = source.snapshots().ok_or_else(|| refuse(StatusCode::NOT_FOUND, "this process holds no regions"))?;
    Ok(Json(json!(snapshots)))
}

async fn region(State(source): Source, Path(id): Path<String>) -> Result<Json<Value>, HttpError> {
    let id = parse_region(&id)?;
    let region = source.region(id).await;
    Ok(Json(region.ok_or_else(|| refuse(StatusCode::NOT_FOUND, format!("region {id} is not here")))?))
}

fn parse_region(id: &str) -> Result<RegionId, HttpError> {
    let wrong = |_| refuse(StatusCode::BAD_REQUEST, format!("{id:?} is no region id: give a number"));
    id.parse().map(RegionId).map_err(wrong)
}
