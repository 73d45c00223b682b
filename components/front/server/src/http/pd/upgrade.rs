//! The cluster's level over HTTP (C17).

use axum::Json;
use axum::extract::State;
use metadata::{Change, CoordinatorError, StoreHealth, StoreView, View};
use overview::upgrade::{HAS_BEGUN, StoreLevels, Upgrade};
use serde_json::json;
use services::pd::bridge::Bridge;
use slog::info;
use types::level;

use super::Answer;

pub(super) async fn show(State(bridge): State<Bridge>) -> Answer {
    let query = |view: View<'_>| {
        Ok(Upgrade {
            level: view.level(),
            demanded_level: view.demanded_level(),
            newest_level: level::NEWEST,
            stores: view.stores(true).map(levels).collect(),
        })
    };
    Ok(Json(json!(bridge.query(query).await?)))
}

fn levels(store: StoreView<'_>) -> StoreLevels {
    let stats = store.stats.filter(|_| store.health == StoreHealth::Up);
    StoreLevels {
        store_id: store.record.description.id.0,
        address: store.record.description.address.clone(),
        program_level: stats.map(|stats| stats.program_level),
        data_level: stats.map(|stats| stats.data_level),
    }
}

pub(super) async fn finish(State(bridge): State<Bridge>) -> Answer {
    match bridge.ask(|reply| Change::FinishUpgrade { reply }).await {
        Err(CoordinatorError::Invalid { mut reason }) => {
            if bridge.query(|view| Ok(view.demanded_level())).await? == level::NEWEST {
                reason += &format!("; the finish {HAS_BEGUN}");
            }
            Err(CoordinatorError::Invalid { reason })
        }
        outcome => outcome,
    }?;
    info!(bridge.logger(), "a step of the upgrade's end is done"; "cluster_level" => level::NEWEST);
    show(State(bridge)).await
}
