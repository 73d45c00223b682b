//! How far the upgrade of a cluster has come (C17).

use serde::{Deserialize, Serialize};

/// The levels of a cluster and of its stores.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Upgrade {
    /// The cluster's level.
    pub level: u32,
    /// The level of the coordinator's program.
    pub newest_level: u32,
    /// The stores that were not removed.
    pub stores: Vec<StoreLevels>,
}

/// The levels of one store; `None` while the store is silent.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct StoreLevels {
    /// The store.
    pub store_id: u64,
    /// Where clients reach it.
    pub address: String,
    /// The newest level that its program knows.
    pub program_level: Option<u32>,
    /// The level that its data directory demands of a program.
    pub data_level: Option<u32>,
}

impl Upgrade {
    /// The stores whose program is below the cluster's level. Such a store went back before its first heartbeat.
    pub fn too_old(&self) -> impl Iterator<Item = u64> {
        let is_old = |store: &&StoreLevels| store.program_level.is_some_and(|own| own < self.level);
        self.stores.iter().filter(is_old).map(|store| store.store_id)
    }

    /// The next step of an upgrade that is not finished.
    pub fn reminder(&self) -> Option<String> {
        let step = match self.stores.iter().find(|store| store.program_level < Some(self.newest_level)) {
            Some(StoreLevels { store_id, program_level: None, .. }) => {
                format!("Wait for store {store_id} to report, and then run")
            }
            Some(StoreLevels { store_id, .. }) => format!("Upgrade store {store_id}, and then run"),
            None => "When you no longer need the way back, run".to_owned(),
        };
        (self.level < self.newest_level)
            .then(|| format!("The upgrade is not finished. {step} `raftyard ctl upgrade finish`."))
    }
}
