//! The commands of a store's status port. `raftyard ctl` sends them.

use std::sync::Arc;
use std::time::Duration;

use ::region::Role;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::StatusCode;
use axum::routing::{MethodRouter, post};
use axum::{Json, Router};
use bytes::Bytes;
use overview::answers::{Compaction, Descriptor, Peer};
use serde::Deserialize;
use serde_json::{Value, json};
use services::kv::Transactions;
use services::kv::moves::{Splits, ask, inspect};
use slog::{Logger, info, warn};
use store::{RegionView, StoreHandle};
use tokio::sync::Semaphore;
use types::{KeyRange, RequestError, RequestHeader, StoreId};

use super::parse_region;
use crate::http::error::{Answer, HttpError, from_hex, refuse};

/// Largest body that is read.
const MAX_BODY_BYTES: usize = 1 << 20;

/// How long a compaction waits until a replica has applied the deletes of a GC pass.
const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Does what people ask of a store.
pub struct StoreOperations {
    store: StoreHandle,
    splits: Splits,
    transactions: Option<Transactions>,
    logger: Logger,
    /// One compaction at a time: each reads and writes as fast as the disk can.
    compaction: Arc<Semaphore>,
}

impl StoreOperations {
    /// The commands of `store`. With `transactions`, a compaction deletes old versions first.
    pub fn new(store: StoreHandle, splits: Splits, transactions: Option<Transactions>, logger: Logger) -> Self {
        Self { store, splits, transactions, logger, compaction: Arc::new(Semaphore::new(1)) }
    }

    /// The paths of the status port.
    pub fn routes(self) -> Router {
        let post = |method: MethodRouter<Arc<Self>>| {
            method.fallback(async || refuse(StatusCode::METHOD_NOT_ALLOWED, "use POST"))
        };
        Router::new()
            .route("/regions/{id}/split", post(self::post(split)))
            .route("/regions/{id}/transfer", post(self::post(transfer)))
            .route("/regions/{id}/thaw", post(self::post(thaw)))
            .route("/regions/{id}/consistency-check", post(self::post(check_consistency)))
            .route("/compact", post(self::post(compact)))
            .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
            .with_state(Arc::new(self))
    }

    /// A region that this store leads.
    fn led(&self, id: &str) -> Result<RegionView, HttpError> {
        let region = parse_region(id)?;
        let view = self.store.region(region).ok_or(RequestError::RegionNotFound { region })?;
        if view.role != Role::Leader {
            return Err(RequestError::NotLeader { region, leader: view.leader }.into());
        }
        Ok(view)
    }

    /// Deletes the old versions in the store's part of a range (T20). Stops at the first failed GC pass: each may take
    /// a timeout.
    async fn gc(&self, range: &KeyRange) -> Result<(), String> {
        let Some((_, tasks)) = self.transactions.as_ref().and_then(Transactions::tasks) else { return Ok(()) };
        let advanced = tasks.advance_safe_points().await;
        let mut outcome = advanced.map_err(|error| format!("the safe point does not advance: {error}"));
        for region in self.store.regions().into_iter().map(|view| view.descriptor) {
            let part = region.range.intersect(range);
            if region.is_system() || part.is_empty() {
                continue;
            }
            tasks
                .gc_up_to_safe_point(&part)
                .await
                .map_err(|error| format!("the GC pass of region {} has failed: {error}", region.id))?;
            // Before the compaction, which frees only the space of the deletes that this replica has applied.
            let header = RequestHeader { region_id: region.id, epoch: region.epoch, ..RequestHeader::default() };
            let deadline = self.store.now() + APPLY_TIMEOUT;
            let applied = ask(|responder| self.store.catch_up(header, deadline, responder)).await;
            outcome =
                outcome.and(applied.map_err(|error| format!("the replica of region {} is behind: {error}", region.id)));
        }
        outcome
    }
}

type Store = State<Arc<StoreOperations>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    keys: Vec<String>,
}

async fn split(State(store): Store, Path(id): Path<String>, keys: Result<Json<Keys>, JsonRejection>) -> Answer {
    let keys: Result<Vec<Bytes>, HttpError> = keys?.0.keys.iter().map(|key| from_hex(key).map(Bytes::from)).collect();
    let region = store.led(&id)?.descriptor;
    let regions = store.splits.split(&region, keys?).await?;
    let regions: Vec<_> = regions.iter().map(|region| Descriptor::new(region, Peer::of_store)).collect();
    Ok(Json(json!({ "regions": regions })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Destination {
    to_store: u64,
}

async fn transfer(
    State(store): Store,
    Path(id): Path<String>,
    to: Result<Query<Destination>, QueryRejection>,
) -> Answer {
    let to = StoreId(to?.0.to_store);
    let region = store.led(&id)?.descriptor.id;
    ask(|responder| store.store.transfer_leader(region, to, responder)).await?;
    info!(store.logger, "leader transferred on request"; "region_id" => region.0, "to_store" => to.0);
    Ok(Json(json!({ "region_id": region.0, "leader_store_id": to.0 })))
}

/// The neighbour decides as long as its peer here has not passed the epoch of the freeze.
async fn thaw(State(store): Store, Path(id): Path<String>) -> Answer {
    let region = store.led(&id)?.descriptor.id;
    let freeze = inspect(&store.store, region).await.and_then(|status| status.freeze);
    let freeze = freeze.ok_or_else(|| refuse(StatusCode::CONFLICT, format!("region {region} is not frozen")))?;
    let awaited = freeze.target_epoch;
    let epoch = store.store.region(freeze.target).map(|target| target.descriptor.epoch);
    if epoch.is_some_and(|epoch| epoch.version <= awaited.version && epoch.conf_ver <= awaited.conf_ver) {
        let words = format!("region {} is on this store, and decides by itself: wait for it", freeze.target);
        return Err(refuse(StatusCode::CONFLICT, words));
    }
    store.store.thaw(region, freeze.index);
    info!(store.logger, "region thawed on request"; "region_id" => region.0, "target_id" => freeze.target.0);
    Ok(Json(json!({ "region_id": region.0, "target_region_id": freeze.target.0 })))
}

/// A store whose replica differs says so in its `/status`.
async fn check_consistency(
    State(store): Store,
    Path(id): Path<String>,
) -> Result<(StatusCode, Json<Value>), HttpError> {
    let region = store.led(&id)?.descriptor.id;
    store.store.check_consistency(region);
    Ok((StatusCode::ACCEPTED, Json(json!({ "region_id": region.0 }))))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Range {
    #[serde(default)]
    start_key: String,
    #[serde(default)]
    end_key: String,
}

async fn compact(State(store): Store, range: Result<Query<Range>, QueryRejection>) -> Answer {
    let Range { start_key, end_key } = range?.0;
    let range = KeyRange::new(from_hex(&start_key)?, from_hex(&end_key)?);
    let permit = Arc::clone(&store.compaction).try_acquire_owned();
    let permit = permit.map_err(|_| refuse(StatusCode::CONFLICT, "a compaction is under way: wait for its end"))?;
    let state = Arc::clone(&store.store.engines().state);
    info!(store.logger, "compaction begins on request"; "range" => %range);
    let before = state.statistics().disk_bytes;
    let gc_error = store.gc(&range).await.err();
    if let Some(reason) = &gc_error {
        warn!(store.logger, "the compaction keeps some old versions"; "reason" => reason);
    }
    let handle = store.store.clone();
    let compacting = tokio::task::spawn_blocking(move || {
        // It goes on when the caller has stopped waiting, and keeps others out until its end.
        let _permit = permit;
        handle.compact(&range).map(|()| state.statistics().disk_bytes)
    });
    let after = compacting.await.map_err(|error| refuse(StatusCode::INTERNAL_SERVER_ERROR, error))?;
    let after = after.map_err(|cause| refuse(StatusCode::INSUFFICIENT_STORAGE, cause))?;
    info!(store.logger, "compaction ended"; "disk_bytes_before" => before, "disk_bytes_after" => after);
    Ok(Json(json!(Compaction {
        disk_bytes_before: before,
        disk_bytes_after: after,
        gc_error,
        ..Compaction::default()
    })))
}
