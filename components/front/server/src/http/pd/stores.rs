//! Stores over HTTP.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use metadata::{Change, CoordinatorError, RepairStatus, StoreHealth, StoreView, View};
use overview::answers::{
    Copies, DrainWait, Draining, Label, Repair, RoundedBytes, Store, StoreIdentity, StoreStatus, Stores,
};
use placement::{Drain, Obstacle, StoreCopies};
use serde_json::json;
use services::pd::bridge::Bridge;
use slog::{info, warn};
use types::{StoreId, StoreState};

use super::{Answer, HttpError, bad};

/// What stands behind the question mark; a word may come more than once.
type Wanted = Result<Query<Vec<(String, String)>>, QueryRejection>;

fn wanted_states(wanted: Wanted) -> Result<Vec<StoreState>, HttpError> {
    let words = wanted?.0.into_iter().filter(|(word, _)| word == "state");
    words.map(|(_, state)| parse_state(&state)).collect()
}

fn parse_state(text: &str) -> Result<StoreState, HttpError> {
    match text.to_ascii_lowercase().as_str() {
        "up" | "0" => Ok(StoreState::Up),
        "offline" | "1" => Ok(StoreState::Offline),
        "tombstone" | "2" => Ok(StoreState::Tombstone),
        _ => Err(bad(format!("state {text:?} is none: give up, offline or tombstone"))),
    }
}

pub(super) async fn list(State(bridge): State<Bridge>, wanted: Wanted) -> Answer {
    let wanted = wanted_states(wanted)?;
    let query = move |view: View<'_>| {
        let is_wanted = |store: &StoreView<'_>| match &wanted[..] {
            [] => store.record.is_live(),
            states => states.contains(&store.record.state),
        };
        Ok(view.stores(false).filter(is_wanted).map(|store| shown(&view, &store)).collect::<Vec<_>>())
    };
    let stores = bridge.query(query).await?;
    Ok(Json(json!(Stores { count: stores.len(), stores })))
}

pub(super) async fn one(State(bridge): State<Bridge>, id: Result<Path<u64>, PathRejection>) -> Answer {
    let id = StoreId(id?.0);
    Ok(Json(json!(bridge.query(move |view| Ok(shown(&view, &view.store(id)?))).await?)))
}

/// With `force` the store's disk is lost: "physically destroyed" in the words of pd-server. A recovery adds `banned`,
/// which skips the checks for a quorum (U7).
pub(super) async fn leave(
    State(bridge): State<Bridge>,
    id: Result<Path<u64>, PathRejection>,
    wanted: Wanted,
) -> Answer {
    let store = StoreId(id?.0);
    let words = wanted?.0;
    if words.iter().any(|(word, value)| word == "banned" && value == "true") {
        bridge.ask(|reply| Change::BanStore { store, reply }).await?;
        warn!(bridge.logger(), "a recovery has banned a store: its peers are replaced"; "store_id" => store.0);
        return Ok(Json(json!("The store is set as Tombstone.")));
    }
    let is_lost = match words.iter().find(|(word, _)| word == "force").map(|(_, value)| value.as_str()) {
        None | Some("false") => false,
        Some("" | "true") => true,
        Some(other) => return Err(bad(format!("force is {other:?}: give true or false"))),
    };
    if !is_lost {
        return remove(&bridge, store).await;
    }
    bridge.ask(|reply| Change::LoseStore { store, reply }).await?;
    warn!(bridge.logger(), "store is given up as lost: its peers are replaced"; "store_id" => store.0);
    Ok(Json(json!("The store is set as Tombstone.")))
}

async fn remove(bridge: &Bridge, store: StoreId) -> Answer {
    let state = bridge.ask(|reply| Change::RemoveStore { store, reply }).await?;
    info!(bridge.logger(), "store told to leave"; "store_id" => store.0, "state" => ?state);
    Ok(Json(json!(format!("The store is set as {state:?}."))))
}

pub(super) async fn set_state(
    State(bridge): State<Bridge>,
    id: Result<Path<u64>, PathRejection>,
    wanted: Wanted,
) -> Answer {
    let store = StoreId(id?.0);
    let [wanted] = wanted_states(wanted)?[..] else { return Err(bad("give ?state=Up or ?state=Offline")) };
    match wanted {
        StoreState::Up => {
            bridge.ask(|reply| Change::RestoreStore { store, reply }).await?;
            info!(bridge.logger(), "store told to stay"; "store_id" => store.0);
            Ok(Json(json!("The store's state is updated.")))
        }
        StoreState::Offline => remove(&bridge, store).await,
        StoreState::Tombstone => Err(CoordinatorError::Invalid {
            reason: "a store becomes a tombstone by itself, once it is empty".to_owned(),
        })?,
    }
}

/// Orders the rebuild of a damaged store (H5).
pub(super) async fn rebuild(State(bridge): State<Bridge>, id: Result<Path<u64>, PathRejection>) -> Answer {
    let store = StoreId(id?.0);
    bridge.ask(|reply| Change::RebuildStore { store, reply }).await?;
    Ok(super::done("The store is rebuilt as soon as no region needs it."))
}

pub(super) fn state_name(store: &StoreView<'_>) -> &'static str {
    match (store.record.state, store.health) {
        (StoreState::Tombstone, _) => "Tombstone",
        (StoreState::Offline, _) => "Offline",
        (StoreState::Up, StoreHealth::Up) => "Up",
        (StoreState::Up, StoreHealth::Disconnected) => "Disconnected",
        (StoreState::Up, StoreHealth::Down) => "Down",
    }
}

fn shown(view: &View<'_>, store: &StoreView<'_>) -> Store {
    let (description, state) = (&store.record.description, store.record.state);
    let label = |(key, value): (&String, &String)| Label { key: key.clone(), value: value.clone() };
    let counts = view.store_counts(description.id);
    let stats = store.stats.cloned().unwrap_or_default();
    let scores = view.placement().scores(description.id);
    let draining = |drain: &Drain| draining(view, description.id, drain);
    Store {
        store: StoreIdentity {
            id: description.id.0,
            cluster_id: Some(view.cluster_id().0),
            address: description.address.clone(),
            peer_address: description.peer_address.clone(),
            status_address: description.status_address.clone(),
            version: description.version.clone(),
            git_hash: description.git_hash.clone(),
            deploy_path: description.deploy_path.clone(),
            start_timestamp: description.start_timestamp,
            labels: description.labels.iter().map(label).collect(),
            state: state as u8,
            state_name: state_name(store).to_owned(),
            last_heartbeat: store.last_heartbeat_unix_ms.saturating_mul(1_000_000),
        },
        status: StoreStatus {
            capacity: RoundedBytes(stats.capacity),
            available: RoundedBytes(stats.available),
            used_size: RoundedBytes(stats.used_size),
            capacity_bytes: Some(stats.capacity),
            available_bytes: Some(stats.available),
            used_bytes: Some(stats.used_size),
            region_count: counts.regions,
            region_size: counts.bytes >> 20,
            leader_count: counts.leaders,
            leader_weight: 1,
            region_weight: 1,
            pending_peer_count: counts.pending_peers,
            sending_snap_count: stats.sending_snap_count.into(),
            receiving_snap_count: stats.receiving_snap_count.into(),
            applying_snap_count: stats.applying_snap_count.into(),
            is_busy: stats.is_busy,
            slow_score: stats.slow_score,
            is_low_on_space: view.placement().is_low_on_space(description.id),
            copies: copies(view.placement().copies_to(view.now(), description.id)),
            start_time: stats.start_time,
            load_score: scores.load,
            region_score: scores.fill,
            leader_score: scores.leaders,
        },
        draining: view.drain(store).as_ref().map(draining),
        replacing: view.placement().replacement(view.now(), description.id).as_ref().map(draining),
        repair: view.repair(description.id).map(repair),
        is_silent: false,
    }
}

fn copies(StoreCopies { left_bytes, bytes_per_second, timed_out }: StoreCopies) -> Option<Copies> {
    let left_bytes: BTreeMap<u64, u64> = left_bytes.into_iter().map(|(region, bytes)| (region.0, bytes)).collect();
    (!left_bytes.is_empty() || timed_out > 0).then_some(Copies { left_bytes, bytes_per_second, timed_out })
}

fn repair(RepairStatus { damage, state, detail, finding, remedies }: RepairStatus) -> Repair {
    Repair { kind: damage.kind, cause: damage.cause, state: state.to_owned(), detail, finding: Some(finding), remedies }
}

/// How the emptying of a store stands; what for most of its regions wait comes first.
fn draining(view: &View<'_>, store: StoreId, drain: &Drain) -> Draining {
    let mut waiting: Vec<(&Obstacle, &u64)> = drain.waiting.iter().collect();
    waiting.sort_by_key(|(_, regions)| Reverse(**regions));
    let wait = |(obstacle, regions): (&Obstacle, &u64)| DrainWait {
        regions: *regions,
        because: obstacle.why().to_owned(),
        needs_people: Some(obstacle.needs_people()),
        finding: Some(obstacle.finding().to_owned()),
        remedies: view.placement().remedies(view.now(), store, *obstacle),
    };
    Draining { regions: drain.regions, moving: drain.moving, waiting: waiting.into_iter().map(wait).collect() }
}
