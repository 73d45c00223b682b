//! Stops the whole store at its first fatal error or panic (D15).

use std::sync::Arc;

use region::RegionError;
use slog::crit;
use types::RegionId;

use crate::env::{Env, catch};
use crate::error::StoreError;
use crate::layers::Layers;
use crate::peer::Router;
use crate::reads::Reads;

/// Takes the failures of all workers.
pub(crate) struct Supervisor {
    env: Arc<Env>,
    router: Arc<Router>,
    reads: Arc<Reads>,
    layers: Arc<Layers>,
}

impl Supervisor {
    pub(super) fn new(env: &Arc<Env>, router: &Arc<Router>, reads: &Arc<Reads>, layers: &Arc<Layers>) -> Self {
        Self { env: Arc::clone(env), router: Arc::clone(router), reads: Arc::clone(reads), layers: Arc::clone(layers) }
    }

    /// Stops everything because of a fatal error. Only the first error is reported.
    pub(crate) fn fail(&self, error: StoreError) {
        let env = &self.env;
        let error = match error {
            StoreError::Region(lost @ RegionError::LostEntries { .. }) => {
                StoreError::WentBack { store: env.ident.store, cause: lost.to_string() }
            }
            error => error,
        };
        let is_first = env.status.fail();
        // After the change of state: no poller may vote during this write. Before the report, which may end the
        // process.
        if let StoreError::WentBack { cause, .. } = &error {
            self.reads.repair().record_went_back(cause);
        }
        if is_first {
            // Before the observer, which ends the process: the next start must run no compaction (H2).
            if let Some(error) = error.of_engine() {
                self.reads.repair().record_stop(error);
            }
            // Before the queues stop: the operations that end by the stop give this reason.
            env.observer.store_failed(&error);
            crit!(env.logger, "the store cannot go on and stops";
                "store_id" => env.ident.store.0, "code" => error.code().0, "error" => %error);
            env.metrics.critical_errors.inc();
        }
        self.router.stop();
        self.reads.stop();
        self.layers.stop();
        env.watchers.end();
    }

    /// Does a step of a worker, if the store runs. An error or a panic stops the store.
    pub(crate) fn guard<T>(&self, step: impl FnOnce() -> Result<T, StoreError>) -> Option<T> {
        self.env.status.is_running().then(|| self.check(catch(step), RegionId(0))).flatten()
    }

    /// Returns the result of a step that ran under [`catch`], or stops the store. `region` is the last region of the
    /// step.
    pub(crate) fn check<T>(&self, outcome: Result<Result<T, StoreError>, String>, region: RegionId) -> Option<T> {
        let result = outcome.unwrap_or_else(|cause| Err(StoreError::Panic { region, cause }));
        result.map_err(|error| self.fail(error)).ok()
    }
}
