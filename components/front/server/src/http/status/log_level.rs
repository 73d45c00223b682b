//! `/log-level`: shows and changes the level of the process's log. A change lasts until the process ends.

use std::sync::{Arc, OnceLock};

use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::StatusCode;
use axum::routing::{MethodRouter, get};
use axum::{Extension, Json};
use observe::{LevelControl, level_name, parse_level};
use serde::Deserialize;
use serde_json::json;

use crate::http::error::{Answer, HttpError, refuse};

/// The control of the log, once the program has handed it to the node.
#[derive(Clone, Default)]
pub(super) struct LogLevel(Arc<OnceLock<LevelControl>>);

impl LogLevel {
    pub(super) fn attach(&self, control: &LevelControl) {
        self.0.get_or_init(|| control.clone());
    }

    /// The level in force, as the configuration writes it.
    pub(super) fn name(&self) -> Option<String> {
        self.0.get().map(|control| level_name(control.get()).to_ascii_lowercase())
    }
}

pub(super) fn methods() -> MethodRouter {
    get(show).post(set).fallback(async || refuse(StatusCode::METHOD_NOT_ALLOWED, "use GET or POST"))
}

async fn show(Extension(log): Extension<LogLevel>) -> Answer {
    Ok(Json(json!({ "level": log.name().ok_or_else(starting)? })))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wanted {
    level: String,
}

async fn set(Extension(log): Extension<LogLevel>, wanted: Result<Query<Wanted>, QueryRejection>) -> Answer {
    let level = parse_level(&wanted?.level).map_err(|error| refuse(StatusCode::BAD_REQUEST, error))?;
    log.0.get().ok_or_else(starting)?.set(level);
    show(Extension(log)).await
}

fn starting() -> HttpError {
    refuse(StatusCode::SERVICE_UNAVAILABLE, "the process is starting: wait, or start it with --log-level")
}
