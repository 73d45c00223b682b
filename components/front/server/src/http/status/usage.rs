//! `/du`: what takes the space of this store, or of the cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Extension, Json, Router};
use client::admin::AdminClient;
use overview::usage::Usage;
use serde::Deserialize;
use serde_json::json;
use services::access::Authorizer;
use services::usage::{WalkError, Walker, measure};
use store::StoreHandle;

use crate::http::error::{Answer, from_hex, refuse};

/// How long a question about the cluster waits for the walk of a store.
const WALK_TIMEOUT: Duration = Duration::from_secs(60);

struct Sources {
    cluster: AdminClient,
    own: Option<(StoreHandle, PathBuf)>,
    walker: Walker,
}

/// `own` is the store of this process, with its data directory.
pub(crate) fn routes(cluster: &AdminClient, own: Option<(StoreHandle, PathBuf)>) -> Router {
    let sources = Sources { cluster: cluster.clone(), own, walker: Walker::default() };
    Router::new().route("/du", get(show)).with_state(Arc::new(sources))
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Wanted {
    prefix: String,
    exact: bool,
    cluster: bool,
}

async fn show(
    State(sources): State<Arc<Sources>>,
    Extension(authorizer): Extension<Authorizer>,
    wanted: Result<Query<Wanted>, QueryRejection>,
) -> Answer {
    let Wanted { prefix, exact, cluster } = wanted?.0;
    let prefix = from_hex(&prefix)?;
    if cluster {
        let asked = sources.cluster.usage(&prefix, exact, WALK_TIMEOUT).await;
        let (usage, _) = asked.map_err(|error| refuse(StatusCode::SERVICE_UNAVAILABLE, error))?;
        return Ok(Json(json!(usage)));
    }
    let Some((store, data_dir)) = sources.own.clone() else {
        return Err(refuse(StatusCode::NOT_FOUND, "this process holds no keys: add ?cluster=true"));
    };
    let mut quotas = authorizer.quotas();
    let concerns = |own: &[u8]| own.starts_with(&prefix) || prefix.starts_with(own);
    quotas.retain(|usage| usage.used_bytes.is_some() && concerns(&usage.prefix.0));
    match sources.walker.run(move |pace| measure(&store, &data_dir, &prefix, exact, pace)).await {
        Ok(usage) => Ok(Json(json!(Usage { quotas, ..usage }))),
        Err(busy @ WalkError::Busy) => Err(refuse(StatusCode::CONFLICT, busy)),
        Err(error) => Err(refuse(StatusCode::INTERNAL_SERVER_ERROR, error)),
    }
}
