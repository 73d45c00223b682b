//! Schedulers, pauses and evictions over HTTP, under this project's names.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::{JsonRejection, PathRejection};
use axum::extract::{Path, State};
use metadata::{Change, Pause, StoreView, View};
use overview::balance::{Balance, MisplacedCoordinator, SchedulerNow, Scores, StoreBalance};
use placement::{Scheduler, SchedulerState};
use serde::Deserialize;
use serde_json::json;
use services::pd::bridge::Bridge;
use types::StoreId;

use super::stores::state_name;
use super::{Answer, HttpError, bad, done, rules};

/// The name that stands for every scheduler.
pub(super) const ALL: &str = "all";

pub(super) async fn show(State(bridge): State<Bridge>) -> Answer {
    Ok(Json(json!(bridge.query(|view| Ok(balance(&view))).await?)))
}

fn balance(view: &View<'_>) -> Balance {
    let placement = view.placement();
    let waits = |scheduler| placement.scheduler(view.now(), scheduler).state == SchedulerState::Unprepared;
    let misplaced = |(store, will_move): (StoreId, bool)| MisplacedCoordinator { store_id: store.0, will_move };
    Balance {
        schedulers: Scheduler::ALL.into_iter().map(|each| scheduler(view, each)).collect(),
        stores: view.stores(true).map(|each| store(view, &each)).collect(),
        rules: rules::all(view),
        unfit_regions: placement.unplaced_with_rule(),
        misplaced_coordinator: placement.misplaced_coordinator(view.now()).map(misplaced),
        // Schedulers wait for reports only at the beginning of a leadership.
        waiting_seconds: Scheduler::ALL.into_iter().any(waits).then(|| view.led_for().as_secs()),
    }
}

fn scheduler(view: &View<'_>, scheduler: Scheduler) -> SchedulerNow {
    let status = view.placement().scheduler(view.now(), scheduler);
    let pause = view.pause(scheduler);
    SchedulerNow {
        name: scheduler.name().to_owned(),
        state: status.state.name().to_owned(),
        running: status.running as u64,
        begun: status.begun,
        refusal: status.refusal.map(|refusal| refusal.to_string()),
        is_paused: pause.is_some(),
        pause_left_seconds: match pause {
            Some(Pause::For(left)) => Some(left.as_millis().div_ceil(1000) as u64),
            Some(Pause::UntilResumed) | None => None,
        },
    }
}

fn store(view: &View<'_>, store: &StoreView<'_>) -> StoreBalance {
    let id = store.record.description.id;
    let placement = view.placement();
    let counts = view.store_counts(id);
    let scores = placement.scores(id);
    let is_evicted = placement.evicted().contains(&id);
    StoreBalance {
        id: id.0,
        state: state_name(store).to_owned(),
        regions: counts.regions,
        leaders: counts.leaders,
        scores: Scores { load: scores.load, fill: scores.fill, leaders: scores.leaders },
        slowness: placement.slowness(view.now(), id).name().to_owned(),
        is_evicted,
        needed_by: is_evicted.then(|| placement.needed_by(view.now(), id)),
        is_shedding: placement.is_shedding(view.now(), id),
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PauseBody {
    seconds: Option<u64>,
}

pub(super) async fn pause(
    State(bridge): State<Bridge>,
    name: Result<Path<String>, PathRejection>,
    body: Result<Json<PauseBody>, JsonRejection>,
) -> Answer {
    pause_each(&bridge, &named(&name?.0)?, body?.0.seconds.map(Duration::from_secs)).await?;
    Ok(done("The pause has begun."))
}

pub(super) async fn resume(State(bridge): State<Bridge>, name: Result<Path<String>, PathRejection>) -> Answer {
    resume_each(&bridge, &named(&name?.0)?).await?;
    Ok(done("The pause has ended."))
}

pub(super) async fn pause_each(
    bridge: &Bridge,
    schedulers: &[Scheduler],
    duration: Option<Duration>,
) -> Result<(), HttpError> {
    for &scheduler in schedulers {
        bridge.ask(|reply| Change::PauseScheduler { scheduler, duration, reply }).await?;
    }
    Ok(())
}

pub(super) async fn resume_each(bridge: &Bridge, schedulers: &[Scheduler]) -> Result<(), HttpError> {
    for &scheduler in schedulers {
        bridge.ask(|reply| Change::ResumeScheduler { scheduler, reply }).await?;
    }
    Ok(())
}

fn named(name: &str) -> Result<Vec<Scheduler>, HttpError> {
    match Scheduler::from_name(name) {
        Some(scheduler) => Ok(vec![scheduler]),
        None if name == ALL => Ok(Scheduler::ALL.to_vec()),
        None => {
            let known = Scheduler::ALL.map(Scheduler::name).join(", ");
            Err(bad(format!("there is no scheduler {name:?}: give {known} or {ALL}")))
        }
    }
}

pub(super) async fn evict(State(bridge): State<Bridge>, store: Result<Path<u64>, PathRejection>) -> Answer {
    let store = StoreId(store?.0);
    bridge.ask(|reply| Change::EvictStore { store, reply }).await?;
    Ok(done("The store is evicted."))
}

pub(super) async fn unevict(State(bridge): State<Bridge>, store: Result<Path<u64>, PathRejection>) -> Answer {
    let store = StoreId(store?.0);
    bridge.ask(|reply| Change::UnevictStore { store, reply }).await?;
    Ok(done("The store may lead again."))
}
