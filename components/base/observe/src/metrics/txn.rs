//! The metrics of a store's transactions.

use prometheus::{Histogram, IntCounter, IntGauge};
use types::StoreId;

use crate::label::{ByLabel, labels};
use crate::registry::Registry;

labels! {
    /// How a transaction commits.
    CommitMode: "type" {
        /// By the commit of its primary key.
        TwoPhase = "two_phase",
        /// By the presence of all its locks.
        Async = "async",
        /// By one request.
        OnePhase = "one_phase",
    }
}

labels! {
    /// Why a request of a transaction did not succeed.
    Conflict: "type" {
        /// The key has a newer version.
        Write = "write",
        /// Another transaction has locked the key.
        Locked = "locked",
        /// The wait for a lock would never end.
        Deadlock = "deadlock",
        /// The transaction is older than the safe point.
        TooOld = "too_old",
    }
}

/// Counters, gauges and histograms of one store's transactions.
#[derive(Clone)]
pub struct TxnMetrics {
    /// Commits of primary keys.
    pub commits: ByLabel<CommitMode, IntCounter>,
    /// Requests that did not succeed.
    pub conflicts: ByLabel<Conflict, IntCounter>,
    /// Transactions that another one has rolled back.
    pub expired: IntCounter,
    /// Requests that wait for a lock.
    pub waiters: IntGauge,
    /// How long requests have waited for a lock.
    pub wait_duration: Histogram,
    /// Stored keys that GC passes have deleted.
    pub swept_keys: IntCounter,
    /// The age of the GC safe point; zero while the store knows none.
    pub safe_point_age: IntGauge,
}

impl TxnMetrics {
    /// Registers the metrics of a store's transactions, and replaces those of an earlier incarnation of the store.
    pub fn new(registry: &Registry, store: StoreId) -> Self {
        let scope = registry.scope("txn", &[("store", store.to_string())]);
        Self {
            commits: scope.counters("txn_commits_total", "Transactions whose primary key was committed at this store."),
            conflicts: scope
                .counters("txn_conflicts_total", "Requests that another transaction, or the safe point, has stopped."),
            expired: scope
                .counter("txn_expired_total", "Locks that were rolled back after their time: clients die or hang."),
            waiters: scope.gauge("txn_lock_waiters", "Requests that wait for the lock of another transaction."),
            wait_duration: scope
                .durations("txn_lock_wait_duration_seconds", "How long requests have waited for a lock."),
            swept_keys: scope.counter("txn_swept_keys_total", "Old versions, values and rollbacks that were deleted."),
            safe_point_age: scope
                .gauge("txn_safe_point_age_seconds", "Age of the GC safe point. While it rises, old versions stay."),
        }
    }

    /// Takes a store's metrics out of the registry: the store was stopped and shall not look alive.
    pub fn forget(registry: &Registry, store: StoreId) {
        registry.forget("txn", &[("store", store.to_string())]);
    }
}
