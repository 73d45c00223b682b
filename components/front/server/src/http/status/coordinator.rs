//! The metrics of a coordinator, single or hosted.

use std::sync::{Arc, OnceLock};

use client::admin::Watch;
use coordinator::Coordinator;
use coordinator::discovery::Hosted;
use observe::metrics::coordinator::DiskPart;
use observe::{CoordinatorMetrics, Registry};
use prometheus::IntGauge;
use store::{DiskStatus, StoreHandle};

use super::health::HealthMetrics;

/// Brings the gauges of a coordinator up to date. `store` holds its records.
pub(crate) fn refresh_gauges(coordinator: &Coordinator, store: &StoreHandle, metrics: &CoordinatorMetrics) {
    coordinator.refresh_gauges();
    let DiskStatus { capacity, available, .. } = store.disk();
    for (part, bytes) in [(DiskPart::Capacity, capacity), (DiskPart::Available, available)] {
        metrics.disk[part].set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }
}

/// What a store shows of the hosted coordinator. Alerts sum the coordinator's metrics over the cluster, so only the
/// leader shows them.
pub(crate) struct HostedMetrics {
    hosted: Hosted,
    metrics: Arc<CoordinatorMetrics>,
    health: Arc<HealthMetrics>,
    /// Holds `metrics` and `health`, and nothing of the store.
    registry: Registry,
    /// Registered with the store's metrics, once the store has a coordinator.
    is_leader: OnceLock<IntGauge>,
}

impl HostedMetrics {
    pub(crate) fn new(hosted: Hosted, metrics: Arc<CoordinatorMetrics>, registry: Registry, watch: Arc<Watch>) -> Self {
        let health = HealthMetrics::new(watch, registry.clone(), metrics.regions_with_leader.clone());
        Self { hosted, metrics, health, registry, is_leader: OnceLock::new() }
    }

    fn serves(&self) -> bool {
        self.metrics.is_leader.get() == 1
    }

    /// The health of the cluster, if this store shows it.
    pub(super) fn health(&self) -> Option<Arc<HealthMetrics>> {
        self.serves().then(|| Arc::clone(&self.health))
    }

    /// The text that follows the store's metrics. Call it before `of_store` is gathered.
    pub(super) fn gather_text(&self, store: &StoreHandle, of_store: &Registry) -> String {
        let Some(coordinator) = self.hosted.coordinator() else { return String::new() };
        let is_leader = self.is_leader.get_or_init(|| {
            let scope = of_store.scope("hosted", &[("store", store.ident().store.to_string())]);
            scope.gauge("hosted_coordinator_leader", "1 while the coordinator of this store serves, else 0.")
        });
        let serves = self.serves();
        is_leader.set(serves.into());
        if !serves {
            return String::new();
        }
        refresh_gauges(&coordinator, store, &self.metrics);
        self.registry.gather_text()
    }
}
