//! What the layer remembers within one tenure, the leadership of a range in one term: max_ts and its sync (T9, T10),
//! the locks (T28, T30), the waiters, and the graph of waits (T16).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use layer::Waker;
use parking_lot::Mutex;
use types::{KeyRange, Responder, Timestamp, planted};

use crate::credits::Credits;
use crate::gaps::{GapBounds, Gaps};
use crate::graph::Graph;
use crate::lock_table::LockTable;
use crate::range_locks::RangeLocks;
use crate::reapers::Reapers;
use crate::replica::Replica;
use crate::state::Mvcc;
use crate::tasks::LayerTask;
use crate::waiters::Waiters;

/// The memory of one tenure. It begins empty.
#[derive(Default)]
pub struct Memory {
    reads: Arc<Reads>,
    /// The region's rows.
    pub(crate) range: KeyRange,
    pub(crate) locks: LockTable,
    pub(crate) range_locks: RangeLocks,
    pub(crate) credits: Credits,
    pub(crate) reapers: Reapers,
    pub(crate) waiters: Waiters,
    pub(crate) graph: Mutex<Graph>,
    pub(crate) gaps: Arc<Gaps>,
    /// Only in the memory of a follower.
    pub(crate) replica: Option<Replica>,
}

#[derive(Default)]
struct Reads {
    /// The largest timestamp at which the range may have been read.
    max_ts: AtomicU64,
    /// The oracle's newest answer. Unlike max_ts it cannot lie in the future (T11).
    given: AtomicU64,
    /// A command runs only if its start timestamp lies above this timestamp (N5).
    fence: AtomicU64,
    /// Whether max_ts covers the reads of earlier tenures.
    is_synced: AtomicBool,
    /// The requests that wait for the oracle; `None` while no question is on its way.
    asking: Mutex<Option<Vec<Waker>>>,
}

impl Memory {
    pub(crate) fn new(mvcc: &Mvcc, range: KeyRange) -> Self {
        Self { range, locks: mvcc.lock_table(), ..Self::default() }
    }

    /// The memory of a follower. It sees no write, so it keeps no locks, gaps or tallies. V10 and V11 take the place of
    /// the sync.
    pub(crate) fn of_replica() -> Self {
        let reads = Arc::new(Reads { is_synced: true.into(), ..Reads::default() });
        let min_rows = u64::MAX;
        planted!("replica-keeps-gaps", min_rows = 1);
        let tally_keys = 0;
        planted!("replica-keeps-tallies", tally_keys = 2);
        let memory = Self { reads, replica: Some(Replica::default()), ..Self::default() };
        memory.with_gap_bounds(GapBounds { min_rows, tally_keys, ..GapBounds::default() })
    }

    /// The pessimistic locks that the end of this tenure would lose: each row with its encoded lock (T30).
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

    /// The timestamp of the last sync.
    pub(crate) fn given(&self) -> Timestamp {
        Timestamp(self.reads.given.load(Ordering::SeqCst))
    }

    /// Notes a read. A read at `MAX` promises nothing about later commits.
    pub(crate) fn raise_max_ts(&self, timestamp: u64) {
        if Timestamp(timestamp).is_finite() {
            self.reads.max_ts.fetch_max(timestamp, Ordering::SeqCst);
        }
    }

    /// The memory of a new tenure with other bounds for its gaps and tallies.
    #[must_use]
    pub fn with_gap_bounds(mut self, bounds: GapBounds) -> Self {
        self.gaps = Arc::new(Gaps::new(bounds));
        self
    }

    pub(crate) fn is_synced(&self) -> bool {
        self.reads.is_synced.load(Ordering::SeqCst)
    }

    /// Asks the oracle, unless a question is on its way. The waker is used after an answer, and not after a failure.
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
                // Last: a request that sees the flag relies on all of these.
                reads.is_synced.store(true, Ordering::SeqCst);
            }
            let wakers = reads.asking.lock().take();
            if answer.is_some() {
                wakers.iter().flatten().for_each(Waker::wake);
            }
        })));
    }
}
