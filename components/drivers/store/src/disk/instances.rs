//! The instance ids of other stores, which are remembered for ever (D14).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::{Durability, LogBatch, LogEngine, LogOp};
use parking_lot::{Mutex, RwLock};
use types::{InstanceId, StoreId, planted};

/// What is remembered of other stores: which life of each was met first.
pub(crate) struct Instances {
    known: RwLock<BTreeMap<StoreId, InstanceId>>,
    /// Held while some are written, so that of two lives that come at once one is remembered. Readers do not wait for
    /// that.
    writing: Mutex<()>,
    /// Spares each message the lock, in a cluster that never had a recovery.
    has_bans: AtomicBool,
}

impl Instances {
    pub(crate) fn new(known: impl IntoIterator<Item = (StoreId, InstanceId)>) -> Self {
        let known: BTreeMap<_, _> = known.into_iter().collect();
        let has_bans = AtomicBool::new(known.values().any(|instance| *instance == InstanceId::BANNED));
        Self { known: RwLock::new(known), writing: Mutex::new(()), has_bans }
    }

    pub(crate) fn get(&self, store: StoreId) -> Option<InstanceId> {
        self.known.read().get(&store).copied()
    }

    pub(crate) fn is_banned(&self, store: StoreId) -> bool {
        self.has_bans.load(Ordering::Acquire) && self.get(store) == Some(InstanceId::BANNED)
    }

    /// Replaces the disks of these stores by one that no store has (U3). Durable when it returns.
    pub(crate) fn ban(&self, stores: &[StoreId], log: &dyn LogEngine) -> engine::Result<()> {
        let _writing = self.writing.lock();
        // Before the ban: an earlier release would know nothing of the recovery fences that follow.
        if !planted!("format-not-raised") {
            log.raise_format()?;
        }
        let ops = stores.iter().map(|store| LogOp::PutInstance { store: *store, instance: InstanceId::BANNED });
        log.write(LogBatch { ops: ops.collect() }, Durability::Synced)?;
        self.known.write().extend(stores.iter().map(|store| (*store, InstanceId::BANNED)));
        self.has_bans.store(true, Ordering::Release);
        Ok(())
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
