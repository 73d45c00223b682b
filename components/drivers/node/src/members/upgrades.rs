//! Which members of a static cluster run version 0.2 or later, and so know guarded batches and reads of many keys.
//!
//! Such a member tells its [`Setup`](super::agreement::Setup) with each card, and earlier releases tell none. A member
//! keeps this knowledge over a restart: otherwise it would refuse these operations for as long as another member is
//! down.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::{Mutex, RwLock};
use types::StoreId;

/// Writes down whether a member is upgraded. May block.
pub type RecordUpgrade = Box<dyn Fn(StoreId, bool) + Send>;

/// What a member knows of the releases of the others.
#[derive(Default)]
pub(crate) struct Upgrades {
    known: RwLock<BTreeMap<StoreId, bool>>,
    /// Locked during each change, so that the disk gets the changes in order. Operations never take this lock.
    record: Mutex<Option<RecordUpgrade>>,
}

impl Upgrades {
    pub(super) fn is_upgraded(&self, store: StoreId) -> bool {
        self.known.read().get(&store) == Some(&true)
    }

    /// Takes the result of an introduction. A member may also have gone back to an earlier release.
    pub(super) fn learn(&self, store: StoreId, is_upgraded: bool) {
        let record = self.record.lock();
        let before = self.known.write().insert(store, is_upgraded);
        if let Some(record) = record.as_ref().filter(|_| before != Some(is_upgraded)) {
            record(store, is_upgraded);
        }
    }

    /// Takes the upgraded members of the last run, and records all differences from them. The introductions of this run
    /// are newer.
    pub(crate) fn keep(&self, recorded: &BTreeSet<StoreId>, record: RecordUpgrade) {
        let mut slot = self.record.lock();
        let met = self.known.read().clone();
        self.known.write().extend(recorded.iter().filter(|store| !met.contains_key(store)).map(|store| (*store, true)));
        for (store, is_upgraded) in met {
            if recorded.contains(&store) != is_upgraded {
                record(store, is_upgraded);
            }
        }
        *slot = Some(record);
    }
}
