//! A store that serves: engines, peers, transport, gRPC and status, in one runtime.

use std::sync::Arc;
use std::time::Duration;

use client::PdConfig;
use client::admin::{AdminClient, STATUS_TIMEOUT, Watch};
use coordinator::discovery::Hosted;
use futures::FutureExt;
use net::{Bounds, DialError, Port, Security};
use node::agent::{Agent, AgentConfig, Inbox, Membership};
use observe::metrics::store::StoreSize;
use observe::{ConnectionMetrics, Registry, ServerMetrics, StoreMetrics};
use proto::metapb;
use proto::txn::HelloResponse;
use runtime::clock::{Clock, MonotonicClock, SystemWallClock, entropy_seed};
use runtime::spawn::ThreadSpawner;
use services::access;
use services::activity::Activity;
use services::kv::moves::Splits;
use services::kv::{Forwarder, TikvService, Transactions};
use services::pd::PdServices;
use services::port::Settings;
use services::{health, notices};
use slog::{Logger, info, o};
use store::{StopProgress, Store, StoreConfig, StoreEnv, StoreHandle};
use tokio::sync::Notify;
use tonic::service::Routes;
use transport::{
    AddressResolver, Collaborators, LocalStore, StoreIdentity, Transport, TransportConfig, TransportMetrics,
};
use types::{ClusterKind, StoreId};

use super::early_port;
use super::etcd_port::{EtcdParts, EtcdPort, ServingEtcd};
use super::observer::NodeObserver;
use super::repair::{OnDamage, note_copy, shut_store};
use super::runtime::NodeRuntime;
use super::serving::{Opening, ServingNode, Started, claim_engines};
use super::transactions::Attachment;
use crate::cluster::PROTOCOL_VERSION;
use crate::cluster::address_cache::{AddressCache, refresh_addresses};
use crate::cluster::agent::drive;
use crate::cluster::hosting::{Hosting, Parts, follow_leaders};
use crate::cluster::join::Joiner;
use crate::cluster::level::DataLevel;
use crate::cluster::links::watch_links;
use crate::cluster::peers::PdResolver;
use crate::cluster::rebuild::{Rebuilder, Shut, rebuild_requester};
use crate::cluster::survey::SurveyService;
use crate::cluster::{census, standing};
use crate::config::{Config, RaftstoreConfig};
use crate::data_dir::damaged;
use crate::data_dir::identity::Identity;
use crate::data_dir::role::NodeRole;
use crate::error::NodeError;
use crate::http::status;
use crate::http::status::{
    CollectionStatus, Readiness, StoreOperations, StoreStatus, Succession, Watchers, page, process,
};

/// How long a region stays in a joint configuration under pd-server, which sends a step to leave it.
const JOINT_TIMEOUT: Duration = Duration::from_secs(60);

/// A store at work.
pub type StoreNode = ServingNode<StoreRole>;

/// Changes how a store finds the other stores. It is no generic parameter, because each caller's crate would then
/// compile the whole start again.
pub(super) type Through<'a> = dyn Fn(StoreId, Arc<dyn AddressResolver>) -> Arc<dyn AddressResolver> + 'a;

/// The parts that only a store has.
pub struct StoreRole {
    store: StoreHandle,
    hosted: Hosted,
    services: PdServices,
    readiness: Readiness,
    transactions: Option<Transactions>,
    etcd_address: Option<String>,
    etcd: Option<ServingEtcd>,
    pub(super) observer: Arc<NodeObserver>,
}

impl StoreNode {
    /// Starts a store: joins the cluster where it is not a member yet, replays its logs, and serves. Returns when it
    /// listens and its peers run; they may still be replaying ([`store::StoreState::Starting`]).
    ///
    /// A store's first start waits, without end, for a coordinator or for `raftyard ctl init`, and for enough stores to
    /// join the cluster. Later starts need none of these.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub fn start(config: &Config, registry: &Registry, logger: &Logger) -> Result<Self, NodeError> {
        Self::start_telling(config, registry, logger, &|| ())
    }

    /// Starts a store as [`start`](Self::start) does. Calls `on_wait` once, if the store finds no cluster at first.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub fn start_telling(
        config: &Config,
        registry: &Registry,
        logger: &Logger,
        on_wait: &dyn Fn(),
    ) -> Result<Self, NodeError> {
        Self::launch(config, OnDamage::Report, registry, logger, on_wait, &|_, resolver| resolver)
    }

    /// Starts a store as [`start`](Self::start) does, in a network that may have faults: the store with this id finds
    /// the others by what `through` makes of the way in which it would find them otherwise.
    ///
    /// # Errors
    /// See [`NodeError`].
    pub fn start_through(
        config: &Config,
        registry: &Registry,
        logger: &Logger,
        through: &Through<'_>,
    ) -> Result<Self, NodeError> {
        Self::launch(config, OnDamage::Report, registry, logger, &|| (), through)
    }

    pub(super) fn launch(
        config: &Config,
        on_damage: OnDamage,
        registry: &Registry,
        logger: &Logger,
        on_wait: &dyn Fn(),
        through: &Through<'_>,
    ) -> Result<Self, NodeError> {
        let node =
            Self::start_unless(config, on_damage, registry, logger, on_wait, through, std::future::pending::<()>())?;
        Ok(node.expect("nothing ends this start"))
    }

    /// Starts a store as [`start`](Self::start) does. Gives up with `None` when `end` comes first.
    pub(crate) fn start_unless(
        config: &Config,
        on_damage: OnDamage,
        registry: &Registry,
        logger: &Logger,
        on_wait: &dyn Fn(),
        through: &Through<'_>,
        end: impl Future,
    ) -> Result<Option<Self>, NodeError> {
        config.validate()?;
        let runtime = NodeRuntime::new("store", config.server.grpc_threads)?;
        let start = Box::pin(start(config, on_damage, registry, logger, &runtime, on_wait, through));
        let started = runtime.block_on(layer::unless(end, start)).transpose();
        let started = started.map_err(|error| note_copy(&config.server.data_dir, error, logger))?;
        Ok(started.map(|started| Self { runtime, started }))
    }

    /// The store's answer to a client's Hello, for the default space.
    pub(crate) fn hello(&self) -> HelloResponse {
        self.started.role.transactions.as_ref().and_then(|own| own.hello(rights::DEFAULT_SPACE)).unwrap_or_default()
    }

    /// Connects to the address that it advertises, and blocks meanwhile.
    pub(crate) fn dial_itself(&self, security: &Security) -> Result<(), DialError> {
        self.runtime.block_on(net::grpc::connect(self.address(), net::limits::CONNECT_TIMEOUT, security)).map(drop)
    }

    /// The store.
    pub fn handle(&self) -> &StoreHandle {
        &self.started.role.store
    }

    /// Its part in a hosted coordinator.
    pub fn hosted(&self) -> &Hosted {
        &self.started.role.hosted
    }

    /// Where etcd's clients reach it, if it has that port.
    pub fn etcd_address(&self) -> Option<&str> {
        self.started.role.etcd_address.as_deref()
    }

    /// Whether its regions have leaders, and have caught up since its start.
    pub fn has_caught_up(&self) -> bool {
        self.started.role.readiness.has_caught_up()
    }

    /// Its id.
    pub fn store_id(&self) -> StoreId {
        self.handle().ident().store
    }

    /// Stops the store: hands the coordinator and its leaders over, executes what is committed, makes it durable, ends
    /// every connection.
    ///
    /// # Errors
    /// When the last flush fails; nothing that was acknowledged is lost by that.
    pub fn stop(self, progress: &mut dyn FnMut(StopProgress)) -> Result<(), NodeError> {
        self.runtime.block_on(async {
            // First: the calls in flight need the store.
            if let Some(etcd) = &self.started.role.etcd {
                etcd.stop().await;
            }
            // Before the other regions: clients find their next leaders through the coordinator (C6).
            self.hosted().hand_over().await;
            // Before the port closes, because it forwards the requests of the clients that have just chosen this
            // server.
            if self.hosted().leader().is_none_or(|leader| leader.store != self.store_id()) {
                self.started.role.services.let_clients_search().await;
            }
        });
        self.stop_store(progress)
    }
}

async fn start(
    config: &Config,
    on_damage: OnDamage,
    registry: &Registry,
    logger: &Logger,
    runtime: &NodeRuntime,
    on_wait: &dyn Fn(),
    through: &Through<'_>,
) -> Result<Started<StoreRole>, NodeError> {
    let server = &config.server;
    let Opening { ports, listener, security, authorizer, policy, guard, starting, shown, started, .. } =
        Opening::new(NodeRole::Store, config, registry, logger, runtime).await?;
    let etcd_port = EtcdPort::listen(config).await?;
    let etcd_address = etcd_port.as_ref().map(|port| port.address.clone());
    let data_dir = &server.data_dir;
    let addresses = Arc::new(AddressCache::open(data_dir, logger));
    let own = vec![ports.address.clone()];
    let endpoints = if server.single { own.clone() } else { server.endpoints() };
    let mut pd_config =
        PdConfig { security: security.clone(), retries_denials: true, ..PdConfig::new(endpoints.clone()) };
    let own_cluster = Identity::read(data_dir).map(|identity| identity.ident.cluster);
    let shut = shut_store(data_dir, on_damage);
    let sets_aside = shut.is_some() || damaged::has_begun(data_dir);
    if sets_aside || !damaged::stores(data_dir).is_empty() {
        // The membership list has gone with the engines, and the seeds may have left the cluster long ago.
        let others = addresses.all().into_iter().map(|store| store.address);
        pd_config.endpoints.extend(others.filter(|other| !endpoints.contains(other) && *other != ports.address));
    }
    if sets_aside {
        let refusing = early_port::serve(Routes::default(), own_cluster, &listener, &authorizer, runtime, logger);
        let _refusing = refusing.map_err(|source| NodeError::Listen { address: ports.address.clone(), source })?;
        let steps =
            Shut { dir: data_dir, address: &ports.address, config: pd_config.clone(), starting: &starting, logger };
        if let Some((identity, reason, disk)) = shut {
            steps.await_permit(&identity, reason, &disk).await?;
        }
        if damaged::has_begun(data_dir) {
            steps.set_aside().await?;
        }
    }
    starting.wait_for("the store opens its data");
    let api = config.api().kind();
    let engines = claim_engines(NodeRole::Store, api.unwrap_or(ClusterKind::Open), config, logger)?;
    if store::bootstrapped(&engines)?.is_none() {
        starting.show_empty();
    }
    let description = describe(config, &ports.address, &ports.status_address, started);
    let cluster = AdminClient::new([own, endpoints].concat(), STATUS_TIMEOUT).secured(security.clone());
    let watch = Arc::new(Watch::new(&cluster, {
        let addresses = Arc::clone(&addresses);
        move || addresses.to_ask()
    }));
    let page = page::routes(&cluster, Arc::clone(&watch));
    ports.status.show(starting.clone(), page.clone());
    let clock: Arc<dyn Clock> = Arc::new(MonotonicClock::new());
    let parts = Parts {
        config,
        engines: &engines,
        description: &description,
        clock: &clock,
        security: &security,
        authorizer: &authorizer,
        policy,
        is_loopback: ports.is_loopback,
        guard,
        watch,
        logger,
    };
    let Hosting { hosted, routes, services, metrics: hosted_metrics, policy } = Hosting::open(parts).await?;
    hosted.ident().into_iter().for_each(|ident| ports.status.identify(ident.cluster, Some(ident.store)));
    let survey = SurveyService::new(engines.clone(), description.clone(), Arc::clone(&addresses), hosted.clone());
    let routes = routes.add_service(survey.into_server());
    // Others may be waiting for this store: a founder for its seeds, or a new coordinator for a survey.
    let early = early_port::serve(routes.clone(), own_cluster, &listener, &authorizer, runtime, logger);
    let early = early.map_err(|source| NodeError::Listen { address: ports.address.clone(), source })?;
    let joiner = Joiner {
        data_dir,
        engines: &engines,
        hosted: &hosted,
        policy: &policy,
        config: pd_config,
        starting: &starting,
        on_wait,
        logger,
    };
    let (pd, membership) = joiner.join(description.clone(), api).await?;
    // The early port stays open meanwhile, because stores that start together ask each other for the policy (J6).
    policy.catch_up().await;
    drop(early);
    let objection = standing::objection(&hosted, &pd, &membership);
    let Membership { ident, unregistered } = membership;
    ports.status.identify(ident.cluster, Some(ident.store));

    // The store adds its id to its own lines.
    let store_logger = logger.clone();
    let logger = logger.new(o!("store_id" => ident.store.0));
    // Before the store opens: damage may keep it shut from then on.
    let rebuilder = (on_damage != OnDamage::Report).then(|| Rebuilder::open(data_dir, ident, &ports.address, &logger));
    let local = Arc::new(LocalStore::default());
    let resolver = through(
        ident.store,
        Arc::new(PdResolver { hosted: hosted.clone(), pd: pd.clone(), addresses: Arc::clone(&addresses) }),
    );
    let transport = Arc::new(Transport::start(
        TransportConfig { security: security.clone(), ..config.transport_config() },
        runtime.handle().clone(),
        StoreIdentity { cluster: ident.cluster, store: ident.store, instance: ident.instance },
        Collaborators { receiver: local.clone(), resolver, instances: local.clone(), clock: Arc::clone(&clock) },
        TransportMetrics::new(registry, ident.store),
        logger.clone(),
    ));
    let news = Arc::new(Notify::new());
    let inbox = Inbox::new({
        let news = Arc::clone(&news);
        move || news.notify_one()
    });
    let (observer, failed) = NodeObserver::new(vec![hosted.observer(), Arc::new(inbox.clone())], logger.clone());
    let store_metrics = Arc::new(StoreMetrics::new(registry, ident.store));
    let env = StoreEnv {
        outbox: transport.clone(),
        carrier: transport.clone(),
        observer: observer.clone(),
        clock: Arc::clone(&clock),
        metrics: store_metrics.clone(),
        logger: store_logger,
    };
    starting.wait_for("the store compares its engines");
    let mut store_config = config.store_config(entropy_seed());
    // Without an answer a region leaves a joint configuration at once, which is right everywhere but a little early for
    // pd-server.
    if unregistered.is_none() && hosted.membership_list().is_none() && !pd.is_coordinator().await.unwrap_or(true) {
        store_config.region.joint_ticks = JOINT_TIMEOUT.as_millis().div_ceil(store_config.tick.as_millis()) as u32;
    }
    if store_config.region.lease_reads
        && let Some(sign) = runtime::pauses::hypervisor()
    {
        slog::warn!(logger, "this virtual machine's clock hides pauses: if the machine is ever paused or moved while it runs, \
            set raftstore.lease-reads = false"; "sign" => sign);
    }
    let agent_config = agent_config(&config.raftstore, &store_config, started);
    let store = Store::open(store_config, engines.clone(), env)?;
    let handle = store.handle();
    // Before the store works: without its layer, it splits no region.
    let transactions = (handle.kind() != ClusterKind::Raw).then(|| {
        let clock = Arc::clone(&clock);
        let observer = Arc::clone(&observer);
        let lock_bounds = mvcc::LockBounds::new(config.storage.in_memory_locks);
        Attachment {
            runtime,
            clock,
            observer,
            registry,
            logger: &logger,
            lock_bounds,
            data_dir: &config.server.data_dir,
            txn: config.txn.clone(),
            history_bounds: config.etcd.history_bounds(),
            authorizer: authorizer.clone(),
            bridge: services.bridge.clone(),
        }
        .attach(&handle, &pd, config.gc)
    });
    runtime.spawn(census::attach(handle.clone(), pd.clone()));
    if let Some(transactions) = &transactions {
        let layer = transactions.layer().layer();
        layer.set_journal_bounds(config.journal_bounds());
        layer.set_version_cache_bytes(config.storage.version_cache_bytes as usize);
    }
    local.set(&handle);
    hosted.attach(&handle);
    policy.attach(&handle, transactions.as_ref().map(|transactions| transactions.layer().layer().clone()));
    // After the store has asked the others for the policy, and before its ports serve clients (J18).
    policy.note_membership(&handle);
    // Before the store works: the first snapshot may already take keys away from a region.
    let readiness = Readiness::new(handle.clone());
    let own = metapb::Store { id: ident.store.0, ..description.clone() };
    let succession =
        Succession::watch(own, handle.regions().is_empty(), server.endpoints(), pd.clone(), hosted.clone());
    let running = store.start(&ThreadSpawner)?;

    let metrics = Arc::new(ServerMetrics::new(registry, ident.store));
    let used_bytes = store_metrics.size[StoreSize::Used].clone();
    let differing = inbox.differing().clone();
    let env = node::agent::AgentEnv {
        store: handle.clone(),
        inbox,
        wall_clock: Arc::new(SystemWallClock),
        store_metrics,
        server_metrics: Arc::clone(&metrics),
        logger: logger.clone(),
    };
    let agent = Agent::new(clock.now(), agent_config, env, unregistered).with_description(description);
    let splits = Splits::new(handle.clone(), agent.split_requests(), Some(agent.kinds()), logger.clone());

    let activity = Activity::new(config.log.slow_threshold_ms, Arc::clone(&clock), logger.clone());
    let kv = TikvService::new(
        handle.clone(),
        splits.clone(),
        transactions.clone(),
        config.kv_config(),
        Arc::clone(&metrics),
        Arc::clone(&activity),
        authorizer.clone(),
    );
    handle.attach_slow_log(activity.slow_log());
    services.bridge.report_to(&activity);
    let connections = ConnectionMetrics::new(registry, Some(ident.store));
    let reached_level = Arc::default();
    let etcd = etcd_port.zip(transactions.as_ref()).map(|(port, transactions)| {
        port.serve(EtcdParts {
            config,
            runtime,
            registry,
            store: &handle,
            client: transactions.client(),
            pd: &pd,
            bounds: kv.bounds(),
            activity: Arc::clone(&activity),
            authorizer: &authorizer,
            admin: &cluster,
            security: security.clone(),
            connections: connections.clone(),
            used_bytes,
            level: Arc::clone(&reached_level),
            logger: &logger,
        })
    });
    runtime.spawn(policy.follow_membership(handle.clone(), {
        let etcd = etcd.as_ref().map(|etcd| Arc::clone(&etcd.member));
        let (handle, observer, logger) = (handle.clone(), Arc::clone(&observer), logger.clone());
        move || {
            slog::warn!(logger, "the store is removed: its etcd port closes, and ports with TLS refuse clients");
            // etcd's clients repeat no write after an error, but they avoid a closed port.
            etcd.iter().for_each(|member| member.stop());
            // No person has asked for the drain of a damaged store, so none would look for this idle server (H5).
            if on_damage != OnDamage::Report && handle.soundness().damage.is_some() {
                observer.fail(&NodeError::Removed { store: handle.ident().store });
            }
        }
    }));
    let front = etcd.as_ref().map(|etcd| etcd.member.front.clone());
    let page = page.merge(page::traffic_route(metrics, front.as_ref().map(|front| front.metrics().clone())));
    let collection =
        transactions.clone().map(|transactions| CollectionStatus::new(handle.clone(), transactions).with(front));
    let forwarder = Forwarder::new(security.clone(), {
        let addresses = Arc::clone(&addresses);
        let hosted = hosted.clone();
        move |address| match hosted.membership_list() {
            Some(membership) => membership.live().any(|(_, store)| store.address == address),
            None => addresses.is_store(address),
        }
    });
    let routes = kv
        .add_to(routes, Some(forwarder))
        .add_service(health::service(handle.clone()))
        .add_service(notices::service(handle.clone(), pd.clone(), Arc::clone(&clock), Arc::clone(&activity)))
        .add_service(transport.service())
        .add_service(transport.snapshot_service());
    let routes = access::guard(routes, &authorizer);
    let port = Port::new(listener, Bounds::clients(), security, connections, logger.clone());
    let port = transport.serve(port.gated(authorizer.raft_gate()));
    let admission = Some(authorizer.admission(rights::Port::Main, Bounds::clients().connections));
    let settings = Settings { window_bytes: config.connection_window_bytes(), admission, ..Settings::default() };
    let serving = services::port::serve(settings, routes, Box::pin(port.into_stream()));
    runtime.serve("grpc", serving, &logger);
    process::register(registry);
    let operations = StoreOperations::new(handle.clone(), splits, transactions.clone(), logger.clone()).routes();
    runtime.spawn(readiness.clone().watch());
    if let Some(collection) = collection.clone() {
        runtime.spawn(collection.watch(logger.clone()));
    }
    let targets = status::targets::routes({
        let addresses = Arc::clone(&addresses);
        let hosted = hosted.clone();
        move || match hosted.membership_list() {
            Some(membership) => membership.live().map(|(_, store)| store.status_address.clone()).collect(),
            None => addresses.to_ask().into_iter().map(|known| known.store.status_address).collect(),
        }
    });
    let source =
        StoreStatus::new(handle.clone(), registry.clone(), differing, shown, env!("CARGO_PKG_VERSION"), started);
    let can_rebuild = Box::new({
        let data_dir = data_dir.clone();
        move || on_damage != OnDamage::Report && rebuild_requester(&data_dir).is_some()
    });
    let source = source.with(Watchers {
        readiness: readiness.clone(),
        succession,
        collection,
        hosted: hosted_metrics,
        can_rebuild,
    });
    let page = page.merge(status::usage::routes(&cluster, Some((handle.clone(), server.data_dir.clone()))));
    let page = status::activity::attach(page, &activity);
    ports.status.show(Arc::new(source), operations.merge(page).merge(targets));
    runtime.spawn(watch_links(handle.clone(), hosted.clone(), Arc::clone(&addresses)));
    runtime.spawn(refresh_addresses(addresses, pd.clone(), logger.clone()));
    runtime.spawn(follow_leaders(hosted.clone(), pd.clone()));
    runtime.spawn(Arc::clone(&observer).fail_with({
        let (data_dir, logger) = (data_dir.clone(), logger.clone());
        async move { note_copy(&data_dir, objection.await, &logger) }
    }));
    let level = DataLevel::new(config.server.data_dir.clone(), reached_level, logger.clone());
    let reports = drive(agent, news, pd, level, rebuilder.flatten(), clock).map(|()| NodeError::Rebuilds);
    runtime.spawn(Arc::clone(&observer).supervise("the agent", Arc::clone(&observer).fail_with(reports)));
    info!(logger, "store serves"; "address" => &ports.address, "status_address" => &ports.status_address);
    Ok(Started {
        ports,
        running,
        failed,
        logger,
        role: StoreRole { store: handle, hosted, services, readiness, transactions, etcd_address, etcd, observer },
    })
}

fn agent_config(config: &RaftstoreConfig, store: &StoreConfig, started_unix_s: u64) -> AgentConfig {
    AgentConfig {
        region_interval: Duration::from_millis(config.pd_heartbeat_interval_ms),
        store_interval: Duration::from_millis(config.pd_store_heartbeat_interval_ms),
        max_peer_down: Duration::from_millis(config.max_peer_down_ms),
        consistency_interval: Duration::from_millis(config.consistency_check_interval_ms),
        tick: store.tick,
        election_ticks: store.region.election_ticks,
        split: store.split,
        started_unix_s,
    }
}

/// The store as the coordinator shall know it, without the id.
fn describe(config: &Config, address: &str, status_address: &str, started: u64) -> metapb::Store {
    let labels = config.server.labels.iter();
    let labels = labels.map(|(key, value)| metapb::StoreLabel { key: key.clone(), value: value.clone() }).collect();
    let deploy_path = std::env::current_exe().map(|path| path.display().to_string()).unwrap_or_default();
    metapb::Store {
        address: address.to_owned(),
        status_address: status_address.to_owned(),
        version: PROTOCOL_VERSION.to_owned(),
        start_timestamp: started as i64,
        deploy_path,
        labels,
        level: types::level::NEWEST,
        ..metapb::Store::default()
    }
}
