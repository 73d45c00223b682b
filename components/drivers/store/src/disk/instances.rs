//! The instance ids of other stores, which are remembered for ever (D14).

use std::collections::BTreeMap;

use engine::{Durability, LogBatch, LogEngine, LogOp};
use parking_lot::{Mutex, RwLock};
use types::{InstanceId, StoreId};

/// What is remembered of other stores: which life of each was met first.
pub(crate) struct Instances {
    known: RwLock<BTreeMap<StoreId, InstanceId>>,
    /// Held while some are written, so that of two lives that come at once one is remembered. Readers do not wait for that.
    writing: Mutex<()>,
}

impl Instances {
    pub(crate) fn new(known: impl IntoIterator<Item = (StoreId, InstanceId)>) -> Self {
        Self { known: RwLock::new(known.into_iter().collect()), writing: Mutex::new(()) }
    }

    pub(crate) fn get(&self, store: StoreId) -> Option<InstanceId> {
        self.known.read().get(&store).copied()
    }

    pub(crate) fn all(&self) -> BTreeMap<StoreId, InstanceId> {
        self.known.read().clone()
    }

    /// Remembers those that are met for the first time, all or none of them. Durable when it returns.
    pub(crate) fn remember(&self, met: &[(StoreId, InstanceId)], log: &dyn LogEngine) -> engine::Result<()> {
        let is_new = |(store, _): &&(StoreId, InstanceId)| self.get(*store).is_none();
        if met.iter().all(|one| !is_new(&one)) {
            return Ok(());
        }
        let _writing = self.writing.lock();
        // Others may have been written since the first check.
        let new: Vec<_> = met.iter().filter(is_new).copied().collect();
        if new.is_empty() {
            return Ok(());
        }
        let ops = new.iter().map(|(store, instance)| LogOp::PutInstance { store: *store, instance: *instance });
        log.write(LogBatch { ops: ops.collect() }, Durability::Synced)?;
        // After the sync: no store is accepted on the strength of a record that a crash could undo (D14).
        self.known.write().extend(new);
        Ok(())
    }
}
