//! Polls the coordinator for the safe points, and passes them to `mvcc` (T18). Also protects the store's long readers
//! from GC with a *barrier*, which is a service GC safe point (T19).
//!
//! For example, an export reads at one timestamp for an hour, although the *life time* of old versions (`gc.life-time`)
//! is 10 minutes. The store sees that old timestamp in the export's requests, and keeps a barrier just below it.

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

/// A barrier protects no timestamp that is older than this. Otherwise one forgotten reader would fill the disks.
const MAX_BARRIER_AGE: Duration = Duration::from_secs(24 * 3600);
/// The shortest TTL of a barrier, because the coordinator counts it in whole seconds.
const MIN_BARRIER_TTL: Duration = Duration::from_secs(1);
/// How far the TSO may jump ahead when the coordinator gets a new leader. A barrier expires by TSO time, so its TTL
/// includes this margin.
const LARGEST_JUMP: Duration = Duration::from_secs(3);

/// The timestamps that requests have used within the last life time.
#[derive(Default)]
struct InUse {
    /// The used timestamps, each with the moment of its use, sorted by both. A new use removes the earlier uses of the
    /// same or higher timestamps, because its barrier protects them too.
    uses: VecDeque<(Timestamp, Instant)>,
}

impl InUse {
    fn note(&mut self, used: Option<Timestamp>, now: Instant, life_time: Duration) {
        self.uses.retain(|(earlier, at)| now.since(*at) <= life_time && used.is_none_or(|used| *earlier < used));
        self.uses.extend(used.map(|used| (used, now)));
    }

    /// Returns the oldest timestamp in use, if a barrier is needed. A timestamp that was fresh at its use, as in a
    /// short transaction, needs a barrier only when it is half a life time old. A timestamp that was already old at its
    /// use belongs to a long reader, and needs a barrier at once. Otherwise a restart of the store would forget that
    /// use, and the safe point could pass the reader before its next read.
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
    /// The barrier's name, which differs for each start of the store. So a restarted store leaves its previous barrier
    /// alone, whose readers it does not know.
    name: Option<Bytes>,
    /// Whether the coordinator may have the barrier.
    is_set: bool,
}

impl Barrier {
    /// Sets or renews the barrier just below `oldest`. With `None`, lets the barrier expire.
    async fn keep(
        &mut self,
        cluster: &ClusterSession,
        config: &GcConfig,
        present: Timestamp,
        oldest: Option<Timestamp>,
    ) -> Result<(), Error> {
        let name = self.name.get_or_insert_with(|| format!("raftyard-store-{}-{present}", self.store).into());
        if let Some(oldest) = oldest {
            // Stay one below the reader's timestamp. pd-server advances the safe point up to a barrier itself, and a
            // transaction at the safe point may read, but may not lock (T18).
            let at = Timestamp(oldest.get().saturating_sub(1)).max(present.minus(MAX_BARRIER_AGE));
            // The barrier must outlast a crash of this store, until the restarted store has set a new one. A reader may
            // pause for a life time between two reads. The crash may come before a poll has seen the first read, and
            // only the poll after the second read sets a new barrier. So the TTL is a life time plus several poll
            // periods.
            let ttl = config.lives(1) + 4 * config.poll_period() + LARGEST_JUMP;
            // Set the flag before the request: a request that gets no answer may still have set the barrier.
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
        // Use the local estimate of the TSO. An alert watches this age, so it must also rise while the coordinator does
        // not answer.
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
