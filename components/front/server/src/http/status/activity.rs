//! `/slow` and `/top`: of this store, or with `?cluster=true` of all stores.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::{Extension, Json, Router};
use client::admin::{Gathered, Watch};
use overview::activity::{MAX_ROWS, Top};
use serde::Deserialize;
use serde_json::json;
use services::access::Authorizer;
use services::activity::Activity;
use types::range::HexKey;

use crate::http::error::{Answer, HttpError, from_hex, refuse};

/// The most slow requests in an answer for the cluster.
const MAX_SLOW: usize = 256;

/// Only a store that serves has one.
type Own = Option<Extension<Arc<Activity>>>;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Scope {
    cluster: bool,
    /// In hex; only for `/top`.
    prefix: String,
}

/// Lets the paths of the page answer for this store. The current runtime ends the sampler's seconds from now on.
pub(crate) fn attach(page: Router, activity: &Arc<Activity>) -> Router {
    let weak = Arc::downgrade(activity);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let Some(activity) = weak.upgrade() else { return };
            activity.sampler().tick();
        }
    });
    page.layer(Extension(Arc::clone(activity)))
}

pub(super) async fn slow(
    State(watch): State<Arc<Watch>>,
    own: Own,
    scope: Result<Query<Scope>, QueryRejection>,
) -> Answer {
    let Query(Scope { cluster, .. }) = scope?;
    let slow = if cluster { gather(&watch, "/slow").await?.slow(MAX_SLOW) } else { serving(own)?.slow() };
    Ok(Json(json!(slow)))
}

pub(super) async fn top(
    State(watch): State<Arc<Watch>>,
    Extension(authorizer): Extension<Authorizer>,
    own: Own,
    scope: Result<Query<Scope>, QueryRejection>,
) -> Answer {
    let Query(Scope { cluster, prefix }) = scope?;
    let prefix = from_hex(&prefix)?;
    if cluster {
        let top = gather(&watch, &format!("/top?prefix={}", HexKey(&prefix))).await?.top(MAX_ROWS);
        return Ok(Json(json!(top)));
    }
    let activity = serving(own)?;
    // The sums take milliseconds, which no request should wait for.
    let top = tokio::task::spawn_blocking(move || {
        json!(Top { holdings: authorizer.holdings(), ..activity.sampler().top(&prefix) })
    })
    .await;
    top.map(Json).map_err(|error| refuse(StatusCode::SERVICE_UNAVAILABLE, error))
}

async fn gather(watch: &Watch, path: &str) -> Result<Gathered, HttpError> {
    let gathered = watch.ask_stores(path).await;
    if gathered.is_empty() {
        return Err(refuse(StatusCode::SERVICE_UNAVAILABLE, "no store is known: see `raftyard ctl health`"));
    }
    Ok(gathered)
}

fn serving(own: Own) -> Result<Arc<Activity>, HttpError> {
    let reason = "this process is starting, or is no store: ask again later, or add ?cluster=true";
    own.map(|own| own.0).ok_or_else(|| refuse(StatusCode::SERVICE_UNAVAILABLE, reason))
}
