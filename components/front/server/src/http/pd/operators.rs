//! Operators over HTTP.

use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use bytes::Bytes;
use metadata::contract::kind::border;
use metadata::{Request, View};
use overview::answers::{self, OperatorState};
use placement::{AdminRequest, Operator, OperatorRecord, SplitPolicy, Step};
use proto::pdpb::OperatorStatus;
use serde::Deserialize;
use serde_json::{Value, json};
use services::pd::bridge::Bridge;
use services::pd::operators::{MAX_GROUP_BYTES, MAX_SCATTERED, ending, kind, scatter_all, submit_with_retry};
use slog::info;
use types::{ClusterKind, Peer, RegionId, StoreId};

use super::{Answer, HttpError, bad, from_hex, refuse};

#[derive(Debug, Deserialize)]
pub(super) struct Listing {
    object: Option<String>,
    from: Option<u64>,
}

pub(super) async fn list(State(bridge): State<Bridge>, listing: Result<Query<Listing>, QueryRejection>) -> Answer {
    let as_objects = listing?.0.object.is_some();
    let tell = move |view: View<'_>| {
        let tell =
            |operator: &Operator| if as_objects { json!(shown(&view, operator)) } else { json!(to_text(operator)) };
        Ok(view.placement().operators().map(tell).collect::<Vec<_>>())
    };
    Ok(Json(Value::Array(bridge.query(tell).await?)))
}

pub(super) async fn records(State(bridge): State<Bridge>, listing: Result<Query<Listing>, QueryRejection>) -> Answer {
    let Listing { object, from } = listing?.0;
    // Operators know the monotonic clock alone: it is compared by how long ago.
    let now_s = bridge.unix_ms() / 1000;
    let query = move |view: View<'_>| {
        let ended_s = |record: &OperatorRecord| now_s.saturating_sub(view.now().since(record.ended).as_secs());
        let wanted = view.placement().records().filter(|record| ended_s(record) >= from.unwrap_or(0));
        let tell = |record: &OperatorRecord| {
            let lasted_s = record.ended.since(record.operator.created()).as_secs_f64();
            let status = ending(&record.ending).as_str_name();
            if object.is_some() {
                json!(answers::OperatorRecord {
                    operator: shown(&view, &record.operator),
                    status: status.to_owned(),
                    reason: format!("{:?}", record.ending),
                    finish_time: ended_s(record),
                    duration_seconds: lasted_s,
                })
            } else {
                json!(format!("{} {status} ({:?}) after {lasted_s} s", to_text(&record.operator), record.ending))
            }
        };
        Ok(wanted.map(tell).collect::<Vec<_>>())
    };
    Ok(Json(Value::Array(bridge.query(query).await?)))
}

pub(super) async fn one(State(bridge): State<Bridge>, region: Result<Path<u64>, PathRejection>) -> Answer {
    let region = RegionId(region?.0);
    let query = move |view: View<'_>| {
        let running = view.placement().operator(region);
        let running = running.map(|operator| (shown(&view, operator), OperatorStatus::Running));
        let ended = || {
            let record = view.placement().records().rev().find(|record| record.operator.region() == region)?;
            Some((shown(&view, &record.operator), ending(&record.ending)))
        };
        Ok(running.or_else(ended))
    };
    match bridge.query(query).await? {
        Some((operator, status)) => {
            Ok(Json(json!(OperatorState { operator, status: status.as_str_name().to_owned() })))
        }
        None => Err(refuse(StatusCode::NOT_FOUND, format!("region {region} has no operator"))),
    }
}

pub(super) async fn cancel(State(bridge): State<Bridge>, region: Result<Path<u64>, PathRejection>) -> Answer {
    let region = RegionId(region?.0);
    bridge.ask(|reply| Request::CancelOperator { region, reply }).await?;
    info!(bridge.logger(), "operator cancelled"; "region_id" => region.0);
    Ok(Json(json!("The pending operator is canceled.")))
}

/// What is asked for, as the ecosystem's tools send it. Which fields count depends on the name.
#[derive(Debug, Default, Deserialize)]
pub(super) struct OperatorBody {
    name: String,
    #[serde(default)]
    region_id: u64,
    store_id: Option<u64>,
    from_store_id: Option<u64>,
    to_store_id: Option<u64>,
    policy: Option<String>,
    keys: Option<Vec<String>>,
    region_ids: Option<Vec<u64>>,
    source_region_id: Option<u64>,
    target_region_id: Option<u64>,
    #[serde(default)]
    group: String,
}

pub(super) async fn add(State(bridge): State<Bridge>, body: Result<Json<OperatorBody>, JsonRejection>) -> Answer {
    let body = body?.0;
    if body.group.len() > MAX_GROUP_BYTES {
        return Err(bad(format!("a group's name has at most {MAX_GROUP_BYTES} bytes")));
    }
    if body.name == "scatter-regions" {
        return scatter(&bridge, body).await;
    }
    let name = body.name.clone();
    let region = RegionId(body.source_region_id.unwrap_or(body.region_id));
    let admin_request = admin_request(bridge.kind().await?, body)?;
    submit_with_retry(&bridge, region, admin_request).await?;
    info!(bridge.logger(), "operator asked for"; "name" => name, "region_id" => region.0);
    Ok(Json(json!("The operator is created.")))
}

async fn scatter(bridge: &Bridge, body: OperatorBody) -> Answer {
    let regions: Vec<RegionId> = body.region_ids.unwrap_or_default().into_iter().map(RegionId).collect();
    if regions.is_empty() || regions.len() > MAX_SCATTERED {
        return Err(bad(format!("scatter-regions needs 1 to {MAX_SCATTERED} region_ids")));
    }
    let failed = scatter_all(bridge, &regions, &body.group).await?;
    let done = (regions.len() - failed.len()) * 100 / regions.len();
    let failed: Vec<u64> = failed.into_iter().map(|region| region.0).collect();
    Ok(Json(json!({ "processed-percentage": done, "failed-regions": failed })))
}

fn admin_request(cluster: ClusterKind, body: OperatorBody) -> Result<AdminRequest, HttpError> {
    let needs = |field: Option<u64>, name: &str| {
        field.map(StoreId).ok_or_else(|| bad(format!("{} needs a number {name}", body.name)))
    };
    Ok(match body.name.as_str() {
        "transfer-leader" => {
            AdminRequest::TransferLeader { to: needs(body.to_store_id.or(body.store_id), "to_store_id")? }
        }
        "add-peer" => AdminRequest::AddPeer { to: needs(body.store_id, "store_id")? },
        "add-learner" => AdminRequest::AddLearner { to: needs(body.store_id, "store_id")? },
        "remove-peer" => AdminRequest::RemovePeer { from: needs(body.store_id, "store_id")? },
        "transfer-peer" | "move-peer" => AdminRequest::MovePeer {
            from: needs(body.from_store_id, "from_store_id")?,
            to: needs(body.to_store_id, "to_store_id")?,
        },
        "split-region" | "split" => {
            AdminRequest::Split { policy: policy(cluster, body.policy.as_deref(), body.keys.as_deref())? }
        }
        "merge-region" | "merge" => {
            let into = body.target_region_id.map(RegionId);
            AdminRequest::Merge { into: into.ok_or_else(|| bad("merge-region needs a number target_region_id"))? }
        }
        "scatter-region" => AdminRequest::Scatter { group: body.group },
        other => {
            return Err(bad(format!(
                "there is no operator {other:?}: ask for transfer-leader, add-peer, add-learner, remove-peer, \
                 transfer-peer, split-region, merge-region, scatter-region or scatter-regions"
            )));
        }
    })
}

fn policy(cluster: ClusterKind, policy: Option<&str>, keys: Option<&[String]>) -> Result<SplitPolicy, HttpError> {
    match policy.unwrap_or(if keys.is_some() { "usekey" } else { "approximate" }).to_ascii_lowercase().as_str() {
        "scan" => Ok(SplitPolicy::Scan),
        "approximate" => Ok(SplitPolicy::Approximate),
        "usekey" => {
            let keys = keys.ok_or_else(|| bad("policy usekey needs keys, in hex"))?;
            let keys = keys.iter().map(|key| from_hex(key).map(|key| border(cluster, Bytes::from(key))));
            Ok(SplitPolicy::Keys(keys.collect::<Result<_, _>>()?))
        }
        other => Err(bad(format!("there is no policy {other:?}: give scan, approximate or usekey"))),
    }
}

fn to_text(operator: &Operator) -> String {
    let steps: Vec<String> = operator.steps().map(step_text).collect();
    format!(
        "{} (kind:{}, region:{}, priority:{}, step:{}/{}) {}",
        operator.name(),
        kind(operator),
        operator.region(),
        operator.priority().name(),
        operator.current(),
        steps.len(),
        steps.join("; ")
    )
}

fn shown(view: &View<'_>, operator: &Operator) -> answers::Operator {
    answers::Operator {
        id: operator.id().0,
        desc: operator.name().to_owned(),
        kind: kind(operator),
        region_id: operator.region().0,
        region_epoch: operator.epoch().into(),
        origin: operator.origin().name().to_owned(),
        priority: operator.priority().name().to_owned(),
        steps: operator.steps().map(step_text).collect(),
        current_step: operator.current(),
        age_seconds: Some(view.now().since(operator.created()).as_secs_f64()),
        standstill_seconds: Some(view.placement().standstill(view.now(), operator).as_secs_f64()),
        ..answers::Operator::default()
    }
}

fn step_text(step: &Step) -> String {
    let stores = |peers: &[Peer]| peers.iter().map(|peer| peer.store_id.to_string()).collect::<Vec<_>>().join(", ");
    let one = |peer: &Peer| format!("{} {} on store {}", step.name(), peer.id, peer.store_id);
    match step {
        Step::TransferLeader { to } => format!("{} to store {}", step.name(), stores(to)),
        Step::AddLearner { peer } | Step::Promote { peer } | Step::Demote { peer } | Step::RemovePeer { peer } => {
            one(peer)
        }
        Step::EnterJoint { promote, demote } => {
            format!("{}: promote on store {}, demote on store {}", step.name(), stores(promote), stores(demote))
        }
        Step::LeaveJoint => step.name().to_owned(),
        Step::Split { policy, .. } => format!("{} by {}", step.name(), policy.name()),
        Step::Merge { target, .. } => format!("{} into region {}", step.name(), target.id),
    }
}
