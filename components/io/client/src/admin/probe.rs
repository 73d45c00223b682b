//! Asks the stores how they do, and corrects what the coordinator remembers by their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use overview::Poll;
use overview::Probes;
use overview::answers::{Region, Store, StoreNow};
use overview::{Overview, RegionRow};
use serde::Deserialize;
use serde_json::{Value, json};
use types::StoreId;

use super::cluster::{AdminClient, read};
use super::error::Whom;
use super::gathered::Gathered;
use crate::http::Method;

/// How long a poll waits for each answer.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the stores that were not asked yet. Which stores are silent is for [`Probes::judge`] to say.
pub(super) async fn probe(probes: &mut Probes, cluster: &AdminClient, stores: &[Store]) {
    let is_new =
        |store: &&Store| !probes.answers.contains_key(&store.id()) && !probes.unanswered.contains_key(&store.id());
    let new = stores.iter().filter(is_new).cloned().collect();
    // An earlier release ignores the question mark.
    let gathered = Gathered::ask(cluster, new, Method::Get, "/status?vitals").await;
    for (store, answer) in gathered.answers {
        match read::<StoreNow>(Whom::Store(store), answer) {
            Ok(now) => _ = probes.answers.insert(store, now),
            Err(error) => _ = probes.unanswered.insert(store, error.cause()),
        }
    }
    probes.unanswered.extend(gathered.failed.into_iter().map(|(store, error)| (store, error.cause())));
    // An earlier release answers whoever is meant. And the first probe of a poll may not have known the cluster's id.
    for store in stores {
        if let Some(owner) = probes.answers.get(&store.id()).and_then(|now| other_owner(store, now)) {
            probes.answers.remove(&store.id());
            probes.unanswered.insert(store.id(), format!("{owner} answers at its address"));
        }
    }
}

/// Who has given an answer, if that is not the store. A process that starts tells no ids yet.
fn other_owner(store: &Store, now: &StoreNow) -> Option<String> {
    if now.cluster_id != 0 && store.store.cluster_id.is_some_and(|own| own != now.cluster_id) {
        return Some(format!("a server of another cluster ({})", now.cluster_id));
    }
    now.store_id.filter(|other| *other != store.store.id).map(|other| format!("store {other}"))
}

/// Asks these stores, of which the coordinator has just told.
async fn probe_anew(cluster: &AdminClient, stores: &[Store]) -> Probes {
    let mut probes = Probes::default();
    probe(&mut probes, &cluster.with_timeout(STATUS_TIMEOUT), stores).await;
    probes.judge(stores, true);
    probes
}

/// Adds to regions, as the coordinator tells them, what one poll of their stores shows: see [`annotate`]. A region
/// with members on damaged stores also gets the field `damaged_stores`. Adds nothing when the coordinator does not name
/// the stores.
pub async fn mark_regions(cluster: &AdminClient, answers: &mut [Value]) {
    let (stores, settings, balance) = tokio::join!(cluster.stores(), cluster.settings(), cluster.balance_if_served());
    let Ok(stores) = stores else { return };
    // Without the rules, the setting does not tell the number of a region's replicas.
    let (settings, balance) = settings.ok().zip(balance.ok()).unwrap_or_default();
    let regions: Vec<Region> = answers.iter().filter_map(|answer| Region::deserialize(answer).ok()).collect();
    // Other stores have no say in these regions.
    let holders: BTreeSet<u64> = regions.iter().flat_map(|region| &region.peers).map(|peer| peer.store_id).collect();
    let holders: Vec<Store> = stores.iter().filter(|store| holders.contains(&store.store.id)).cloned().collect();
    answers.iter_mut().for_each(|answer| mark_damage(answer, &holders));
    let mut probes = probe_anew(cluster, &holders).await;
    probes.miss_lost_stores(&stores, &regions);
    let poll = Poll { settings, balance, stores, probes, regions, ..Poll::default() };
    annotate(answers, &Overview::new(&poll, 0));
}

fn mark_damage(answer: &mut Value, stores: &[Store]) {
    let Ok(region) = Region::deserialize(&*answer) else { return };
    let damaged = stores.iter().filter(|store| store.is_damaged()).map(|store| store.store.id);
    let damaged: Vec<u64> = damaged.filter(|store| region.peers.iter().any(|peer| peer.store_id == *store)).collect();
    if !damaged.is_empty() {
        answer["damaged_stores"] = damaged.into();
    }
}

/// Adds the fields `has_quorum`, `ailments` and `missing_stores` to regions, as the coordinator tells them.
pub fn annotate(answers: &mut [Value], overview: &Overview) {
    let rows: BTreeMap<u64, &RegionRow> = overview.regions.iter().map(|row| (row.id, row)).collect();
    for answer in answers {
        let Some(row) = answer["id"].as_u64().and_then(|id| rows.get(&id)) else { continue };
        let missing = row.members.iter().filter(|member| member.is_missing());
        answer["has_quorum"] = row.has_quorum.into();
        answer["ailments"] = json!(row.conditions);
        answer["missing_stores"] = missing.map(|member| member.store).collect();
    }
}

/// Corrects stores, as the coordinator tells them: it remembers the last leader of a region until another one reports.
/// Adds the field `is_silent`.
pub async fn mark_stores(cluster: &AdminClient, answers: &mut [Value]) {
    let mut stores: Vec<Store> = answers.iter().filter_map(|answer| Store::deserialize(answer).ok()).collect();
    let _store_ids_alone_must_do = cluster.add_cluster_id(&mut stores).await;
    let mut probes = probe_anew(cluster, &stores).await;
    // Only the other stores can tell a dead store from a status port that is out of reach.
    if probes.unanswered.len() > probes.silent.len()
        && let Ok(all) = cluster.stores().await
    {
        probe(&mut probes, &cluster.with_timeout(STATUS_TIMEOUT), &all).await;
        probes.judge(&all, true);
    }
    for answer in answers.iter_mut().filter(|answer| answer["status"].is_object()) {
        let store = StoreId(answer["store"]["id"].as_u64().unwrap_or(0));
        let is_silent = probes.silent.contains(&store);
        answer["is_silent"] = is_silent.into();
        if is_silent {
            answer["status"]["leader_count"] = 0.into();
            answer["status"]["pending_peer_count"] = 0.into();
        } else if let Some(leaders) = probes.answers.get(&store).and_then(|now| now.leaders) {
            answer["status"]["leader_count"] = leaders.into();
        }
    }
}
