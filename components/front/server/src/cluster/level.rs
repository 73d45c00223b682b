//! A store's heartbeats tell its levels, and their answers raise the level of its data directory (C17).

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use client::PdClient;
use node::agent::{Answer, Call, Outcome};
use slog::{Logger, warn};
use tokio::task::spawn_blocking;
use types::level;

use super::calls::call;
use crate::data_dir::role::{demand_level, demanded_level};

pub(crate) struct DataLevel {
    data_dir: PathBuf,
    /// The level that the directory is known to demand.
    written: AtomicU32,
    /// The level that the cluster is known to have reached. Features of this process read it.
    reached: Arc<AtomicU32>,
    logger: Logger,
}

impl DataLevel {
    pub(crate) fn new(data_dir: PathBuf, reached: Arc<AtomicU32>, logger: Logger) -> Self {
        Self { written: demanded_level(&data_dir).into(), data_dir, reached, logger }
    }

    /// Makes any call of the agent.
    pub(super) async fn call(&self, pd: &PdClient, mut request: Call) -> Outcome {
        let written = self.written.load(Ordering::Relaxed);
        if let Call::StoreHeartbeat { stats, .. } = &mut request {
            (stats.program_level, stats.data_level) = (level::NEWEST, written);
        }
        let outcome = call(pd, request).await;
        if let Ok(Answer::StoreHeartbeat(answer)) = &outcome {
            self.reached.fetch_max(answer.reached_level, Ordering::Relaxed);
        }
        if let Ok(Answer::StoreHeartbeat(answer)) = &outcome
            && answer.level > written
        {
            let (data_dir, level) = (self.data_dir.clone(), answer.level);
            match spawn_blocking(move || demand_level(&data_dir, level)).await {
                Ok(Ok(())) => self.written.store(level, Ordering::Relaxed),
                Ok(Err(reason)) => {
                    warn!(self.logger, "the cluster's level is not on the disk yet"; "reason" => %reason)
                }
                Err(_ended) => {}
            }
        }
        outcome
    }
}
