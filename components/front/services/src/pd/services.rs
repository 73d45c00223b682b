//! Builds all gRPC services of the coordinator (PD). It is either *single*, a process with its own port, or *hosted*
//! inside the stores and served at their main ports.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::from_fn_with_state;
use client::PdClient;
use coordinator::discovery::Hosted;
use coordinator::{Coordinator, CoordinatorEnv};
use futures::FutureExt;
use metadata::CoordinatorError;
use net::Security;
use proto::coordinator::coordinator_server::CoordinatorServer;
use proto::etcdserverpb::cluster_server::ClusterServer;
use proto::etcdserverpb::kv_server::KvServer;
use proto::keyspacepb::keyspace_server::KeyspaceServer;
use proto::meta_storagepb::meta_storage_server::MetaStorageServer;
use proto::pdpb::pd_server::PdServer;
use tonic::service::Routes;

use super::bridge::{Bridge, Home};
use super::commands::CommandStreams;
use super::compat::{EtcdService, KeyspaceService, MetaStorageService};
use super::forward;
use super::heartbeat::KEEPALIVE_INTERVAL;
use super::layout::LayoutService;
use super::member::Member;
use super::relay::Relay;
use super::wrong_kind::{self, Misled};
use crate::health::HealthService;

/// The size limit of a request. The largest requests in practice look many regions up at once.
pub const MAX_REQUEST_BYTES: usize = 16 << 20;

/// The services of the coordinator's port.
#[derive(Clone)]
pub struct PdServices {
    /// The handle by which the services reach the coordinator.
    pub bridge: Bridge,
    pub(super) keepalive_interval: Duration,
    /// Returns a client of the hosted coordinator, once the single coordinator has moved into the stores.
    pub(super) successor: Arc<dyn Fn() -> Option<PdClient> + Send + Sync>,
}

impl PdServices {
    /// Creates the services of a single coordinator, which need not lead yet. `env` must be the coordinator's own
    /// environment. The coordinator's commands to stores are sent through these services.
    ///
    /// # Panics
    /// When services were already created for this coordinator.
    pub fn new(coordinator: Coordinator, member: Member, env: CoordinatorEnv) -> Self {
        Self::at(Home::Single(coordinator, member), env)
    }

    /// Creates the services for the port of a store, which has its own health service. They forward requests to the
    /// leader of the hosted coordinator (C9). `seeds` are the addresses of `--join`.
    pub fn hosted(hosted: Hosted, seeds: Vec<String>, security: Security, env: CoordinatorEnv) -> Self {
        Self::at(Home::Store(Relay::new(hosted, seeds, security)), env)
    }

    fn at(home: Home, env: CoordinatorEnv) -> Self {
        let bridge = Bridge::new(home, env);
        Self { bridge, keepalive_interval: KEEPALIVE_INTERVAL, successor: Arc::new(|| None) }
    }

    /// Makes another coordinator answer `GetMembers`, as soon as `successor` returns a client of it.
    #[must_use]
    pub fn succeeded_by(self, successor: impl Fn() -> Option<PdClient> + Send + Sync + 'static) -> Self {
        Self { successor: Arc::new(successor), ..self }
    }

    /// Keeps heartbeat streams alive at another interval than [`KEEPALIVE_INTERVAL`].
    ///
    /// # Panics
    /// When the interval is zero.
    #[must_use]
    pub fn with_keepalive_interval(self, keepalive_interval: Duration) -> Self {
        assert!(!keepalive_interval.is_zero(), "a stream cannot be kept alive all the time");
        Self { keepalive_interval, ..self }
    }

    /// Returns the routes of all these gRPC services.
    pub fn grpc_routes(&self) -> Router {
        let bridge = || self.bridge.clone();
        let routes = Routes::new(PdServer::new(self.clone()).max_decoding_message_size(MAX_REQUEST_BYTES))
            .add_service(CoordinatorServer::new(LayoutService(bridge())))
            .add_service(KeyspaceServer::new(KeyspaceService(bridge())))
            .add_service(MetaStorageServer::new(MetaStorageService(bridge())))
            .add_service(KvServer::new(EtcdService(bridge())))
            .add_service(ClusterServer::new(EtcdService(bridge())));
        let routes = match self.bridge.relay() {
            Some(_) => routes.into_axum_router().route_layer(from_fn_with_state(bridge(), forward::request)),
            None => {
                // A single coordinator counts as healthy while it leads.
                let bridge = bridge();
                let serves = move || {
                    let bridge = bridge.clone();
                    async move { bridge.serves().await }.boxed()
                };
                routes.add_service(HealthService::server(&["pdpb.PD"], serves)).into_axum_router()
            }
        };
        routes.route_layer(from_fn_with_state(Misled::default(), wrong_kind::watch))
    }

    /// Returns the streams on which commands go to the stores.
    pub fn commands(&self) -> &CommandStreams {
        self.bridge.commands()
    }

    /// Waits until every client of this process is willing to look for another leader; at most 1.2 s.
    pub async fn let_clients_search(&self) {
        self.bridge.let_clients_search().await;
    }

    /// Checks that the coordinator leads and serves.
    ///
    /// # Errors
    /// `NotLeader` or `Failed`.
    pub async fn check_serving(&self) -> Result<(), CoordinatorError> {
        self.bridge.cluster().await.map(drop)
    }
}
