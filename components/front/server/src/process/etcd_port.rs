//! Starts a store's etcd front, and serves its port.

use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use client::PdClient;
use client::admin::AdminClient;
use etcd::Front;
use futures::{FutureExt, StreamExt};
use net::{Bounds, Port, Security};
use observe::metrics::etcd::EtcdMetrics;
use observe::prometheus::IntGauge;
use observe::{ConnectionMetrics, LeaseMetrics, Registry};
use services::access::Authorizer;
use services::activity::Activity;
use services::etcd::{Member, routes};
use services::kv::SharedBounds;
use services::port::Settings;
use slog::{Logger, error, warn};
use store::StoreHandle;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;

use super::listen::listen;
use super::memory::resident_bytes;
use super::runtime::NodeRuntime;
use crate::config::Config;
use crate::error::NodeError;
use crate::http::Guard;

/// The system probes a connection that has been silent for so long.
const PROBE_AFTER_S: libc::c_int = 60;
/// As in etcd. A client may pause for long, and the system's probes find dead machines.
const PING_INTERVAL: Duration = Duration::from_secs(2 * 3600);
const PING_TIMEOUT: Duration = Duration::from_secs(20);
/// An idle connection of HTTP/1 ends after this time. A request that leaves at that moment is lost, and clients do not
/// repeat a POST. So the time is long, and is no period that a program would choose for its sleep.
const HEAD_TIMEOUT: Duration = Duration::from_secs(11 * 60 + 7);
/// A stop waits so long for the calls in flight, and for clients that read nothing.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// A port that serves.
pub(super) struct ServingEtcd {
    pub(super) member: Arc<Member>,
    /// Its receiver ends with the last connection.
    ended: watch::Sender<()>,
}

impl ServingEtcd {
    /// Takes no further call, ends the streams, and answers the calls in flight (E13).
    pub(super) async fn stop(&self) {
        self.member.stop();
        let _ = timeout(STOP_TIMEOUT, self.ended.closed().then(|()| self.member.front.settle())).await;
    }
}

/// A port that listens, and does not serve yet.
pub(super) struct EtcdPort {
    listener: TcpListener,
    /// Where clients reach it.
    pub(super) address: String,
}

/// The parts of a store that the port uses.
pub(super) struct EtcdParts<'a> {
    pub(super) config: &'a Config,
    pub(super) runtime: &'a NodeRuntime,
    pub(super) registry: &'a Registry,
    pub(super) store: &'a StoreHandle,
    pub(super) client: &'a txn::Client,
    pub(super) pd: &'a PdClient,
    pub(super) bounds: SharedBounds,
    pub(super) activity: Arc<Activity>,
    pub(super) security: Security,
    pub(super) authorizer: &'a Authorizer,
    pub(super) admin: &'a AdminClient,
    pub(super) connections: ConnectionMetrics,
    pub(super) used_bytes: IntGauge,
    pub(super) level: Arc<AtomicU32>,
    pub(super) logger: &'a Logger,
}

impl EtcdPort {
    /// `None` if the settings name no such port.
    pub(super) async fn listen(config: &Config) -> Result<Option<Self>, NodeError> {
        if !config.etcd.is_on() {
            return Ok(None);
        }
        let (listener, address) = listen(&config.etcd.addr, &config.etcd.advertised(&config.server)).await?;
        Ok(Some(Self { listener, address }))
    }

    pub(super) fn serve(self, parts: EtcdParts<'_>) -> ServingEtcd {
        let EtcdParts {
            config,
            runtime,
            registry,
            store,
            client,
            pd,
            bounds,
            activity,
            security,
            authorizer,
            admin,
            connections,
            used_bytes,
            level,
            logger,
        } = parts;
        let ident = store.ident();
        let scheme = if security.is_encrypted() { "https" } else { "http" };
        let settings = etcd::Config {
            cluster: ident.cluster,
            store: ident.store,
            url: format!("{scheme}://{}", self.address),
            max_request_bytes: config.etcd.max_request_bytes,
            max_txn_operations: config.etcd.max_txn_ops,
            max_watchers: config.etcd.max_watchers,
            has_local_reads: config.etcd.local_reads,
            history_period: txn::GcConfig { life_time: config.gc.life_time(), ..Default::default() }.look_period(),
            ring_bytes: config.etcd_ring_bytes() as usize,
            level,
            checks_role: true,
            spans: etcd::SpanBounds::default(),
        };
        let metrics = (EtcdMetrics::new(registry, ident.store), LeaseMetrics::new(registry, ident.store));
        let front = Front::start(client, settings, metrics, logger.clone());
        let guard = Guard::new([config.etcd.addr.as_str(), &self.address]);
        let version = config.etcd.version.clone();
        let member =
            Member::start(front, version, store.clone(), pd.clone(), used_bytes, resident_bytes, logger.clone());
        let (routes, shortcut) = routes(
            Arc::clone(&member),
            bounds,
            guard,
            authorizer.clone(),
            admin.clone(),
            activity,
            config.etcd.max_leases,
        );
        // A client of the gateway says nothing while it watches, and HTTP/1 has no probe of its own.
        let are_probed = probe_connections(&self.listener);
        if !are_probed {
            warn!(
                logger,
                "the system does not probe the connections of the etcd port: those of dead machines may stay"
            );
        }
        let port = Port::new(
            self.listener,
            Bounds { silence: None, strict: config.etcd.client_cert_auth, ..Bounds::clients() },
            security,
            connections,
            logger.clone(),
        );
        let settings = Settings {
            window_bytes: config.connection_window_bytes(),
            ping_interval: PING_INTERVAL,
            ping_timeout: PING_TIMEOUT,
            head_timeout: HEAD_TIMEOUT,
            shortcut: Some(shortcut),
            admission: Some(authorizer.admission(rights::Port::Etcd, Bounds::clients().connections)),
        };
        let connections = port.into_stream().take_until(member.stopped()).boxed();
        let serving = services::port::serve(settings, routes, connections);
        let (ended, running) = watch::channel(());
        let logger = logger.clone();
        runtime.spawn(async move {
            if let Err(reason) = serving.await {
                error!(logger, "a server ended"; "server" => "etcd", "reason" => %reason);
            }
            drop(running);
        });
        ServingEtcd { member, ended }
    }
}

/// Turns TCP's keep-alive on. Accepted connections inherit it.
fn probe_connections(listener: &TcpListener) -> bool {
    let options = [(libc::SOL_SOCKET, libc::SO_KEEPALIVE, 1), (libc::IPPROTO_TCP, libc::TCP_KEEPIDLE, PROBE_AFTER_S)];
    options.into_iter().all(|(level, name, value): (_, _, libc::c_int)| {
        let length = size_of_val(&value) as libc::socklen_t;
        // SAFETY: the socket is open, and the pointer and the length are those of `value`, which outlives the call.
        unsafe { libc::setsockopt(listener.as_raw_fd(), level, name, (&raw const value).cast(), length) == 0 }
    })
}
