//! `/targets?cluster={name}`: the status addresses of all stores, for Prometheus' service discovery over HTTP.

use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use serde::Deserialize;
use serde_json::json;

use crate::http::error::{Answer, refuse};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    cluster: Option<String>,
}

/// `addresses` must include those of silent stores: Prometheus raises no alert for a target that has left the list.
pub(crate) fn routes(addresses: impl Fn() -> Vec<String> + Clone + Send + Sync + 'static) -> Router {
    let list = async move |wanted: Result<Query<Wanted>, QueryRejection>| -> Answer {
        let cluster = wanted?.0.cluster.unwrap_or_else(|| "raftyard".to_owned());
        let targets = addresses();
        if targets.is_empty() {
            // After an error Prometheus keeps its last list.
            return Err(refuse(StatusCode::SERVICE_UNAVAILABLE, "this store knows no stores yet: ask again"));
        }
        Ok(Json(json!([{ "targets": targets, "labels": { "cluster": cluster } }])))
    };
    Router::new().route("/targets", get(list))
}
