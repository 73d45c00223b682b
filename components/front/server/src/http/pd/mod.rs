//! The coordinator over HTTP, under the paths and in the shapes that the ecosystem's tools know.
//!
//! | path under `/pd/api/v1` | method | it does |
//! |---|---|---|
//! | `/cluster`, `/cluster/status`, `/members`, `/leader` | GET | tells of the cluster, and who the coordinator is |
//! | `/leader/resign`, `/leader/transfer/{name}` | POST | gives the leadership of a hosted coordinator to another voter |
//! | `/health`, `/ping`, `/version`, `/status` | GET | tells whether the coordinator serves, and which build it is |
//! | `/stores` | GET | lists stores; `?state=up`, `offline` or `tombstone` chooses, once or more, else all but the last |
//! | `/store/{id}` | GET | one of them |
//! | `/store/{id}` | DELETE | lets it leave: it is emptied first |
//! | `/store/{id}/state?state=Up` | POST | lets it stay after all; `Offline` is DELETE |
//! | `/store/{id}/rebuild` | POST | orders the rebuild of a damaged store |
//! | `/regions` | GET | lists regions by key; `?key=` (hex) begins, `?limit=` ends the list |
//! | `/regions/key` | GET | the same for `?limit=` of 16; the key is text without `?format=hex` |
//! | `/regions/size`, `keys`, `writeflow`, `readflow`, `confver`, `version` | GET | those with the most of it, `?limit=` of them |
//! | `/regions/store/{id}`, `/regions/count` | GET | those with a peer on a store; how many there are |
//! | `/region/id/{id}`, `/region/key/{key}` | GET | one of them, or `null` |
//! | `/operators` | GET | what is under way, as text; as objects with `?object` |
//! | `/operators` | POST | asks for an operator |
//! | `/operators/records` | GET | what has ended, the newest last; `?from=` in seconds since the Unix epoch |
//! | `/operators/{region}` | GET, DELETE | a region's operator: its status, its end |
//! | `/config`, `/config/replicate`, `/config/schedule` | GET, POST | how regions are placed |
//! | `/gc/safepoint`, `/gc/safepoint/{name}` | GET; DELETE | the safe points and the barriers; removes a barrier |
//! | `/standbys/{id}` | POST | a replicator's report of why its standby is not fit to take over |
//! | `/min-resolved-ts`, `/min-resolved-ts/{id}` | GET | a timestamp for stale reads; with `?scope=` also for each store |
//! | `/balance` | GET | what the schedulers do, the stores' scores, and the rules |
//! | `/balance/pauses/{scheduler}`, `/balance/evictions/{store}` | POST, DELETE | begins or ends a pause, or an eviction |
//! | `/balance/rules`, `/balance/rules/{id}` | GET, POST; DELETE | rules for ranges of keys |
//! | `/schedulers`, `/scheduler-config` | as in PD | pauses and evictions under PD's names |
//! | `/hotspot/regions/read`, `write`, `/hotspot/stores` | GET | hot regions, and the stores' flows |
//! | `/heat` | GET | the load of the key space, in few bands |
//! | `/upgrade` | GET, POST | the levels of the cluster and its stores; finishes an upgrade |
//!
//! PD's other schedulers, its own rules and its store weights answer 501.
//!
//! Outside of that prefix are `/health`, `/ping`, `/version`, `/raftyard/coordinator`, the process's `/status` and
//! Prometheus' `/metrics`.
//!
//! A cluster for transactions takes plain keys too, and answers with [encoded
//! borders](metadata::contract::kind::border).
//!
//! Keys are upper-case hex in answers. Errors are a JSON string that says what is wrong.

mod balance;
mod cluster;
mod config;
mod heat;
mod hosting;
mod hot;
mod min_resolved_ts;
mod operators;
mod regions;
mod rules;
mod safe_points;
mod schedulers;
mod stores;
mod upgrade;

use std::fmt::Display;
use std::sync::Arc;

use axum::extract::{DefaultBodyLimit, Request};
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::Response;
use axum::routing::{any, delete, get, post};
use axum::{Extension, Json, Router};
use serde_json::{Value, json};
use services::failure::failure;
use services::pd::bridge::Bridge;
use services::pd::compat::NO_ETCD;
use services::pd::{PdServices, forward};
use tonic::service::Routes;
use types::frozen_words::NO_PATH;

use super::Guard;
use super::error::{Answer, HttpError, from_hex, refuse};
use super::guard::keep_out;
use super::status::StatusSource;

/// Largest body that is read.
const MAX_BODY_BYTES: usize = 1 << 20;

/// All routes of the coordinator: its gRPC services, and its paths if the server accepts HTTP/1. With a `source` there
/// are `/metrics` and `/status` too. The `guard` keeps foreign web pages out.
pub fn routes(services: &PdServices, source: Option<Arc<dyn StatusSource>>, guard: Guard) -> Routes {
    services.grpc_routes().merge(router(services.bridge.clone(), source, guard)).fallback(unknown).into()
}

fn router(bridge: Bridge, metrics: Option<Arc<dyn StatusSource>>, guard: Guard) -> Router {
    let paths = Router::new()
        .route("/cluster", get(cluster::cluster))
        .route("/cluster/status", get(cluster::status))
        .route("/members", get(cluster::members))
        .route("/leader", get(cluster::leader))
        .route("/leader/resign", post(hosting::resign))
        .route("/leader/transfer/{name}", post(hosting::transfer))
        .route("/health", get(cluster::health))
        .route("/ping", get(async || ()))
        .route("/version", get(cluster::version))
        .route("/status", get(cluster::version))
        .route("/stores", get(stores::list))
        .route("/store/{id}", get(stores::one).delete(stores::leave))
        .route("/store/{id}/state", post(stores::set_state))
        .route("/store/{id}/rebuild", post(stores::rebuild))
        .route("/regions", get(regions::list))
        .route("/regions/key", get(regions::from_key))
        .route("/regions/count", get(regions::count))
        .route("/regions/store/{id}", get(regions::on_store))
        .route("/regions/{measure}", get(regions::top))
        .route("/region/id/{id}", get(regions::by_id))
        .route("/region/key/{key}", get(regions::by_key))
        .route("/operators", get(operators::list).post(operators::add))
        .route("/operators/records", get(operators::records))
        .route("/operators/{region}", delete(operators::cancel).get(operators::one))
        .route("/config", get(config::all).post(config::set))
        .route("/config/replicate", get(config::replication).post(config::set_replication))
        .route("/config/schedule", get(config::schedule).post(config::set_schedule))
        .route("/gc/safepoint", get(safe_points::show))
        .route("/gc/safepoint/{name}", delete(safe_points::delete))
        .route("/standbys/{id}", post(safe_points::note_standby_fault))
        .route("/min-resolved-ts", get(min_resolved_ts::show))
        .route("/min-resolved-ts/{id}", get(min_resolved_ts::of_store))
        .route("/heat", get(heat::show).layer(Extension(heat::Last::default())))
        .route("/upgrade", get(upgrade::show).post(upgrade::finish))
        .merge(balancing())
        .merge(left_to_pd_server())
        .fallback(async || no_path())
        .method_not_allowed_fallback(async || -> HttpError {
            refuse(StatusCode::METHOD_NOT_ALLOWED, "not with this method")
        })
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
        .with_state(bridge.clone());
    let all = Router::new()
        .route("/health", get(cluster::health))
        .route("/ping", get(async || ()))
        .route("/version", get(cluster::version))
        .route("/raftyard/coordinator/transfer/{store}", post(hosting::transfer))
        .with_state(bridge.clone())
        .nest("/pd/api/v1", paths)
        .route_layer(from_fn_with_state(bridge.clone(), forward::request))
        .route("/raftyard/coordinator", get(hosting::show).with_state(bridge));
    let all = match metrics {
        Some(source) => all
            .route("/metrics", get(super::status::metrics).with_state(Arc::clone(&source)))
            .route("/status", get(async move || Json(source.status()))),
        None => all,
    };
    all.layer(from_fn_with_state(guard, keep_out))
}

/// The paths of schedulers and rules: first this project's own, then PD's.
fn balancing() -> Router<Bridge> {
    Router::new()
        .route("/balance", get(balance::show))
        .route("/balance/pauses/{scheduler}", post(balance::pause).delete(balance::resume))
        .route("/balance/evictions/{store}", post(balance::evict).delete(balance::unevict))
        .route("/balance/rules", get(rules::list).post(rules::set).layer(DefaultBodyLimit::max(rules::MAX_BODY_BYTES)))
        .route("/balance/rules/{id}", delete(rules::remove))
        .route("/schedulers", get(schedulers::list).post(schedulers::add))
        .route("/schedulers/{name}", post(schedulers::pause).delete(schedulers::remove))
        .route("/scheduler-config/{name}/list", get(schedulers::config))
        .route("/scheduler-config/{name}/config", post(schedulers::add_store))
        .route("/scheduler-config/{name}/delete/{store}", delete(schedulers::delete_store))
        .route("/hotspot/regions/read", get(hot::read))
        .route("/hotspot/regions/write", get(hot::write))
        .route("/hotspot/stores", get(hot::stores))
}

/// PD's paths for which this coordinator has another way.
fn left_to_pd_server() -> Router<Bridge> {
    const RULES: &str = "PD's placement rules are not served: `raftyard ctl rule` sets rules for ranges of keys.";
    const HOT: &str =
        "Buckets and the history of hot regions are not served: `hot read` and `hot write` show the present.";
    const DETAILS: &str =
        "This detail of a scheduler is not served: `raftyard ctl scheduler` shows what each one does.";
    let paths = [
        ("/config/rule", RULES),
        ("/config/rule/{*rest}", RULES),
        ("/config/rules", RULES),
        ("/config/rules/{*rest}", RULES),
        ("/config/rule_group", RULES),
        ("/config/rule_group/{*rest}", RULES),
        ("/config/rule_groups", RULES),
        ("/config/placement-rule", RULES),
        ("/config/placement-rule/{*rest}", RULES),
        ("/store/{id}/weight", "Store weights are not served: stores are filled by the capacity of their disks."),
        ("/schedulers/diagnostic/{name}", DETAILS),
        ("/scheduler-config/{name}/roles", DETAILS),
        ("/hotspot/regions/history", HOT),
        ("/hotspot/buckets", HOT),
    ];
    paths.into_iter().fold(Router::new(), |router, (path, why)| router.route(path, any(async move || not_served(why))))
}

/// Where there is no path: gRPC's clients look for a status of their own.
async fn unknown(request: Request) -> Response {
    let is_of_etcd = ["/etcdserverpb.", "/v3/"].iter().any(|prefix| request.uri().path().starts_with(prefix));
    let reason = if is_of_etcd { NO_ETCD } else { NO_PATH };
    failure(request.headers(), &tonic::Status::unimplemented(reason))
}

fn no_path() -> HttpError {
    refuse(StatusCode::NOT_FOUND, NO_PATH)
}

fn bad(message: impl Display) -> HttpError {
    refuse(StatusCode::BAD_REQUEST, message)
}

fn not_served(sentence: impl Display) -> HttpError {
    refuse(StatusCode::NOT_IMPLEMENTED, sentence)
}

/// The answer to a change under `/balance`: an object, so that it can gain fields.
fn done(message: &str) -> Json<Value> {
    Json(json!({ "message": message }))
}
