//! Schedulers under PD's names and paths, for `pd-ctl`.
//!
//! In PD a scheduler is added and removed. Here four schedulers always exist. The fifth, `evict-leader-scheduler`, is
//! listed while a store is evicted: `pd-ctl` chooses its requests by that list.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use metadata::{Change, View};
use placement::Scheduler;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use services::pd::bridge::Bridge;
use types::StoreId;

use super::balance::{ALL, pause_each, resume_each};
use super::{Answer, HttpError, bad, not_served, refuse};

const EVICT: &str = pd_name(Scheduler::Evict);

const fn pd_name(scheduler: Scheduler) -> &'static str {
    match scheduler {
        Scheduler::Load => "balance-hot-region-scheduler",
        Scheduler::Fill => "balance-region-scheduler",
        Scheduler::Leaders => "balance-leader-scheduler",
        Scheduler::Slow => "evict-slow-store-scheduler",
        Scheduler::Evict => "evict-leader-scheduler",
    }
}

fn named(name: &str) -> Result<Scheduler, HttpError> {
    Scheduler::ALL.into_iter().find(|scheduler| pd_name(*scheduler) == name).ok_or_else(|| {
        let served = Scheduler::ALL.map(pd_name).join(", ");
        not_served(format!("The scheduler {name} is not served: this coordinator has {served}."))
    })
}

/// Refuses what only `evict-leader-scheduler` can do. `why` ends a sentence about another scheduler.
fn only_evict(name: &str, why: &str) -> Result<(), HttpError> {
    match named(name)? {
        Scheduler::Evict => Ok(()),
        _ => Err(not_served(format!("The scheduler {name} {why}."))),
    }
}

const ALWAYS_THERE: &str = "always exists here: pause and resume it instead";
const NO_CONFIG: &str = "has no config of its own here: `config show` has the settings";

#[derive(Debug, Deserialize)]
pub(super) struct Filter {
    status: Option<String>,
    timestamp: Option<String>,
}

pub(super) async fn list(State(bridge): State<Bridge>, filter: Result<Query<Filter>, QueryRejection>) -> Answer {
    let Filter { status, timestamp } = filter?.0;
    let is_listed: fn(&View<'_>, Scheduler) -> bool = match status.as_deref().unwrap_or_default() {
        "" => |view, scheduler| scheduler != Scheduler::Evict || !view.placement().evicted().is_empty(),
        "paused" if timestamp.is_some() => {
            return Err(not_served(
                "The dates of pauses are not served: `raftyard ctl scheduler` shows the time that is left.",
            ));
        }
        "paused" => |view, scheduler| view.pause(scheduler).is_some(),
        "disabled" => |_, _| false,
        other => return Err(bad(format!("status is {other:?}: give paused or disabled"))),
    };
    let query = move |view: View<'_>| {
        Ok(Scheduler::ALL.into_iter().filter(|scheduler| is_listed(&view, *scheduler)).map(pd_name).collect::<Vec<_>>())
    };
    Ok(Json(json!(bridge.query(query).await?)))
}

type Body = Result<Json<Map<String, Value>>, JsonRejection>;

pub(super) async fn add(State(bridge): State<Bridge>, body: Body) -> Answer {
    let body = body?.0;
    let name = body.get("name").and_then(Value::as_str).ok_or_else(|| bad("give the scheduler's name as a text"))?;
    only_evict(name, ALWAYS_THERE)?;
    evict(&bridge, &body).await
}

async fn evict(bridge: &Bridge, body: &Map<String, Value>) -> Answer {
    if let Some(field) = body.keys().find(|field| !["name", "store_id"].contains(&field.as_str())) {
        return Err(not_served(format!("The option {field} of {EVICT} is not served: give a store_id alone.")));
    }
    let store = body.get("store_id").and_then(Value::as_u64).map(StoreId);
    let store = store.ok_or_else(|| bad(format!("{EVICT} needs a number store_id")))?;
    bridge.ask(|reply| Change::EvictStore { store, reply }).await?;
    Ok(Json(json!("The store is evicted.")))
}

/// `evict-leader-scheduler` stands for all evictions, and `evict-leader-scheduler-4` for that of store 4.
pub(super) async fn remove(State(bridge): State<Bridge>, name: Result<Path<String>, PathRejection>) -> Answer {
    let name = name?.0;
    let store = name.strip_prefix(EVICT).and_then(|rest| rest.strip_prefix('-')?.parse().ok()).map(StoreId);
    if store.is_none() {
        only_evict(&name, ALWAYS_THERE)?;
    }
    unevict(&bridge, store).await
}

async fn unevict(bridge: &Bridge, only: Option<StoreId>) -> Answer {
    let mut stores = evicted(bridge).await?;
    if let Some(store) = only {
        if !stores.contains(&store) {
            return Err(refuse(StatusCode::NOT_FOUND, format!("store {store} is not evicted")));
        }
        stores = vec![store];
    }
    for store in stores {
        bridge.ask(|reply| Change::UnevictStore { store, reply }).await?;
    }
    Ok(Json(json!("The eviction has ended.")))
}

/// The evicted stores; at least one.
async fn evicted(bridge: &Bridge) -> Result<Vec<StoreId>, HttpError> {
    let stores: Vec<StoreId> = bridge.query(|view| Ok(view.placement().evicted().iter().copied().collect())).await?;
    if stores.is_empty() { Err(refuse(StatusCode::NOT_FOUND, "no store is evicted")) } else { Ok(stores) }
}

#[derive(Debug, Deserialize)]
pub(super) struct Delay {
    /// In seconds; zero resumes.
    delay: u64,
}

pub(super) async fn pause(
    State(bridge): State<Bridge>,
    name: Result<Path<String>, PathRejection>,
    body: Result<Json<Delay>, JsonRejection>,
) -> Answer {
    let name = name?.0;
    let seconds = body?.0.delay;
    let schedulers = if name == ALL { Scheduler::ALL.to_vec() } else { vec![named(&name)?] };
    if seconds == 0 {
        resume_each(&bridge, &schedulers).await?;
        return Ok(Json(json!("The pause has ended.")));
    }
    pause_each(&bridge, &schedulers, Some(Duration::from_secs(seconds))).await?;
    Ok(Json(json!("The pause has begun.")))
}

pub(super) async fn config(State(bridge): State<Bridge>, name: Result<Path<String>, PathRejection>) -> Answer {
    only_evict(&name?.0, NO_CONFIG)?;
    let all_keys = |store: StoreId| (store.to_string(), json!([{ "start-key": "", "end-key": "" }]));
    let ranges: Map<String, Value> = evicted(&bridge).await?.into_iter().map(all_keys).collect();
    Ok(Json(json!({ "store-id-ranges": ranges })))
}

pub(super) async fn add_store(
    State(bridge): State<Bridge>,
    name: Result<Path<String>, PathRejection>,
    body: Body,
) -> Answer {
    only_evict(&name?.0, NO_CONFIG)?;
    evict(&bridge, &body?.0).await
}

pub(super) async fn delete_store(
    State(bridge): State<Bridge>,
    path: Result<Path<(String, u64)>, PathRejection>,
) -> Answer {
    let (name, store) = path?.0;
    only_evict(&name, NO_CONFIG)?;
    unevict(&bridge, Some(StoreId(store))).await
}
