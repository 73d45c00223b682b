//! The owner's side of an advisory range lock (A1 to A3).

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

/// A quarter of the time after which a leader ends the lock of a silent owner.
const RENEWAL_PERIOD: Duration = Duration::from_millis(250);
/// A lock that stays stops writers, so a lift gets several tries.
const LIFT_TIMEOUT: Duration = Duration::from_secs(1);
/// An owner that cannot reach one of its regions must not stop the writers of the others.
const MAX_FAILED_RENEWALS: usize = 2;
/// The holder of a pessimistic lock may keep it for long, and all writers of the ranges wait meanwhile.
const PESSIMISTIC_PATIENCE: Duration = Duration::from_secs(1);

/// Which writers a range lock keeps out.
#[derive(Clone, Copy, PartialEq)]
pub enum Mode {
    /// All others.
    Exclusive,
    /// Only the owners of exclusive locks. A command takes its turn in this way. It needs the turn only for a moment,
    /// so the lock is not renewed.
    Shared,
}

/// Stands until it is dropped, unless a leader loses it.
pub struct RangeLock {
    pub owner: u64,
    mode: Mode,
    /// A key in each region that was asked, sorted.
    asked: Arc<Mutex<Vec<Bytes>>>,
    _keeper: oneshot::Sender<()>,
}

impl RangeLock {
    /// Waits for its turn in each region, and then for the transactions that have locks there.
    pub fn take(cluster: &ClusterSession, ranges: Vec<KeyRange>, mode: Mode) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let (_keeper, dropped) = oneshot::channel();
            // Random, because any user that knows the name can lift the lock (J13).
            let lock = Self { owner: cluster.host().executor().seed() | 1 << 63, mode, asked: Arc::default(), _keeper };
            let ranges = joined(ranges);
            let mut keeper = Some(keep(cluster.clone(), lock.owner, mode, Arc::clone(&lock.asked), dropped));
            // In the order of the keys, so owners never wait in a cycle.
            let mut rest = Some(KeyRange::all());
            while let Some(next) = rest.and_then(|rest| within(&ranges, &rest).next()) {
                lock.asked.lock().push(next.start.clone());
                keeper.take().into_iter().for_each(|keeper| cluster.clean_up(keeper));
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

    /// Takes the lock in the first region of `from`. Returns the keys behind that region.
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
            // Time in a queue that moves does not count.
            if response.ahead < ahead {
                ahead = response.ahead;
                deadline = cluster.deadline();
                resolver.renew();
            }
            if response.ahead > 0 && now >= deadline {
                return Err(Error::Conflict { key: from.start.clone() });
            } else if response.ahead == 0 {
                let is_patient = now < *stands_since.get_or_insert(now) + PESSIMISTIC_PATIENCE;
                response.locks.retain(|lock| is_patient || !is_pessimistic(lock));
                if response.locks.is_empty() {
                    return Ok(beyond);
                }
                resolver.resolve(response.locks).await?;
            }
        }
    }
}

/// Renews a lock until it is dropped or a region is away, and then lifts it.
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
        // The owner may still take the lock in further regions, so the last lift comes after its end.
        std::future::pending::<()>().await;
    };
    unless(dropped, renewals).await;
    let _ = tell(Action::Lift).await;
}
