//! What a region's leader keeps in memory during one *tenure*, the leadership of a range in one term: max_ts (T9), the
//! lock table (T28, T30), the lock waits and the deadlock detector (T16), and some caches.
//!
//! A new tenure does not know which timestamps were read at earlier leaders. So it first does a *sync*: it gets a
//! timestamp and the safe points from the TSO, and raises max_ts to that timestamp (T10).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use layer::Waker;
use parking_lot::Mutex;
use types::{KeyRange, Responder, Timestamp, planted};

use crate::gaps::{GapBounds, Gaps};
use crate::graph::Graph;
use crate::lock_table::LockTable;
use crate::range_locks::RangeLocks;
use crate::reapers::Reapers;
use crate::replica::Replica;
use crate::state::Mvcc;
use crate::tasks::LayerTask;
use crate::ttl_slacks::TtlSlacks;
use crate::version_cache::CacheTenant;
use crate::waiters::Waiters;

/// The memory of one tenure. It begins empty.
#[derive(Default)]
pub struct Memory {
    reads: Arc<Reads>,
    /// The region's range, in encoded keys.
    pub(crate) range: KeyRange,
    pub(crate) locks: LockTable,
    pub(crate) range_locks: RangeLocks,
    /// The leases of etcd's clients whose keep-alives this leader answers from memory.
    pub(crate) ttl_slacks: TtlSlacks,
    /// Which stores track the expiry of leases, and which of them revokes a lease.
    pub(crate) reapers: Reapers,
    pub(crate) waiters: Waiters,
    pub(crate) graph: Mutex<Graph>,
    /// The caches for scans: ranges without a live key (*gaps*), and the numbers of keys in ranges that were counted
    /// before.
    pub(crate) gaps: Arc<Gaps>,
    /// Says which entries in the store's cache of newest versions are valid for this tenure.
    pub(crate) cache_tenant: CacheTenant,
    /// The state for follower reads. A leader has `None`.
    pub(crate) replica: Option<Replica>,
}

#[derive(Default)]
struct Reads {
    /// The largest timestamp at which the range may have been read.
    max_ts: AtomicU64,
    /// The timestamp of the last sync. Unlike max_ts, it cannot lie ahead of the TSO (T11).
    given: AtomicU64,
    /// A call of a stored procedure (a small transaction that runs at the leader) runs only if its start timestamp lies
    /// above this one. A caller that gets no answer raises the fence, so that its call cannot run later (N5).
    fence: AtomicU64,
    /// Whether max_ts covers the reads of earlier tenures.
    is_synced: AtomicBool,
    /// The requests that wait for a sync. It is `None` while no sync is in flight.
    asking: Mutex<Option<Vec<Waker>>>,
}

impl Memory {
    pub(crate) fn new(mvcc: &Mvcc, range: KeyRange) -> Self {
        Self { range, locks: mvcc.lock_table(), ..Self::default() }
    }

    /// Returns the memory of a follower. No write passes through it, so it keeps no locks and no caches for scans. It
    /// counts as synced, because a follower has its leader raise max_ts, and requests the safe points itself (V10,
    /// V11).
    pub(crate) fn of_replica() -> Self {
        let reads = Arc::new(Reads { is_synced: true.into(), ..Reads::default() });
        // These two bounds turn both caches off. The `planted!` lines are deliberate bugs for tests, and are off in
        // production.
        let min_rows = u64::MAX;
        planted!("replica-keeps-gaps", min_rows = 1);
        let cached_count_keys = 0;
        planted!("replica-keeps-tallies", cached_count_keys = 2);
        let memory = Self { reads, replica: Some(Replica::default()), ..Self::default() };
        memory.with_gap_bounds(GapBounds { min_rows, cached_count_keys, ..GapBounds::default() })
    }

    /// Returns the pessimistic locks that exist only in this memory, and that the end of the tenure would lose (T30).
    /// Each item is an encoded key with its encoded lock.
    pub fn unstored_locks(&self) -> Vec<(Bytes, Bytes)> {
        self.locks.unstored(&KeyRange::all())
    }

    pub(crate) fn max_ts(&self) -> Timestamp {
        Timestamp(self.reads.max_ts.load(Ordering::SeqCst))
    }

    pub(crate) fn fence(&self) -> Timestamp {
        Timestamp(self.reads.fence.load(Ordering::SeqCst))
    }

    pub(crate) fn raise_fence(&self, start_ts: u64) {
        if !planted!("retire-without-fence") {
            self.reads.fence.fetch_max(start_ts, Ordering::SeqCst);
        }
    }

    /// Returns the timestamp of the last sync.
    pub(crate) fn given(&self) -> Timestamp {
        Timestamp(self.reads.given.load(Ordering::SeqCst))
    }

    /// Notes a read at a timestamp. A read at `MAX` is ignored, because it promises nothing about later commits.
    pub(crate) fn raise_max_ts(&self, timestamp: u64) {
        if Timestamp(timestamp).is_finite() {
            self.reads.max_ts.fetch_max(timestamp, Ordering::SeqCst);
        }
    }

    /// Sets other limits for the caches of scans. Call this on a new memory, because it empties these caches.
    #[must_use]
    pub fn with_gap_bounds(mut self, bounds: GapBounds) -> Self {
        self.gaps = Arc::new(Gaps::new(bounds));
        self
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.reads.is_synced.load(Ordering::SeqCst)
    }

    /// Starts a sync, unless one is in flight. The waker is called only after a success. After a failure, the request
    /// sleeps until its own timer ends, so that it does not ask the TSO in a tight loop.
    pub(crate) fn sync(&self, mvcc: &Mvcc, waker: Waker) {
        let mut asking = self.reads.asking.lock();
        if let Some(wakers) = &mut *asking {
            return wakers.push(waker);
        }
        *asking = Some(vec![waker]);
        drop(asking);
        let reads = Arc::clone(&self.reads);
        let layer = mvcc.clone();
        mvcc.queue(LayerTask::Sync(Responder::new(move |answer: Option<(Timestamp, _)>| {
            if let Some((timestamp, safe_points)) = answer {
                layer.learn(safe_points);
                reads.max_ts.fetch_max(timestamp.0, Ordering::SeqCst);
                reads.given.fetch_max(timestamp.0, Ordering::SeqCst);
                reads.fence.fetch_max(timestamp.0, Ordering::SeqCst);
                // Set the flag last: a request that sees it relies on all the values above.
                reads.is_synced.store(true, Ordering::SeqCst);
            }
            let wakers = reads.asking.lock().take();
            if answer.is_some() {
                wakers.iter().flatten().for_each(Waker::wake);
            }
        })));
    }
}
