//! The resolve-locks pass, which prepares the GC of old versions (T19).
//!
//! The pass first advances the *txn safe point*, at or below which no transaction may take a lock. It then resolves all
//! locks up to that point, in all regions. Only then it advances the *GC safe point*, up to which stores may delete
//! overwritten versions. A *barrier* is a service GC safe point, and holds the txn safe point back.

use std::time::Duration;

use futures::TryStreamExt;
use layer::in_parallel;
use proto::kvrpcpb::{LockInfo, ScanLockRequest};
use types::{KeyRange, SafePoints, Timestamp, successor};

use crate::cluster::{ClusterSession, Direction, MAX_PARALLEL};
use crate::error::Error;
use crate::page::{PageSize, lock_bytes};
use crate::resolver::resolve_at;

/// The length of the first page of locks. It is short, because the lock of an async commit may list 256 KiB of keys.
const FIRST_PAGE_LOCKS: usize = 32;
/// To limit its load, a pass pauses after each `REGIONS_PER_PAUSE` regions, and after each `REQUESTS_PER_PAUSE`
/// requests to one region.
const REGIONS_PER_PAUSE: usize = 64;
const REQUESTS_PER_PAUSE: u64 = 64;

/// Advances both safe points to `target`, or as far as the barriers allow. Returns the present safe points.
pub async fn resolve_locks(cluster: &ClusterSession, target: Timestamp, pause: Duration) -> Result<SafePoints, Error> {
    let cluster = &cluster.in_background();
    let advance =
        |txn, gc| cluster.oracle().advance(SafePoints { txn, gc, ..SafePoints::default() }, cluster.deadline());
    let points = advance(target, Timestamp::ZERO).await?;
    // Continue with the returned txn safe point, and not with `target`. A barrier may hold it below the target, and a
    // recovery may have moved it above.
    if points.txn <= points.gc {
        return Ok(points);
    }
    for (number, parts) in cluster.parts(KeyRange::all()).await?.chunks(REGIONS_PER_PAUSE).enumerate() {
        if number > 0 {
            cluster.host().sleep(pause).await;
        }
        let walk = |part: &KeyRange| resolve_all(cluster, OldLocks::new(cluster, part.clone(), points.txn), pause);
        let walks = Vec::from_iter(parts.iter().map(walk));
        in_parallel(MAX_PARALLEL, walks.into_iter()).try_collect::<()>().await?;
    }
    // Only now may GC delete the commit records of primary keys, because no old lock is left whose outcome depends on
    // them.
    Ok(advance(Timestamp::ZERO, points.txn).await?)
}

/// Resolves all locks that `old_locks` lists. Their transactions are ended even if they still run.
pub async fn resolve_all(cluster: &ClusterSession, mut old_locks: OldLocks<'_>, pause: Duration) -> Result<(), Error> {
    let mut requests = 0_u64;
    while let Some(locks) = old_locks.next(usize::MAX).await? {
        if let Some(live) = resolve_at(cluster, locks, Timestamp::ZERO, Timestamp::MAX).await?.first() {
            return Err(Error::locked(&live.lock));
        }
        requests += 1;
        if requests.is_multiple_of(REQUESTS_PER_PAUSE) {
            cluster.host().sleep(pause).await;
        }
    }
    Ok(())
}

/// Lists the locks of a range whose transactions began at or before a timestamp, page by page.
pub struct OldLocks<'a> {
    cluster: &'a ClusterSession,
    at: Timestamp,
    epoch: Timestamp,
    rest: Option<KeyRange>,
    page: PageSize,
}

impl<'a> OldLocks<'a> {
    pub fn new(cluster: &'a ClusterSession, range: KeyRange, at: Timestamp) -> Self {
        Self { cluster, at, epoch: Timestamp::ZERO, rest: Some(range), page: PageSize::new(FIRST_PAGE_LOCKS) }
    }

    /// Makes the listing carry the cluster's new fencing token (its *epoch*, for standby clusters). Each leader then
    /// adopts the token, and waits for the writes in progress under earlier tokens, before it lists its locks (M9).
    pub fn under_epoch(self, epoch: Timestamp) -> Self {
        Self { epoch, ..self }
    }

    /// Returns the next page of at most `wanted` locks, which may be empty. Returns `None` at the end of the range, or
    /// if `wanted` is zero.
    pub async fn next(&mut self, wanted: usize) -> Result<Option<Vec<LockInfo>>, Error> {
        while let Some(range) = self.rest.clone().filter(|range| !range.is_empty() && wanted > 0) {
            let limit = self.page.at_most(wanted);
            let (max_version, epoch) = (self.at.get(), self.epoch.get());
            let request = |part: KeyRange| ScanLockRequest {
                max_version,
                epoch,
                start_key: part.start,
                end_key: part.end,
                limit: limit as u32,
                ..Default::default()
            };
            let result = self.cluster.call_range::<ScanLockRequest>(&range, Direction::Forward, &request).await;
            let Some((response, beyond)) = self.page.accept(limit, result)? else { continue };
            Error::check(response.error)?;
            let locks = response.locks;
            self.page.fit(locks.iter().map(lock_bytes), locks.len());
            self.rest = match locks.last() {
                Some(last) if locks.len() >= limit => Some(KeyRange::new(successor(&last.key), range.end)),
                _ => beyond,
            };
            return Ok(Some(locks));
        }
        Ok(None)
    }
}
