//! Tells the layer the safe points (T18), and protects the store's long readers with a barrier (T19).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join;
use mvcc::Mvcc;
use types::{Instant, StoreId, Timestamp, planted};

use super::config::GcConfig;
use super::status::{Reports, Task};
use crate::cluster::Cluster;
use crate::error::Error;

/// A barrier protects no older timestamp, or one forgotten reader would fill the disks.
const MAX_BARRIER_AGE: Duration = Duration::from_secs(24 * 3600);
/// The oracle counts the life of a barrier in seconds.
const MIN_BARRIER_TTL: Duration = Duration::from_secs(1);

/// The oldest timestamp that requests have used within a life time.
#[derive(Default)]
struct InUse {
    /// Uses with their moments. Both rise: a use hides the earlier uses of younger timestamps.
    uses: VecDeque<(Timestamp, Instant)>,
}

impl InUse {
    fn oldest(&mut self, used: Option<Timestamp>, now: Instant, life_time: Duration) -> Option<Timestamp> {
        self.uses.retain(|(earlier, at)| now.since(*at) <= life_time && used.is_none_or(|used| *earlier < used));
        self.uses.extend(used.map(|used| (used, now)));
        self.uses.front().map(|(oldest, _)| *oldest)
    }
}

pub async fn run(cluster: Cluster, store: StoreId, mvcc: Mvcc, config: GcConfig, reports: Arc<Reports>) {
    let (name, mut in_use) = (Bytes::from(format!("raftyard-store-{store}")), InUse::default());
    loop {
        let oldest = in_use.oldest(mvcc.take_oldest_used(), cluster.host().now(), config.lives(1));
        let trouble = poll(&cluster, &mvcc, &config, &name, oldest).await.err();
        reports.report(Task::Poll, trouble.map(|error| format!("the store cannot renew its safe points: {error}")));
        // The age must rise while the oracle is silent too, because an alert watches it.
        let gc = mvcc.safe_points().gc;
        if let Some(now) = cluster.oracle().estimate().filter(|_| gc != Timestamp::ZERO) {
            mvcc.metrics().safe_point_age.set(now.since(gc).as_secs() as i64);
        }
        cluster.host().sleep(config.poll_period()).await;
    }
}

async fn poll(
    cluster: &Cluster,
    mvcc: &Mvcc,
    config: &GcConfig,
    name: &Bytes,
    oldest: Option<Timestamp>,
) -> Result<(), Error> {
    let (now, safe_points) = try_join(cluster.timestamp(), cluster.safe_points()).await?;
    mvcc.learn(safe_points);
    let half_life = config.lives(1) / 2;
    if let Some(oldest) = oldest.filter(|oldest| now.since(*oldest) >= half_life && !planted!("no-barrier")) {
        // A transaction at the safe point itself may read, but may not lock (T18).
        let at = Timestamp(oldest.get().saturating_sub(1)).max(now.minus(MAX_BARRIER_AGE));
        cluster.oracle().barrier(name, at, half_life.max(MIN_BARRIER_TTL)).await?;
    }
    Ok(())
}
