//! Opening a store, and the two ways to run it: step by step on one thread, or on threads of its own.
//!
//! Both drivers run the same workers. A driver only decides when and on which thread a worker steps.

mod stepper;
pub mod threads;

use std::sync::Arc;

use engine::{Durability, LogBatch, LogEngine, LogOp};
use region::Restored;
use slog::{info, warn};

use crate::config::StoreConfig;
use crate::env::{Engines, Env, StoreEnv};
use crate::error::StoreError;
use crate::handle::StoreHandle;
use crate::lifecycle::Claims;
use crate::parts::StoreParts;
use crate::restart::{Recovered, recover, replay_targets};

pub use self::stepper::{Bystanders, Stepper};

/// A store that was opened and does not run yet.
pub struct Store {
    parts: Arc<StoreParts>,
}

impl Store {
    /// Opens a bootstrapped store: reads both engines, checks that they fit each other, and restores every peer (D8).
    ///
    /// # Errors
    /// When the store is not bootstrapped, when an engine fails, or when the engines contradict each other.
    pub fn open(mut config: StoreConfig, engines: Engines, outside: StoreEnv) -> Result<Self, StoreError> {
        if let Some(warning) = config.fit_to_transport() {
            warn!(outside.logger, "{}", warning);
        }
        if config.log_writer_thread {
            // Then no two batches on their way to the log engine have a region in common (D19).
            config.region.capacities.unwritten_readies = 1;
        }
        // Before the restart writes: its writes could make up for lost ones (H3).
        let opened_at = engines.log.synced_to();
        let Recovered { ident, peers, claims, ends, next_snapshot } = recover(&engines, &outside.logger)?;
        fail_point!("open-recovered");
        let env = Env::new(ident, config, engines, outside, replay_targets(&peers));
        let parts = StoreParts::new(env, Claims::new(claims).knowing(ends), next_snapshot, opened_at)?;
        let env = &parts.env;
        // Before any region takes a write (D18).
        parts.disk.begin_pass();
        delete_truncated(&*env.engines.log, &peers)?;
        fail_point!("open-logs-deleted");
        for restored in peers {
            parts.lifecycle.start_restored(restored)?;
        }
        let count = parts.regions.table().len();
        env.metrics.regions.set(count as i64);
        info!(env.logger, "store opened";
            "cluster_id" => ident.cluster.0, "instance" => format!("{:016x}", ident.instance.0),
            "regions" => count, "replaying" => env.status.replaying());
        Ok(Self { parts: Arc::new(parts) })
    }

    /// The handle for requests to the store.
    pub fn handle(&self) -> StoreHandle {
        StoreHandle::new(Arc::clone(&self.parts))
    }
}

/// Deletes what a compaction before the restart made unneeded: what S holds when it is opened is durable (D5).
fn delete_truncated(log: &dyn LogEngine, regions: &[Restored]) -> Result<(), StoreError> {
    let delete = |restored: &Restored| LogOp::DeleteTo {
        region: restored.descriptor.id,
        peer: restored.peer.id,
        end: restored.apply_state.truncated.next(),
    };
    let batch = LogBatch { ops: regions.iter().map(delete).collect() };
    if !batch.is_empty() {
        log.write(batch, Durability::Buffered)?;
    }
    Ok(())
}
