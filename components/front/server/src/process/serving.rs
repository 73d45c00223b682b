//! What stores and coordinators have in common: the first steps of a start, and the node at work.

use std::sync::Arc;

use axum::Router;
use metadata::PolicyRecord;
use net::Security;
use observe::{LevelControl, Registry};
use runtime::clock::{SystemWallClock, WallClock};
use serde_json::Value;
use services::access::Authorizer;
use slog::{Logger, info, o, warn};
use store::{Engines, RunningStore, StopProgress, StoreError};
use tokio::net::TcpListener;
use tokio::sync::watch;
use types::{ClusterId, ClusterKind};

use super::check::{self, Place};
use super::listen::listen;
use super::runtime::NodeRuntime;
use crate::config::Config;
use crate::data_dir::identity::Identity;
use crate::data_dir::role::{NodeRole, claim};
use crate::error::NodeError;
use crate::http::Guard;
use crate::http::status::{self, Starting, StatusPort};

/// A node that listens, and shows at its status port how far its start is.
pub(super) struct Opening {
    pub(super) ports: Ports,
    /// The main port, which does not serve yet.
    pub(super) listener: TcpListener,
    pub(super) security: Security,
    pub(super) authorizer: Authorizer,
    /// The store's copy, which the authorizer has already.
    pub(super) policy: Option<PolicyRecord>,
    pub(super) guard: Guard,
    pub(super) starting: Arc<Starting>,
    /// The configuration as the status port shows it.
    pub(super) shown: Value,
    /// In seconds since the Unix epoch.
    pub(super) started: u64,
    pub(super) logger: Logger,
}

/// Where others reach a node.
pub(super) struct Ports {
    pub(super) address: String,
    pub(super) status_address: String,
    pub(super) status: StatusPort,
    /// Whether both ports listen on loopback.
    pub(super) is_loopback: bool,
}

impl Opening {
    /// Reads the certificates, checks the data directory, and listens.
    pub(super) async fn new(
        role: NodeRole,
        config: &Config,
        registry: &Registry,
        logger: &Logger,
        runtime: &NodeRuntime,
    ) -> Result<Self, NodeError> {
        let place = Place::of(config, role);
        let started = SystemWallClock.unix_ms() / 1000;
        let security = config.security.open(place.advertised, logger)?;
        security.show_in(registry, None);
        check::data_dir(place.data_dir, role)?;
        let (record, policy) = check::policy(&place, &security)?.unzip();
        let (listener, address) = listen(place.addr, place.advertised).await?;
        let (status_listener, status_address) = listen(place.status_addr, &place.advertised_status).await?;
        let is_local = |port: &TcpListener| port.local_addr().is_ok_and(|own| own.ip().to_canonical().is_loopback());
        let is_loopback = is_local(&listener) && is_local(&status_listener);
        let logger = match role {
            NodeRole::Store => logger.clone(),
            NodeRole::Coordinator => logger.new(o!("component" => "coordinator")),
        };
        let shown = match role {
            NodeRole::Store => status::shown(config),
            NodeRole::Coordinator => serde_json::to_value(config).expect("a configuration is plain data"),
        };
        let starting = Starting::new(registry.clone(), shown.clone(), started);
        let guard = Guard::new([place.addr, place.status_addr, &address, &status_address]);
        let status = StatusPort::new(starting.clone(), Router::new(), guard.clone());
        let authorizer = Authorizer::new(security.clone(), logger.clone());
        authorizer.set_loopback(is_loopback);
        // Before any port answers (J6).
        if let Some(policy) = policy {
            if policy.enabled && !security.is_encrypted() {
                warn!(
                    logger,
                    "rights are on, but this server has no TLS: each caller of its main port and its status port is root"
                );
            }
            authorizer.install(policy);
        }
        runtime.serve("status", status.clone().serve(status_listener, authorizer.clone(), logger.clone()), &logger);
        Ok(Self {
            ports: Ports { address, status_address, status, is_loopback },
            listener,
            security,
            authorizer,
            policy: record,
            guard,
            starting,
            shown,
            started,
            logger,
        })
    }
}

/// Opens the engines, and takes their directory for the role. `kind_if_new` is the kind that a new store may get.
pub(super) fn claim_engines(
    role: NodeRole,
    kind_if_new: ClusterKind,
    config: &Config,
    logger: &Logger,
) -> Result<Engines, NodeError> {
    let data_dir = Place::of(config, role).data_dir;
    check::engines(data_dir, role)?;
    // Before the engines open: they keep as many tables open as the limit allows.
    engine_rocks::raise_open_files_limit();
    let wants_expiry = role == NodeRole::Store && config.storage.enable_ttl;
    let engines = embed::engines::open_for(
        kind_if_new,
        wants_expiry,
        data_dir,
        &config.log_engine,
        &config.state_engine,
        logger,
    )?;
    let ident = store::bootstrapped(&engines)?;
    if let Some(ident) = ident {
        // The store checks this too, but only after the server has told the cluster that this store is back.
        store::check_state_engine(&engines, ident)?;
    } else if let Some(known) = Identity::read(data_dir) {
        // A start of an earlier release without the disk has left an empty database in the mount point.
        let cause =
            format!("{} is empty, but store {} has used it before", data_dir.join("log").display(), known.ident.store);
        return Err(StoreError::MissingFolder { cause }.into());
    }
    claim(data_dir, role, ident.is_some())?;
    fail_point!("role-claimed");
    Ok(engines)
}

/// The result of a start. `R` holds the parts that only one role has.
pub(super) struct Started<R> {
    pub(super) ports: Ports,
    pub(super) running: RunningStore,
    /// Why the node cannot go on, once it cannot.
    pub(super) failed: watch::Receiver<Option<String>>,
    pub(super) logger: Logger,
    pub(super) role: R,
}

/// A node at work: a store that runs, in a runtime that serves it. Dropping it ends it as [`kill`](Self::kill) does.
pub struct ServingNode<R> {
    /// Declared first, so that it ends first: no task outlives the store that it serves.
    pub(super) runtime: NodeRuntime,
    pub(super) started: Started<R>,
}

impl<R> ServingNode<R> {
    /// Its cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.started.running.handle().ident().cluster
    }

    /// Where clients and stores reach it.
    pub fn address(&self) -> &str {
        &self.started.ports.address
    }

    /// Where its status is told.
    pub fn status_address(&self) -> &str {
        &self.started.ports.status_address
    }

    /// Lets operators change the level of this log at the status port.
    pub fn offer_log_level(&self, control: &LevelControl) {
        self.started.ports.status.offer_log_level(control);
    }

    /// Why it cannot go on, if it cannot.
    pub fn failure(&self) -> Option<String> {
        self.started.failed.borrow().clone()
    }

    /// Tells when it cannot go on.
    pub fn failures(&self) -> watch::Receiver<Option<String>> {
        self.started.failed.clone()
    }

    /// Ends the node as a crash would: connections break, leaders are not handed over, nothing is flushed.
    pub fn kill(mut self) {
        self.runtime.end();
        warn!(self.started.logger, "node killed");
    }

    /// The same, for a process that starts the node again. It waits for slow work, such as a compaction, which keeps
    /// the engines locked.
    pub fn kill_for_restart(mut self) {
        self.runtime.end_for_restart();
        self.kill();
    }

    /// Stops the store while the remaining connections are open, then ends them.
    pub(super) fn stop_store(mut self, progress: &mut dyn FnMut(StopProgress)) -> Result<(), NodeError> {
        let result = self.started.running.stop(progress);
        self.runtime.end();
        info!(self.started.logger, "node stopped");
        Ok(result?)
    }
}
