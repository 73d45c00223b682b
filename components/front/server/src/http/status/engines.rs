//! The engines' own statistics as metrics. They are brought up to date when metrics are asked for.

use engine::{LogStatistics, StateStatistics};
use observe::Registry;
use prometheus::{Counter, IntCounter, IntGauge};
use types::StoreId;

type Figure = fn(&LogStatistics, &StateStatistics) -> u64;

/// Names, figures and help texts. A name that ends in `_total` is a counter. The figure of `_seconds_total` is in
/// microseconds.
#[rustfmt::skip]
const METRICS: &[(&str, Figure, &str)] = &[
    ("engine_log_written_bytes_total", |log, _| log.bytes_written, "Bytes that the log engine appended to its log."),
    ("engine_log_sync_total", |log, _| log.syncs, "Calls of the log engine that waited for the disk."),
    ("engine_log_sync_seconds_total", |log, _| log.sync_micros,
        "How long calls of the log engine waited for the disk, all together."),
    ("engine_log_disk_bytes", |log, _| log.disk_bytes, "Bytes that the log engine holds on disk."),
    ("engine_state_flushed_bytes_total", |_, state| state.flushed_bytes, "Bytes written by flushes of the state engine."),
    ("engine_state_compacted_bytes_total", |_, state| state.compacted_bytes,
        "Bytes written by compactions of the state engine."),
    ("engine_state_flush_total", |_, state| state.flushes, "Flushes of the state engine."),
    ("engine_state_unflushed_bytes", |_, state| state.unflushed_bytes,
        "Bytes of the state engine that no flush has made durable."),
    ("engine_state_pending_compaction_bytes", |_, state| state.pending_compaction_bytes,
        "Bytes that compactions of the state engine have to rewrite; writes are slowed down when there are too many."),
    ("engine_state_stall_seconds_total", |_, state| state.stall_micros,
        "How long writes to the state engine were held up, because flushes and compactions did not keep up."),
    ("engine_state_disk_bytes", |_, state| state.disk_bytes, "Bytes that the state engine holds on disk."),
    ("engine_state_blob_bytes", |_, state| state.blob_bytes, "Bytes of the state engine's blob files, which hold large values."),
    ("engine_state_blob_garbage_bytes", |_, state| state.blob_garbage_bytes,
        "Bytes of deleted and overwritten values in blob files. Stays above a quarter of their bytes when the collection falls behind."),
    ("engine_state_format_version", |_, state| state.format_version.into(),
        "Format of the state engine's directory. From 2 on the store cannot go back to version 0.2.0."),
    ("engine_state_block_cache_bytes", |_, state| state.cache_bytes, "Bytes in the state engine's block cache."),
    ("engine_state_block_cache_hit_total", |_, state| state.cache_hits, "Blocks that were found in the cache."),
    ("engine_state_block_cache_miss_total", |_, state| state.cache_misses,
        "Blocks that were read from files. Rises when the cache is too small, and with compactions and backups."),
];

enum Metric {
    Count(IntCounter),
    Seconds(Counter),
    Level(IntGauge),
}

/// The metrics of one store's engines.
pub(super) struct EngineMetrics(Vec<(Metric, Figure)>);

impl EngineMetrics {
    pub(super) fn new(registry: &Registry, store: StoreId) -> Self {
        let scope = registry.scope("engine", &[("store", store.to_string())]);
        let metric = |name: &str, help| match name {
            _ if name.ends_with("_seconds_total") => Metric::Seconds(scope.seconds_counter(name, help)),
            _ if name.ends_with("_total") => Metric::Count(scope.counter(name, help)),
            _ => Metric::Level(scope.gauge(name, help)),
        };
        Self(METRICS.iter().map(|&(name, figure, help)| (metric(name, help), figure)).collect())
    }

    /// One caller at a time: two would both add the growth of a counter.
    pub(super) fn update(&self, log: &LogStatistics, state: &StateStatistics) {
        for (metric, figure) in &self.0 {
            let now = figure(log, state);
            match metric {
                Metric::Count(counter) => counter.inc_by(now.saturating_sub(counter.get())),
                Metric::Seconds(counter) => counter.inc_by((now as f64 / 1e6 - counter.get()).max(0.0)),
                Metric::Level(gauge) => gauge.set(i64::try_from(now).unwrap_or(i64::MAX)),
            }
        }
    }
}
