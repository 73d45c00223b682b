//! A server's part in a hosted coordinator. Every server has one; it is idle under another coordinator.

use std::sync::Arc;

use client::PdClient;
use client::admin::Watch;
use client::layer::TokioExecutor;
use coordinator::api::convert::store_description;
use coordinator::discovery::{Destination, DiscoveryEnv, Hosted};
use metadata::{Admission, PolicyRecord};
use net::Security;
use observe::{CoordinatorMetrics, Registry};
use proto::cluster::policies_server::PoliciesServer;
use proto::metapb;
use runtime::clock::{Clock, SystemWallClock};
use services::access::Authorizer;
use services::pd::PdServices;
use slog::{Logger, o};
use store::Engines;
use tokio::runtime::Handle;
use tonic::service::Routes;

use super::founder::Founder;
use super::new_cluster_id;
use super::policy::{Changes, PolicyKeeper};
use super::wire::{ClusterService, GrpcWire};
use crate::config::Config;
use crate::data_dir::intent;
use crate::error::NodeError;
use crate::http::status::coordinator::HostedMetrics;
use crate::http::{self, Guard};

/// The parts of a starting store that [`Hosting`] uses.
pub(crate) struct Parts<'a> {
    pub(crate) config: &'a Config,
    pub(crate) engines: &'a Engines,
    /// The store as it registers, but for its id.
    pub(crate) description: &'a metapb::Store,
    /// The store's clock.
    pub(crate) clock: &'a Arc<dyn Clock>,
    pub(crate) security: &'a Security,
    pub(crate) authorizer: &'a Authorizer,
    /// The store's copy, from its file.
    pub(crate) policy: Option<PolicyRecord>,
    /// Whether the main port and the status port both listen on loopback.
    pub(crate) is_loopback: bool,
    pub(crate) guard: Guard,
    pub(crate) watch: Arc<Watch>,
    pub(crate) logger: &'a Logger,
}

/// [`Hosted`], and what a server shows of it.
pub(crate) struct Hosting {
    pub(crate) hosted: Hosted,
    /// For the main port, before the store has an ident and afterwards: the coordinator's services, `Cluster`,
    /// `init`, and those of the policy.
    pub(crate) routes: Routes,
    pub(crate) services: PdServices,
    pub(crate) metrics: HostedMetrics,
    pub(crate) policy: PolicyKeeper,
}

impl Hosting {
    /// Opens it on the current runtime. A store that founds at its start has its ident afterwards.
    ///
    /// # Errors
    /// When the membership list cannot be read, the store runs already, or the data directory does not fit `--single`.
    pub(crate) async fn open(parts: Parts<'_>) -> Result<Self, NodeError> {
        let Parts { config, engines, description, clock, security, logger, .. } = parts;
        let server = &config.server;
        let runtime = Handle::current();
        let registry = Registry::new();
        let machine = coordinator::CoordinatorEnv {
            clock: Arc::clone(clock),
            wall_clock: Arc::new(SystemWallClock),
            metrics: Arc::new(CoordinatorMetrics::new(&registry)),
            logger: logger.new(o!("component" => "coordinator")),
        };
        let settings = config.hosted_coordinator(new_cluster_id());
        let (kind, replicas) = (settings.kind, settings.replicas);
        let seeds = if server.single { Vec::new() } else { server.endpoints() };
        let env = DiscoveryEnv {
            executor: Arc::new(TokioExecutor::new(runtime.clone(), Arc::clone(clock))),
            wire: Arc::new(GrpcWire::new(security.clone())),
            jobs: Arc::new(move |job| drop(runtime.spawn_blocking(job))),
            machine: machine.clone(),
            config: settings,
            seeds: seeds.iter().cloned().map(Destination::at).collect(),
            address: description.address.clone(),
            status_address: description.status_address.clone(),
            admission: if server.single { Admission::Closed } else { Admission::Servers },
            // The services have their own way to the stores.
            commands: None,
        };
        let intent = intent::read(&server.data_dir)?;
        let hosted = Hosted::new(env, engines, intent)?;
        hosted.check_original().await?;
        let policy = PolicyKeeper::open(&parts, &hosted, hosted.ident().or(intent).is_none())?;
        let Parts { guard, watch, .. } = parts;
        let store = store_description(description.clone());
        let founder = Founder { hosted: hosted.clone(), engines: engines.clone(), store, kind, replicas };
        if server.single {
            hosted.check_single()?;
        }
        if (server.single || server.founds) && hosted.ident().or(intent).is_none() {
            founder.found_alone().await?;
        }
        let metrics = HostedMetrics::new(hosted.clone(), Arc::clone(&machine.metrics), registry, watch);
        let services = PdServices::hosted(hosted.clone(), seeds, security.clone(), machine);
        let changes = Changes::new(policy.clone(), services.bridge.clone(), config.txn.lease_prefix.clone());
        tokio::spawn(policy.clone().gossip());
        tokio::spawn(changes.clone().follow_record());
        tokio::spawn(changes.clone().follow_quotas());
        let routes = http::pd::routes(&services, None, guard.clone())
            .add_service(ClusterService::server(hosted.clone()))
            .add_service(PoliciesServer::new(changes.clone()))
            .into_axum_router()
            .merge(changes.routes(guard.clone()));
        Ok(Self { hosted, routes: routes.merge(founder.routes(guard)).into(), services, metrics, policy })
    }
}

/// Takes the store's client to each new leader at once. The former leader may have vanished without closing its
/// connections (C7).
pub(crate) async fn follow_leaders(hosted: Hosted, pd: PdClient) {
    let mut known = None;
    loop {
        let leader = hosted.next_leader(known).await;
        pd.follow(&leader.address);
        known = Some(leader);
    }
}
