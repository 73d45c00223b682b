//! Puts the regions and the coordinator of a cluster on chosen stores.

use std::time::Duration;

use bytes::Bytes;
use client::admin::{AdminClient, AskError, Borders};
use client::http::Method;
use serde_json::json;
use tokio::runtime::Runtime;
use types::StoreId;

use super::service::Service;
use crate::harness::wait;

/// Only a hang takes so long.
const TIMEOUT: Duration = Duration::from_secs(180);
const PAUSE: Duration = Duration::from_millis(200);

/// The first key of a region, and the places of its three stores. The first store leads.
pub type Place = (Bytes, [usize; 3]);

/// Pauses the schedulers, cuts the regions, and moves them. Among three stores, the first one gets the coordinator.
///
/// # Errors
/// When the cluster refuses, or a region does not arrive.
pub fn place(service: &Service, regions: &[Place], runtime: &Runtime) -> Result<(), String> {
    let admin = AdminClient::new(service.endpoints().to_vec(), TIMEOUT);
    let stores = regions.iter().flat_map(|(_, stores)| stores).max().map_or(0, |last| last + 1);
    let mut ids = Vec::new();
    settle("all stores to join", runtime, async || {
        let known = admin.stores().await?;
        let id = |at| known.iter().find(|known| known.store.address == service.address(at)).map(|known| known.store.id);
        ids = (0..stores).filter_map(id).collect();
        Ok(ids.len() == stores)
    })?;
    let mut borders = Vec::new();
    settle("the splits", runtime, async || {
        admin.pause("all", None).await?;
        admin.pd(Method::Post, "/config", Some(json!({ "store-limit": 10_000, "low-space-ratio": 1 }))).await?;
        let kind = Borders::of(admin.kind().await?);
        borders = regions.iter().map(|(key, _)| kind.stored(key.clone())).collect();
        // The first region begins with the empty key.
        admin.split(&borders[1..]).await.map(|_| true)
    })?;
    settle("the moves of regions", runtime, async || {
        let mut is_done = true;
        for (border, (_, places)) in borders.iter().zip(regions) {
            let (region, wanted) = (admin.region_at(border).await?, places.map(|at| ids[at]));
            let held = Vec::from_iter(region.peers.iter().map(|peer| peer.store_id));
            let to = wanted.iter().find(|store| !held.contains(store));
            let from = held.iter().find(|store| !wanted.contains(store));
            let name = match (from, to) {
                (Some(_), Some(_)) => "transfer-peer",
                (None, None) if region.leader_store() == Some(StoreId(wanted[0])) => continue,
                _ => "transfer-leader",
            };
            is_done = false;
            let to = to.unwrap_or(&wanted[0]);
            let request = json!({ "name": name, "region_id": region.id, "from_store_id": from, "to_store_id": to });
            // A region refuses while its last move is under way.
            let _ = admin.add_operator(request).await;
        }
        Ok(is_done)
    })?;
    if stores > 3 {
        return Ok(());
    }
    settle("the move of the coordinator", runtime, async || {
        if admin.hosting().await?.leader == Some(ids[0]) {
            return Ok(true);
        }
        admin.transfer_coordinator(StoreId(ids[0])).await.map(|()| false)
    })
}

/// Repeats a step until it gives `true`.
fn settle(what: &str, runtime: &Runtime, mut step: impl AsyncFnMut() -> Result<bool, AskError>) -> Result<(), String> {
    let mut last = Ok(false);
    let waited = wait::until(what, TIMEOUT, || {
        wait::pause(PAUSE);
        last = runtime.block_on(step());
        matches!(last, Ok(true))
    });
    waited.map_err(|late| format!("{late}; the last answer: {last:?}"))
}
