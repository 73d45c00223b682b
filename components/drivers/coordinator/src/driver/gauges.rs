//! The gauges of a coordinator, set from a [`View`]. A coordinator that does not lead has no view, and shows zeros.

use metadata::{StoreHealth, View};
use observe::metrics::coordinator::{SchedulerLabel, SchedulerStateLabel, StoreCondition, StoreScore, StoreStatus};
use observe::{CoordinatorMetrics, Label};
use placement::{Scheduler, SchedulerState, Slowness};
use types::Timestamp;

pub(crate) fn set_gauges(metrics: &CoordinatorMetrics, view: Option<View<'_>>) {
    metrics.is_leader.set(i64::from(view.is_some()));
    let regions = view.map(|view| view.region_counts()).unwrap_or_default();
    metrics.regions.set(regions.known as i64);
    let placement = view.map(|view| view.placement());
    metrics.operators_running.set(placement.map_or(0, |placement| placement.operators().len() as i64));
    metrics.regions_waiting.set(placement.map_or(0, |placement| placement.waiting() as i64));
    metrics.hot_regions.set(placement.map_or(0, |placement| placement.table().hot().count() as i64));
    metrics.regions_unplaced.set(placement.map_or(0, |placement| placement.unplaced().values().sum::<u64>() as i64));
    metrics.timestamp_lead.set(view.map_or(0, |view| view.timestamp_lead().as_secs() as i64));
    count_stores(metrics, view);
    show_schedulers(metrics, view);
    show_safe_points(metrics, view);
    match view {
        Some(view) => show_stores(metrics, view),
        None => metrics.by_store.forget_all(),
    }
}

fn show_safe_points(metrics: &CoordinatorMetrics, view: Option<View<'_>>) {
    let present = view.map(|view| view.present()).unwrap_or_default();
    let age =
        |timestamp: Timestamp| if timestamp == Timestamp::ZERO { 0 } else { present.since(timestamp).as_secs() as i64 };
    let points = view.map(|view| view.safe_points()).unwrap_or_default();
    metrics.gc_safe_point_age.set(age(points.gc));
    metrics.txn_safe_point_age.set(age(points.txn));
    let barriers = || view.iter().flat_map(View::barriers).map(|(_, barrier)| barrier.at);
    metrics.barriers.set(barriers().count() as i64);
    metrics.barrier_age.set(barriers().min().map_or(0, age));
    let saved = view.iter().flat_map(View::log_backups).map(|(_, hold)| hold.at);
    metrics.log_backup_age.set(saved.min().map_or(0, age));
    let role = points.role;
    metrics.is_standby.set(role.is_standby().into());
    let own = role.is_standby().then_some(if role.caught_up == Timestamp::ZERO { role.since } else { role.caught_up });
    let copied = view.iter().flat_map(View::standbys).map(|(_, hold)| hold.at);
    metrics.standby_lag.set(own.or(copied.min()).map_or(0, age));
}

fn count_stores(metrics: &CoordinatorMetrics, view: Option<View<'_>>) {
    let mut stores = [0; StoreCondition::ALL.len()];
    for store in view.iter().flat_map(|view| view.stores(false)) {
        let condition = match store.health {
            _ if !store.record.is_live() => StoreCondition::Tombstone,
            StoreHealth::Up if store.record.is_leaving() => StoreCondition::Offline,
            StoreHealth::Up => StoreCondition::Up,
            StoreHealth::Disconnected => StoreCondition::Disconnected,
            StoreHealth::Down => StoreCondition::Down,
        };
        stores[condition as usize] += 1;
    }
    for condition in StoreCondition::ALL {
        metrics.stores[*condition].set(stores[*condition as usize]);
    }
}

fn show_schedulers(metrics: &CoordinatorMetrics, view: Option<View<'_>>) {
    for scheduler in Scheduler::ALL {
        let label = scheduler_label(scheduler);
        let status = view.map(|view| view.placement().scheduler(view.now(), scheduler));
        metrics.scheduler_operators[label].set(status.as_ref().map_or(0, |status| status.running as i64));
        let present = status.map(|status| state_label(status.state));
        for state in SchedulerStateLabel::ALL {
            metrics.scheduler_states[label][*state].set(i64::from(present == Some(*state)));
        }
    }
}

fn show_stores(metrics: &CoordinatorMetrics, view: View<'_>) {
    let (placement, now) = (view.placement(), view.now());
    for record in view.stores(false).map(|store| store.record) {
        let store = record.description.id;
        if !record.is_live() {
            metrics.by_store.forget(store);
            continue;
        }
        let scores = placement.scores(store);
        for (score, value) in
            [(StoreScore::Load, scores.load), (StoreScore::Fill, scores.fill), (StoreScore::Leaders, scores.leaders)]
        {
            metrics.by_store.set_score(store, score, value);
        }
        let slowness = placement.slowness(now, store);
        for (status, has_status) in [
            (StoreStatus::Slow, slowness == Slowness::Slow),
            (StoreStatus::Recovering, slowness == Slowness::Recovering),
            (StoreStatus::Overloaded, slowness == Slowness::Overloaded),
            (StoreStatus::Evicted, placement.evicted().contains(&store)),
            (StoreStatus::Shedding, placement.is_shedding(now, store)),
        ] {
            metrics.by_store.set_status(store, status, has_status);
        }
    }
}

pub(crate) fn scheduler_label(scheduler: Scheduler) -> SchedulerLabel {
    match scheduler {
        Scheduler::Load => SchedulerLabel::Load,
        Scheduler::Fill => SchedulerLabel::Fill,
        Scheduler::Leaders => SchedulerLabel::Leaders,
        Scheduler::Slow => SchedulerLabel::Slow,
        Scheduler::Evict => SchedulerLabel::Evict,
    }
}

fn state_label(state: SchedulerState) -> SchedulerStateLabel {
    match state {
        SchedulerState::Working => SchedulerStateLabel::Working,
        SchedulerState::Resting => SchedulerStateLabel::Resting,
        SchedulerState::Paused => SchedulerStateLabel::Paused,
        SchedulerState::Halted => SchedulerStateLabel::Halted,
        SchedulerState::Unprepared => SchedulerStateLabel::Unprepared,
    }
}
