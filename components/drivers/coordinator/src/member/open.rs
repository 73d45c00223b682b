//! Puts an embedded member together.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use engine::{EngineError, StoreIdent};
use metadata::{Admission, CoordinatorConfig};
use node::agent::{self, AgentConfig, Inbox};
use node::members::{AskResponder, MemberConfig, Network, Sealed};
use node::{Coordinated, Environment, Error, StaticNode};
use observe::{CoordinatorMetrics, Registry, ServerMetrics};
use parking_lot::Mutex;
use placement::PlacementConfig;
use placement::config::MAX_REPLICAS;
use proto::metapb;
use region::Inconsistency;
use runtime::clock::WallClock;
use slog::o;
use store::{RegionView, Store, StoreConfig, StoreError, StoreObserver};
use types::{InstanceId, RegionId};

use super::agent::{Orders, refresh_gauges};
use super::cluster::ClusterHandle;
use super::life::{Life, removed};
use super::link::Link;
use super::mailbox::Mailbox;
use super::wire::MemberWire;
use crate::discovery::{Destination, DiscoveryEnv, Hosted, HostedError, Jobs};

/// What a member needs for a cluster that places its regions itself.
#[derive(Clone)]
pub struct Replicas {
    /// On how many members each region lies. Counts only when the cluster gets its coordinator.
    pub count: usize,
    /// How this member places regions while it runs the coordinator, where people have not changed it.
    pub placement: PlacementConfig,
    /// The time between two heartbeats of the store. Not zero.
    pub store_interval: Duration,
    /// The time between two regular heartbeats of a region. Not zero.
    pub region_interval: Duration,
    /// How long a peer must have been silent to be down.
    pub max_peer_down: Duration,
    /// The time of day, for timestamps.
    pub wall_clock: Arc<dyn WallClock>,
    /// Runs work that waits for the disk.
    pub jobs: Jobs,
    /// Where the member's coordinator counts.
    pub registry: Registry,
}

impl Replicas {
    /// So many replicas, with the default settings.
    pub fn new(count: usize, wall_clock: Arc<dyn WallClock>, jobs: Jobs, registry: Registry) -> Self {
        Self {
            count,
            placement: PlacementConfig::default(),
            // A removal ends only after a heartbeat of the empty store (C11), and should end within an operation's
            // timeout.
            store_interval: Duration::from_secs(2),
            region_interval: Duration::from_secs(60),
            max_peer_down: Duration::from_secs(600),
            wall_clock,
            jobs,
            registry,
        }
    }

    /// Checks that a member can have `count` replicas on this network. Touches no disk.
    ///
    /// # Errors
    /// `Config`.
    pub fn check(count: usize, config: &MemberConfig, network: &dyn Network) -> Result<(), Error> {
        if !(1..=MAX_REPLICAS).contains(&count) {
            return Err(Error::Config(format!("Config::replicas is {count}: give 1 to {MAX_REPLICAS}")));
        }
        if config.cluster.0 == 0 {
            return Err(Error::Config(
                "a cluster with replicas needs an id other than 0: change Config::cluster".to_owned(),
            ));
        }
        if config.joins && config.members.len() < 2 {
            return Err(Error::Config(
                "a member that joins needs a seed: add a running member to Config::members".to_owned(),
            ));
        }
        let from =
            StoreIdent { cluster: config.cluster, store: config.store, instance: InstanceId(0), kind: config.kind()? };
        if network.ask(config.store, Sealed::received(from, Bytes::new()), AskResponder::new(drop)) {
            return Ok(());
        }
        let cause = "Config::replicas needs a network that implements Network::ask, such as TcpNetwork or LocalNetwork";
        Err(Error::Config(cause.to_owned()))
    }
}

/// Opens a member as [`StaticNode::open`] does. With `replicas`, the caller must run the node's
/// [tasks](StaticNode::take_tasks), and drop them before it stops the store.
///
/// # Errors
/// Those of `StaticNode::open` and [`Replicas::check`]; `Config` for a member that was removed.
pub fn open_member<D>(
    config: &MemberConfig,
    replicas: Option<Replicas>,
    mut store_config: StoreConfig,
    mut environment: Environment,
    drive: impl FnOnce(Store) -> Result<D, StoreError>,
) -> Result<(StaticNode, ClusterHandle, D), Error> {
    let prepared = replicas.map(|replicas| prepare(config, replicas, &mut store_config, &mut environment));
    let (coordinated, cluster) = prepared.transpose()?.unzip();
    let (node, driver) = StaticNode::open_with(config, store_config, environment, coordinated, drive)?;
    Ok((node, cluster.unwrap_or_default(), driver))
}

/// Makes the parts that must exist before the store opens.
fn prepare(
    config: &MemberConfig,
    replicas: Replicas,
    store_config: &mut StoreConfig,
    environment: &mut Environment,
) -> Result<(Coordinated, ClusterHandle), Error> {
    let Replicas { count, placement, wall_clock, jobs, registry, .. } = replicas.clone();
    Replicas::check(count, config, &*environment.network)?;
    let Environment { engines, network, .. } = &*environment;
    let ident = config.identify(engines, &config.first_regions()?, environment.instance, &environment.logger)?;
    if engines.log.told()?.is_some_and(|told| told.state == types::StoreState::Tombstone) {
        return Err(Error::Config(removed(ident.store)));
    }
    // Only the coordinator merges: it knows the regions that this member lacks.
    store_config.split.merge_quiet_after = Duration::ZERO;

    let logger = environment.logger.new(o!("store_id" => ident.store.0));
    let (executor, tasks) = node::layers::executor(environment.timers.clone(), store_config.region.seed.0);
    let wire = Arc::new(MemberWire { network: Arc::clone(network), ident, store: OnceLock::new() });
    let address = network.own_address(ident.store).unwrap_or_default();
    let seeds: Vec<_> = config.members.iter().copied().filter(|other| *other != ident.store).collect();
    let kind = ident.kind;
    let fresh = CoordinatorConfig::new(ident.cluster);
    let coordinator = CoordinatorConfig { kind, replicas: count, expected_stores: count, placement, ..fresh };
    let machine = crate::CoordinatorEnv {
        clock: Arc::clone(&environment.clock),
        wall_clock: Arc::clone(&wall_clock),
        metrics: Arc::new(CoordinatorMetrics::new(&registry.with_label("member", ident.store.to_string()))),
        logger: logger.clone(),
    };
    let mailbox = Arc::new(Mailbox::default());
    let env = DiscoveryEnv {
        executor: Arc::clone(&executor),
        wire: wire.clone(),
        jobs: Arc::clone(&jobs),
        machine,
        config: coordinator.clone(),
        seeds: seeds.iter().copied().map(Destination::store).collect(),
        address: address.clone(),
        status_address: String::new(),
        admission: Admission::Members,
        commands: Some(Arc::new(Orders { wire: Arc::clone(&wire), mailbox: Arc::clone(&mailbox) })),
    };
    let membership = store::stored_membership_list(engines)?;
    let hosted = Hosted::of_records(env, Some(ident), membership.as_deref(), None).map_err(|error| match error {
        HostedError::MembershipList { cause } => Error::Engine(EngineError::Corruption { engine: "log", cause }),
        error => Error::Config(error.to_string()),
    })?;
    // A founder too: it may have been away since before the coordinator began, and no leader knows its address.
    hosted.search();

    let inbox = Inbox::new({
        let mailbox = Arc::clone(&mailbox);
        move || mailbox.post_news()
    });
    let observers = [hosted.observer(), Arc::new(inbox.clone())].into_iter().chain(environment.observer.take());
    environment.observer = Some(Arc::new(Observers(observers.collect())));
    let link = Arc::new(Link {
        hosted,
        wire,
        executor: Arc::clone(&executor),
        mailbox,
        replicas: count,
        opened_at: executor.now(),
        wait: Mutex::new(Some(("the member has not reached its coordinator".to_owned(), false))),
        logger: logger.clone(),
    });
    let cluster = ClusterHandle { link: Some(Arc::downgrade(&link)), timeout: environment.timeout };

    let agent_config = agent_config(&replicas, store_config);
    let store_metrics = Arc::clone(&environment.metrics);
    let coordination = link.clone();
    let opened = move |member: node::members::Member, writer, ids| {
        let store = member.store().clone();
        link.wire.store.get_or_init(|| store.downgrade());
        // A member serves no gRPC, so these figures stay off the program's page.
        let server_metrics = Arc::new(ServerMetrics::new(&Registry::new(), ident.store));
        let agent = (agent_config, agent::AgentEnv { store, inbox, wall_clock, store_metrics, server_metrics, logger });
        let description = describe(ident, address, agent_config.started_unix_s);
        let life =
            Life { link: Arc::clone(&link), member, writer, ids, seeds, description, config: coordinator, agent, jobs };
        link.executor.spawn(Box::pin(life.run()));
        link.executor.spawn(Box::pin(refresh_gauges(Arc::clone(&link))));
    };
    Ok((Coordinated { coordination, tasks: (executor, tasks), opened: Box::new(opened) }, cluster))
}

fn agent_config(replicas: &Replicas, store: &StoreConfig) -> AgentConfig {
    AgentConfig {
        region_interval: replicas.region_interval,
        store_interval: replicas.store_interval,
        max_peer_down: replicas.max_peer_down,
        consistency_interval: Duration::ZERO,
        tick: store.tick,
        election_ticks: store.region.election_ticks,
        split: store.split,
        started_unix_s: replicas.wall_clock.unix_ms() / 1000,
    }
}

/// The member as the coordinator shall know it.
fn describe(ident: StoreIdent, address: String, started_unix_s: u64) -> metapb::Store {
    metapb::Store {
        id: ident.store.0,
        instance: ident.instance.0,
        kind: ident.kind.to_string(),
        address,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        start_timestamp: started_unix_s as i64,
        ..metapb::Store::default()
    }
}

/// Gives each event of the store to several observers.
struct Observers(Vec<Arc<dyn StoreObserver>>);

impl StoreObserver for Observers {
    fn region_changed(&self, view: &RegionView) {
        self.0.iter().for_each(|observer| observer.region_changed(view));
    }

    fn region_gone(&self, region: RegionId) {
        self.0.iter().for_each(|observer| observer.region_gone(region));
    }

    fn leader_missing(&self, region: RegionId) {
        self.0.iter().for_each(|observer| observer.leader_missing(region));
    }

    fn replicas_differ(&self, found: &Inconsistency) {
        self.0.iter().for_each(|observer| observer.replicas_differ(found));
    }

    fn store_failed(&self, error: &StoreError) {
        self.0.iter().for_each(|observer| observer.store_failed(error));
    }
}
