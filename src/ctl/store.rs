//! `raftyard ctl store`.

use std::time::Duration;

use client::admin::{AdminClient, mark_stores, read};
use client::http::Method;
use runtime::clock::{SystemWallClock, WallClock};
use types::StoreId;

use super::answers::{Draining, Store, StoreStatus, Stores};
use super::args::{CtlArgs, SchedulerCommand, StoreArgs, StoreCommand};
use super::confirm::confirm;
use super::error::{CtlError, Whom};
use super::output::{Output, bytes, card, duration, left, list, right, table};
use super::scheduler;
use super::store_name::StoreName;
use crate::hints::hint;

/// Shows stores, or lets one leave or stay.
pub async fn run(args: &CtlArgs, cluster: &AdminClient, output: Output, wanted: &StoreArgs) -> Result<(), CtlError> {
    let now_ms = SystemWallClock.unix_ms();
    match (wanted.command.clone(), &wanted.store) {
        (Some(StoreCommand::Remove { store, lost: true }), _) => {
            let store = store.id(cluster).await?;
            confirm(args.yes, &format!("This gives up store {store} and its replicas for good. It cannot be undone."))?;
            let answer = cluster.pd(Method::Delete, &format!("/store/{store}?force=true"), None).await?;
            output.show(&answer, || {
                format!("store {store} is given up, and its address is free; its regions lack a replica until other stores have taken them")
            })
        }
        (Some(StoreCommand::Remove { store, lost: false }), _) => {
            let store = store.id(cluster).await?;
            let answer = cluster.pd(Method::Delete, &format!("/store/{store}"), None).await?;
            output.show(&answer, || {
                hint(&format!(
                    "store {store} is being drained; `raftyard ctl store {store}` shows how many regions are left"
                ))
            })
        }
        (Some(StoreCommand::Keep { store }), _) => {
            let store = store.id(cluster).await?;
            let answer = cluster.pd(Method::Post, &format!("/store/{store}/state?state=Up"), None).await?;
            output.show(&answer, || format!("store {store} stays"))
        }
        (Some(StoreCommand::Rebuild { store }), _) => {
            let store = store.id(cluster).await?;
            let answer = cluster.pd(Method::Post, &format!("/store/{store}/rebuild"), None).await?;
            output.show(&answer, || {
                hint(&format!(
                    "store {store} is rebuilt as soon as no region needs it; `raftyard ctl store {store}` shows the progress"
                ))
            })
        }
        (Some(StoreCommand::Evict { store }), _) => {
            scheduler::run(cluster, output, Some(&SchedulerCommand::Evict { store }), args.timeout()).await
        }
        (Some(StoreCommand::Unevict { store }), _) => {
            scheduler::run(cluster, output, Some(&SchedulerCommand::Unevict { store }), args.timeout()).await
        }
        (None, Some(store)) => {
            let store = store.id(cluster).await?;
            let mut answer = cluster.pd(Method::Get, &format!("/store/{store}"), None).await?;
            mark_stores(cluster, std::slice::from_mut(&mut answer)).await;
            let store: Store = read(Whom::Pd, answer.clone())?;
            let directory = if output.json { None } else { data_directory(cluster, &store).await };
            output.show(&answer, || one(&store, directory, now_ms))
        }
        (None, None) => {
            let mut answer = cluster.pd(Method::Get, "/stores", None).await?;
            if let Some(stores) = answer.get_mut("stores").and_then(|stores| stores.as_array_mut()) {
                mark_stores(cluster, stores).await;
            }
            output.show_as(&answer, |stores: Stores| all(&stores.stores, now_ms))
        }
    }
}

/// Where a store has its data, on its machine: ids are given by arrival, so a directory's name may say another number.
/// `None` when the store does not tell at once.
async fn data_directory(cluster: &AdminClient, store: &Store) -> Option<String> {
    let config =
        cluster.with_timeout(Duration::from_secs(1)).at_store(store, Method::Get, "/config", None).await.ok()?;
    // TiKV's stores have it elsewhere.
    let directory = config["server"]["data-dir"].as_str().or_else(|| config["storage"]["data-dir"].as_str());
    directory.map(str::to_owned)
}

/// Those of the cluster's stores that are meant: all of them when none is named.
pub async fn chosen(cluster: &AdminClient, names: &[StoreName]) -> Result<Vec<Store>, CtlError> {
    if names.is_empty() {
        return Ok(cluster.stores().await?);
    }
    let mut stores = Vec::with_capacity(names.len());
    for name in names {
        stores.push(cluster.store(StoreId(name.id(cluster).await?)).await?);
    }
    Ok(stores)
}

fn all(stores: &[Store], now_ms: u64) -> String {
    let row = |store: &Store| {
        let (identity, status) = (&store.store, &store.status);
        [
            right("store", identity.id),
            left("state", state(store)),
            left("address", &identity.address),
            left("status", &identity.status_address),
            right("regions", status.region_count),
            right("leaders", status.leader_count),
            right("used", bytes(status.used())),
            right("free", free(status)),
            right("snapshots", snapshots(store)),
            right("heard", heard(store, now_ms)),
        ]
    };
    table(stores.iter().map(row), "no store has joined yet")
}

fn one(store: &Store, directory: Option<String>, now_ms: u64) -> String {
    let (identity, status) = (&store.store, &store.status);
    let labels = identity.labels.iter().map(|label| format!("{}={}", label.key, label.value));
    let mut rows = vec![
        ("store", identity.id.to_string()),
        ("state", state(store).to_owned()),
        ("address", identity.address.clone()),
        ("status", identity.status_address.clone()),
        ("labels", list(labels)),
        ("data directory", directory.unwrap_or_else(|| "-".to_owned())),
        ("regions", status.region_count.to_string()),
        ("leaders", status.leader_count.to_string()),
        ("peers not caught up", status.pending_peer_count.to_string()),
        ("data of its regions", data(status)),
        ("used on disk", bytes(status.used())),
        ("free on disk", format!("{} of {}", free(status), bytes(status.capacity()))),
        ("snapshots", format!("{} (sent, received, installed)", snapshots(store))),
        ("busy", if status.is_busy { "yes" } else { "no" }.to_owned()),
        ("heard", heard(store, now_ms)),
    ];
    if let Some(drain) = &store.draining {
        rows.push(("draining", draining(drain)));
    }
    if let Some(replacement) = &store.replacing {
        rows.push(("replacing", draining(replacement)));
    }
    if let Some(repair) = &store.repair {
        rows.push(("damage", format!("{}: {}", repair.kind, repair.cause)));
        rows.push(("repair", format!("{}: {}", repair.state, repair.detail)));
    }
    card(&rows)
}

/// The coordinator calls a store `Up` for 20 s after its last report. The other stores miss it sooner.
fn state(store: &Store) -> &str {
    match store.store.state_name.as_str() {
        "Up" if store.is_silent => "No answer",
        state => state,
    }
}

/// What regions hold. Each counts one MiB at least, as the coordinator is told.
fn data(status: &StoreStatus) -> String {
    let size = bytes(status.region_size << 20);
    if (1..=status.region_count).contains(&status.region_size) { format!("≤ {size}") } else { size }
}

/// What is left of a disk for data.
fn free(status: &StoreStatus) -> String {
    let is_full = status.capacity() > 0 && status.available() == 0;
    if is_full { "none, it is full".to_owned() } else { bytes(status.available()) }
}

fn draining(drain: &Draining) -> String {
    let waits = drain.waiting.iter().map(|wait| format!("{} wait: {}", wait.regions, wait.because));
    let moving = format!("{} of {} regions on their way", drain.moving, drain.regions);
    std::iter::once(moving).chain(waits).collect::<Vec<_>>().join("; ")
}

fn snapshots(store: &Store) -> String {
    let status = &store.status;
    format!("{}/{}/{}", status.sending_snap_count, status.receiving_snap_count, status.applying_snap_count)
}

fn heard(store: &Store, now_ms: u64) -> String {
    match store.store.last_heartbeat / 1_000_000 {
        0 => "never".to_owned(),
        at => format!("{} ago", duration(Duration::from_millis(now_ms.saturating_sub(at)))),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::json;

    use super::super::answers::DrainWait;
    use super::*;

    fn store() -> Store {
        let answer = json!({
            "store": {
                "id": 3, "address": "10.0.0.3:20160", "status_address": "10.0.0.3:20180", "state_name": "Offline",
                "last_heartbeat": 60_000_000_000_u64, "labels": [{"key": "zone", "value": "a"}], "more": 1,
            },
            "status": {
                "region_count": 7, "region_size": 7, "leader_count": 2, "used_bytes": 3 << 20, "available_bytes": 5_u64 << 30,
                "capacity_bytes": 10_u64 << 30, "sending_snap_count": 1, "receiving_snap_count": 2,
            },
        });
        serde_json::from_value(answer).unwrap()
    }

    #[test]
    fn a_store_has_a_row() {
        let shown = all(&[store()], 63_000);
        for part in ["Offline", "10.0.0.3:20160", "10.0.0.3:20180", "3.00 MiB", "5.00 GiB", "1/2/0", "3 s ago"] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
        assert_eq!(all(&[], 0), "no store has joined yet");
    }

    #[test]
    fn sizes_with_units_are_understood() {
        let status = json!({ "capacity": "252GiB", "available": "1.5GiB", "used_size": "3MiB" });
        let rounded = Store { status: serde_json::from_value(status).unwrap(), ..store() };
        let shown = one(&rounded, None, 63_000);
        assert!(shown.contains("3.00 MiB") && shown.contains("1.50 GiB of 252.00 GiB"), "{shown}");
    }

    #[test]
    fn a_silent_store_is_not_up() {
        for (told, expected) in [("Up", "No answer"), ("Disconnected", "Disconnected"), ("Offline", "Offline")] {
            let answer = json!({ "store": { "id": 3, "state_name": told }, "is_silent": true });
            let silent: Store = serde_json::from_value(answer).unwrap();
            assert!(one(&silent, None, 0).contains(expected), "{told}");
            assert!(all(&[silent], 0).contains(expected), "{told}");
        }
    }

    #[test]
    fn a_full_disk_is_named() {
        let mut full = store();
        full.status.available_bytes = Some(0);
        assert!(all(&[full.clone()], 63_000).contains("none, it is full"));
        assert!(one(&full, None, 63_000).contains("none, it is full of 10.00 GiB"));
    }

    #[test]
    fn a_store_has_a_card() {
        let shown = one(&store(), Some("/data/1".to_owned()), 63_000);
        for part in ["zone=a", "5.00 GiB of 10.00 GiB", "heard                3 s ago", "/data/1", "≤ 7.00 MiB"] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
        assert!(!shown.contains("draining"));
        let waiting = vec![DrainWait {
            regions: 4,
            because: "the other stores are low on space".to_owned(),
            ..DrainWait::default()
        }];
        let leaving = Store { draining: Some(Draining { regions: 7, moving: 2, waiting }), ..store() };
        let expected = "2 of 7 regions on their way; 4 wait: the other stores are low on space";
        assert!(one(&leaving, None, 63_000).ends_with(expected), "{}", one(&leaving, None, 63_000));
        let silent = Store::default();
        assert!(one(&silent, None, 63_000).ends_with("never"));
    }
}
