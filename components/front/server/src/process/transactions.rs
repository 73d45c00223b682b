//! Gives a store its layer of transactions, and starts the layer's tasks when the cluster's kind is txn.
//!
//! The tasks end with the node's runtime, after the store has stopped: a stopping store still serves requests that wait
//! for them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::PdClient;
use client::layer::{GrpcLinks, TokioExecutor};
use layer::{BoxFuture, Executor};
use mvcc::LockBounds;
use observe::Registry;
use observe::metrics::txn::{LeaseMetrics, TxnMetrics};
use runtime::clock::Clock;
use services::access::Authorizer;
use services::kv::{Transactions, TxnDependencies, links_of_transactions};
use services::pd::StoreOracle;
use services::pd::bridge::Bridge;
use slog::{Logger, info, warn};
use store::StoreHandle;
use tokio::time::sleep;
use types::{ClusterKind, Instant};

use super::observer::NodeObserver;
use super::runtime::NodeRuntime;
use crate::config::{GcConfig, TxnConfig, Walks};
use crate::data_dir::lease_prefixes;

/// How often an open store looks at its kind. The cluster's first transaction may wait so long.
const KIND_INTERVAL: Duration = Duration::from_millis(50);

/// The pause between two questions to a silent coordinator.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The parts of a node that the layer's tasks use.
pub(super) struct Attachment<'a> {
    pub(super) runtime: &'a NodeRuntime,
    /// The store's clock.
    pub(super) clock: Arc<dyn Clock>,
    pub(super) observer: Arc<NodeObserver>,
    pub(super) registry: &'a Registry,
    pub(super) logger: &'a Logger,
    pub(super) lock_bounds: LockBounds,
    pub(super) data_dir: &'a Path,
    pub(super) txn: TxnConfig,
    pub(super) history_bounds: txn::GcConfig,
    pub(super) authorizer: Authorizer,
    pub(super) bridge: Bridge,
}

impl Attachment<'_> {
    pub(super) fn attach(self, store: &StoreHandle, pd: &PdClient, config: GcConfig) -> Transactions {
        // A full disk must not keep the store from starting.
        let former = lease_prefixes::note(self.data_dir, &self.txn.lease_prefix).unwrap_or_else(|error| {
            warn!(self.logger, "cannot note txn.lease-prefix, so the leases below an earlier prefix may stay";
                "file" => lease_prefixes::FILE, "error" => %error);
            Vec::new()
        });
        let tokio = TokioExecutor::new(self.runtime.handle().clone(), Arc::clone(&self.clock));
        let executor = Arc::new(Supervised { tokio, observer: self.observer });
        let dependencies = TxnDependencies {
            executor: executor.clone(),
            links: links_of_transactions(GrpcLinks::multiplexed(pd.clone(), self.clock).of_store(store.ident().store)),
            oracle: Arc::new(StoreOracle::new(self.bridge, pd.clone())),
            metrics: TxnMetrics::new(self.registry, store.ident().store),
            lock_bounds: self.lock_bounds,
            config: self.txn,
            life_time: config.life_time(),
            authorizer: self.authorizer,
        };
        let transactions = Transactions::attach(store, dependencies);
        let started =
            start(transactions.clone(), store.clone(), pd.clone(), config, self.history_bounds, self.logger.clone());
        let reaping = transactions.clone();
        let id = store.ident().store;
        let registry = self.registry.clone();
        let logger = self.logger.clone();
        executor.spawn(Box::pin(async move {
            let is_transactional = started.await;
            if is_transactional {
                reaping.leases().reap(&former, LeaseMetrics::of_database(&registry, id), &logger).await;
            }
        }));
        transactions
    }
}

/// Returns false in a cluster of another kind.
async fn start(
    transactions: Transactions,
    store: StoreHandle,
    pd: PdClient,
    config: GcConfig,
    history_bounds: txn::GcConfig,
    logger: Logger,
) -> bool {
    while store.kind() == ClusterKind::Open {
        sleep(KIND_INTERVAL).await;
    }
    if store.kind() != ClusterKind::TXN {
        return false;
    }
    let walks = match config.walks {
        Walks::Auto => is_our_coordinator(&pd).await,
        Walks::On => true,
        Walks::Off => false,
    };
    // Before the start: the first answer to a watch must tell how range deletes are treated.
    while transactions.keeps_range_deletes().await.is_err() {
        sleep(RETRY_PAUSE).await;
    }
    let life_time = config.life_time();
    transactions.start(txn::GcConfig { life_time, walks, ..history_bounds }, &logger);
    info!(logger, "store serves transactions"; "life_time" => ?life_time, "walks" => walks);
    true
}

/// Waits for the coordinator without a limit, because the tasks can do little without it.
async fn is_our_coordinator(pd: &PdClient) -> bool {
    loop {
        match pd.is_coordinator().await {
            Ok(is_ours) => return is_ours,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

/// An executor whose tasks fail the store when they panic.
struct Supervised {
    tokio: TokioExecutor,
    observer: Arc<NodeObserver>,
}

impl Executor for Supervised {
    fn now(&self) -> Instant {
        self.tokio.now()
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        self.tokio.sleep_until(at)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tokio.spawn(Box::pin(Arc::clone(&self.observer).supervise("a task of transactions", task)));
    }

    fn seed(&self) -> u64 {
        self.tokio.seed()
    }
}
