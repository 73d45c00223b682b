//! The metrics of the etcd gateway.

use prometheus::{Histogram, IntCounter, IntGauge};
use types::StoreId;

use super::store;
use super::txn::CommitMode;
use crate::label::{ByLabel, labels};
use crate::metric_set;
use crate::registry::Registry;

labels! {
    /// A call of etcd's API.
    EtcdCall: "type" {
        /// Range.
        Range = "range",
        /// Put.
        Put = "put",
        /// DeleteRange.
        DeleteRange = "delete_range",
        /// Txn.
        Txn = "txn",
        /// Compact.
        Compact = "compact",
        /// One renewal on a LeaseKeepAlive stream.
        KeepAlive = "keep_alive",
        /// The other calls of the service Lease.
        Lease = "lease",
        /// Status, Alarm, MemberList and health checks.
        Other = "other",
    }
}

labels! {
    /// Why a call of etcd's API has failed.
    EtcdFailure: "reason" {
        /// The request is wrong, not allowed, or names something that does not exist.
        Refused = "refused",
        /// Its revision is compacted.
        Compacted = "compacted",
        /// A bound of the server is reached.
        Bound = "bound",
        /// A region or the coordinator has not answered in time.
        Unavailable = "unavailable",
    }
}

metric_set! {
    /// The metrics of one server's etcd front; each carries the label `store`.
    #[derive(Clone)]
    pub struct EtcdMetrics {
        pub request_duration: ByLabel<EtcdCall, Histogram> =
            durations_by("etcd_request_duration_seconds", "From a request at the etcd port to its answer, by type.");
        pub failures: ByLabel<EtcdFailure, IntCounter> =
            counters("etcd_failures_total", "Requests and watches at the etcd port that have failed.");
        pub commits: ByLabel<CommitMode, IntCounter> =
            counters("etcd_commits_total", "Writes of the etcd port. A commit in two phases costs a second write of the log.");
        pub conflicts: IntCounter =
            counter("etcd_conflicts_total", "Writes of the etcd port that ran again, because another write came first.");
        pub watchers: IntGauge = gauge("etcd_watchers", "Watches at the etcd port.");
        pub slow_watchers: IntGauge =
            gauge("etcd_slow_watchers", "Watches that are behind the server's recent events, and read older ones from the stores.");
        pub events: IntCounter = counter("etcd_events_total", "Events that were sent to watches.");
        pub ring_bytes: IntGauge = gauge("etcd_ring_bytes", "Memory of the recent events that the server keeps for its watches.");
        pub watch_delay: IntGauge =
            gauge("etcd_watch_delay_seconds", "Time since the server's watches have last made progress. 0 without watches.");
    }
}

impl EtcdMetrics {
    /// Registers the metrics of a store's etcd front, and replaces those of an earlier incarnation of the store.
    pub fn new(registry: &Registry, store: StoreId) -> Self {
        Self::register(&registry.scope("etcd", &store::labels(store)))
    }
}
