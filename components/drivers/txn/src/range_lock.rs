//! The client's side of an advisory range lock (A1 to A3).
//!
//! A transaction that keeps losing conflicts locks its key ranges, and the leaders then refuse other writers there. The
//! lock serves only progress: each commit is still checked for conflicts. So leaders keep it only in memory, and may
//! lose it at any time. To *lift* a range lock is to release it. In this file, "the lock" is the range lock, and not a
//! transaction's lock on one key.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use layer::slow::{Phase, during};
use layer::{BoxFuture, unless};
use mvcc::MAX_LOCKED_RANGES;
use parking_lot::Mutex;
use proto::txn::RangeLockRequest;
use proto::txn::range_lock_request::Action;
use types::{KeyRange, Timestamp};

use crate::cluster::{ClusterSession, Direction};
use crate::error::Error;
use crate::ranges::{joined, message, span, within};
use crate::resolver::{LockResolver, is_pessimistic};

/// How often the owner renews its lock. A leader drops a lock after four such periods without a renewal.
const RENEWAL_PERIOD: Duration = Duration::from_millis(250);
/// The timeout of a release. It allows several tries, because a lock that stays blocks other writers.
const LIFT_TIMEOUT: Duration = Duration::from_secs(1);
/// After this many failed renewals in a row, the owner releases the lock everywhere. An owner that cannot reach one of
/// its regions must not block the writers of the other regions.
const MAX_FAILED_RENEWALS: usize = 2;
/// How long the owner waits until other transactions have released their pessimistic locks on keys of its ranges. They
/// may keep those for long, and the range lock blocks all other writers meanwhile.
const PESSIMISTIC_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Which writers a range lock keeps out.
#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    /// The lock keeps out all other writers.
    Exclusive,
    /// The lock only makes later exclusive locks wait. A call of a stored procedure uses this mode to queue behind an
    /// exclusive lock. It needs the lock only for a moment, so the lock is not renewed.
    Shared,
}

/// A range lock. It is held until this value is dropped, unless a leader loses it.
pub struct RangeLock {
    pub owner: u64,
    mode: Mode,
    /// One key in each region where the lock was requested, sorted. Renewals and the release go to these regions.
    asked: Arc<Mutex<Vec<Bytes>>>,
    /// Dropping this tells the task that renews the lock to release it.
    _keeper: oneshot::Sender<()>,
}

impl RangeLock {
    /// Takes the lock. In each region, it waits for earlier range locks, and then for the transactions that have locks
    /// on keys of the ranges.
    pub fn take(cluster: &ClusterSession, ranges: Vec<KeyRange>, mode: Mode) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let (_keeper, dropped) = oneshot::channel();
            // The owner id is random, because any user who knows it can release the lock (J13).
            let lock = Self { owner: cluster.host().executor().seed() | 1 << 63, mode, asked: Arc::default(), _keeper };
            let ranges = joined(ranges);
            let mut keeper = Some(keep(cluster.clone(), lock.owner, mode, Arc::clone(&lock.asked), dropped));
            // All owners lock their regions in key order, so they cannot deadlock.
            let mut rest = Some(KeyRange::all());
            while let Some(next) = rest.and_then(|rest| within(&ranges, &rest).next()) {
                lock.asked.lock().push(next.start.clone());
                if let Some(keeper) = keeper.take() {
                    cluster.clean_up(keeper);
                }
                let from = KeyRange::new(next.start, Bytes::new());
                rest = match lock.take_first(cluster, &ranges, &from).await {
                    Err(error) if error.is_unknown_request() => {
                        cluster.note_old_store();
                        let end = cluster.locate(&from.start).await?.1.end;
                        (!end.is_empty()).then(|| KeyRange::new(end, Bytes::new()))
                    }
                    result => result?,
                };
            }
            Ok(lock)
        })
    }

    /// Takes the lock in the first region of `from`. Returns the part of `from` after that region.
    async fn take_first(
        &self,
        cluster: &ClusterSession,
        ranges: &[KeyRange],
        from: &KeyRange,
    ) -> Result<Option<KeyRange>, Error> {
        let request = |part: KeyRange| {
            let inside = Vec::from_iter(within(ranges, &part));
            let neighbours = inside.chunks(inside.len().div_ceil(MAX_LOCKED_RANGES).max(1));
            let ranges = neighbours.map(span).map(message).collect();
            RangeLockRequest {
                owner: self.owner,
                action: Action::Take.into(),
                ranges,
                is_shared: self.mode == Mode::Shared,
            }
        };
        let mut resolver = LockResolver::new(cluster, Timestamp::ZERO);
        let mut ahead = u32::MAX;
        let mut deadline = cluster.deadline();
        let mut stands_since = None;
        loop {
            let phase = if ahead == u32::MAX { Phase::Store } else { Phase::Lock };
            let (mut response, beyond) =
                during(phase, pin!(cluster.call_range(from, Direction::Forward, &request))).await?;
            let now = cluster.host().now();
            // The timeout starts again whenever fewer owners are ahead in the queue.
            if response.ahead < ahead {
                ahead = response.ahead;
                deadline = cluster.deadline();
                resolver.renew();
            }
            if response.ahead > 0 && now >= deadline {
                return Err(Error::Conflict { key: from.start.clone() });
            } else if response.ahead == 0 {
                let is_within_timeout = now < *stands_since.get_or_insert(now) + PESSIMISTIC_LOCK_TIMEOUT;
                response.locks.retain(|lock| is_within_timeout || !is_pessimistic(lock));
                if response.locks.is_empty() {
                    return Ok(beyond);
                }
                resolver.resolve(response.locks).await?;
            }
        }
    }
}

/// Renews a lock until it is dropped or a region stops answering, and then releases it.
async fn keep(
    cluster: ClusterSession,
    owner: u64,
    mode: Mode,
    asked: Arc<Mutex<Vec<Bytes>>>,
    dropped: oneshot::Receiver<()>,
) {
    let tell = |action: Action| {
        let cluster = cluster.with_timeout(if action == Action::Lift { LIFT_TIMEOUT } else { 2 * RENEWAL_PERIOD });
        let keys = asked.lock().clone();
        let request = move |_| RangeLockRequest { owner, action: action.into(), ..Default::default() };
        async move { cluster.call_all(&keys, &request).await }
    };
    let renewals = async {
        if mode == Mode::Exclusive {
            let mut failures = 0;
            while failures < MAX_FAILED_RENEWALS {
                cluster.host().sleep(RENEWAL_PERIOD).await;
                let has_failed = tell(Action::Renew).await.is_err_and(|error| !error.is_unknown_request());
                failures = if has_failed { failures + 1 } else { 0 };
            }
            let _ = tell(Action::Lift).await;
        }
        // The owner may still be taking the lock in further regions. So wait until it is dropped, and release once more
        // then.
        std::future::pending::<()>().await;
    };
    unless(dropped, renewals).await;
    let _ = tell(Action::Lift).await;
}
