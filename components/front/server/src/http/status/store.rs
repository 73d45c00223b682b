//! The status of a store.

use engine::{LogStatistics, StateStatistics};
use futures::future::{BoxFuture, FutureExt};
use observe::Registry;
use overview::answers::Vitals;
use parking_lot::Mutex;
use prometheus::{Counter, IntCounter, IntGauge};
use serde_json::{Value, json};
use store::{StoreHandle, StoreState, Trouble};
use types::{RegionId, StoreId};

use super::collection::CollectionStatus;
use super::coordinator::HostedMetrics;
use super::readiness::Readiness;
use super::region;
use super::snapshots;
use super::source::{RegionAnswer, StatusSource};
use super::succession::Succession;
use super::{Differing, differing};
use crate::kv::moves::inspect;

/// Tells the status of a store.
pub struct StoreStatus {
    store: StoreHandle,
    registry: Registry,
    engines: Mutex<EngineMetrics>,
    differing: Differing,
    config: Value,
    version: &'static str,
    start_timestamp: u64,
    readiness: Option<Readiness>,
    succession: Option<Succession>,
    collection: Option<CollectionStatus>,
    hosted: Option<HostedMetrics>,
}

impl StoreStatus {
    /// A store that runs `version` with `config` since `start_timestamp` (Unix seconds), and counts in `registry`. Replicas
    /// that are found to differ are noted in `differing`.
    pub fn new(
        store: StoreHandle,
        registry: Registry,
        differing: Differing,
        config: Value,
        version: &'static str,
        start_timestamp: u64,
    ) -> Self {
        let engines = Mutex::new(EngineMetrics::new(&registry, store.ident().store));
        Self {
            store,
            registry,
            engines,
            differing,
            config,
            version,
            start_timestamp,
            readiness: None,
            succession: None,
            collection: None,
            hosted: None,
        }
    }

    /// The store is ready only when it has also caught up.
    #[must_use]
    pub fn with_readiness(self, readiness: Readiness) -> Self {
        Self { readiness: Some(readiness), ..self }
    }

    /// The store is ready only when no region depends on its predecessor.
    #[must_use]
    pub(crate) fn with_succession(self, succession: Succession) -> Self {
        Self { succession: Some(succession), ..self }
    }

    /// The status also tells of the collection of old versions, if the store can serve transactions.
    #[must_use]
    pub fn with_collection(self, collection: Option<CollectionStatus>) -> Self {
        Self { collection, ..self }
    }

    /// The metrics include those of the hosted coordinator.
    #[must_use]
    pub(crate) fn with_hosted(self, hosted: HostedMetrics) -> Self {
        Self { hosted: Some(hosted), ..self }
    }

    /// Why the store is not ready, if it is not.
    fn obstacle(&self) -> Option<String> {
        Some(match self.store.state() {
            StoreState::Starting => format!("{} regions replay their logs", self.store.counts().replaying),
            StoreState::Serving if self.store.is_removed() => {
                "the store was removed from the cluster: stop it".to_owned()
            }
            StoreState::Serving if self.store.is_cut_off() => {
                "no region of the store has a leader: most of the other stores are away".to_owned()
            }
            StoreState::Serving => {
                let backlog = self.readiness.as_ref().and_then(Readiness::waits_for);
                backlog.or_else(|| self.succession.as_ref()?.waits_for())?
            }
            other => format!("the store is {}", state_name(other)),
        })
    }
}

impl StatusSource for StoreStatus {
    fn metrics(&self) -> String {
        let engines = self.store.engines();
        self.engines.lock().update(engines.log.statistics(), engines.state.statistics());
        let hosted = self.hosted.as_ref().map(|hosted| hosted.gather_text(&self.store, &self.registry));
        self.registry.gather_text() + hosted.as_deref().unwrap_or_default()
    }

    fn refresh_metrics(&self) -> BoxFuture<'static, ()> {
        match self.hosted.as_ref().and_then(HostedMetrics::health) {
            Some(health) => health.refresh().boxed(),
            None => async {}.boxed(),
        }
    }

    fn vitals(&self) -> Option<Vitals> {
        let vitals = self.store.vitals();
        let ids = |trouble| vitals.regions(trouble).map(|region| region.0).collect();
        Some(Vitals {
            led: vitals.led.iter().map(|region| region.0).collect(),
            unproven: ids(Trouble::Unproven),
            frozen: ids(Trouble::Frozen),
            stalled: ids(Trouble::Stalled),
            lagging: ids(Trouble::Lagging),
            behind: ids(Trouble::Behind),
            leaderless: self.store.leaderless().iter().map(|region| region.0).collect(),
            silence_ms: vitals
                .neighbours
                .iter()
                .map(|(store, silence)| (store.0, silence.as_millis() as u64))
                .collect(),
            cordoned: self.store.cordoned() as u64,
            banned: self.store.banned().iter().map(|store| store.0).collect(),
            hangs_ms: vitals.hangs_for.as_millis() as u64,
            log_write_ms: vitals.log_write.as_millis() as u64,
        })
    }

    fn status(&self) -> Value {
        let (ident, counts, leaderless) = (self.store.ident(), self.store.user_counts(), self.store.leaderless());
        let mut status = json!({
            "version": self.version,
            "cluster_id": ident.cluster.0,
            "store_id": ident.store.0,
            "kind": self.store.kind().name(),
            "state": if self.store.is_removed() { "removed" } else { state_name(self.store.state()) },
            "start_timestamp": self.start_timestamp,
            "regions": counts.regions,
            "leaders": counts.leaders,
            "replaying": counts.replaying,
            "disk_full": self.store.disk().is_full,
            super::LEADERLESS: super::first_ids(&leaderless),
            "regions_without_leader_count": leaderless.len(),
            "differing_regions": differing::to_json(&self.differing),
        });
        if let Some(collection) = self.collection.as_ref().and_then(CollectionStatus::now) {
            status["collection"] = json!(collection);
        }
        status
    }

    fn is_ready(&self) -> bool {
        self.obstacle().is_none()
    }

    fn waits_for(&self) -> String {
        self.obstacle().unwrap_or_else(|| "the store has just become ready: ask again".to_owned())
    }

    fn is_disk_full(&self) -> bool {
        self.store.disk().is_full
    }

    fn leaderless(&self) -> Vec<RegionId> {
        self.store.leaderless()
    }

    fn config(&self) -> Value {
        self.config.clone()
    }

    fn regions(&self) -> Option<Vec<Value>> {
        Some(self.store.regions().iter().map(region::view).collect())
    }

    fn snapshots(&self) -> Option<Vec<Value>> {
        let now = self.store.now();
        Some(self.store.snapshots().iter().map(|transfer| snapshots::shown(transfer, now)).collect())
    }

    fn region(&self, id: RegionId) -> RegionAnswer {
        let store = self.store.clone();
        async move { inspect(&store, id).await.as_ref().map(region::status) }.boxed()
    }
}

fn state_name(state: StoreState) -> &'static str {
    match state {
        StoreState::Starting => "starting",
        StoreState::Serving => "serving",
        StoreState::Stopping => "stopping",
        StoreState::Failed => "failed",
        StoreState::Stopped => "stopped",
    }
}

/// What the engines count by themselves; brought up to date when metrics are asked for.
struct EngineMetrics {
    log_written_bytes: IntCounter,
    log_syncs: IntCounter,
    log_sync_seconds: Counter,
    log_disk_bytes: IntGauge,
    state_flushed_bytes: IntCounter,
    state_compacted_bytes: IntCounter,
    state_flushes: IntCounter,
    state_unflushed_bytes: IntGauge,
    state_pending_compaction_bytes: IntGauge,
    state_stall_seconds: Counter,
    state_disk_bytes: IntGauge,
    state_cache_bytes: IntGauge,
    state_cache_hits: IntCounter,
    state_cache_misses: IntCounter,
}

impl EngineMetrics {
    fn new(registry: &Registry, store: StoreId) -> Self {
        let scope = registry.scope("engine", &[("store", store.to_string())]);
        Self {
            log_written_bytes: scope
                .counter("engine_log_written_bytes_total", "Bytes that the log engine appended to its log."),
            log_syncs: scope.counter("engine_log_sync_total", "Calls of the log engine that waited for the disk."),
            log_sync_seconds: scope.seconds_counter(
                "engine_log_sync_seconds_total",
                "How long calls of the log engine waited for the disk, all together.",
            ),
            log_disk_bytes: scope.gauge("engine_log_disk_bytes", "Bytes that the log engine holds on disk."),
            state_flushed_bytes: scope
                .counter("engine_state_flushed_bytes_total", "Bytes written by flushes of the state engine."),
            state_compacted_bytes: scope
                .counter("engine_state_compacted_bytes_total", "Bytes written by compactions of the state engine."),
            state_flushes: scope.counter("engine_state_flush_total", "Flushes of the state engine."),
            state_unflushed_bytes: scope
                .gauge("engine_state_unflushed_bytes", "Bytes of the state engine that no flush has made durable."),
            state_pending_compaction_bytes: scope.gauge(
                "engine_state_pending_compaction_bytes",
                "Bytes that compactions of the state engine have to rewrite; writes are slowed down when there are too many.",
            ),
            state_stall_seconds: scope.seconds_counter(
                "engine_state_stall_seconds_total",
                "How long writes to the state engine were held up, because flushes and compactions did not keep up.",
            ),
            state_disk_bytes: scope.gauge("engine_state_disk_bytes", "Bytes that the state engine holds on disk."),
            state_cache_bytes: scope.gauge("engine_state_block_cache_bytes", "Bytes in the state engine's block cache."),
            state_cache_hits: scope.counter("engine_state_block_cache_hit_total", "Blocks that were found in the cache."),
            state_cache_misses: scope.counter(
                "engine_state_block_cache_miss_total",
                "Blocks that were read from files. Rises when the cache is too small, and with compactions and backups.",
            ),
        }
    }

    fn update(&self, log: LogStatistics, state: StateStatistics) {
        raise(&self.log_written_bytes, log.bytes_written);
        raise(&self.log_syncs, log.syncs);
        raise_seconds(&self.log_sync_seconds, log.sync_micros);
        set(&self.log_disk_bytes, log.disk_bytes);
        raise(&self.state_flushed_bytes, state.flushed_bytes);
        raise(&self.state_compacted_bytes, state.compacted_bytes);
        raise(&self.state_flushes, state.flushes);
        set(&self.state_unflushed_bytes, state.unflushed_bytes);
        set(&self.state_pending_compaction_bytes, state.pending_compaction_bytes);
        raise_seconds(&self.state_stall_seconds, state.stall_micros);
        set(&self.state_disk_bytes, state.disk_bytes);
        set(&self.state_cache_bytes, state.cache_bytes);
        raise(&self.state_cache_hits, state.cache_hits);
        raise(&self.state_cache_misses, state.cache_misses);
    }
}

/// Brings a counter to what an engine counted since it was opened; one caller at a time.
fn raise(counter: &IntCounter, to: u64) {
    counter.inc_by(to.saturating_sub(counter.get()));
}

fn raise_seconds(counter: &Counter, to_micros: u64) {
    counter.inc_by((to_micros as f64 / 1e6 - counter.get()).max(0.0));
}

fn set(gauge: &IntGauge, to: u64) {
    gauge.set(i64::try_from(to).unwrap_or(i64::MAX));
}
