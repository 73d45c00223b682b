//! Founds a cluster with a hosted coordinator: at the start for `--single`, or at `POST /raftyard/init`.

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::routing::post;
use axum::{Json, Router};
use coordinator::discovery::{Founding, Hosted, HostedError};
use engine::StoreIdent;
use metadata::StoreDescription;
use placement::config::MAX_REPLICAS;
use runtime::clock::entropy_seed;
use serde::Deserialize;
use serde_json::json;
use store::Engines;
use types::ClusterKind;

use crate::config::Api;
use crate::http::Guard;
use crate::http::error::{Answer, refuse};
use crate::http::guard::keep_out;

/// A store that may become the first one of a cluster.
#[derive(Clone)]
pub(crate) struct Founder {
    pub(crate) hosted: Hosted,
    pub(crate) engines: Engines,
    pub(crate) store: StoreDescription,
    pub(crate) kind: ClusterKind,
    /// Replicas of each region, unless `init` names a number.
    pub(crate) replicas: usize,
}

impl Founder {
    /// Founds a cluster without a question to the seeds.
    pub(crate) async fn found_alone(&self) -> Result<StoreIdent, HostedError> {
        self.hosted.found(self.founding()).await
    }

    /// The path of `raftyard ctl init`.
    pub(crate) fn routes(&self, guard: Guard) -> Router {
        let init = post(init).layer(from_fn_with_state(guard, keep_out));
        Router::new().route("/raftyard/init", init).with_state(self.clone())
    }

    fn founding(&self) -> Founding {
        Founding {
            engines: self.engines.clone(),
            instance: entropy_seed().into(),
            store: self.store.clone(),
            replicas: self.replicas,
            kind: self.kind,
            asks_seeds: false,
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wish {
    replicas: Option<usize>,
    api: Option<Api>,
}

async fn init(State(founder): State<Founder>, request: Result<Json<Wish>, JsonRejection>) -> Answer {
    let Json(Wish { replicas, api }) = request?;
    let replicas = replicas.unwrap_or(founder.replicas);
    if !(1..=MAX_REPLICAS).contains(&replicas) {
        return Err(refuse(StatusCode::BAD_REQUEST, format!("replicas is {replicas}, must be 1 to {MAX_REPLICAS}")));
    }
    let wanted = api.and_then(|api| api.kind());
    let kind = wanted.unwrap_or(founder.kind);
    let other_kind = |seed: &str, theirs: ClusterKind| {
        let sentence = format!(
            "init asks for kind {kind}, and the settings of seed {seed} for kind {theirs}, so nothing was changed: give \
             `init` and all seeds the same --api"
        );
        refuse(StatusCode::CONFLICT, sentence)
    };
    if !kind.fits(founder.kind) && founder.hosted.ident().is_none() {
        return Err(other_kind(&founder.store.address, founder.kind));
    }
    let founding = Founding { replicas, kind, asks_seeds: true, ..founder.founding() };
    let (cluster, founded) = match founder.hosted.found(founding).await {
        Ok(ident) => (ident.cluster, true),
        Err(HostedError::InCluster { cluster, .. }) => (cluster, false),
        Err(HostedError::OtherKinds { other_address, other, .. }) if wanted.is_some() => {
            return Err(other_kind(&other_address, other));
        }
        Err(error) => {
            let status = if error.is_retryable() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::CONFLICT };
            return Err(refuse(status, error));
        }
    };
    Ok(Json(json!(client::admin::Founding { cluster_id: cluster.0, founded })))
}
