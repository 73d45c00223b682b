//! Keys of a TiKV configuration.
//!
//! The rule: a key that changes which data are kept, where they lie, how they are protected or which requests are
//! answered is refused, unless its value asks for nothing; a key that only tunes a part that does not exist here is
//! ignored, with a warning in the log.

use toml::Value;
use types::units;

/// What a key of TiKV means here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The same as this key.
    Same(&'static str),
    /// Nothing: the key, or its whole section, tunes what does not exist here.
    Ignored(&'static str),
    /// Nothing: the value asks for what is the case here, too.
    Fulfilled,
    /// Something that is not done here.
    Refused,
}

/// TiKV's key for the budget of memory, and ours. Releases ignored the first, so no value of it may keep a server from
/// running.
pub(super) const BUDGET: (&str, &str) = ("memory-usage-limit", "server.memory-usage-limit");

/// Keys with another name here.
const RENAMED: &[(&str, &str)] = &[
    ("coprocessor.batch-split-limit", "raftstore.batch-split-limit"),
    ("coprocessor.region-max-keys", "raftstore.region-max-keys"),
    ("coprocessor.region-max-size", "raftstore.region-max-size"),
    ("coprocessor.region-split-keys", "raftstore.region-split-keys"),
    ("coprocessor.region-split-size", "raftstore.region-split-size"),
    ("log-file", "log.file"),
    ("log-format", "log.format"),
    ("log-level", "log.level"),
    ("log.file.filename", "log.file"),
    BUDGET,
    ("pd.endpoints", "server.pd-endpoints"),
    ("raftdb.max-background-jobs", "log-engine.background-jobs"),
    ("raftstore.apply-pool-size", "raftstore.apply-pollers"),
    ("raftstore.consistency-check-interval", "raftstore.consistency-check-interval-ms"),
    ("raftstore.hibernate-regions", "raftstore.sleep"),
    ("raftstore.max-peer-down-duration", "raftstore.max-peer-down-ms"),
    ("raftstore.pd-heartbeat-tick-interval", "raftstore.pd-heartbeat-interval-ms"),
    ("raftstore.pd-store-heartbeat-tick-interval", "raftstore.pd-store-heartbeat-interval-ms"),
    ("raftstore.raft-base-tick-interval", "raftstore.tick-ms"),
    ("raftstore.raft-election-timeout-ticks", "raftstore.election-ticks"),
    ("raftstore.raft-entry-max-size", "raftstore.max-entry-bytes"),
    ("raftstore.raft-heartbeat-ticks", "raftstore.heartbeat-ticks"),
    ("raftstore.split-region-check-tick-interval", "raftstore.split-region-check-tick-interval-ms"),
    ("raftstore.store-pool-size", "raftstore.raft-pollers"),
    ("rocksdb.max-background-jobs", "state-engine.background-jobs"),
    ("server.graceful-shutdown-timeout", "raftstore.stop-timeout-ms"),
    ("server.grpc-concurrency", "server.grpc-threads"),
    ("server.join", "server.pd-endpoints"),
    ("server.snap-max-write-bytes-per-sec", "server.snap-io-max-bytes-per-sec"),
    ("slow-log-threshold", "log.slow-threshold-ms"),
    ("split.byte-threshold", "raftstore.split-byte-threshold"),
    ("split.detect-times", "raftstore.split-detect-times"),
    ("split.qps-threshold", "raftstore.split-qps-threshold"),
    ("storage.block-cache.capacity", "state-engine.block-cache-bytes"),
    ("storage.data-dir", "server.data-dir"),
];

/// The size of the cache, and the value that leaves the choice to the program.
const AUTOMATIC: (&str, &str) = ("storage.block-cache.capacity", "0");

/// Keys that are refused, each with the value that asks for nothing.
const REFUSED: &[(&str, &str)] = &[
    ("raft-engine.dir", ""),
    ("raftdb.wal-dir", ""),
    ("raftstore.capacity", "0"),
    ("raftstore.raftdb-path", ""),
    ("rocksdb.wal-dir", ""),
    ("security.cert-allowed-san", "[]"),
    ("security.encryption.data-encryption-method", "plaintext"),
    ("security.encryption.master-key.type", "plaintext"),
    ("security.redact-info-log", "false"),
    ("storage.api-version", "1"),
];

/// Sections that tune what does not exist here, with all that is in them.
const IGNORED_SECTIONS: &[&str] = &[
    "backup",
    "backup-stream",
    "causal-ts",
    "cdc",
    "coprocessor-v2",
    "gc.auto-compaction",
    "import",
    "in-memory-engine",
    "log-backup",
    "memory",
    "metric",
    "pessimistic-txn",
    "quota",
    "raft-engine",
    "raftdb",
    "readpool",
    "resolved-ts",
    "resource-control",
    "resource-metering",
    "rocksdb",
    "security.encryption",
    "split.split",
    "storage.block-cache",
    "storage.flow-control",
    "storage.io-rate-limit",
    "storage.max-ts",
];

/// Keys that tune what does not exist here, in sections that have other keys, too. A typing error in such a section
/// must be found.
const IGNORED_KEYS: &[&str] = &[
    "abort-on-panic",
    "enable-io-snoop",
    "log-rotation-size",
    "log-rotation-timespan",
    "memory-usage-high-water",
    "panic-when-unexpected-key-or-data",
    "slow-log-file",
    "coprocessor.consistency-check-method",
    "coprocessor.enable-region-bucket",
    "coprocessor.perf-level",
    "coprocessor.prefer-approximate-bucket",
    "coprocessor.region-bucket-merge-size-ratio",
    "coprocessor.region-bucket-size",
    "coprocessor.region-size-threshold-for-approximate",
    "coprocessor.split-region-on-table",
    "gc.batch-keys",
    "gc.compaction-filter-skip-version-check",
    "gc.enable-compaction-filter",
    "gc.max-write-bytes-per-sec",
    "gc.num-threads",
    "gc.ratio-threshold",
    "log.enable-timestamp",
    "log.file.max-backups",
    "log.file.max-days",
    "log.file.max-size",
    "pd.enable-forwarding",
    "pd.retry-interval",
    "pd.retry-log-every",
    "pd.retry-max-count",
    "pd.update-interval",
    "raftstore.abnormal-leader-missing-duration",
    "raftstore.allow-remove-leader",
    "raftstore.apply-before-pause-wait-us",
    "raftstore.apply-io-size",
    "raftstore.apply-low-priority-pool-size",
    "raftstore.apply-max-batch-size",
    "raftstore.apply-reschedule-duration",
    "raftstore.apply-yield-duration",
    "raftstore.apply-yield-write-size",
    "raftstore.check-leader-lease-interval",
    "raftstore.check-long-uncommitted-interval",
    "raftstore.clean-stale-peer-delay",
    "raftstore.cleanup-import-sst-interval",
    "raftstore.cmd-batch",
    "raftstore.cmd-batch-concurrent-ready-max-count",
    "raftstore.dev-assert",
    "raftstore.enable-partitioned-raft-kv-compatible-learner",
    "raftstore.evict-cache-on-memory-ratio",
    "raftstore.follower-read-max-log-gap",
    "raftstore.future-poll-size",
    "raftstore.gc-peer-check-interval",
    "raftstore.hibernate-timeout",
    "raftstore.inspect-cpu-util-thd",
    "raftstore.inspect-interval",
    "raftstore.inspect-kvdb-interval",
    "raftstore.io-reschedule-concurrent-max-count",
    "raftstore.io-reschedule-hotpot-duration",
    "raftstore.leader-transfer-max-log-lag",
    "raftstore.local-read-batch-size",
    "raftstore.lock-cf-compact-bytes-threshold",
    "raftstore.lock-cf-compact-interval",
    "raftstore.long-uncommitted-base-threshold",
    "raftstore.max-apply-unpersisted-log-limit",
    "raftstore.max-entry-cache-warmup-duration",
    "raftstore.max-leader-missing-duration",
    "raftstore.max-manual-flush-rate",
    "raftstore.max-snapshot-file-raw-size",
    "raftstore.merge-check-tick-interval",
    "raftstore.merge-max-log-gap",
    "raftstore.messages-per-tick",
    "raftstore.min-pending-apply-region-count",
    "raftstore.notify-capacity",
    "raftstore.pd-report-min-resolved-ts-interval",
    "raftstore.peer-stale-state-check-interval",
    "raftstore.perf-level",
    "raftstore.periodic-full-compact-start-max-cpu",
    "raftstore.periodic-full-compact-start-times",
    "raftstore.prevote",
    "raftstore.raft-engine-purge-interval",
    "raftstore.raft-entry-cache-life-time",
    "raftstore.raft-log-compact-sync-interval",
    "raftstore.raft-log-gc-count-limit",
    "raftstore.raft-log-gc-size-limit",
    "raftstore.raft-log-gc-threshold",
    "raftstore.raft-log-gc-tick-interval",
    "raftstore.raft-log-reserve-max-ticks",
    "raftstore.raft-max-election-timeout-ticks",
    "raftstore.raft-max-inflight-msgs",
    "raftstore.raft-max-size-per-msg",
    "raftstore.raft-min-election-timeout-ticks",
    "raftstore.raft-read-index-retry-interval-ticks",
    "raftstore.raft-reject-transfer-leader-duration",
    "raftstore.raft-store-max-leader-lease",
    "raftstore.raft-write-batch-size-hint",
    "raftstore.raft-write-size-limit",
    "raftstore.raft-write-wait-duration",
    "raftstore.reactive-memory-lock-tick-interval",
    "raftstore.reactive-memory-lock-timeout-tick",
    "raftstore.region-compact-check-interval",
    "raftstore.region-compact-check-step",
    "raftstore.region-compact-min-redundant-rows",
    "raftstore.region-compact-min-tombstones",
    "raftstore.region-compact-redundant-rows-percent",
    "raftstore.region-compact-tombstones-percent",
    "raftstore.renew-leader-lease-advance-duration",
    "raftstore.report-min-resolved-ts-interval",
    "raftstore.report-region-buckets-tick-interval",
    "raftstore.report-region-flow-interval",
    "raftstore.request-voter-replicated-index-interval",
    "raftstore.right-derive-when-split",
    "raftstore.slow-trend-unsensitive-cause",
    "raftstore.slow-trend-unsensitive-result",
    "raftstore.snap-apply-batch-size",
    "raftstore.snap-apply-copy-symlink",
    "raftstore.snap-gc-timeout",
    "raftstore.snap-generator-pool-size",
    "raftstore.snap-mgr-gc-tick-interval",
    "raftstore.snap-wait-split-duration",
    "raftstore.store-before-pause-wait-us",
    "raftstore.store-io-notify-capacity",
    "raftstore.store-io-pool-size",
    "raftstore.store-max-batch-size",
    "raftstore.store-reschedule-duration",
    "raftstore.unreachable-backoff",
    "raftstore.use-delete-range",
    "raftstore.waterfall-metrics",
    "server.background-thread-count",
    "server.enable-request-batch",
    "server.end-point-batch-row-limit",
    "server.end-point-enable-batch-if-possible",
    "server.end-point-max-bg-concurrency",
    "server.end-point-max-concurrency",
    "server.end-point-memory-quota",
    "server.end-point-perf-level",
    "server.end-point-recursion-limit",
    "server.end-point-request-max-handle-duration",
    "server.end-point-slow-log-threshold",
    "server.end-point-stream-batch-row-limit",
    "server.end-point-stream-channel-size",
    "server.forward-max-connections-per-address",
    "server.grpc-compression-type",
    "server.grpc-concurrent-stream",
    "server.grpc-keepalive-time",
    "server.grpc-keepalive-timeout",
    "server.grpc-memory-pool-quota",
    "server.grpc-raft-conn-num",
    "server.grpc-stream-initial-window-size",
    "server.health-feedback-interval",
    "server.heavy-load-threshold",
    "server.heavy-load-wait-duration",
    "server.inspect-network-interval",
    "server.max-grpc-send-msg-len",
    "server.raft-client-grpc-send-msg-buffer",
    "server.raft-client-max-backoff",
    "server.raft-client-queue-size",
    "server.raft-msg-max-batch-size",
    "server.reject-messages-on-memory-ratio",
    "server.request-batch-enable-cross-command",
    "server.request-batch-wait-duration",
    "server.simplify-metrics",
    "server.snap-max-total-size",
    "server.snap-min-ingest-size",
    "server.stats-concurrency",
    "server.status-thread-pool-size",
    "split.region-cpu-overload-threshold-ratio",
    "split.sample-num",
    "split.sample-threshold",
    "split.split-balance-score",
    "split.split-contained-score",
    "storage.background-error-recovery-window",
    "storage.enable-async-apply-prewrite",
    "storage.engine",
    "storage.gc-ratio-threshold",
    "storage.max-key-size",
    "storage.memory-quota",
    "storage.reserve-raft-space",
    "storage.reserve-space",
    "storage.scheduler-concurrency",
    "storage.scheduler-pending-write-threshold",
    "storage.scheduler-worker-pool-size",
    "storage.ttl-check-poll-interval",
    "storage.txn-status-cache-capacity",
];

/// What a key with this value means, if it is one of TiKV's that is not one of ours.
pub(super) fn meaning(key: &str, value: &Value) -> Option<Meaning> {
    if key == AUTOMATIC.0 && asks_for(value, AUTOMATIC.1) {
        return Some(Meaning::Fulfilled);
    }
    if key == BUDGET.0 && super::value::convert(BUDGET.1, &Value::Integer(0), value.clone()).is_err() {
        return Some(Meaning::Ignored(BUDGET.0));
    }
    if let Some((_, ours)) = RENAMED.iter().find(|(renamed, _)| *renamed == key) {
        return Some(Meaning::Same(ours));
    }
    if let Some((_, nothing)) = REFUSED.iter().find(|(refused, _)| *refused == key) {
        return Some(if asks_for(value, nothing) { Meaning::Fulfilled } else { Meaning::Refused });
    }
    let is_inside =
        |section: &&&str| key.strip_prefix(**section).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    let section = IGNORED_SECTIONS.iter().find(is_inside);
    section.or_else(|| IGNORED_KEYS.iter().find(|ignored| **ignored == key)).map(|name| Meaning::Ignored(name))
}

/// Whether a section is one of TiKV's.
pub(super) fn is_section(name: &str) -> bool {
    let is_inside = |key: &str| key.strip_prefix(name).is_some_and(|rest| rest.starts_with('.'));
    IGNORED_SECTIONS.contains(&name) || names().any(is_inside)
}

/// The keys that mean something here, for the correction of typing errors.
pub(super) fn names<'a>() -> impl Iterator<Item = &'a str> {
    RENAMED.iter().chain(REFUSED).map(|(name, _)| -> &'a str { name })
}

fn asks_for(value: &Value, nothing: &str) -> bool {
    let text = value.as_str().map_or_else(|| value.to_string(), str::to_ascii_lowercase);
    text == nothing || (nothing == "0" && units::size(&text) == Some(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{defaults, known};

    #[test]
    fn each_key_has_one_meaning() {
        let defaults = defaults();
        for (name, ours) in RENAMED {
            assert!(known::find(&defaults, ours).is_some(), "{name} is to be {ours}, which does not exist");
        }
        let names: Vec<&str> = names().chain(IGNORED_KEYS.iter().copied()).collect();
        for (at, name) in names.iter().enumerate() {
            assert!(known::find(&defaults, name).is_none(), "{name} is a key of ours");
            assert!(!names[..at].contains(name), "{name} stands twice");
        }
    }

    #[test]
    fn a_refused_key_may_ask_for_nothing() {
        let meaning = |key, value: &str| meaning(key, &Value::String(value.to_owned()));
        assert_eq!(meaning("raftstore.capacity", "0KiB"), Some(Meaning::Fulfilled));
        assert_eq!(meaning("raftstore.capacity", "1GiB"), Some(Meaning::Refused));
        assert_eq!(meaning("storage.block-cache.capacity", "0B"), Some(Meaning::Fulfilled));
        assert_eq!(meaning("security.encryption.data-encryption-method", "aes128-ctr"), Some(Meaning::Refused));
        assert_eq!(
            meaning("security.encryption.data-key-rotation-period", "7d"),
            Some(Meaning::Ignored("security.encryption"))
        );
        assert_eq!(meaning("storage.data-dri", "x"), None);
    }
}
