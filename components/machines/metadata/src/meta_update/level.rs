//! Finishes an upgrade by raising the cluster's *level*: its cluster version, which gates new features (C17).
//!
//! This takes two steps. First the level is *demanded*, and each store writes it to its disk, which keeps older
//! programs from starting there. When all stores have done so, the level is *reached*, and features may rely on it. The
//! *policy* (the users and roles) is such a feature, and is also set here (J5).

use types::{Instant, level};

use super::MetaUpdate;
use crate::contract::error::CoordinatorError;
use crate::contract::policy::PolicyRecord;
use crate::contract::store_info::StoreDescription;
use crate::records::record::{Level, Record};

impl MetaUpdate<'_> {
    pub(super) fn finish_upgrade(&mut self, now: Instant) -> Result<(), CoordinatorError> {
        if self.meta.level.reached == level::NEWEST {
            return Ok(());
        }
        let refuse = |reason| CoordinatorError::Invalid { reason };
        let is_demanded = self.meta.level.demanded == level::NEWEST;
        for store in self.meta.live_stores().map(|record| record.description.id) {
            let stats = &self.heard_lately(now, store).map_err(refuse)?.stats;
            if stats.program_level < level::NEWEST {
                return Err(refuse(format!("store {store} runs an earlier release: upgrade it first")));
            }
            // Only the level on the disk is a proof. Without it, the store may have stopped since its heartbeat, and
            // may start with an older program.
            if is_demanded && stats.data_level < level::NEWEST {
                return Err(refuse(format!(
                    "store {store} has not written the level yet: see that it runs, and repeat this"
                )));
            }
        }
        self.meta.level = Level {
            demanded: level::NEWEST,
            reached: if is_demanded { level::NEWEST } else { self.meta.level.reached },
        };
        self.write(&Record::Level(self.meta.level));
        Ok(())
    }

    pub(super) fn set_policy(&mut self, policy: PolicyRecord) -> bool {
        if policy.stamp <= self.meta.policy.stamp {
            return false;
        }
        // An unsafe recovery may have lost the record of the level. The existence of a policy proves that the level was
        // reached.
        if self.meta.level.reached < level::RIGHTS {
            self.meta.level = Level { demanded: self.meta.level.demanded.max(level::RIGHTS), reached: level::RIGHTS };
            self.write(&Record::Level(self.meta.level));
        }
        self.write(&Record::Policy(policy.clone()));
        self.meta.policy = policy;
        true
    }

    pub(super) fn check_level(&self, store: &StoreDescription) -> Result<(), CoordinatorError> {
        let demanded = self.meta.level.demanded;
        if store.level >= demanded {
            return Ok(());
        }
        let reason = format!("its release is too old for a cluster of level {demanded}: use a newer build");
        Err(CoordinatorError::InvalidStore { store: store.id, reason })
    }
}
