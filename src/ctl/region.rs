//! `raftyard ctl region`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use client::admin::{AdminClient, AskError, Watch, annotate, mark_regions, read};
use overview::RegionCondition;
use serde_json::{Value, json};
use types::{RegionId, StoreId};

use super::answers::{Peer, Region};
use super::args::{Measure, RegionArgs, RegionBy};
use super::error::{CtlError, Whom};
use super::keys::Notation;
use super::output::{Output, bytes, card, duration, left, list, right, table};

/// Shows regions.
pub async fn run(cluster: &AdminClient, output: Output, args: &RegionArgs) -> Result<(), CtlError> {
    match (&args.by, args.region) {
        (Some(RegionBy::Key { key }), _) => {
            let key = output.stored_key(output.keys.parse(key)?);
            let answer = marked(cluster, cluster.region_at_json(&output.borders.stored(key.clone())).await?).await;
            show_one(output, answer, || AskError::NoRegion(output.keys.show(&key)))
        }
        (Some(RegionBy::Thaw { region }), _) => thaw(cluster, output, RegionId(*region)).await,
        (Some(RegionBy::Top { limit, by }), _) => {
            let regions = cluster.regions_json(&[], usize::MAX).await?;
            let mut regions = top(regions, *limit, *by);
            mark_regions(cluster, &mut regions).await;
            show_many(output, regions, usize::MAX)
        }
        (None, Some(region)) => {
            let region = RegionId(region);
            let answer = marked(cluster, cluster.region_json(region).await?).await;
            show_one(output, answer, || AskError::UnknownRegion(region))
        }
        (None, None) => {
            let from = output.stored_key(output.keys.parse(args.from.as_deref().unwrap_or_default())?);
            if let Some(condition) = args.only {
                return unhealthy(cluster, output, from, condition, args.limit).await;
            }
            // One more than is shown tells whether there are more.
            let mut regions = cluster.regions_json(&output.borders.stored(from), args.limit.saturating_add(1)).await?;
            mark_regions(cluster, &mut regions).await;
            show_many(output, regions, args.limit)
        }
    }
}

/// Lists the regions that `raftyard ctl health` counts.
async fn unhealthy(
    cluster: &AdminClient,
    output: Output,
    from: Bytes,
    condition: RegionCondition,
    limit: usize,
) -> Result<(), CtlError> {
    let overview = Watch::new(cluster, Vec::new).overview().await;
    let ids: BTreeSet<u64> = overview.regions_from(&from, Some(condition)).map(|region| region.id).collect();
    let mut regions = cluster.regions_json(&output.borders.stored(from), usize::MAX).await?;
    regions.retain(|region| region["id"].as_u64().is_some_and(|id| ids.contains(&id)));
    if regions.is_empty() {
        return output.show(&json!({ "count": 0, "regions": [] }), || "there is no such region".to_owned());
    }
    annotate(&mut regions, &overview);
    show_many(output, regions, limit)
}

async fn marked(cluster: &AdminClient, mut region: Value) -> Value {
    mark_regions(cluster, std::slice::from_mut(&mut region)).await;
    region
}

/// No other region may have these keys: they are the neighbour's if the neighbour did take them over.
async fn thaw(cluster: &AdminClient, output: Output, region: RegionId) -> Result<(), CtlError> {
    let known = cluster.region(region).await?;
    let holder = cluster.region_at(&known.start_key.0).await?;
    if holder.id() != region {
        return Err(CtlError::Usage(format!(
            "region {} has the keys of region {region}: there is nothing to thaw",
            holder.id()
        )));
    }
    let answer = cluster.command(region, "thaw", None).await?;
    output.show(&answer, || format!("region {region} will serve again"))
}

fn show_one(output: Output, answer: Value, none: impl FnOnce() -> AskError) -> Result<(), CtlError> {
    let answer = output.borders.plain_json(answer);
    let region: Option<Region> = read(Whom::Pd, answer.clone())?;
    let region = region.ok_or_else(none)?;
    output.show(&answer, || one(&region, output.keys))
}

fn show_many(output: Output, mut answers: Vec<Value>, limit: usize) -> Result<(), CtlError> {
    let is_cut = answers.len() > limit;
    answers.truncate(limit);
    let answer = output.borders.plain_json(json!({ "count": answers.len(), "regions": answers }));
    let regions: Vec<Region> = read(Whom::Pd, answer["regions"].clone())?;
    output.show(&answer, || many(&regions, output.keys, is_cut))
}

/// The largest ones first.
fn top(mut regions: Vec<Value>, limit: usize, by: Measure) -> Vec<Value> {
    let field = match by {
        Measure::Size => "approximate_size",
        Measure::Keys => "approximate_keys",
        Measure::Written => "written_bytes",
        Measure::Read => "read_bytes",
    };
    regions.sort_by_key(|region| {
        // Sizes are in whole MiB: among small regions, keys tell which is larger.
        let [amount, keys] = [field, "approximate_keys"].map(|field| Reverse(region[field].as_u64()));
        (amount, keys, region["id"].as_u64())
    });
    regions.truncate(limit);
    regions
}

/// A table of regions, as the coordinator knows them.
fn many(regions: &[Region], keys: Notation, is_cut: bool) -> String {
    let row = |region: &Region| {
        let [from, to] = keys.borders(&region.start_key.0, &region.end_key.0);
        [
            right("region", region.id),
            left("from", from),
            left("to", to),
            right("leader", leader(region)),
            left("peers on", list(members(region).into_iter().map(peer))),
            right("size", size(region)),
            right("keys", key_count(region, "")),
            right("written", bytes(region.written_bytes)),
            left("health", health(region)),
        ]
    };
    let shown = table(regions.iter().map(row), "the coordinator knows no region yet");
    let Some(last) = regions.last().filter(|_| is_cut) else { return shown };
    format!("{shown}\n{}", keys.go_on("from", &last.end_key.0))
}

fn one(region: &Region, keys: Notation) -> String {
    card(&[
        ("region", region.id.to_string()),
        ("from", keys.start(&region.start_key.0)),
        ("to", keys.end(&region.end_key.0)),
        ("epoch", format!("conf_ver {}, version {}", region.epoch.conf_ver, region.epoch.version)),
        ("leader", leader(region)),
        ("peers", list(members(region).into_iter().map(|known| format!("{} on store {}", known.id, peer(known))))),
        ("size", size(region)),
        ("keys", key_count(region, "about ")),
        ("written", format!("{} in {} keys", bytes(region.written_bytes), region.written_keys)),
        ("read", format!("{} in {} keys", bytes(region.read_bytes), region.read_keys)),
        ("health", health(region)),
    ])
}

/// In whole MiB, as the coordinator counts: what is less is one of them.
fn size(region: &Region) -> String {
    match region.approximate_size {
        1 => "≤ 1 MiB".to_owned(),
        size => bytes(size << 20),
    }
}

/// An empty region reports one key, because zero means "not measured" to the coordinator.
fn key_count(region: &Region, about: &str) -> String {
    match region.approximate_keys {
        1 => "≤ 1".to_owned(),
        keys => format!("{about}{keys}"),
    }
}

/// By store, as people look for them.
fn members(region: &Region) -> Vec<&Peer> {
    let mut members: Vec<&Peer> = region.peers.iter().collect();
    members.sort_by_key(|peer| peer.store_id);
    members
}

fn leader(region: &Region) -> String {
    // The coordinator remembers a leader that is gone.
    let leader = region
        .leader_store()
        .filter(|store| region.has_quorum != Some(false) && !region.missing_stores.contains(&store.0));
    leader.map_or_else(|| "none".to_owned(), |StoreId(store)| store.to_string())
}

/// The store of a peer, and its role where that is not the ordinary one.
fn peer(peer: &Peer) -> String {
    match peer.role_name.as_str() {
        "" | "Voter" | "voter" => peer.store_id.to_string(),
        role => format!("{} ({role})", peer.store_id),
    }
}

/// What is wrong with a region, or that nothing is.
fn health(region: &Region) -> String {
    let mut wrong = Vec::new();
    if region.has_quorum == Some(false) {
        wrong.push("no quorum".to_owned());
    } else if region.leader_store().is_none() {
        wrong.push("no leader is known".to_owned());
    }
    for (condition, words) in [
        (RegionCondition::Frozen, "frozen"),
        (RegionCondition::Stalled, "takes no write"),
        (RegionCondition::LacksReplica, "lacks a replica"),
        (RegionCondition::NotIsolated, "not isolated"),
    ] {
        wrong.extend(region.conditions.contains(&condition).then(|| words.to_owned()));
    }
    let is_down = |store: u64| region.down_peers.iter().any(|down| down.peer.store_id == store);
    for store in region.missing_stores.iter().filter(|store| !is_down(**store)) {
        wrong.push(format!("store {store} is out of reach"));
    }
    for down in &region.down_peers {
        let silent = duration(Duration::from_secs(down.down_seconds));
        wrong.push(format!("store {} silent for {silent}", down.peer.store_id));
    }
    let is_there = |peer: &&Peer| !is_down(peer.store_id) && !region.missing_stores.contains(&peer.store_id);
    for pending in region.pending_peers.iter().filter(is_there) {
        wrong.push(format!("store {} catches up", pending.store_id));
    }
    wrong.extend(region.damaged_stores.iter().map(|store| format!("store {store} is damaged")));
    if wrong.is_empty() { "ok".to_owned() } else { wrong.join("; ") }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn answer(id: u64, size: u64, keys: u64) -> Value {
        json!({
            "id": id, "start_key": "", "end_key": "6DFF", "epoch": {"conf_ver": 5, "version": 2},
            "peers": [
                {"id": 11, "store_id": 1, "role": 0, "role_name": "Voter"},
                {"id": 12, "store_id": 2, "role": 1, "role_name": "Learner"},
            ],
            "leader": {"id": 11, "store_id": 1, "role": 0, "role_name": "Voter"},
            "down_peers": [], "pending_peers": [],
            "written_bytes": 2048, "approximate_size": size, "approximate_keys": keys,
        })
    }

    fn region() -> Region {
        serde_json::from_value(answer(9, 96, 1000)).unwrap()
    }

    #[test]
    fn a_region_has_a_row() {
        let shown = many(&[region()], Notation::Escaped, false);
        for part in ["9", "(first)", r"m\377", "1, 2 (Learner)", "96.00 MiB", "1000", "2.00 KiB", "ok"] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
        assert!(many(&[region()], Notation::Hex, false).contains("6DFF"));
        assert!(many(&[region()], Notation::Hex, true).ends_with("… and more: go on with --from '6DFF'"));
    }

    #[test]
    fn a_region_has_a_card() {
        let shown = one(&region(), Notation::Escaped);
        for part in ["conf_ver 5, version 2", "11 on store 1, 12 on store 2 (Learner)", "size     96.00 MiB"] {
            assert!(shown.contains(part), "{part} is missing in\n{shown}");
        }
    }

    #[test]
    fn an_empty_region_is_not_said_to_have_a_key() {
        assert!(one(&Region { approximate_keys: 1, ..region() }, Notation::Escaped).contains("keys     ≤ 1\n"));
    }

    #[test]
    fn what_is_wrong_is_said() {
        let mut sick = region();
        sick.leader = None;
        sick.down_peers = serde_json::from_value(json!([{"peer": {"store_id": 2}, "down_seconds": 65}])).unwrap();
        sick.pending_peers = serde_json::from_value(json!([{"store_id": 3}])).unwrap();
        assert_eq!(health(&sick), "no leader is known; store 2 silent for 1 min 5 s; store 3 catches up");
        assert_eq!(health(&region()), "ok");
        let empty_leader = Region { leader: Some(Peer::default()), ..region() };
        assert_eq!((leader(&empty_leader).as_str(), health(&empty_leader).as_str()), ("none", "no leader is known"));
        let lost = Region { has_quorum: Some(false), ..region() };
        assert_eq!((leader(&lost).as_str(), health(&lost).as_str()), ("none", "no quorum"));
    }

    #[test]
    fn a_dead_store_neither_leads_nor_catches_up() {
        let short = Region { conditions: vec![RegionCondition::LacksReplica], missing_stores: vec![1], ..region() };
        let short = Region { pending_peers: short.peers[..1].to_vec(), ..short };
        assert_eq!(
            (leader(&short).as_str(), health(&short).as_str()),
            ("none", "lacks a replica; store 1 is out of reach")
        );
    }

    #[test]
    fn a_region_on_a_damaged_store_is_not_ok() {
        assert_eq!(health(&Region { damaged_stores: vec![2], ..region() }), "store 2 is damaged");
    }

    #[test]
    fn the_largest_come_first() {
        let regions = vec![answer(1, 10, 5), answer(2, 30, 1), answer(3, 20, 9), answer(4, 30, 2)];
        let ids = |by| {
            let top = top(regions.clone(), 3, by);
            top.iter().map(|region| region["id"].as_u64().unwrap()).collect::<Vec<_>>()
        };
        assert_eq!(ids(Measure::Size), [4, 2, 3]);
        assert_eq!(ids(Measure::Keys), [3, 1, 4]);
    }
}
