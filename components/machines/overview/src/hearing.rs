//! Asks the stores how they do, and corrects what the placement driver remembers by their answers.

use std::collections::{BTreeMap, BTreeSet};

use client::http::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use types::StoreId;

use crate::answers::{Region, Store, StoreNow};
use crate::cluster::{Cluster, read};
use crate::error::Whom;
use crate::gathered::Gathered;
use crate::overview::{Overview, RegionRow};
use crate::quorum::Voices;
use crate::told::Told;
use crate::watch::PATIENCE;

impl Voices {
    /// Asks the stores that were not asked yet. Which stores are silent is for [`judge`](Self::judge) to say.
    pub(crate) async fn hear(&mut self, cluster: &Cluster, stores: &[Store]) {
        let is_new =
            |store: &&Store| !self.answers.contains_key(&store.id()) && !self.unanswered.contains_key(&store.id());
        let stores = stores.iter().filter(is_new).cloned().collect();
        // An earlier release ignores the question mark.
        let gathered = Gathered::ask(cluster, stores, Method::Get, "/status?vitals").await;
        for (store, answer) in gathered.answers {
            match read::<StoreNow>(Whom::Store(store), answer) {
                Ok(StoreNow { store_id: Some(other), .. }) if other != store.0 => {
                    self.unanswered.insert(store, format!("store {other} answers at its address"));
                }
                Ok(now) => _ = self.answers.insert(store, now),
                Err(error) => _ = self.unanswered.insert(store, error.cause()),
            }
        }
        self.unanswered.extend(gathered.failed.into_iter().map(|(store, error)| (store, error.cause())));
    }

    /// Asks these stores, of which the placement driver has just told.
    async fn of(cluster: &Cluster, stores: &[Store]) -> Self {
        let mut voices = Self::default();
        voices.hear(&cluster.patient(PATIENCE), stores).await;
        voices.judge(stores, true);
        voices
    }
}

/// Adds to regions, as the placement driver tells them, what one look at their stores shows: see [`annotate`]. Adds nothing when the
/// placement driver does not name the stores.
pub async fn mark_regions(cluster: &Cluster, answers: &mut [Value]) {
    let (Ok(mut stores), settings) = tokio::join!(cluster.stores(), cluster.settings()) else { return };
    let regions: Vec<Region> = answers.iter().filter_map(|answer| Region::deserialize(answer).ok()).collect();
    // Other stores have no say in these regions.
    let holders: BTreeSet<u64> = regions.iter().flat_map(|region| &region.peers).map(|peer| peer.store_id).collect();
    stores.retain(|store| holders.contains(&store.store.id));
    let mut voices = Voices::of(cluster, &stores).await;
    voices.miss_lost_stores(&stores, &regions);
    let told = Told { settings: settings.unwrap_or_default(), voices, regions, ..Told::default() };
    annotate(answers, &Overview::new(&told, 0));
}

/// Adds the fields `has_quorum`, `ailments` and `missing_stores` to regions, as the placement driver tells them.
pub fn annotate(answers: &mut [Value], overview: &Overview) {
    let rows: BTreeMap<u64, &RegionRow> = overview.regions.iter().map(|row| (row.id, row)).collect();
    for answer in answers {
        let Some(row) = answer["id"].as_u64().and_then(|id| rows.get(&id)) else { continue };
        let missing = row.members.iter().filter(|member| member.is_missing());
        answer["has_quorum"] = row.has_quorum.into();
        answer["ailments"] = json!(row.ailments);
        answer["missing_stores"] = missing.map(|member| member.store).collect();
    }
}

/// Corrects stores, as the placement driver tells them: it remembers the last leader of a region until another one reports.
pub async fn mark_stores(cluster: &Cluster, answers: &mut [Value]) {
    let stores: Vec<Store> = answers.iter().filter_map(|answer| Store::deserialize(answer).ok()).collect();
    let voices = Voices::of(cluster, &stores).await;
    for answer in answers.iter_mut().filter(|answer| answer["status"].is_object()) {
        let store = StoreId(answer["store"]["id"].as_u64().unwrap_or(0));
        if voices.silent.contains(&store) {
            answer["status"]["leader_count"] = 0.into();
            answer["status"]["pending_peer_count"] = 0.into();
        } else if let Some(leaders) = voices.answers.get(&store).and_then(|now| now.leaders) {
            answer["status"]["leader_count"] = leaders.into();
        }
    }
}
