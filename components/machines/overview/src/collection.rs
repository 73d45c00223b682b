//! The collection of old versions in a transactional cluster, as the stores and the coordinator tell it (T18, T19).

#![allow(missing_docs, reason = "fields are named as in the answers")]

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use types::{ClusterRole, StandbyFault, Timestamp};

/// The barrier of a hold has this name, with the hold's name behind it. The crate `txn` sets such barriers.
pub const HOLD_BARRIER: &str = "raftyard-hold-";
/// The barriers of stores have this name, with the store's id behind it, and then a number for the store's start.
const STORE_BARRIER: &str = "raftyard-store-";
/// The barrier of a running backup or export has this name, with its timestamp behind it.
const BACKUP_BARRIER: &str = "raftyard-backup-";

/// What one store knows of the collection.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Collection {
    /// Timestamps; zero while there is none.
    pub gc_safe_point: u64,
    pub txn_safe_point: u64,
    /// Of the GC safe point.
    pub age_seconds: Option<u64>,
    /// For how long this process has served transactions.
    pub serving_seconds: u64,
    pub life_time_seconds: u64,
    /// Whether the store advances the safe points while it leads the first region.
    pub walks: bool,
    /// Whether the store's last resolve-locks pass has ended at a barrier. The barrier may have moved since then.
    pub is_held_back: bool,
    /// Why old versions stay, if the store sees a reason.
    #[serde(rename = "trouble")]
    pub last_error: Option<String>,
    /// Which GC passes fail again and again, and why.
    #[serde(rename = "sweep_trouble")]
    pub last_gc_error: Option<String>,
    pub stale_locks: StaleLocks,
    /// Why key leases do not expire, if the store has a reaper that is behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_trouble: Option<String>,
    /// The store's `txn.lease-prefix`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_prefix: Option<String>,
    /// Why the store's etcd port does not serve, or its watches stand still.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_trouble: Option<String>,
}

/// Locks below the GC safe point, in the regions that a store leads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct StaleLocks {
    pub count: u64,
    /// Some of their regions.
    pub regions: BTreeSet<u64>,
}

/// What the coordinator knows of the collection. TiKV's `pd-server` tells only the barriers.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct GcState {
    /// The kind of the cluster.
    pub kind: String,
    /// Timestamps.
    pub present: u64,
    pub gc_safe_point: u64,
    pub txn_safe_point: u64,
    pub min_service_gc_safe_point: u64,
    /// Where the history of the etcd port begins, if it lasts until a Compact (E15).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub history_point: Option<u64>,
    #[serde(rename = "service_gc_safe_points")]
    pub entries: Option<Vec<Barrier>>,
    /// The holds of log backups that have expired, or that a recovery has ended (K17).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopped_log_backups: Vec<Barrier>,
    /// The same for the standbys of a primary (M15).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stopped_standbys: Vec<Barrier>,
    /// `None` in a primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby: Option<Standby>,
}

/// What the coordinator of a standby knows, also without a replicator (M15).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Standby {
    /// The time since the checkpoint; `None` without one.
    pub lag_seconds: Option<u64>,
    /// The time since the last report of a replicator, or since a command has made way for one.
    pub silent_seconds: u64,
    /// Whether the data have only whole transactions.
    pub is_consistent: bool,
    /// Why the standby is not fit to take over, as its replicator has last seen it (M20).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fault: Option<StandbyFault>,
}

impl Standby {
    /// `None` in a primary.
    pub fn of(role: ClusterRole, present: Timestamp) -> Option<Self> {
        role.is_standby().then(|| Self {
            lag_seconds: (role.caught_up != Timestamp::ZERO).then(|| present.since(role.caught_up).as_secs()),
            silent_seconds: present.since(role.heard.max(role.epoch)).as_secs(),
            is_consistent: role.is_consistent(),
            fault: role.fault,
        })
    }
}

impl GcState {
    /// The barriers. TiKV's `pd-server` lists the safe point itself among them, as `gc_worker`.
    pub fn barriers(self) -> Vec<Barrier> {
        let mut barriers = self.entries.unwrap_or_default();
        barriers.retain(|barrier| !self.kind.is_empty() || barrier.name != "gc_worker");
        barriers
    }
}

/// Holds the safe points back at a timestamp.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Barrier {
    #[serde(rename = "service_id")]
    pub name: String,
    pub safe_point: u64,
    /// In seconds since the Unix epoch.
    pub expired_at: i64,
    /// In the hold of a standby, why that standby is not fit to take over (M20).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby_fault: Option<StandbyFault>,
}

/// Who has set a barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner<'a> {
    /// A watcher or a log backup, by the name of its hold.
    Hold(&'a str),
    /// A full backup or an export.
    Backup,
    /// The store with this id, for a long transaction.
    Store(&'a str),
    /// Another program.
    Other,
}

impl Barrier {
    /// Its name tells it.
    pub fn owner(&self) -> Owner<'_> {
        let store = self.name.strip_prefix(STORE_BARRIER).and_then(|rest| rest.split('-').next());
        let backup = self.name.starts_with(BACKUP_BARRIER).then_some(Owner::Backup);
        let hold = self.name.strip_prefix(HOLD_BARRIER).map(Owner::Hold);
        hold.or(store.map(Owner::Store)).or(backup).unwrap_or(Owner::Other)
    }

    /// Whether the transaction safe point has reached it. Our coordinator stops just below a barrier.
    pub fn holds(&self, txn_safe_point: u64) -> bool {
        self.safe_point.saturating_sub(1) <= txn_safe_point
    }
}

/// The newest safe points that a store knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct SafePointsRow {
    /// Timestamps; zero while there is none.
    pub gc: u64,
    pub txn: u64,
    /// Of the GC safe point.
    pub age_seconds: Option<u64>,
}
