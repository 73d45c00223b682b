//! The background tasks of a transactional store. `mvcc` evaluates one request in one region, and can neither wait for
//! a timer nor call another region or the TSO. These tasks do that work:
//!
//! - `queue` takes jobs from `mvcc`, such as resolving a lock whose primary key lies in another region. It passes calls
//!   of stored procedures to `groups`, watch requests to `journal`, and requests for follower reads to `close`.
//! - `safe_points` fetches the safe points, and protects long readers with a *barrier* (a service GC safe point).
//! - `advance` resolves old locks in the whole cluster, and then advances the GC safe point.
//! - `gc` deletes the old versions in the regions that the store leads. `ledger` tells it which regions need that.
//!
//! For example, a key is overwritten at 12:00. With the default `gc.life-time` of 10 minutes, `advance` moves the GC
//! safe point past that write by about 12:20, and `gc` may then delete the old version. Without these tasks, old
//! versions would fill the disks.
//!
//! Invariants: the tasks mark their own requests as background requests, which keep no region from merging and cause no
//! barrier. Without old locks and old versions the tasks write nothing, so idle regions go on hibernating. They keep
//! nothing on disk, so each of them may stop at any step.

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

/// Starts the tasks of a store whose cluster is transactional. They run until the host's executor drops them. The store
/// serves the stored procedures of leases, and those of `procedures`.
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
    /// Returns the gate that checks the timestamps in clients' requests against the TSO. The tasks' own TSO requests
    /// keep the gate's estimate of the TSO fresh.
    pub fn gate(&self) -> &Gate {
        &self.gate
    }

    /// Fetches the safe points from the coordinator now. Without an answer, the store keeps the ones that it knows.
    pub async fn renew_safe_points(&self) {
        if let Ok(safe_points) = self.client.safe_points().await {
            self.mvcc.learn(safe_points);
        }
    }

    /// Advances the safe points now, as far as `gc.life-time` and the barriers allow, and then fetches them. With
    /// `gc.walks` off, an application advances them, and this method only fetches them.
    ///
    /// # Errors
    /// Fails if the resolve-locks pass could not finish.
    pub async fn advance_safe_points(&self) -> Result<(), Error> {
        let cluster = self.client.cluster().in_background();
        let advanced = if self.config.walks { advance::now(&cluster, &self.config).await } else { Ok(()) };
        self.renew_safe_points().await;
        advanced
    }

    /// Like [`gc`](Self::gc), but waits a little for leaders that do not know this store's GC safe point yet.
    ///
    /// # Errors
    /// The errors of `gc`.
    pub async fn gc_up_to_safe_point(&self, range: &KeyRange) -> Result<(), Error> {
        let cluster = self.client.cluster().in_background();
        gc::gc_at(&cluster, range, self.mvcc.safe_points().gc, 2 * self.config.poll_period()).await
    }

    /// Returns whether this store's last resolve-locks pass has finished, but a barrier has kept the safe point below
    /// its target.
    pub fn is_held_back(&self) -> bool {
        self.reports.is_held_back.load(Ordering::Relaxed)
    }

    /// Runs GC on a range of stored keys (keys in the MVCC encoding) now, at the leaders of its regions (T20).
    ///
    /// # Errors
    /// Fails if a region does not answer in time, or refuses. The rest of the range is not collected then.
    pub async fn gc(&self, range: &KeyRange) -> Result<(), Error> {
        gc::gc_now(&self.client.cluster().in_background(), range).await
    }

    /// Returns a sentence about the regions whose GC passes fail again and again, if there are any.
    pub fn last_gc_error(&self) -> Option<String> {
        self.reports.last_error_of(Task::Gc)
    }

    /// Returns what the store knows of the collection of old versions.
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
