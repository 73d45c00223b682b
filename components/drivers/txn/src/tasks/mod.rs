//! The tasks of a store: the queue of its layer, its journal, the safe points with the store's barrier (a service GC
//! safe point), resolve-locks and GC passes.
//!
//! Invariants: all their own requests are in the background, so they keep no region from merging and set no barrier.
//! Without old locks and old versions they write nothing, so idle regions sleep on. They keep nothing on disk: each of
//! them may stop at any step.

mod advance;
mod close;
mod config;
mod gc;
mod groups;
mod journal;
mod ledger;
mod queue;
mod safe_points;
mod status;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use mvcc::{Mvcc, TaskQueue};
use slog::Logger;
use types::{KeyRange, StoreId, Timestamp};

pub use self::config::GcConfig;
use self::groups::Groups;
use self::journal::JournalTasks;
pub use self::status::{GcStatus, SafePoints};
use self::status::{Reports, Task};
use crate::client::Client;
use crate::error::Error;
use crate::gate::Gate;
use crate::leases::{self, Procedure};

/// The running tasks of a store. Dropping this handle does not stop them.
#[derive(Clone)]
pub struct Tasks {
    client: Client,
    gate: Gate,
    mvcc: Mvcc,
    config: GcConfig,
    reports: Arc<Reports>,
}

/// Starts the tasks of a store whose cluster is transactional. They run until the host's executor drops them. The
/// store runs the procedures of leases, and those that are given here.
pub fn start(
    client: &Client,
    store: StoreId,
    mvcc: Mvcc,
    queue: TaskQueue,
    config: GcConfig,
    procedures: &[Procedure],
    logger: &Logger,
) -> Tasks {
    let host = client.host();
    let cluster = client.cluster().in_background();
    let reports = Arc::new(Reports::new(logger.clone()));
    let journal = JournalTasks { cluster: cluster.clone(), mvcc: mvcc.clone(), life_time: config.life_time };
    mvcc.set_procedures(leases::procedures(procedures));
    host.spawn(queue::run(cluster.clone(), journal, Groups::new(cluster.clone(), store), queue));
    host.spawn(safe_points::run(cluster.clone(), store, mvcc.clone(), config.clone(), Arc::clone(&reports)));
    if config.walks {
        host.spawn(advance::run(cluster.clone(), config.clone(), Arc::clone(&reports)));
    }
    host.spawn(gc::run(cluster, mvcc.clone(), config.clone(), Arc::clone(&reports)));
    Tasks { client: client.clone(), gate: Gate::new(client), mvcc, config, reports }
}

impl Tasks {
    /// The gate for requests from outside. The tasks keep its time fresh.
    pub fn gate(&self) -> &Gate {
        &self.gate
    }

    /// Asks for the safe points now. Without an answer, the store keeps the ones that it knows.
    pub async fn renew_safe_points(&self) {
        if let Ok(safe_points) = self.client.safe_points().await {
            self.mvcc.learn(safe_points);
        }
    }

    /// Advances the safe points now, as far as the life time and the barriers allow, unless that is left to an
    /// application. Then asks for them.
    ///
    /// # Errors
    /// When the resolve-locks pass has stopped.
    pub async fn advance_safe_points(&self) -> Result<(), Error> {
        let cluster = self.client.cluster().in_background();
        let advanced = if self.config.walks { advance::now(&cluster, &self.config).await } else { Ok(()) };
        self.renew_safe_points().await;
        advanced
    }

    /// The same as [`gc`](Self::gc), but waits a little for leaders that do not know this store's safe point yet.
    ///
    /// # Errors
    /// The same.
    pub async fn gc_up_to_safe_point(&self, range: &KeyRange) -> Result<(), Error> {
        let cluster = self.client.cluster().in_background();
        gc::gc_at(&cluster, range, self.mvcc.safe_points().gc, 2 * self.config.poll_period()).await
    }

    /// Whether this store's last resolve-locks pass has run to its end, and only a barrier has limited it.
    pub fn is_held_back(&self) -> bool {
        self.reports.is_held_back.load(Ordering::Relaxed)
    }

    /// Runs GC on a range of stored keys now, at the leaders of its regions (T20).
    ///
    /// # Errors
    /// When a region does not answer in time, or refuses. The rest of the range is not collected then.
    pub async fn gc(&self, range: &KeyRange) -> Result<(), Error> {
        gc::gc_now(&self.client.cluster().in_background(), range).await
    }

    /// A sentence about the regions whose GC passes fail again and again, if there are any.
    pub fn last_gc_error(&self) -> Option<String> {
        self.reports.last_error_of(Task::Gc)
    }

    /// What the store knows of the collection of old versions.
    pub fn gc_status(&self) -> GcStatus {
        let safe_points = self.mvcc.safe_points();
        let now = self.client.cluster().oracle().estimate();
        let last_walk = *self.reports.last_walk.lock();
        let has_safe_point = safe_points.gc != Timestamp::ZERO;
        GcStatus {
            safe_points: SafePoints { gc: safe_points.gc, txn: safe_points.txn },
            age: if has_safe_point { now.map(|now| now.since(safe_points.gc)) } else { None },
            last_walk: last_walk.map(|at| self.client.host().now().since(at)),
            trouble: self.reports.last_error(),
        }
    }
}
