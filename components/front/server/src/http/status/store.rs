//! The status of a store.

use std::time::Duration;

use engine::BlobObstacle;
use futures::future::{BoxFuture, FutureExt};
use observe::Registry;
use overview::answers::{BlobGarbage, Damage, Expiry, Snapshot, StoreNow, StoreRegion, Vitals};
use parking_lot::Mutex;
use serde_json::{Value, json};
use services::kv::moves::inspect;
use store::{ExpiryStatus, RegionProblem, Soundness, StoreHandle, StoreState, TtlState};
use types::RegionId;

use super::collection::CollectionStatus;
use super::coordinator::HostedMetrics;
use super::engines::EngineMetrics;
use super::readiness::Readiness;
use super::region;
use super::snapshots;
use super::source::{RegionAnswer, StatusSource};
use super::succession::Succession;
use super::{Differing, differing};

/// Tells the status of a store.
pub struct StoreStatus {
    store: StoreHandle,
    registry: Registry,
    engines: Mutex<EngineMetrics>,
    differing: Differing,
    config: Value,
    version: &'static str,
    start_timestamp: u64,
    watchers: Option<Watchers>,
}

/// The further sources of a store in a cluster.
pub(crate) struct Watchers {
    /// The store is ready only when it has also caught up.
    pub(crate) readiness: Readiness,
    /// The store is ready only when no region depends on its predecessor.
    pub(crate) succession: Succession,
    /// The collection of old versions, if the store can serve transactions.
    pub(crate) collection: Option<CollectionStatus>,
    /// The metrics of the hosted coordinator.
    pub(crate) hosted: HostedMetrics,
    /// Tells whether the server could rebuild its store. A single server cannot, nor can one in an old cluster.
    pub(crate) can_rebuild: Box<dyn Fn() -> bool + Send + Sync>,
}

impl StoreStatus {
    /// A store that runs `version` with `config` since `start_timestamp` (Unix seconds), and counts in `registry`.
    /// Replicas that are found to differ are noted in `differing`.
    pub fn new(
        store: StoreHandle,
        registry: Registry,
        differing: Differing,
        config: Value,
        version: &'static str,
        start_timestamp: u64,
    ) -> Self {
        let engines = Mutex::new(EngineMetrics::new(&registry, store.ident().store));
        Self { store, registry, engines, differing, config, version, start_timestamp, watchers: None }
    }

    #[must_use]
    pub(crate) fn with(self, watchers: Watchers) -> Self {
        Self { watchers: Some(watchers), ..self }
    }
}

fn shown_garbage((garbage, stuck_for): (engine::BlobGarbage, Duration)) -> BlobGarbage {
    let obstacle = garbage.obstacle.map(|obstacle| match obstacle {
        BlobObstacle::NoSpace => BlobGarbage::NO_SPACE.to_owned(),
        BlobObstacle::Pinned => BlobGarbage::PINNED.to_owned(),
    });
    BlobGarbage { bytes: garbage.bytes, stuck_seconds: stuck_for.as_secs(), obstacle }
}

fn shown_damage(Soundness { damage, suspicion, unreadable, cause, .. }: Soundness) -> Option<Damage> {
    let is_lasting = damage.is_some();
    let cause = damage.map(|damage| damage.cause).or(suspicion.map(|suspicion| suspicion.cause)).or(cause)?;
    Some(Damage { cause, is_lasting, is_shut: false, regions: unreadable.iter().map(|region| region.0).collect() })
}

fn shown_expiry(ExpiryStatus { state, lag, clock_offset_ms }: ExpiryStatus) -> Option<Expiry> {
    let (state, waits_for) = match state {
        TtlState::Off => return None,
        TtlState::LeftOut => (Expiry::LEFT_OUT, None),
        TtlState::Waits(store) => ("waits", store.map(|store| store.0)),
        TtlState::On => ("on", None),
    };
    Some(Expiry { state: state.to_owned(), waits_for, lag_seconds: lag.as_secs(), clock_offset_ms })
}

impl StatusSource for StoreStatus {
    fn metrics(&self) -> String {
        let engines = self.store.engines();
        self.engines.lock().update(&engines.log.statistics(), &engines.state.statistics());
        let hosted = self.watchers.as_ref().map(|watchers| watchers.hosted.gather_text(&self.store, &self.registry));
        self.registry.gather_text() + hosted.as_deref().unwrap_or_default()
    }

    fn refresh_metrics(&self) -> BoxFuture<'static, ()> {
        match self.watchers.as_ref().and_then(|watchers| watchers.hosted.health()) {
            Some(health) => health.refresh().boxed(),
            None => async {}.boxed(),
        }
    }

    fn vitals(&self) -> Option<Vitals> {
        let vitals = self.store.vitals();
        let ids = |problem| vitals.regions(problem).map(|region| region.0).collect();
        Some(Vitals {
            led: vitals.led.iter().map(|region| region.0).collect(),
            unproven: ids(RegionProblem::Unproven),
            frozen: ids(RegionProblem::Frozen),
            stalled: ids(RegionProblem::Stalled),
            lagging: ids(RegionProblem::Lagging),
            behind: ids(RegionProblem::Behind),
            diverged: ids(RegionProblem::Diverged),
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
        let soundness = self.store.soundness();
        json!(StoreNow {
            version: self.version.to_owned(),
            cluster_id: ident.cluster.0,
            store_id: Some(ident.store.0),
            kind: self.store.kind().name().to_owned(),
            state: if self.store.is_removed() { "removed" } else { state_name(self.store.state()) }.to_owned(),
            start_timestamp: self.start_timestamp,
            regions: Some(counts.regions as u64),
            leaders: Some(counts.leaders as u64),
            replaying: counts.replaying as u64,
            disk_full: self.store.disk().is_full,
            regions_without_leader: super::first_ids(&leaderless),
            regions_without_leader_count: leaderless.len() as u64,
            differing_regions: self.differing.findings().iter().map(differing::shown).collect(),
            collection: self.watchers.as_ref().and_then(|watchers| watchers.collection.as_ref()?.now()),
            watches: self.watchers.as_ref().and_then(|watchers| watchers.collection.as_ref()?.watches()),
            scrub_error: soundness.scrub_error.clone(),
            damage: shown_damage(soundness),
            blob_garbage: self.store.blob_garbage().map(shown_garbage),
            expiry: shown_expiry(self.store.expiry()),
            ..StoreNow::default()
        })
    }

    fn obstacle(&self) -> Option<String> {
        Some(match self.store.state() {
            StoreState::Starting => format!("{} regions replay their logs", self.store.counts().replaying),
            StoreState::Serving if self.store.is_removed() => {
                "the store was removed from the cluster: stop it".to_owned()
            }
            StoreState::Serving if self.store.is_cut_from_coordinator() => {
                "the coordinator answers other stores, and not this one: check the network between the two".to_owned()
            }
            StoreState::Serving if self.store.is_cut_off() => {
                "no region of the store has a leader: most of the other stores are away".to_owned()
            }
            StoreState::Serving => {
                let Watchers { readiness, succession, .. } = self.watchers.as_ref()?;
                readiness.waits_for().or_else(|| succession.waits_for())?
            }
            other => format!("the store is {}", state_name(other)),
        })
    }

    fn replaceable_damage(&self) -> Option<String> {
        let damage = self.store.soundness().damage?;
        (self.watchers.as_ref()?.can_rebuild)().then_some(damage.cause)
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

    fn regions(&self) -> Option<Vec<StoreRegion>> {
        Some(self.store.regions().iter().map(region::view).collect())
    }

    fn snapshots(&self) -> Option<Vec<Snapshot>> {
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
