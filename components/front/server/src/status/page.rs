//! The page that shows people how the cluster is, and its data.
//!
//! | path | answer |
//! |---|---|
//! | `/` | the page: one file that needs no other |
//! | `/overview?from={hex}&limit={n}&only={ailment}` | the data of the page: problems, stores, operators, and the regions from a key on. Keys are plain in all kinds of clusters |

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use client::admin::Watch;
use overview::Ailment;
use runtime::clock::{SystemWallClock, WallClock, entropy_seed};
use serde::Deserialize;
use serde_json::json;

use super::refused::{Answer, from_hex, refuse};

const PAGE: &str = include_str!("page.html");

/// The placeholder in the file for a nonce, which is new in each answer.
const NONCE: &str = "{nonce}";

/// Regions that are shown at a time, and the most that are told.
const REGIONS: usize = 100;
const MAX_REGIONS: usize = 1000;

/// The paths of a cluster's page.
pub(crate) fn routes(watch: Arc<Watch>) -> Router {
    Router::new().route("/", get(page)).route("/overview", get(overview)).with_state(watch)
}

/// The page. The browser runs the file's own script and takes the file's own styles, and nothing else: a foreign script in the page
/// would not know the nonce of this answer.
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

#[derive(Deserialize)]
struct Wanted {
    #[serde(default)]
    from: String,
    limit: Option<usize>,
    only: Option<Ailment>,
}

async fn overview(State(watch): State<Arc<Watch>>, wanted: Result<Query<Wanted>, QueryRejection>) -> Answer {
    let Wanted { from, limit, only } = wanted?.0;
    let from = from_hex(&from)?;
    // The poll of a large cluster goes on when the browser stops waiting, so that its next question has an answer.
    let overview = tokio::spawn(async move { watch.overview().await }).await;
    let overview = overview.map_err(|error| refuse(StatusCode::SERVICE_UNAVAILABLE, error))?;
    let regions: Vec<_> = overview.regions_from(&from, only).take(limit.unwrap_or(REGIONS).min(MAX_REGIONS)).collect();
    let mut answer = json!(&*overview);
    answer["regions"] = json!(regions);
    answer["age_ms"] = SystemWallClock.unix_ms().saturating_sub(overview.unix_ms).into();
    Ok(Json(answer))
}
