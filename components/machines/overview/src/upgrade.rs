//! How far the upgrade of a cluster has come (C17).

use serde::{Deserialize, Serialize};
pub use types::frozen_words::HAS_BEGUN;

/// The levels of a cluster and of its stores.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Upgrade {
    /// The cluster's level.
    pub level: u32,
    /// The level that a finish has demanded of the stores. Release 0.4.0 does not tell it.
    pub demanded_level: u32,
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

    /// The level below which programs are refused, by the coordinator or by a store's directory.
    fn lowest_program_level(&self) -> u32 {
        let written = self.stores.iter().filter_map(|store| store.data_level);
        written.fold(self.level.max(self.demanded_level), u32::max)
    }

    /// The next step of an upgrade that is not finished.
    pub fn reminder(&self) -> Option<String> {
        if self.level >= self.newest_level {
            return None;
        }
        let lowest = self.lowest_program_level();
        let has_begun = lowest >= self.newest_level;
        let state = if has_begun {
            format!("The finish of the upgrade {HAS_BEGUN}.")
        } else if lowest > self.level {
            format!("The upgrade is not finished. An earlier finish has shut out the releases below level {lowest}.")
        } else {
            "The upgrade is not finished.".to_owned()
        };
        let step = match self.stores.iter().find(|store| store.program_level < Some(self.newest_level)) {
            Some(StoreLevels { store_id, program_level: None, .. }) => {
                format!("Wait for store {store_id} to report, and then run")
            }
            Some(StoreLevels { store_id, .. }) => format!("Upgrade store {store_id}, and then run"),
            None if has_begun => "To complete it, run".to_owned(),
            None => "When you no longer need the way back, run".to_owned(),
        };
        Some(format!("{state} {step} `raftyard ctl upgrade finish`."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reminder(level: u32, demanded_level: u32, data_levels: [Option<u32>; 2]) -> String {
        let store = |(store_id, data_level): (u64, Option<u32>)| StoreLevels {
            store_id,
            program_level: data_level.and(Some(2)),
            data_level,
            ..Default::default()
        };
        let stores = (1..).zip(data_levels).map(store).collect();
        Upgrade { level, demanded_level, newest_level: 2, stores }.reminder().unwrap_or_default()
    }

    #[test]
    fn the_way_back_is_offered_only_before_a_finish_has_begun() {
        for level in [0, 1] {
            let old = Some(level);
            assert!(reminder(level, level, [old, old]).contains("no longer need the way back"));
            // The coordinator has demanded the level, or only the stores tell of that.
            for begun in [reminder(level, 2, [old, old]), reminder(level, 0, [Some(2), old])] {
                assert!(begun.contains(HAS_BEGUN) && begun.contains("To complete it"), "{begun}");
            }
            let waiting = reminder(level, 2, [Some(2), None]);
            assert!(waiting.contains(HAS_BEGUN) && waiting.contains("Wait for store 2"), "{waiting}");
        }
        let earlier = reminder(0, 1, [Some(1), Some(0)]);
        assert!(earlier.contains("below level 1") && !earlier.contains(HAS_BEGUN), "{earlier}");
        assert_eq!(reminder(2, 2, [Some(2), None]), "");
    }
}
