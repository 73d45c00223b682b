//! The page that shows people how the cluster is, and its data.
//!
//! | path | answer |
//! |---|---|
//! | `/` | the page: one file that needs no other |
//! | `/overview` | problems, stores, operators, schedulers, and some regions |
//! | `/heat?by={measure}` | the heat map of the last hour |
//! | `/traffic`, `/traffic/stores` | the rates and latencies of the last hour: of this store, of all stores |
//!
//! Keys are plain in all kinds of clusters. `make page` tests the page in a browser.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use client::admin::{AdminClient, Watch};
use observe::ServerMetrics;
use observe::metrics::etcd::EtcdMetrics;
use overview::heat::Measure;
use overview::{Problem, RegionCondition, Selection};
use runtime::clock::{SystemWallClock, WallClock, entropy_seed};
use serde::Deserialize;
use serde_json::{Value, json};
use types::Remedy;
use types::remedy::Advice;

use super::heat::{self, Heat};
use super::history::History;
use super::traffic;
use crate::http::error::{Answer, from_hex, refuse};

const PAGE: &str = include_str!("page.html");

/// The placeholder in the file for a nonce, which is new in each answer.
const NONCE: &str = "{nonce}";

/// Regions that are shown at a time, and the most that are told.
const REGIONS: usize = 100;
const MAX_REGIONS: usize = 1000;

/// The paths of a cluster's page. The current runtime records the heat map from now on.
pub(crate) fn routes(cluster: &AdminClient, watch: Arc<Watch>) -> Router {
    let heat = Arc::new(Heat::new(cluster));
    tokio::spawn(Arc::clone(&heat).record());
    Router::new()
        .route("/", get(page))
        .route("/overview", get(overview))
        .route("/heat", get(heat::show).with_state(heat))
        .route("/slow", get(super::activity::slow))
        .route("/top", get(super::activity::top))
        .route("/traffic/stores", get(traffic::of_stores))
        .with_state(watch)
}

/// The path of a store's own traffic, which the current runtime records from now on.
pub(crate) fn traffic_route(metrics: Arc<ServerMetrics>, etcd: Option<EtcdMetrics>) -> Router {
    let history = Arc::new(History::new());
    tokio::spawn(traffic::record(Arc::clone(&history), metrics, etcd));
    Router::new().route("/traffic", get(traffic::own)).with_state(history)
}

/// The page. The browser runs the file's own script and takes the file's own styles, and nothing else: a foreign script
/// in the page would not know the nonce of this answer.
async fn page() -> Response {
    let nonce = format!("{:016x}{:016x}", entropy_seed(), entropy_seed());
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let policy = HeaderValue::from_str(&policy).expect("the policy is plain text");
    let headers: [(HeaderName, HeaderValue); 3] = [
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        (header::REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
    ];
    (headers, Html(PAGE.replace(NONCE, &nonce))).into_response()
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Wanted {
    from: String,
    to: String,
    only: Option<RegionCondition>,
    unwell: bool,
    store: Option<u64>,
    sort: Option<Measure>,
    offset: usize,
    limit: Option<usize>,
}

async fn overview(State(watch): State<Arc<Watch>>, wanted: Result<Query<Wanted>, QueryRejection>) -> Answer {
    let Wanted { from, to, only, unwell, store, sort, offset, limit } = wanted?.0;
    let selection = Selection { from: from_hex(&from)?, to: from_hex(&to)?, only, is_unhealthy: unwell, store, sort };
    // The poll of a large cluster goes on when the browser stops waiting, so that its next question has an answer.
    let overview = tokio::spawn(async move { watch.overview().await }).await;
    let overview = overview.map_err(|error| refuse(StatusCode::SERVICE_UNAVAILABLE, error))?;
    let selected = selection.of(&overview);
    let regions: Vec<_> = selected.iter().skip(offset).take(limit.unwrap_or(REGIONS).min(MAX_REGIONS)).collect();
    let mut answer = json!(&*overview);
    answer["problems"] = overview.problems.iter().map(with_sentences).collect();
    answer["regions"] = json!(regions);
    answer["regions_selected"] = selected.len().into();
    answer["age_ms"] = SystemWallClock.unix_ms().saturating_sub(overview.unix_ms).into();
    Ok(Json(answer))
}

/// A problem with the parts of its text, which the page shows one below the other.
fn with_sentences(problem: &Problem) -> Value {
    let sentence = |(text, remedies): (String, &[Remedy])| json!({ "text": text, "irreversible": remedies.iter().any(Remedy::is_irreversible) });
    let mut shown = json!(problem);
    shown["finding"] = problem.finding.as_str().into();
    shown["advice"] = Advice(&problem.remedies).sentences().map(sentence).collect();
    shown
}
