//! The state that all region leaders of a store share: the safe points, the queue of tasks, the memory for locks, the
//! floor, the journal, and the metrics.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures::channel::mpsc;
use observe::TxnMetrics;
use parking_lot::{Mutex, MutexGuard};
use types::{SafePoints, Timestamp};

use crate::gaps::{GapRoom, SharedByGaps};
use crate::journal::Journal;
use crate::lock_map::{Budget, LockBounds};
use crate::lock_table::LockTable;
use crate::pending::Pending;
use crate::procedures::{Procedures, Runner};
use crate::range_deletes::RangeDeletes;
use crate::renewals::Renewals;
use crate::role::KnownRole;
use crate::seals::Seals;
use crate::tasks::{LayerTask, TaskQueue};

/// Most tasks that wait. A further one fails, and its request asks again.
const MAX_TASKS: usize = 16 << 10;

/// The transactional layer of one store. Cheap to clone; clones are the same layer.
#[derive(Clone)]
pub struct Mvcc(Arc<LayerState>);

struct LayerState {
    gc_safe_point: AtomicU64,
    txn_safe_point: AtomicU64,
    history_point: AtomicU64,
    role: KnownRole,
    oldest_used: AtomicU64,
    gap_room: Mutex<GapRoom>,
    queue: Mutex<mpsc::Sender<LayerTask>>,
    range_deletes: Mutex<RangeDeletes>,
    keeps_range_deletes: AtomicBool,
    index_budget: Budget,
    unstored_budget: Budget,
    pending: Pending,
    journal: Journal,
    procedures: OnceLock<Procedures>,
    renewals: Renewals,
    seals: Seals,
    metrics: Arc<TxnMetrics>,
}

impl Mvcc {
    /// A layer that knows no safe point yet. Most requests wait until the store serves the layer's queue.
    pub fn new(metrics: TxnMetrics) -> (Self, TaskQueue) {
        Self::with_bounds(metrics, LockBounds::default())
    }

    /// The same with other bounds for the locks in memory.
    pub fn with_bounds(metrics: TxnMetrics, bounds: LockBounds) -> (Self, TaskQueue) {
        let (sender, queue) = mpsc::channel(MAX_TASKS);
        let (gc_safe_point, txn_safe_point, history_point) = Default::default();
        let metrics = Arc::new(metrics);
        let state = LayerState {
            gc_safe_point,
            txn_safe_point,
            history_point,
            role: KnownRole::default(),
            oldest_used: u64::MAX.into(),
            gap_room: Mutex::default(),
            queue: Mutex::new(sender),
            range_deletes: Mutex::default(),
            keeps_range_deletes: true.into(),
            index_budget: Budget::new(bounds.region_index_bytes, bounds.store_index_bytes),
            unstored_budget: Budget::new(bounds.region_unstored_bytes, bounds.store_unstored_bytes),
            pending: Pending::default(),
            journal: Journal::new(&metrics),
            procedures: OnceLock::new(),
            renewals: Renewals::default(),
            seals: Seals::default(),
            metrics,
        };
        (Self(Arc::new(state)), queue)
    }

    /// Takes safe points from the oracle, and the role. Older ones change nothing.
    pub fn learn(&self, safe_points: SafePoints) {
        // First: no GC pass may delete a version that a read of this store can still ask for (T18).
        let points = SafePoints { txn: safe_points.txn.max(safe_points.gc), ..safe_points };
        self.0.txn_safe_point.fetch_max(points.txn.0, Ordering::SeqCst);
        self.0.history_point.fetch_max(points.oldest_kept().0, Ordering::SeqCst);
        self.0.gc_safe_point.fetch_max(safe_points.gc.0, Ordering::SeqCst);
        // Last: a promotion has ended the history, and no older transaction may write after it.
        self.0.role.learn(&points);
    }

    /// The newest safe points that the store knows, without the role.
    pub fn safe_points(&self) -> SafePoints {
        let gc = Timestamp(self.0.gc_safe_point.load(Ordering::SeqCst));
        let history = Some(Timestamp(self.0.history_point.load(Ordering::SeqCst)));
        let txn = Timestamp(self.0.txn_safe_point.load(Ordering::SeqCst));
        SafePoints { gc, txn, history, ..SafePoints::default() }
    }

    pub(crate) fn role(&self) -> &KnownRole {
        &self.0.role
    }

    /// The oldest timestamp of the reads and heartbeats that were served since the last call. Background calls do not
    /// count (T19).
    pub fn take_oldest_used(&self) -> Option<Timestamp> {
        Some(Timestamp(self.0.oldest_used.swap(u64::MAX, Ordering::Relaxed))).filter(|oldest| oldest.is_finite())
    }

    /// Whether each range delete at this store leaves versions, so that watches show it (W16). A new layer says so,
    /// because only a server has an entrance for range deletes.
    pub fn keeps_range_deletes(&self) -> bool {
        self.0.keeps_range_deletes.load(Ordering::Relaxed)
    }

    /// Tells the layer how the store's entrance treats range deletes. Call it before the first request.
    pub fn set_keeps_range_deletes(&self, keeps: bool) {
        self.0.keeps_range_deletes.store(keeps, Ordering::Relaxed);
    }

    /// Gives the layer the procedures of commands. Only the first call counts.
    pub fn set_procedures(&self, procedures: Procedures) {
        self.0.procedures.get_or_init(|| procedures);
    }

    pub(crate) fn runner(&self) -> Runner {
        match self.0.procedures.get() {
            Some(procedures) => procedures(),
            None => Box::new(|_, _, _| None),
        }
    }

    pub(crate) fn renewals(&self) -> &Renewals {
        &self.0.renewals
    }

    pub(crate) fn seals(&self) -> &Seals {
        &self.0.seals
    }

    /// The layer's metrics.
    pub fn metrics(&self) -> &TxnMetrics {
        &self.0.metrics
    }

    /// The table of a new tenure.
    pub(crate) fn lock_table(&self) -> LockTable {
        LockTable::new(self.0.index_budget.clone(), self.0.unstored_budget.clone(), Arc::clone(&self.0.metrics))
    }

    pub(crate) fn pending(&self) -> &Pending {
        &self.0.pending
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.0.journal
    }

    pub(crate) fn note_used(&self, timestamp: Timestamp) {
        // Most reads are newer than the oldest one, and then do not write the shared word.
        // A barrier for a read of the history would stop all GC (E15).
        if timestamp.0 < self.0.oldest_used.load(Ordering::Relaxed) && timestamp >= self.safe_points().txn {
            self.0.oldest_used.fetch_min(timestamp.0, Ordering::Relaxed);
        }
    }

    pub(crate) fn shared_by_gaps(&self) -> SharedByGaps<'_> {
        SharedByGaps { room: &self.0.gap_room, metrics: &self.0.metrics }
    }

    pub(crate) fn range_deletes(&self) -> MutexGuard<'_, RangeDeletes> {
        self.0.range_deletes.lock()
    }

    /// Queues a task. A task that finds no place is dropped, which tells its responder.
    pub(crate) fn queue(&self, task: LayerTask) {
        let refused = self.0.queue.lock().try_send(task);
        // After the lock: the responder may queue another task.
        drop(refused);
    }
}
