//! A coordinator that serves: its region in a store of its own, its gRPC services, and status.

use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use client::admin::{AdminClient, STATUS_TIMEOUT, Watch};
use client::layer::TokioExecutor;
use coordinator::{Coordinator, Leadership, StoreJournal, home_region};
use engine::StoreIdent;
use futures::future::BoxFuture;
use metadata::CoordinatorError;
use metadata::rebuild::Rebuilt;
use net::{Bounds, Port, Security};
use observe::{ConnectionMetrics, CoordinatorMetrics, Registry, StoreMetrics};
use overview::answers::CoordinatorNow;
use region::RegionMessage;
use runtime::clock::{MonotonicClock, SystemWallClock, WallClock, entropy_seed};
use runtime::spawn::ThreadSpawner;
use serde_json::{Value, json};
use services::access;
use services::pd::{Member, PdServices};
use services::port::Settings;
use slog::{Logger, info, warn};
use store::{Engines, Outbox, Store, StoreConfig, StoreEnv, StoreError, StoreHandle, StoreObserver, StoreState};
use types::{ClusterId, ClusterKind, StoreId};

use super::observer::NodeObserver;
use super::runtime::NodeRuntime;
use super::serving::{Opening, ServingNode, Started, claim_engines};
use super::ticker::tick_until_panic;
use crate::cluster::move_in::{MoveIn, voter_addresses};
use crate::cluster::new_cluster_id;
use crate::cluster::recovery::{RecoverFrom, survey_stores};
use crate::config::Config;
use crate::data_dir::role::NodeRole;
use crate::error::NodeError;
use crate::http;
use crate::http::status::coordinator::refresh_gauges;
use crate::http::status::health::HealthMetrics;
use crate::http::status::{StatusSource, page, process};

/// The store that holds the coordinator's region is the only one of its kind.
const STORE: StoreId = StoreId(1);

/// A single coordinator at work.
pub type CoordinatorNode = ServingNode<CoordinatorRole>;

/// Marks the node of a single coordinator.
pub struct CoordinatorRole;

impl CoordinatorNode {
    /// Starts a coordinator: makes the cluster at its first start, and goes on from its data directory later. Returns
    /// when it listens; it answers "not leader" until it has loaded its records.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub fn start(config: &Config, registry: &Registry, logger: &Logger) -> Result<Self, NodeError> {
        Self::start_with(config, None, registry, logger)
    }

    /// Makes a coordinator anew out of the stores of a cluster whose coordinator's disk is lost, and starts it as
    /// [`start`](Self::start) does. When this is interrupted before it returns, it can be done again, or the
    /// coordinator is made and can be started.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub fn recover(
        config: &Config,
        from: &RecoverFrom,
        registry: &Registry,
        logger: &Logger,
    ) -> Result<Self, NodeError> {
        Self::start_with(config, Some(from), registry, logger)
    }

    fn start_with(
        config: &Config,
        from: Option<&RecoverFrom>,
        registry: &Registry,
        logger: &Logger,
    ) -> Result<Self, NodeError> {
        config.validate()?;
        let runtime = NodeRuntime::new("coordinator", config.server.grpc_threads)?;
        let started = runtime.block_on(start(config, from, registry, logger, &runtime))?;
        Ok(Self { runtime, started })
    }

    /// Stops the coordinator and makes its records durable.
    ///
    /// # Errors
    /// When the last flush fails; nothing that was answered is lost by that.
    pub fn stop(mut self) -> Result<(), NodeError> {
        // It leads alone: no peer can take over, and it has no reason to answer meanwhile.
        self.runtime.end();
        self.stop_store(&mut |_| {})
    }
}

async fn start(
    config: &Config,
    from: Option<&RecoverFrom>,
    registry: &Registry,
    logger: &Logger,
    runtime: &NodeRuntime,
) -> Result<Started<CoordinatorRole>, NodeError> {
    let settings = &config.coordinator;
    let Opening { ports, listener, security, authorizer, guard, starting, shown, started, logger, .. } =
        Opening::new(NodeRole::Coordinator, config, registry, logger, runtime).await?;
    let own = AdminClient::new(vec![ports.address.clone()], STATUS_TIMEOUT).secured(security.clone());
    let cluster_watch = Arc::new(Watch::new(&own, Vec::new));
    let page = page::routes(&own, Arc::clone(&cluster_watch));
    let page = page.merge(crate::http::status::usage::routes(&own, None));
    ports.status.show(starting.clone(), page.clone());
    starting.wait_for("the coordinator opens its data");
    let engines = claim_engines(NodeRole::Coordinator, ClusterKind::Raw, config, &logger)?;
    if from.is_some() {
        starting.wait_for("the coordinator asks the stores what they know");
    }
    let ident = match from {
        None => bring_up(&engines, &logger)?,
        Some(from) => make_anew(&settings.data_dir, &engines, from, &ports.address, &security, &logger).await?,
    };

    process::register(registry);
    let metrics = Arc::new(CoordinatorMetrics::new(registry));
    let inside = coordinator::CoordinatorEnv {
        clock: Arc::new(MonotonicClock::new()),
        wall_clock: Arc::new(SystemWallClock),
        metrics: Arc::clone(&metrics),
        logger: logger.clone(),
    };
    let leadership = Arc::new(Leadership::new());
    let (observer, failed) = NodeObserver::new(vec![leadership.clone()], logger.clone());
    let env = StoreEnv {
        outbox: Arc::new(Alone),
        carrier: Arc::new(store::NoCarrier),
        observer: observer.clone(),
        clock: inside.clock.clone(),
        // Shown, this store would look like store 1 of the cluster.
        metrics: Arc::new(StoreMetrics::new(&Registry::new(), STORE)),
        logger: logger.clone(),
    };
    // Its records are few, and small: they go on in what is kept back of a full disk.
    let reserve = config.server.reserve();
    let store_config = StoreConfig { reserve, refuses_growth: false, ..config.raftstore.store_config(entropy_seed()) };
    let store = Store::open(store_config, engines, env)?;
    let handle = store.handle();
    let journal = StoreJournal::new(handle.clone(), home_region(STORE).id);
    let coordinator = Coordinator::new(settings.coordinator_config(ident.cluster), journal, inside.clone())?;
    leadership.attach(&coordinator);
    let running = store.start(&ThreadSpawner)?;
    let ticks = tick_until_panic(coordinator.clone());
    runtime.spawn(async move {
        ticks.await;
        let cause = "the coordinator has failed, with the message that stands above".to_owned();
        observer.store_failed(&StoreError::Panic { region: home_region(STORE).id, cause });
    });

    let id = NonZeroU64::new(STORE.0).expect("the store's id is above zero");
    let scheme = if security.is_encrypted() { "https" } else { "http" };
    let member = Member::new(id, "coordinator-1", &format!("{scheme}://{}", ports.address))
        .expect("the name is not empty and the address was checked");
    let source: Arc<dyn StatusSource> = Arc::new(CoordinatorStatus {
        store: handle,
        coordinator: coordinator.clone(),
        health: HealthMetrics::new(cluster_watch, registry.clone(), metrics.regions_with_leader.clone()),
        metrics,
        registry: registry.clone(),
        config: shown,
        security: security.clone(),
        cluster: ident.cluster,
        started,
        has_failed: Arc::default(),
    });
    let move_in = MoveIn::new(coordinator.clone(), security.clone(), logger.clone());
    let move_in_routes = move_in.routes(guard.clone());
    authorizer.set_member(true);
    let executor = TokioExecutor::new(runtime.handle().clone(), inside.clock.clone());
    runtime.spawn(Arc::clone(&move_in).deliver(executor, authorizer.clone()));
    let services = PdServices::new(coordinator, member, inside).succeeded_by(move || move_in.successor());
    let routes = http::pd::routes(&services, Some(Arc::clone(&source)), guard).into_axum_router().merge(move_in_routes);
    let routes = access::guard(routes.into(), &authorizer);
    let metrics = ConnectionMetrics::new(registry, None);
    let port = Port::new(listener, Bounds::clients(), security, metrics, logger.clone());
    runtime.serve("grpc", services::port::serve(Settings::default(), routes, Box::pin(port.into_stream())), &logger);
    ports.status.identify(ident.cluster, None);
    ports.status.show(source, page);
    info!(logger, "coordinator serves";
        "cluster_id" => ident.cluster.0, "address" => &ports.address, "status_address" => &ports.status_address);
    Ok(Started { ports, running, failed, logger, role: CoordinatorRole })
}

/// Makes the cluster where there is none: draws its id, and gives the coordinator a region of its own.
fn bring_up(engines: &Engines, logger: &Logger) -> Result<StoreIdent, NodeError> {
    if let Some(ident) = store::bootstrapped(engines)? {
        return Ok(ident);
    }
    let cluster = new_cluster_id();
    let ident = StoreIdent { cluster, store: STORE, instance: entropy_seed().into(), kind: ClusterKind::Raw };
    store::bootstrap(engines, ident, &[home_region(STORE)])?;
    fail_point!("cluster-made");
    info!(logger, "a new cluster is made"; "cluster_id" => cluster.0);
    Ok(ident)
}

/// Makes the coordinator of a cluster that has lost its own: its region begins with records of what the stores know.
async fn make_anew(
    data_dir: &Path,
    engines: &Engines,
    from: &RecoverFrom,
    own_address: &str,
    security: &Security,
    logger: &Logger,
) -> Result<StoreIdent, NodeError> {
    if store::bootstrapped(engines)?.is_some() {
        return Err(NodeError::CoordinatorExists { data_dir: data_dir.display().to_string() });
    }
    let surveys = survey_stores(&from.addresses, security, logger).await?;
    let Rebuilt { cluster, records, roll, bounds, is_halted } =
        metadata::rebuild::rebuild(surveys, own_address, SystemWallClock.unix_ms(), from.incomplete)?;
    let ident = StoreIdent { cluster, store: STORE, instance: entropy_seed().into(), kind: ClusterKind::Raw };
    store::bootstrap_holding(engines, ident, &[home_region(STORE)], &records)?;
    info!(logger, "the coordinator is made anew"; "cluster_id" => cluster.0, "stores" => %roll,
        "ids_above" => bounds.ids, "timestamps_above_ms" => bounds.timestamps_ms);
    if is_halted {
        warn!(
            logger,
            "scheduling is halted, because some regions have more replicas than most: set the rules and \
            replication.max-replicas again, then clear schedule.halt-scheduling"
        );
    }
    Ok(ident)
}

/// The region has no other member to send to.
struct Alone;

impl Outbox for Alone {
    fn send(&self, _: RegionMessage) -> bool {
        false
    }

    fn flush(&self) {}
}

struct CoordinatorStatus {
    store: StoreHandle,
    coordinator: Coordinator,
    health: Arc<HealthMetrics>,
    metrics: Arc<CoordinatorMetrics>,
    registry: Registry,
    config: Value,
    security: Security,
    cluster: ClusterId,
    started: u64,
    has_failed: Arc<AtomicBool>,
}

impl CoordinatorStatus {
    /// Whether the machine refuses all requests for good. While another thread steps the machine, its answer counts for
    /// the next call.
    fn has_failed(&self) -> bool {
        let has_failed = Arc::clone(&self.has_failed);
        self.coordinator.query(move |view| {
            has_failed.store(matches!(view, Err(CoordinatorError::Failed { .. })), Ordering::Relaxed);
        });
        self.has_failed.load(Ordering::Relaxed)
    }
}

impl StatusSource for CoordinatorStatus {
    fn refresh_metrics(&self) -> BoxFuture<'static, ()> {
        // The leader in the stores judges the cluster's health then.
        if self.coordinator.sealed().is_some() {
            return Box::pin(async {});
        }
        Box::pin(Arc::clone(&self.health).refresh())
    }

    fn metrics(&self) -> String {
        refresh_gauges(&self.coordinator, &self.store, &self.metrics);
        self.registry.gather_text()
    }

    fn status(&self) -> Value {
        let sealed = self.coordinator.sealed();
        json!(CoordinatorNow {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: self.cluster.0,
            leader: self.obstacle().is_none() && sealed.is_none(),
            start_timestamp: self.started,
            disk_full: self.store.disk().is_full,
            moved_to: sealed.as_deref().map(voter_addresses),
            // Health asks at the port for clients, where no status port adds the certificate.
            certificate_expires_at: self.security.expires_at(),
        })
    }

    fn obstacle(&self) -> Option<String> {
        if self.has_failed() {
            // Not the error's own text: a record that cannot be read may hold keys.
            let failed = "the coordinator has failed, and refuses all requests: `raftyard ctl health` and the log say why (RY-COORDINATOR-005)";
            return Some(failed.to_owned());
        }
        let leads = self.store.state() == StoreState::Serving && self.store.counts().leaders > 0;
        (!leads).then(|| "the coordinator loads its records".to_owned())
    }

    fn is_disk_full(&self) -> bool {
        self.store.disk().is_full
    }

    fn config(&self) -> Value {
        self.config.clone()
    }
}
