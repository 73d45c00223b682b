//! What is asked of many stores at a time: `snapshots`, `compact`, `log-level`, and the replicas that differ.

use std::time::Duration;

use client::admin::{AdminClient, Gathered, Whom, read, signed};
use client::http::Method;
use serde_json::{Value, json};
use types::range::HexKey;

use super::answers::{Compaction, Differing, Snapshot};
use super::error::CtlError;
use super::keys::Notation;
use super::output::{Output, bytes, duration, left, right, table};
use super::range::RangeArgs;
use super::store::chosen;
use super::store_name::StoreName;

/// How long a compaction is waited for.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Shows the snapshots in progress.
pub async fn snapshots(cluster: &AdminClient, output: Output, stores: &[StoreName]) -> Result<(), CtlError> {
    let gathered = Gathered::ask(cluster, chosen(cluster, stores).await?, Method::Get, "/snapshots").await;
    let answer = gathered.joined(|answer| answer);
    output.show_as(&answer, |snapshots: Vec<Snapshot>| in_flight(&snapshots))?;
    Ok(gathered.check()?)
}

/// Shows the replicas that were found to differ from their leaders'.
pub async fn differing(cluster: &AdminClient, output: Output) -> Result<(), CtlError> {
    let gathered = Gathered::ask(cluster, cluster.stores().await?, Method::Get, "/status").await;
    let answer = output.borders.plain_json(gathered.joined(|answer| &answer["differing_regions"]));
    output.show_as(&answer, |found: Vec<Differing>| differ(&found, output.keys))?;
    Ok(gathered.check()?)
}

/// Compacts a range on stores, or all.
pub async fn compact(
    cluster: &AdminClient,
    output: Output,
    stores: &[StoreName],
    range: &RangeArgs,
) -> Result<(), CtlError> {
    let range = output.stored_range(range.parse(output.keys)?);
    let [start, end] = [range.start, range.end].map(|key| output.borders.stored(key));
    let path = format!("/compact?start_key={}&end_key={}", HexKey(&start), HexKey(&end));
    let stores = chosen(cluster, stores).await?;
    let gathered = Gathered::ask(&cluster.with_timeout(COMPACTION_TIMEOUT), stores, Method::Post, &path).await;
    let signed = gathered.answers.iter().map(|(store, answer)| signed(*store, answer.clone()));
    let answer = json!(signed.collect::<Vec<_>>());
    // The error names only the first one.
    for (store, error) in gathered.failed.iter().skip(1) {
        eprintln!("warning: store {store} has not compacted: {}", error.cause());
    }
    let compactions: Vec<Compaction> = read(Whom::Pd, answer.clone())?;
    output.show(&answer, || compacted(&compactions))?;
    for Compaction { store_id, gc_error, .. } in &compactions {
        if let Some(error) = gc_error {
            eprintln!("warning: store {store_id} keeps some old versions: {error}");
        }
    }
    if !output.json
        && let Some(reasons) = cluster.gc_state().await.ok().and_then(super::du::retention)
    {
        reasons.lines().for_each(|line| eprintln!("note: {line}"));
        crate::hints::tell("note: `raftyard ctl du --exact` shows the size of the old versions.");
    }
    Ok(gathered.check()?)
}

/// Shows the levels of the stores' logs, after it has set them to `level` if there is one.
pub async fn log_level(
    cluster: &AdminClient,
    output: Output,
    stores: &[StoreName],
    level: Option<&str>,
) -> Result<(), CtlError> {
    let (method, query) = level.map_or((Method::Get, String::new()), |level| (Method::Post, format!("?level={level}")));
    let gathered = Gathered::ask(cluster, chosen(cluster, stores).await?, method, &format!("/log-level{query}")).await;
    let levels: Vec<Value> = gathered.answers.iter().map(|(store, answer)| signed(*store, answer.clone())).collect();
    let row =
        |answer: &Value| [right("store", &answer["store_id"]), left("level", answer["level"].as_str().unwrap_or("?"))];
    output.show(&json!(levels), || table(levels.iter().map(row), "no store has told its level"))?;
    Ok(gathered.check()?)
}

fn in_flight(snapshots: &[Snapshot]) -> String {
    let row = |snapshot: &Snapshot| {
        let way = match snapshot.direction.as_str() {
            "incoming" => format!("from store {}", snapshot.peer_store_id),
            _ => format!("to store {}", snapshot.peer_store_id),
        };
        let is_known = snapshot.bytes_total > 0;
        let part = (u128::from(snapshot.bytes_done) * 100).checked_div(u128::from(snapshot.bytes_total));
        let cancelled = snapshot.cancelled.as_ref().map(|reason| format!("is given up: {reason}"));
        [
            right("store", snapshot.store_id),
            right("region", snapshot.region_id),
            left("way", way),
            left("phase", &snapshot.phase),
            right("done", bytes(snapshot.bytes_done)),
            right("of", if is_known { bytes(snapshot.bytes_total) } else { "?".to_owned() }),
            right("part", part.map_or_else(|| "?".to_owned(), |part| format!("{part} %"))),
            right("for", duration(Duration::from_secs(snapshot.seconds))),
            left("note", cancelled.unwrap_or_default()),
        ]
    };
    table(snapshots.iter().map(row), "no snapshot is on its way")
}

fn differ(found: &[Differing], keys: Notation) -> String {
    let row = |found: &Differing| {
        [
            right("store", found.store_id),
            right("region", found.region_id),
            right("peer", found.peer_id),
            left("from", keys.start(&found.start_key.0)),
            left("to", keys.end(&found.end_key.0)),
            right("at index", found.index),
            left("hash", &found.hash),
            left("leader's hash", &found.leaders_hash),
        ]
    };
    table(found.iter().map(row), "no replica was found to differ from its leader's")
}

fn compacted(compactions: &[Compaction]) -> String {
    let row = |compaction: &Compaction| {
        let Compaction { store_id, disk_bytes_before, disk_bytes_after, .. } = *compaction;
        [right("store", store_id), right("before", bytes(disk_bytes_before)), right("after", bytes(disk_bytes_after))]
    };
    table(compactions.iter().map(row), "no store has compacted anything")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_snapshot_shows_how_far_it_is() {
        let answer = json!([
            {"store_id": 1, "region_id": 7, "direction": "outgoing", "peer_store_id": 4, "phase": "send",
             "bytes_done": 1 << 20, "bytes_total": 4 << 20, "seconds": 3, "cancelled": null},
            {"store_id": 4, "region_id": 8, "direction": "incoming", "peer_store_id": 1, "phase": "build",
             "bytes_done": 0, "bytes_total": 0, "seconds": 0, "cancelled": "a peer was removed"},
        ]);
        let shown = in_flight(&serde_json::from_value::<Vec<Snapshot>>(answer).unwrap());
        for part in ["to store 4", "1.00 MiB", "4.00 MiB", "25 %", "from store 1", "?", "a peer was removed"] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
        assert_eq!(in_flight(&[]), "no snapshot is on its way");
    }

    #[test]
    fn differing_replicas_are_named() {
        let answer = json!([{"store_id": 2, "region_id": 7, "start_key": "61", "end_key": "", "peer_id": 12,
            "index": 40, "hash": "00ff", "leaders_hash": "00fe"}]);
        let shown = differ(&serde_json::from_value::<Vec<Differing>>(answer).unwrap(), Notation::Escaped);
        for part in ["2", "7", "12", "a", "(last)", "40", "00ff", "00fe"] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
    }
}
