//! Attaches transactions to a store. That takes four parts: the MVCC *layer*, which runs requests at the regions'
//! leaders; the store's own transactional client; the *gate*, which holds a request back until the TSO has reached its
//! timestamps; and the background tasks, such as GC.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use layer::slow::{Phase, Phases};
use layer::{Call, Executor, Links};
use mvcc::{Answer, LockBounds, Mvcc, Request, TaskQueue};
use observe::metrics::txn::TxnMetrics;
use parking_lot::Mutex;
use proto::txn::HelloResponse;
use slog::Logger;
use store::{LayerHandle, MemoryBudget, StoreHandle};
use txn::{Gate, GcConfig, Oracle, Refusal, Tasks};
use types::{Instant, RequestError, Responder, StoreId, Timestamp};

use super::leases::ClientLeases;
use super::links::store_host;
use crate::config::{RangeDeletes, TxnConfig};
use crate::kv::streams::Streams;

/// What a store's transactions need from their process.
pub struct TxnDependencies {
    /// Runs the background tasks. Its clock must be the store's clock.
    pub executor: Arc<dyn Executor>,
    /// Sends requests to the other stores.
    pub links: Arc<dyn Links<Mvcc>>,
    /// The TSO, which also has the GC safe points.
    pub oracle: Arc<dyn Oracle>,
    /// The layer's metrics.
    pub metrics: TxnMetrics,
    /// The limits on the layer's memory for locks.
    pub lock_bounds: LockBounds,
    /// The settings of transactions and watches.
    pub config: TxnConfig,
    /// How long old versions stay (`gc.life-time`).
    pub life_time: Duration,
    /// The authorizer. Its policy lists the *spaces*: the prefixes below which clients keep the records of their key
    /// leases. A key lease is like a lease of etcd: its keys are deleted when it expires.
    pub authorizer: crate::access::Authorizer,
}

/// The transactions of one store; cheap to clone.
#[derive(Clone)]
pub struct Transactions(Arc<Parts>);

struct Parts {
    store: StoreId,
    layer: LayerHandle<Mvcc>,
    client: txn::Client,
    gate: Gate,
    config: TxnConfig,
    life_time: Duration,
    leases: ClientLeases,
    streams: Streams,
    watched: txn::watch::Locks,
    /// The layer and its queue, until `start` hands them to the background tasks.
    unstarted: Mutex<Option<(Mvcc, TaskQueue)>>,
    tasks: OnceLock<(GcConfig, Tasks)>,
}

/// A request to the layer, with the memory budget and the callback for its answer.
pub(super) struct Submission {
    /// The request. Its deadline is never `None`.
    pub(super) call: Call<Request>,
    pub(super) budget: Option<Arc<dyn MemoryBudget>>,
    pub(super) responder: Responder<Result<Answer, RequestError>>,
}

impl Transactions {
    /// Attaches the layer to a store whose cluster is transactional, or may still become so. Requests that need the TSO
    /// wait for [`start`](Self::start).
    pub fn attach(store: &StoreHandle, dependencies: TxnDependencies) -> Self {
        let (mvcc, queue) = Mvcc::with_bounds(dependencies.metrics, dependencies.lock_bounds);
        mvcc.set_keeps_range_deletes(dependencies.config.range_deletes == RangeDeletes::Versions);
        let layer = store.attach_layer(mvcc.clone());
        let host = store_host(store, &layer, dependencies.links, dependencies.executor);
        let client = txn::Client::new(host, dependencies.oracle);
        Self(Arc::new(Parts {
            store: store.ident().store,
            layer,
            gate: Gate::new(&client),
            life_time: dependencies.life_time,
            leases: ClientLeases::new(store, &client, dependencies.authorizer, &dependencies.config.lease_prefix),
            watched: txn::watch::Locks::of_store(&client),
            client,
            streams: Streams::new(dependencies.config.max_watches),
            config: dependencies.config,
            unstarted: Mutex::new(Some((mvcc, queue))),
            tasks: OnceLock::new(),
        }))
    }

    /// Starts the store's tasks: the layer's queue, safe points, resolve-locks and GC passes. Call it when the cluster
    /// is known to be transactional. A second call does nothing.
    pub fn start(&self, config: GcConfig, logger: &Logger) {
        let Parts { store, client, unstarted, tasks, .. } = &*self.0;
        let Some((mvcc, queue)) = unstarted.lock().take() else { return };
        tasks.get_or_init(|| {
            (
                config.clone(),
                txn::start(client, *store, mvcc, queue, config, &[etcd::TXN, etcd::TXN_APART, etcd::COMPACT], logger),
            )
        });
    }

    /// Returns whether a range delete writes a delete version for each key, which watches and log backups can see
    /// (W16). Otherwise it removes all versions at once. If this is called before [`start`](Self::start), it also
    /// passes the answer to the layer.
    ///
    /// # Errors
    /// When `txn.range-deletes` is `auto`, and the coordinator has not answered yet. With `auto`, only a cluster that
    /// has recorded the timestamp of its creation (its *birth*) writes such versions.
    pub async fn keeps_range_deletes(&self) -> Result<bool, txn::Error> {
        let keeps = match self.0.config.range_deletes {
            RangeDeletes::Auto => self.0.client.birth().await? != Timestamp::ZERO,
            chosen => chosen == RangeDeletes::Versions,
        };
        self.0.unstarted.lock().iter().for_each(|(mvcc, _)| mvcc.set_keeps_range_deletes(keeps));
        Ok(keeps)
    }

    /// Returns the store's background tasks and their settings, once they have started.
    pub fn tasks(&self) -> Option<&(GcConfig, Tasks)> {
        self.0.tasks.get()
    }

    /// Returns the store's MVCC layer.
    pub fn layer(&self) -> &LayerHandle<Mvcc> {
        &self.0.layer
    }

    /// Returns the settings of transactions and watches.
    pub(in crate::kv) fn config(&self) -> &TxnConfig {
        &self.0.config
    }

    /// Returns the part that ends the expired key leases of our Rust clients.
    pub fn leases(&self) -> &ClientLeases {
        &self.0.leases
    }

    /// Answers a client's `Hello`: the GC life time, and the prefix and the number of the key leases in the named space
    /// (a prefix for the records of leases). The first call for a space starts its *reaper*, the task that ends expired
    /// leases (X15). Returns `None` for an unknown space.
    pub fn hello(&self, space: &str) -> Option<HelloResponse> {
        let (lease_prefix, leases) = self.0.leases.ask(space)?;
        let life_time_ms = self.0.life_time.as_millis() as u64;
        Some(HelloResponse { life_time_ms, lease_prefix, leases, ..Default::default() })
    }

    /// Returns the list of this server's watch streams.
    pub fn streams(&self) -> &Streams {
        &self.0.streams
    }

    /// Returns the resolver for the transaction locks that keep the resolved ts of users' watches from advancing. The
    /// store resolves these locks, because a user may lack the right to do so (J10).
    pub(super) fn watched(&self) -> &txn::watch::Locks {
        &self.0.watched
    }

    /// Returns the store's own transactional client.
    pub fn client(&self) -> &txn::Client {
        &self.0.client
    }

    /// Hands a request to the layer, as soon as the TSO has reached the request's timestamps (T11, T12).
    pub(super) fn submit(&self, submission: Submission) {
        if self.0.gate.admits(&submission.call.request) {
            self.0.serve(submission);
        } else {
            self.0.client.host().spawn(Arc::clone(&self.0).submit_later(submission));
        }
    }
}

impl Parts {
    async fn submit_later(self: Arc<Self>, mut submission: Submission) {
        let since = self.client.host().now();
        let admitted = self.gate.admit(&submission.call.request, submission.deadline()).await;
        let waited = self.client.host().now().since(since);
        let responder = submission.responder;
        submission.responder = Responder::new(move |outcome| {
            Phases::take().with(Phase::Coordinator, waited).hand_over(|| responder.respond(outcome));
        });
        match admitted {
            Ok(()) => self.serve(submission),
            Err(Refusal::Oracle(error)) => submission.responder.respond(Err(error)),
            Err(future) => submission.responder.respond(Err(RequestError::Invalid { reason: future.to_string() })),
        }
    }

    fn serve(&self, submission: Submission) {
        let deadline = submission.deadline();
        let Submission { call, budget, responder } = submission;
        // The gate also delays an answer that reveals a commit timestamp, until every new timestamp of the TSO is sure
        // to see that commit.
        let responder = self.gate.hold(&call.request, deadline, responder);
        self.layer.call_within(call, budget, responder);
    }
}

impl Submission {
    pub(super) fn deadline(&self) -> Instant {
        self.call.deadline.expect("`call_layer` gives each submission a deadline")
    }
}
