//! Tells the layer the safe points (T18), and protects the store's long readers with a barrier: a service GC safe point
//! (T19).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join;
use mvcc::Mvcc;
use types::{Instant, StoreId, Timestamp};

use super::config::GcConfig;
use super::status::{Reports, Task};
use crate::cluster::ClusterSession;
use crate::error::Error;

/// A barrier protects no older timestamp, or one forgotten reader would fill the disks.
const MAX_BARRIER_AGE: Duration = Duration::from_secs(24 * 3600);
/// The oracle counts the life of a barrier in seconds.
const MIN_BARRIER_TTL: Duration = Duration::from_secs(1);
/// How far a new leader of the coordinator may let the timestamps jump.
const LARGEST_JUMP: Duration = Duration::from_secs(3);

/// The timestamps that requests have used within a life time.
#[derive(Default)]
struct InUse {
    /// Uses with their moments. Both rise: a use hides the earlier uses of younger timestamps.
    uses: VecDeque<(Timestamp, Instant)>,
}

impl InUse {
    fn note(&mut self, used: Option<Timestamp>, now: Instant, life_time: Duration) {
        self.uses.retain(|(earlier, at)| now.since(*at) <= life_time && used.is_none_or(|used| *earlier < used));
        self.uses.extend(used.map(|used| (used, now)));
    }

    /// The oldest timestamp, if a barrier is needed. Short transactions need it only after half a life time. A long
    /// reader needs it at once: a restart would lose its use, and its next read may come after the safe point.
    fn to_protect(&self, present: Timestamp, now: Instant, life_time: Duration) -> Option<Timestamp> {
        let needs_barrier = |(used, at): &(Timestamp, Instant)| {
            let age = present.since(*used);
            age >= life_time / 2 || age.saturating_sub(now.since(*at)) >= life_time / 8
        };
        if self.uses.iter().any(needs_barrier) { self.uses.front().map(|(oldest, _)| *oldest) } else { None }
    }
}

/// The barrier of this process.
struct Barrier {
    store: StoreId,
    /// Each start of a store has another name. So it leaves the barrier of the previous start alone, whose uses it does
    /// not know.
    name: Option<Bytes>,
    /// Whether the oracle may have the barrier.
    is_set: bool,
}

impl Barrier {
    /// Keeps the barrier below a timestamp, or ends the barrier.
    async fn keep(
        &mut self,
        cluster: &ClusterSession,
        config: &GcConfig,
        present: Timestamp,
        oldest: Option<Timestamp>,
    ) -> Result<(), Error> {
        let name = self.name.get_or_insert_with(|| format!("raftyard-store-{}-{present}", self.store).into());
        if let Some(oldest) = oldest {
            // A transaction at the safe point itself may read, but may not lock (T18), and pd-server does not stop
            // below a barrier.
            let at = Timestamp(oldest.get().saturating_sub(1)).max(present.minus(MAX_BARRIER_AGE));
            // After a crash, the barrier must last from a read that no poll has seen until the poll behind the next
            // read.
            let ttl = config.lives(1) + 4 * config.poll_period() + LARGEST_JUMP;
            // First: a question without an answer may have set the barrier.
            self.is_set = true;
            cluster.oracle().barrier(name, at, ttl).await?;
        } else if self.is_set {
            cluster.oracle().barrier(name, present, MIN_BARRIER_TTL).await?;
            self.is_set = false;
        }
        Ok(())
    }
}

pub async fn run(cluster: ClusterSession, store: StoreId, mvcc: Mvcc, config: GcConfig, reports: Arc<Reports>) {
    let mut barrier = Barrier { store, name: None, is_set: false };
    let mut in_use = InUse::default();
    loop {
        in_use.note(mvcc.take_oldest_used(), cluster.host().now(), config.lives(1));
        let error = poll(&cluster, &mvcc, &config, &in_use, &mut barrier).await.err();
        reports.report(Task::Poll, error.map(|error| format!("the store cannot renew its safe points: {error}")));
        // The age must rise while the oracle is silent too, because an alert watches it.
        let gc = mvcc.safe_points().gc;
        if let Some(now) = cluster.oracle().estimate()
            && gc != Timestamp::ZERO
        {
            mvcc.metrics().safe_point_age.set(now.since(gc).as_secs() as i64);
        }
        cluster.host().sleep(config.poll_period()).await;
    }
}

async fn poll(
    cluster: &ClusterSession,
    mvcc: &Mvcc,
    config: &GcConfig,
    in_use: &InUse,
    barrier: &mut Barrier,
) -> Result<(), Error> {
    let (present, safe_points) = try_join(cluster.timestamp(), cluster.safe_points()).await?;
    mvcc.learn(safe_points);
    let oldest = in_use.to_protect(present, cluster.host().now(), config.lives(1));
    barrier.keep(cluster, config, present, oldest).await
}
