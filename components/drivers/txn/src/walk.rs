//! A walk advances the safe points, and resolves the old locks of all regions in between (T19).

use std::time::Duration;

use proto::kvrpcpb::{LockInfo, ScanLockRequest};
use types::{KeyRange, SafePoints, Timestamp, planted, successor};

use crate::cluster::{Cluster, Direction};
use crate::error::Error;
use crate::resolver::resolve_at;

const PAGE_LOCKS: usize = 1024;
/// A walk pauses after so many requests.
const REQUESTS_PER_PAUSE: u64 = 64;

/// Advances both safe points to `target`, or as far as the barriers allow. Returns the present safe points.
pub async fn walk(cluster: &Cluster, target: Timestamp, pause: Duration) -> Result<SafePoints, Error> {
    let cluster = &cluster.in_background();
    let points = cluster.oracle().advance(SafePoints { txn: target, gc: Timestamp::ZERO }, cluster.deadline()).await?;
    // The answer counts, and not the target: a barrier may hold the point back, and a recovery may have moved it ahead.
    if points.txn <= points.gc {
        return Ok(points);
    }
    let (mut rest, mut requests) = ((!planted!("sweep-before-resolve")).then(KeyRange::all), 0_u64);
    while let Some(range) = rest {
        let (locks, behind) = old_locks(cluster, &range, points.txn, PAGE_LOCKS).await?;
        if let Some(live) = resolve_at(cluster, locks, Timestamp::ZERO, Timestamp::MAX).await?.first() {
            return Err(Error::locked(&live.lock));
        }
        (rest, requests) = (behind, requests + 1);
        if requests.is_multiple_of(REQUESTS_PER_PAUSE) {
            cluster.host().sleep(pause).await;
        }
    }
    // Only now may sweeps delete the records of primary keys: no old lock is left that needs them.
    Ok(cluster.oracle().advance(SafePoints { txn: Timestamp::ZERO, gc: points.txn }, cluster.deadline()).await?)
}

/// One page of the locks of a range that began at or before `at`, and the rest of the range. `limit` is at least one.
pub async fn old_locks(
    cluster: &Cluster,
    range: &KeyRange,
    at: Timestamp,
    limit: usize,
) -> Result<(Vec<LockInfo>, Option<KeyRange>), Error> {
    let limit = limit.min(PAGE_LOCKS);
    let request = |part: KeyRange| ScanLockRequest {
        max_version: at.get(),
        start_key: part.start,
        end_key: part.end,
        limit: limit as u32,
        ..Default::default()
    };
    let (response, beyond) = cluster.call_range::<ScanLockRequest>(range, Direction::Forward, &request).await?;
    Error::check(response.error)?;
    let rest = match response.locks.last() {
        Some(last) if response.locks.len() >= limit => Some(KeyRange::new(successor(&last.key), range.end.clone())),
        _ => beyond,
    };
    Ok((response.locks, rest.filter(|rest| !rest.is_empty())))
}
