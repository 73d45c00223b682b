//! The metrics of a store's gRPC services.

use prometheus::{Histogram, IntCounter, IntGauge};
use types::StoreId;

use super::{Refusal, store};
use crate::label::{ByLabel, labels};
use crate::metric_set;
use crate::registry::Registry;

labels! {
    /// A request of a client.
    RequestType: "type" {
        /// RawGet.
        RawGet = "raw_get",
        /// RawBatchGet.
        RawBatchGet = "raw_batch_get",
        /// RawPut.
        RawPut = "raw_put",
        /// RawBatchPut.
        RawBatchPut = "raw_batch_put",
        /// RawDelete.
        RawDelete = "raw_delete",
        /// RawBatchDelete.
        RawBatchDelete = "raw_batch_delete",
        /// RawScan.
        RawScan = "raw_scan",
        /// RawBatchScan.
        RawBatchScan = "raw_batch_scan",
        /// RawDeleteRange.
        RawDeleteRange = "raw_delete_range",
        /// RawCAS.
        RawCompareAndSwap = "raw_compare_and_swap",
        /// RawGetKeyTTL.
        RawGetKeyTtl = "raw_get_key_ttl",
        /// RawChecksum.
        RawChecksum = "raw_checksum",
        /// KvGet.
        KvGet = "kv_get",
        /// KvBatchGet.
        KvBatchGet = "kv_batch_get",
        /// KvScan.
        KvScan = "kv_scan",
        /// KvPrewrite.
        KvPrewrite = "kv_prewrite",
        /// KvCommit.
        KvCommit = "kv_commit",
        /// KvBatchRollback.
        KvBatchRollback = "kv_batch_rollback",
        /// KvCleanup.
        KvCleanup = "kv_cleanup",
        /// KvTxnHeartBeat.
        KvTxnHeartBeat = "kv_txn_heart_beat",
        /// KvCheckTxnStatus.
        KvCheckTxnStatus = "kv_check_txn_status",
        /// KvCheckSecondaryLocks.
        KvCheckSecondaryLocks = "kv_check_secondary_locks",
        /// KvResolveLock.
        KvResolveLock = "kv_resolve_lock",
        /// KvScanLock.
        KvScanLock = "kv_scan_lock",
        /// KvPessimisticLock.
        KvPessimisticLock = "kv_pessimistic_lock",
        /// KvPessimisticRollback.
        KvPessimisticRollback = "kv_pessimistic_rollback",
        /// KvDeleteRange.
        KvDeleteRange = "kv_delete_range",
        /// A stored procedure, or a commit at the leader.
        Command = "command",
        /// The question for the outcome of a command whose answer was lost.
        Retire = "retire",
        /// An advisory range lock: its request with the wait, its renewal, or its end.
        RangeLock = "range_lock",
        /// UnsafeDestroyRange.
        UnsafeDestroyRange = "unsafe_destroy_range",
        /// Anything else.
        Other = "other",
    }
}

labels! {
    /// The outcome of an operator step from the coordinator.
    OrderOutcome: "outcome" {
        /// It was carried out.
        CarriedOut = "carried_out",
        /// The region refused it, or could not.
        Failed = "failed",
        /// It makes no sense, or asks for what this build does not do.
        Declined = "declined",
        /// The region has another epoch or leader by now.
        Stale = "stale",
        /// Another order of the region was under way.
        Busy = "busy",
    }
}

metric_set! {
    /// The metrics of a store's gRPC services; each carries the label `store`.
    #[derive(Clone)]
    pub struct ServerMetrics {
        pub request_duration: ByLabel<RequestType, Histogram> =
            durations_by("grpc_msg_duration_seconds", "From a client's request to its answer, by type.");
        pub in_flight: ByLabel<RequestType, IntGauge> =
            gauges("grpc_msg_in_flight", "Requests that are not answered yet, by type.");
        pub from_stores: ByLabel<RequestType, IntCounter> =
            counters("grpc_msg_from_stores_total", "Answered requests that came from other stores, as for their etcd ports.");
        pub failures: ByLabel<RequestType, IntCounter> =
            counters("grpc_msg_fail_total", "Requests that failed other than by a region error.");
        pub region_errors: ByLabel<Refusal, IntCounter> =
            counters("grpc_region_error_total", "Region errors that clients were given.");
        pub batch_requests: Histogram = sizes("grpc_batch_requests", "Requests per message of a batch stream.");
        pub batch_streams: IntGauge = gauge("grpc_batch_streams", "Batch streams of clients that stand.");
        pub watches: IntGauge = gauge("watch_streams", "Open streams of watches. The bound is txn.max-watches.");
        pub watch_lag: IntGauge = gauge("watch_lag_seconds", "Age of the oldest cursor of a watch at this server.");
        pub stalled_watches: IntGauge =
            gauge("watch_stalled_streams", "Watches that wait for a lock, a region or the coordinator.");
        pub refused_watches: IntCounter =
            counter("watch_refused_total", "Watches that were refused, because txn.max-watches was reached.");
        pub paused_watches: IntCounter =
            counter("watch_paused_total", "Times that a watch gave its memory back, because its client did not read.");
        pub watched_changes: IntCounter = counter("watch_changes_total", "Changes that were sent to watchers.");
        pub orders: ByLabel<OrderOutcome, IntCounter> =
            counters("pd_order_total", "Operator steps from the coordinator, by outcome.");
    }
}

impl ServerMetrics {
    /// Registers the metrics of a store's services, and replaces those of an earlier incarnation of them.
    pub fn new(registry: &Registry, store: StoreId) -> Self {
        Self::register(&registry.scope("server", &store::labels(store)))
    }
}
