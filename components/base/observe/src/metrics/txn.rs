//! The metrics of a store's transactions.

use prometheus::{Histogram, IntCounter, IntGauge};
use types::StoreId;

use crate::label::{ByLabel, labels};
use crate::metric_set;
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

labels! {
    /// What has happened to a range that a region's leader remembers: a gap of deleted keys, or a cached count.
    GapEvent: "type" {
        /// A scan has passed its keys.
        Found = "found",
        /// A scan has skipped it.
        Skipped = "skipped",
        /// A bound has dropped it, or too many writes have come.
        Lost = "lost",
    }
}

labels! {
    /// A kind of locks in the memory of leaders.
    LockMemory: "type" {
        /// The index of the stored locks.
        Index = "index",
        /// The pessimistic locks that are not in the log.
        Pessimistic = "pessimistic",
    }
}

labels! {
    /// A part of the memory that serves watches.
    JournalPart: "type" {
        /// The changes that apply has written, and that the journal has not taken yet.
        Queue = "queue",
        /// The list of new versions.
        Versions = "versions",
        /// The table of locks.
        Locks = "locks",
    }
}

labels! {
    /// What a replica has done for a read that need not go to the leader.
    ReplicaEvent: "type" {
        /// It has answered the read from its own data.
        Served = "served",
        /// It has asked the leader to close the region at a newer timestamp. Many reads share one such question.
        AskedLeader = "asked_leader",
        /// It has sent the client to the leader, because the leader or the coordinator has not answered in time.
        Refused = "refused",
    }
}

metric_set! {
    /// Counters, gauges and histograms of one store's transactions.
    #[derive(Clone)]
    pub struct TxnMetrics {
        pub commits: ByLabel<CommitMode, IntCounter> =
            counters("txn_commits_total", "Transactions whose primary key was committed at this store.");
        pub conflicts: ByLabel<Conflict, IntCounter> =
            counters("txn_conflicts_total", "Requests that another transaction, or the safe point, has stopped.");
        pub expired: IntCounter =
            counter("txn_expired_total", "Locks that were rolled back after their time: clients die or hang.");
        pub waiters: IntGauge = gauge("txn_lock_waiters", "Requests that wait for the lock of another transaction.");
        pub wait_duration: Histogram =
            durations("txn_lock_wait_duration_seconds", "How long requests have waited for a lock.");
        pub gaps: ByLabel<GapEvent, IntCounter> =
            counters("txn_gaps_total", "Ranges of deleted keys that scans have found or skipped, or that a bound has dropped.");
        pub tallies: ByLabel<GapEvent, IntCounter> =
            counters("txn_tallies_total", "Remembered counts of ranges that were found, skipped, or lost to writes and bounds. A lost one is read again.");
        pub cached_versions: IntCounter =
            counter("txn_cached_versions_total", "Keys of group commits whose newest version has come from the cache, without a read of the engine.");
        pub lock_memory_full: ByLabel<LockMemory, IntCounter> =
            counters("txn_lock_memory_full_total", "Times that the memory for locks was full, so that requests took a slower path.");
        pub lost_locks: IntCounter =
            counter("txn_lost_locks_total", "Pessimistic locks that a leader has lost with its memory. Their transactions may fail.");
        pub journal_bytes: ByLabel<JournalPart, IntGauge> =
            gauges("txn_journal_bytes", "Memory of the journal, which lists the new versions and the locks in watched ranges.");
        pub journal_full: ByLabel<JournalPart, IntCounter> =
            counters("txn_journal_full_total", "Times that a part of the journal was full. Watches that need the dropped entries read the disk.");
        pub watched_ranges: IntGauge = gauge("txn_watched_ranges", "Ranges that watches have subscribed at this store.");
        pub poll_duration: Histogram =
            durations("txn_poll_duration_seconds", "How long the store took to resolve a range for a watch, with its waits for locks.");
        pub late_versions: IntCounter =
            counter("txn_late_versions_total", "Versions that a faulty client has committed below a resolved timestamp. Their watches end.");
        pub replica_reads: ByLabel<ReplicaEvent, IntCounter> =
            counters("txn_replica_reads_total", "Reads that a follower has served or refused, and its questions to the leader.");
        pub swept_keys: IntCounter =
            counter("txn_swept_keys_total", "Old versions, values and rollbacks that were deleted.");
        pub history_bytes: IntGauge =
            gauge("txn_history_bytes", "Old versions that wait for a Compact at the etcd port, in the regions that the store leads.");
        pub history_cuts: IntCounter =
            counter("txn_history_cuts_total", "Times that the store has shortened the history of the etcd port for lack of space.");
        pub safe_point_age: IntGauge =
            gauge("txn_safe_point_age_seconds", "Age of the GC safe point. While it rises, old versions stay.");
    }
}

impl TxnMetrics {
    /// Registers the metrics of a store's transactions, and replaces those of an earlier incarnation of the store.
    pub fn new(registry: &Registry, store: StoreId) -> Self {
        Self::register(&registry.scope("txn", &[("store", store.to_string())]))
    }
}

metric_set! {
    /// What a store's reaper knows of the key leases. These are not the read leases of regions.
    #[derive(Clone)]
    pub struct LeaseMetrics {
        pub leases: IntGauge = gauge("txn_key_leases", "Key leases of the cluster. At a million, grants are refused.");
        pub expired: IntCounter =
            counter("txn_key_leases_expired_total", "Key leases that this store has revoked after their time.");
        pub swept: IntCounter =
            counter("txn_key_lease_entries_swept_total", "Entries in the lists of key leases that this store has removed after their keys had left.");
        pub lateness: Histogram =
            durations("txn_key_lease_lateness_seconds", "From the end of a key lease's time to its revoke by this store.");
        pub lag: IntGauge =
            gauge("txn_key_lease_lag_seconds", "How far the expiry of key leases is behind. While it rises, leased keys stay.");
        pub seat: IntGauge =
            gauge("txn_key_lease_seat", "1 at the store that revokes expired key leases first, 2 or 3 at its deputies, else 0.");
    }
}

impl LeaseMetrics {
    /// Registers the metrics of a store's reaper, and replaces those of an earlier incarnation of the store.
    pub fn new(registry: &Registry, store: StoreId) -> Self {
        Self::register(&registry.scope("key_leases", &[("store", store.to_string())]))
    }

    /// The same for a server's second reaper, which has the leases of our own clients.
    pub fn of_database(registry: &Registry, store: StoreId) -> Self {
        Self::register(&registry.scope("key_leases", &[("store", store.to_string()), ("api", "database".to_owned())]))
    }
}
