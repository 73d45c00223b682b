//! The health of the cluster as metrics: the same overview that `raftyard ctl health` and the page show.

use std::sync::{Arc, OnceLock};

use client::admin::Watch;
use observe::Registry;
use overview::problem::Kind;
use overview::{Overview, RegionCondition};
use prometheus::{IntGauge, IntGaugeVec};
use tokio::sync::Mutex;

/// Examines the cluster when metrics are asked for. A cluster without Prometheus pays nothing.
pub(crate) struct HealthMetrics {
    watch: Arc<Watch>,
    registry: Registry,
    with_leader: IntGauge,
    /// Registered with the first overview: zeros before it would say that the cluster is healthy.
    gauges: OnceLock<Gauges>,
    /// Held during a refresh, so that scrapes that time out do not pile refreshes up.
    turn: Arc<Mutex<()>>,
}

struct Gauges {
    problems: IntGaugeVec,
    regions: IntGaugeVec,
    holds: IntGaugeVec,
}

impl HealthMetrics {
    /// `with_leader` is the coordinator's gauge of the regions that have a quorum.
    pub(crate) fn new(watch: Arc<Watch>, registry: Registry, with_leader: IntGauge) -> Arc<Self> {
        Arc::new(Self { watch, registry, with_leader, gauges: OnceLock::new(), turn: Arc::default() })
    }

    /// Sets the gauges. A refresh that has begun goes on when the caller stops waiting, for the sake of the next
    /// scrape.
    pub(crate) async fn refresh(self: Arc<Self>) {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        let refresh = tokio::spawn(async move {
            self.set(&*self.watch.overview().await);
            drop(turn);
        });
        let _ended_with_the_runtime = refresh.await;
    }

    fn set(&self, overview: &Overview) {
        let gauges = self.gauges.get_or_init(|| Gauges::new(&self.registry));
        for kind in Kind::ALL {
            let count = overview.problems.iter().filter(|problem| problem.kind == *kind).count();
            gauges.problems.with_label_values(&[kind.name()]).set(count as i64);
        }
        let unhealthy = overview.unhealthy_regions;
        for condition in RegionCondition::ALL {
            gauges.regions.with_label_values(&[condition.name()]).set(unhealthy.of(condition) as i64);
        }
        gauges.holds.reset();
        for hold in &overview.holds {
            gauges.holds.with_label_values(&[&hold.name]).set(hold.age_seconds as i64);
        }
        self.with_leader.set(overview.region_count.saturating_sub(unhealthy.of(RegionCondition::NoQuorum)) as i64);
    }
}

impl Gauges {
    fn new(registry: &Registry) -> Self {
        let scope = registry.scope("health", &[]);
        Self {
            problems: scope.gauge_family("health_problems", "Problems that `raftyard ctl health` shows.", &["kind"]),
            regions: scope.gauge_family("health_unwell_regions", "Unhealthy regions, by reason.", &["ailment"]),
            holds: scope.gauge_family(
                "health_hold_age_seconds",
                "Ages of the 100 oldest holds. One that rises belongs to a watcher or a log backup that has stopped.",
                &["hold"],
            ),
        }
    }
}
