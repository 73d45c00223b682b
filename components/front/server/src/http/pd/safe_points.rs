//! Safe points and barriers over HTTP.

use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use bytes::Bytes;
use metadata::{Barrier, Change, View};
use overview::collection::{self, GcState, HOLD_BARRIER};
use rights::Policy;
use serde::Deserialize;
use serde_json::json;
use services::pd::bridge::Bridge;
use services::pd::safe_points::barriers;
use slog::info;
use types::{ClusterRole, StandbyFault};

use super::{Answer, refuse};

/// Barriers stand under PD's older name, the oldest first.
pub(super) async fn show(State(bridge): State<Bridge>) -> Answer {
    let query = |view: View<'_>| {
        let expired = |holds: &mut dyn Iterator<Item = (&Bytes, &Barrier)>| {
            let expired = holds.filter(|(_, hold)| hold.is_expired(view.present().physical_ms()));
            Vec::from_iter(expired.map(|(name, hold)| (name.clone(), *hold)))
        };
        let stopped = [expired(&mut view.log_backups()), expired(&mut view.standbys())];
        let mut points = view.safe_points();
        points.role.fault = points.role.fault.filter(|fault| !is_cured(*fault, &view));
        Ok((view.kind(), view.present(), points, barriers(&view), stopped))
    };
    let (kind, present, points, mut barriers, [log_backups, standbys]) = bridge.query(query).await?;
    barriers.sort_by_key(|(_, barrier)| barrier.at);
    let shown = |(name, barrier): &(Bytes, Barrier)| {
        let expired_at = match barrier.expires_unix_ms {
            u64::MAX => i64::MAX,
            unix_ms => unix_ms.div_ceil(1000).cast_signed(),
        };
        collection::Barrier {
            name: String::from_utf8_lossy(name).into_owned(),
            safe_point: barrier.at.get(),
            expired_at,
            standby_fault: barrier.fault,
        }
    };
    Ok(Json(json!(GcState {
        kind: kind.name().to_owned(),
        present: present.get(),
        gc_safe_point: points.gc.get(),
        txn_safe_point: points.txn.get(),
        history_point: points.history.map(|_| points.oldest_kept().get()),
        min_service_gc_safe_point: barriers.first().map_or(points.txn, |(_, oldest)| oldest.at).get(),
        entries: Some(barriers.iter().map(shown).collect()),
        stopped_log_backups: log_backups.iter().map(shown).collect(),
        stopped_standbys: standbys.iter().map(shown).collect(),
        standby: collection::Standby::of(points.role, present),
    })))
}

/// Returns whether a person has turned this standby's rights on or off since the replicator has found the fault. No
/// replicator takes the fault back when the primary is lost, and that is when a failover needs the cure.
fn is_cured(fault: StandbyFault, view: &View<'_>) -> bool {
    let has_rights = || Policy::decode(&view.policy().bytes).is_ok_and(|policy| policy.enabled);
    match fault {
        StandbyFault::RightsOff => has_rights(),
        StandbyFault::RightsOn => !has_rights(),
        _ => false,
    }
}

/// The body of a replicator's report.
#[derive(Deserialize)]
pub(super) struct Report {
    fault: Option<StandbyFault>,
}

/// Stores why a standby of this cluster is not fit to take over, so that health shows it here too (M20).
pub(super) async fn note_standby_fault(
    State(bridge): State<Bridge>,
    id: Result<Path<u64>, PathRejection>,
    report: Result<Json<Report>, JsonRejection>,
) -> Answer {
    let name = format!("{HOLD_BARRIER}{}{}", ClusterRole::STANDBY_HOLD, id?.0).into();
    let Report { fault } = report?.0;
    let is_stored = bridge.ask(|reply| Change::NoteStandbyFault { name, fault, reply }).await?;
    Ok(Json(json!({ "stored": is_stored })))
}

pub(super) async fn delete(State(bridge): State<Bridge>, name: Result<Path<String>, PathRejection>) -> Answer {
    let name = name?.0;
    if bridge.ask(|reply| Change::DeleteBarrier { name: name.clone().into(), reply }).await?.is_none() {
        return Err(refuse(
            StatusCode::NOT_FOUND,
            format!("there is no barrier {name:?}: /gc/safepoint lists the barriers"),
        ));
    }
    info!(bridge.logger(), "barrier deleted"; "name" => name);
    Ok(Json(json!("The barrier is deleted.")))
}
