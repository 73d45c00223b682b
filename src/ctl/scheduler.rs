//! `raftyard ctl scheduler`.

use std::time::Duration;

use client::admin::{AdminClient, AskError, mark_stores, read};
use client::http::Method;
use overview::balance::{Balance, SchedulerNow, StoreBalance};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use types::StoreId;

use super::args::SchedulerCommand;
use super::error::{CtlError, Whom};
use super::output::{Output, duration, left, list, right, table};
use crate::hints::hint;
use crate::waiting::Waiting;

/// The pause between two looks at an evicted store.
const AGAIN: Duration = Duration::from_millis(200);

/// Shows the schedulers, or gives them a command. An eviction may stand still for `timeout`.
pub async fn run(
    cluster: &AdminClient,
    output: Output,
    command: Option<&SchedulerCommand>,
    timeout: Duration,
) -> Result<(), CtlError> {
    match command {
        None | Some(SchedulerCommand::Show) => {
            let answer = cluster.balance_json().await?;
            output.show_as(&answer, |balance| told(&balance))
        }
        Some(SchedulerCommand::Pause { name, duration: time }) => {
            let answer = cluster.pause(name, *time).await?;
            let end = match time {
                Some(time) => format!("for {}", duration(*time)),
                None if output.at_prompt => format!("until `scheduler resume {name}`"),
                None => hint(&format!("until `raftyard ctl scheduler resume {name}`")),
            };
            output.show(&answer, || format!("{} paused {end}", subject(name)))
        }
        Some(SchedulerCommand::Resume { name }) => {
            let answer = cluster.resume(name).await?;
            output.show(&answer, || format!("{} resumed", subject(name)))
        }
        Some(SchedulerCommand::Evict { store }) => {
            let store = store.id(cluster).await?;
            cluster.evict(StoreId(store)).await?;
            until_it_may_stop(cluster, StoreId(store), timeout).await?;
            output.show(&json!({ "store_id": store, "leaders": 0 }), || {
                hint(&format!("store {store} leads no region: maintenance can begin; afterwards run `raftyard ctl scheduler unevict {store}`"))
            })
        }
        Some(SchedulerCommand::Unevict { store }) => {
            let store = store.id(cluster).await?;
            let answer = cluster.unevict(StoreId(store)).await?;
            output.show(&answer, || format!("store {store} may lead again"))
        }
    }
}

fn subject(name: &str) -> String {
    if name == "all" { "all schedulers are".to_owned() } else { format!("the scheduler {name} is") }
}

/// Waits until the store leads neither a region nor the coordinator, and no region needs its vote. Gives up when the
/// leaders cease to become fewer.
async fn until_it_may_stop(cluster: &AdminClient, store: StoreId, timeout: Duration) -> Result<(), CtlError> {
    let _waiting = Waiting::begin(&Handle::current(), format!("the leaders to leave store {store}"));
    let mut fewest = u64::MAX;
    let mut since = Instant::now();
    loop {
        let balance = cluster.balance().await?;
        let Some(known) = balance.store(store).filter(|known| known.is_evicted) else {
            return Err(CtlError::EvictionEnded(store));
        };
        // Reports lag behind elections, and the store knows nothing of a transfer that is on its way to it.
        let leaders = own_leaders(cluster, store).await?.max(known.leaders).max(known.scores.leaders as u64);
        // No count of leaders has the system region.
        let leaders = leaders + u64::from(cluster.hosting().await?.leader == Some(store.0));
        let needed_by = known.needed_by.unwrap_or_default();
        if leaders == 0 && needed_by == 0 {
            return Ok(());
        }
        if leaders < fewest {
            (fewest, since) = (leaders, Instant::now());
        }
        if since.elapsed() >= timeout || balance.evictor().is_some_and(SchedulerNow::is_stopped) {
            return Err(match leaders {
                0 => CtlError::StillNeeded { store, regions: needed_by },
                _ => CtlError::StillLeads { store, leaders, why: balance.eviction_obstacle() },
            });
        }
        sleep(AGAIN).await;
    }
}

/// How many regions a store leads by its own answer; by the reports, if it gives none.
async fn own_leaders(cluster: &AdminClient, store: StoreId) -> Result<u64, AskError> {
    let mut answer = cluster.pd(Method::Get, &format!("/store/{store}"), None).await?;
    mark_stores(cluster, std::slice::from_mut(&mut answer)).await;
    read(Whom::Pd, answer["status"]["leader_count"].take())
}

/// The schedulers, their best refused moves, and the stores.
fn told(balance: &Balance) -> String {
    let refusal = |scheduler: &SchedulerNow| Some(format!("{}: {}", scheduler.name, scheduler.refusal.as_ref()?));
    let refusals: Vec<String> = balance.schedulers.iter().filter_map(refusal).collect();
    let parts = [schedulers(&balance.schedulers), refusals.join("\n"), stores(&balance.stores)];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n\n")
}

fn schedulers(schedulers: &[SchedulerNow]) -> String {
    let row = |scheduler: &SchedulerNow| {
        [
            left("scheduler", &scheduler.name),
            left("state", state(scheduler)),
            right("running", scheduler.running),
            right("begun", scheduler.begun),
            left("task", task(&scheduler.name)),
        ]
    };
    table(schedulers.iter().map(row), "there is no scheduler")
}

fn state(scheduler: &SchedulerNow) -> String {
    let pause = match scheduler.pause_left_seconds {
        Some(seconds) => format!("paused for {}", duration(Duration::from_secs(seconds))),
        None => "paused".to_owned(),
    };
    match (scheduler.state.as_str(), scheduler.is_paused) {
        ("paused", _) => pause,
        (state, true) => format!("{state}, {pause}"),
        (state, false) => state.to_owned(),
    }
}

fn task(scheduler: &str) -> &'static str {
    match scheduler {
        "load" => "spreads hot regions",
        "fill" => "fills disks evenly",
        "leaders" => "spreads leaders",
        "slow" => "takes leaders from slow stores",
        "evict" => "takes leaders from evicted stores",
        _ => "",
    }
}

fn stores(stores: &[StoreBalance]) -> String {
    let row = |store: &StoreBalance| {
        let slowness = (store.slowness != "normal").then_some(store.slowness.as_str());
        let notes = [slowness, store.is_evicted.then_some("evicted"), store.is_shedding.then_some("shedding")];
        [
            right("store", store.id),
            left("state", &store.state),
            right("regions", store.regions),
            right("leaders", leaders(store)),
            right("load", format!("{:.0}", store.scores.load)),
            right("fill", percent(store.scores.fill)),
            left("notes", list(notes.into_iter().flatten().map(str::to_owned))),
        ]
    };
    table(stores.iter().map(row), "no store has joined yet")
}

/// The leaders now, and the score where running operators change them.
fn leaders(store: &StoreBalance) -> String {
    let now = store.leaders;
    let then = store.scores.leaders as u64;
    if now == then { now.to_string() } else { format!("{now} → {then}") }
}

/// A share with three digits: a few regions on a large disk are far below one percent.
fn percent(share: f64) -> String {
    let percent = share * 100.0;
    let decimals = if percent > 0.0 { (2.0 - percent.log10().floor()).clamp(0.0, 6.0) as usize } else { 0 };
    format!("{percent:.decimals$} %")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn schedulers_say_what_they_do_and_why_not() {
        let answer = json!({
            "schedulers": [
                { "name": "load", "state": "paused", "is_paused": true, "pause_left_seconds": 90 },
                { "name": "fill", "state": "working", "running": 2, "begun": 17, "refusal": "Store 4 is at its limit." },
                { "name": "leaders", "state": "halted", "is_paused": true },
            ],
            "stores": [
                { "id": 1, "state": "Up", "regions": 30, "leaders": 10, "slowness": "normal",
                  "scores": { "load": 2400.4, "fill": 0.4567, "leaders": 10.0 } },
                { "id": 4, "state": "Up", "regions": 3, "leaders": 2, "slowness": "slow", "is_evicted": true, "is_shedding": true,
                  "scores": { "fill": 0.000_123_4 } },
            ],
        });
        let expected = [
            "SCHEDULER  STATE                  RUNNING  BEGUN  TASK",
            "load       paused for 1 min 30 s        0      0  spreads hot regions",
            "fill       working                      2     17  fills disks evenly",
            "leaders    halted, paused               0      0  spreads leaders",
            "",
            "fill: Store 4 is at its limit.",
            "",
            "STORE  STATE  REGIONS  LEADERS  LOAD      FILL  NOTES",
            "    1  Up          30       10  2400    45.7 %  -",
            "    4  Up           3    2 → 0     0  0.0123 %  slow, evicted, shedding",
        ];
        assert_eq!(told(&serde_json::from_value(answer).unwrap()), expected.join("\n"));
    }
}
