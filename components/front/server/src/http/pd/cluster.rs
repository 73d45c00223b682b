//! The cluster and its coordinator over HTTP: what tools ask before anything else.

use axum::Json;
use axum::extract::State;
use axum::http::Extensions;
use axum::http::StatusCode;
use metadata::{CoordinatorError, StoreHealth, View};
use rights::{Keys, Need};
use serde_json::{Value, json};
use services::access::Access;
use services::pd::bridge::Bridge;
use services::pd::member::Member;
use types::StoreId;

use super::{Answer, HttpError};

fn shown(member: &Member) -> Value {
    let member = member.to_pd();
    json!({
        "name": member.name,
        "member_id": member.member_id,
        "peer_urls": member.peer_urls,
        "client_urls": member.client_urls,
        "binary_version": member.binary_version,
    })
}

pub(super) async fn cluster(State(bridge): State<Bridge>, extensions: Extensions) -> Answer {
    let (id, replicas, kind) = bridge.query(|view| Ok((view.cluster_id(), view.replicas(), view.kind()))).await?;
    let mut answer = json!({ "id": id.0, "max_peer_count": replicas, "kind": kind.name() });
    if !Access::of(&extensions).rights().allows(Need::Read(Keys::ALL)) {
        answer["is_caller_limited"] = true.into();
    }
    // A backup must not ask for the policy in vain: that would leave a refusal in the audit (J23).
    let access = Access::of(&extensions);
    if let Some(authorizer) = access.issuer().filter(|_| !access.rights().is_root()) {
        answer["are_rights_on"] = authorizer.rules().policy().enabled.into();
    }
    Ok(Json(answer))
}

pub(super) async fn status(State(bridge): State<Bridge>) -> Answer {
    let is_initialized = bridge.query(|view| Ok(view.is_bootstrapped())).await?;
    Ok(Json(json!({ "is_initialized": is_initialized, "replication_status": "" })))
}

pub(super) async fn members(State(bridge): State<Bridge>) -> Answer {
    let cluster = bridge.cluster().await?;
    let members = bridge.members()?;
    Ok(Json(json!({
        "header": { "cluster_id": cluster.0 },
        "members": members.all().map(shown).collect::<Vec<_>>(),
        "leader": shown(&members.leader),
        "etcd_leader": shown(&members.leader),
    })))
}

pub(super) async fn leader(State(bridge): State<Bridge>) -> Answer {
    bridge.cluster().await?;
    Ok(Json(shown(&bridge.members()?.leader)))
}

fn unavailable(error: CoordinatorError) -> HttpError {
    let mut refused = HttpError::from(error);
    refused.status = StatusCode::SERVICE_UNAVAILABLE;
    refused
}

/// A coordinator that does not serve answers 503, for any reason: a probe looks at the status alone.
pub(super) async fn health(State(bridge): State<Bridge>) -> Answer {
    let members = bridge.members()?;
    let query = move |view: View<'_>| {
        let with_health = |member: &Member| {
            let is_up = || view.store(StoreId(member.id())).is_ok_and(|store| store.health == StoreHealth::Up);
            let mut shown = shown(member);
            shown["health"] = (*member == members.leader || is_up()).into();
            shown
        };
        Ok(members.all().map(with_health).collect())
    };
    Ok(Json(bridge.query(query).await.map_err(unavailable)?))
}

pub(super) async fn version() -> Json<Value> {
    Json(json!({ "version": env!("CARGO_PKG_VERSION") }))
}
