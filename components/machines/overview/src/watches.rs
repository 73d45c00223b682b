//! The watches of a transactional cluster: the holds (service GC safe points) that keep their history (W14), and the
//! streams of each server.

#![allow(missing_docs, reason = "fields are named as in the answers")]

use serde::{Deserialize, Serialize};
use types::{ClusterRole, StandbyFault, Timestamp};

pub use crate::collection::HOLD_BARRIER;
use crate::collection::{Barrier, GcState};

/// The streams of watches at one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Watches {
    pub streams: u64,
    /// The streams that stand still, the longest first, and at most a few of them.
    pub stalled: Vec<StalledWatch>,
    /// The age of the oldest cursor.
    pub lag_seconds: u64,
}

/// A watch that waits for a lock, a region or the coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(default)]
pub struct StalledWatch {
    pub seconds: u64,
    pub reason: String,
}

/// A named barrier that keeps the history behind a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HoldRow {
    pub name: String,
    pub timestamp: u64,
    /// Of the timestamp.
    pub age_seconds: u64,
    /// Until the hold expires. Zero for the expired hold of a log backup or a standby.
    pub left_seconds: u64,
    /// In the hold of a standby, why that standby is not fit to take over.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby_fault: Option<StandbyFault>,
}

impl HoldRow {
    /// The id of the standby cluster for which a primary has this hold.
    pub fn standby(&self) -> Option<&str> {
        self.name.strip_prefix(ClusterRole::STANDBY_HOLD)
    }

    /// The holds among the barriers, the oldest first. The time of day counts only under pd-server, which tells no
    /// timestamp.
    pub fn all(state: &GcState, unix_ms: u64) -> Vec<Self> {
        let present_ms = if state.present == 0 { unix_ms } else { Timestamp(state.present).physical_ms() };
        let hold = |barrier: &Barrier| {
            Some(Self {
                name: barrier.name.strip_prefix(HOLD_BARRIER)?.to_owned(),
                timestamp: barrier.safe_point,
                age_seconds: present_ms.saturating_sub(Timestamp(barrier.safe_point).physical_ms()) / 1000,
                left_seconds: u64::try_from(barrier.expired_at).ok()?.saturating_sub(present_ms / 1000),
                standby_fault: barrier.standby_fault,
            })
        };
        let live = state.entries.iter().flatten().filter_map(hold).filter(|hold| hold.left_seconds > 0);
        let stopped = state.stopped_log_backups.iter().chain(&state.stopped_standbys);
        let mut holds: Vec<Self> = live.chain(stopped.filter_map(hold)).collect();
        holds.sort_by_key(|hold| hold.timestamp);
        holds
    }
}
