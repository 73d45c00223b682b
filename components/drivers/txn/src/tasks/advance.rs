//! Advances the cluster's GC safe point when it has become old (T19). Only the store that leads the first region does
//! that.
//!
//! The work is a *resolve-locks pass* (`walk` in the code): it resolves all locks in the cluster that are older than
//! `gc.life-time`, and then moves the GC safe point up to that timestamp. A *barrier*, a service GC safe point, can
//! keep the safe point lower.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::try_join;
use slog::debug;
use types::{KeyRange, planted};

use super::config::GcConfig;
use super::status::{Reports, Task};
use crate::cluster::ClusterSession;
use crate::error::Error;
use crate::resolve_locks::resolve_locks;

/// The pause between two steps of a pass is `gc.life-time` divided by this number. The pauses of a pass over 100,000
/// regions then add up to a sixth of `gc.life-time`.
const PAUSES_PER_LIFE: u32 = 10_000;
/// In a cluster with fewer regions a pass is cheap, so the safe point moves twice in a `gc.life-time`, and not once.
const MANY_REGIONS: usize = 1000;

pub async fn run(cluster: ClusterSession, config: GcConfig, reports: Arc<Reports>) {
    let host = cluster.host();
    let mut is_small = false;
    loop {
        host.sleep(config.look_period()).await;
        let leads = host.led(&[], 1).first().is_some_and(|led| led.region.range.start.is_empty());
        // The age of the safe point decides whether a pass is due. A timer at the leader would restart with each
        // election, and might never fire.
        let result = if leads { look(&cluster, &config, &mut is_small, &reports).await } else { Ok(None) };
        if !leads || result.is_err() {
            reports.is_held_back.store(false, Ordering::Relaxed);
        }
        let stopped = |error| Some(format!("the resolve-locks pass that advances the safe point has stopped: {error}"));
        reports.report(Task::ResolveLocks, result.unwrap_or_else(stopped));
    }
}

/// Runs one pass at once and without pauses, because a person waits for it.
pub async fn now(cluster: &ClusterSession, config: &GcConfig) -> Result<(), Error> {
    let target = cluster.timestamp().await?.minus(config.lives(1));
    resolve_locks(cluster, target, Duration::ZERO).await.map(drop)
}

/// Runs a pass if the GC safe point is old enough. `is_small` says whether the cluster had few regions at the last
/// pass. If the safe point is still far behind afterwards, returns a sentence that says why.
async fn look(
    cluster: &ClusterSession,
    config: &GcConfig,
    is_small: &mut bool,
    reports: &Reports,
) -> Result<Option<String>, Error> {
    if planted!("walk-never-due") {
        return Ok(None);
    }
    let (now, before) = try_join(cluster.timestamp(), cluster.safe_points()).await?;
    if now.since(before.gc) < if *is_small { config.lives(3) / 2 } else { config.lives(2) } {
        return Ok(None);
    }
    let after = resolve_locks(cluster, now.minus(config.lives(1)), config.lives(1) / PAUSES_PER_LIFE).await?;
    reports.is_held_back.store(after.txn < now.minus(config.lives(1)), Ordering::Relaxed);
    if after.gc > before.gc {
        let regions = cluster.in_background().first_parts(KeyRange::all(), MANY_REGIONS).await;
        *is_small = regions.is_ok_and(|regions| regions.len() < MANY_REGIONS);
        *reports.last_walk.lock() = Some(cluster.host().now());
        debug!(reports.logger, "a resolve-locks pass has advanced the safe point"; "safe_point" => after.gc.get());
    }
    Ok((now.since(after.gc) > config.lives(3)).then(|| {
        let point = after.txn;
        format!("a barrier holds the safe point at {point}, for a backup, a watcher or a long transaction")
    }))
}
