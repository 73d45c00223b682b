//! The heat map of the last hour. Each process keeps its own history, so the map outlasts the coordinator's leader.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use client::admin::{AdminClient, AskError, Whom, read};
use client::http::Method;
use overview::heat::{Column, HeatMap, Measure};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::json;

use super::history::{History, STEP};
use crate::http::error::{Answer, refuse};

/// The coordinator looks at every region for its answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The columns that the coordinator has given to this process.
pub(super) struct Heat {
    cluster: AdminClient,
    columns: History<Arc<Column>>,
    /// Why the last column is missing.
    last_error: Mutex<Option<String>>,
}

impl Heat {
    pub(super) fn new(cluster: &AdminClient) -> Self {
        Self { cluster: cluster.with_timeout(TIMEOUT), columns: History::new(), last_error: Mutex::default() }
    }

    pub(super) async fn record(self: Arc<Self>) {
        self.columns.record(|| self.ask()).await;
    }

    async fn ask(&self) -> Option<Arc<Column>> {
        let answer = self.cluster.pd(Method::Get, "/heat", None).await;
        let column = answer.and_then(|answer| read::<Column>(Whom::Pd, answer));
        *self.last_error.lock() = column.as_ref().err().map(|error| match error {
            AskError::Stranger { .. } | AskError::Refused { status: 404, .. } => {
                "The heat map needs Raftyard's coordinator, of version 0.2.0 or later.".to_owned()
            }
            error => format!("The map has no new figures: {}.", error.cause()),
        });
        // The bounds of this process hold, whichever version has answered.
        Some(Arc::new(Column::new(column.ok()?.bands)))
    }
}

#[derive(Deserialize)]
pub(super) struct Wanted {
    #[serde(default)]
    by: Measure,
}

pub(super) async fn show(State(heat): State<Arc<Heat>>, wanted: Result<Query<Wanted>, QueryRejection>) -> Answer {
    let measure = wanted?.0.by;
    let answer = tokio::task::spawn_blocking(move || {
        let columns = heat.columns.values();
        let map = HeatMap::new(&columns.iter().map(Option::as_deref).collect::<Vec<_>>(), measure);
        let mut answer = json!(map);
        answer["names"] = json!(map.names());
        answer["step_seconds"] = STEP.as_secs().into();
        answer["trouble"] = heat.last_error.lock().clone().into();
        Json(answer)
    });
    answer.await.map_err(|error| refuse(StatusCode::SERVICE_UNAVAILABLE, error))
}
