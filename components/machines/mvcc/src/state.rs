//! The state that all regions of a store share: the safe points, the cluster's role, the queue of tasks for the store,
//! the memory limits for locks, the state for watches and leases, and the metrics.
//!
//! There are three safe points. Below the *txn safe point*, no transaction may read or lock. At or below the *GC safe
//! point*, overwritten versions may be gone. The *history point* takes the place of both for etcd's keys, and follows
//! etcd's compaction.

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
use crate::version_cache::VersionCache;

/// The most tasks in the queue. A further task fails, and its request queues it again later.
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
    version_cache: VersionCache,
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
    /// Returns a layer that knows no safe point yet, and the queue of its tasks. The store must serve that queue, or
    /// most requests wait for ever.
    pub fn new(metrics: TxnMetrics) -> (Self, TaskQueue) {
        Self::with_bounds(metrics, LockBounds::default())
    }

    /// Like `new`, but with other limits for the locks in memory.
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
            version_cache: VersionCache::new(),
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

    /// Takes the safe points and the cluster's role from an answer of the coordinator. Older values change nothing.
    pub fn learn(&self, safe_points: SafePoints) {
        // Raise the txn safe point before the GC safe point. Otherwise GC could delete a version while this store still
        // accepts reads of it (T18).
        let points = SafePoints { txn: safe_points.txn.max(safe_points.gc), ..safe_points };
        self.0.txn_safe_point.fetch_max(points.txn.0, Ordering::SeqCst);
        self.0.history_point.fetch_max(points.oldest_kept().0, Ordering::SeqCst);
        self.0.gc_safe_point.fetch_max(safe_points.gc.0, Ordering::SeqCst);
        // Learn the role last. The promotion of a standby cluster to a primary raises the safe points, to shut older
        // transactions out. So they must be raised before the new role lets clients write.
        self.0.role.learn(&points);
    }

    /// Returns the newest safe points that the store knows. The role in the result is not filled in.
    pub fn safe_points(&self) -> SafePoints {
        let gc = Timestamp(self.0.gc_safe_point.load(Ordering::SeqCst));
        let history = Some(Timestamp(self.0.history_point.load(Ordering::SeqCst)));
        let txn = Timestamp(self.0.txn_safe_point.load(Ordering::SeqCst));
        SafePoints { gc, txn, history, ..SafePoints::default() }
    }

    pub(crate) fn role(&self) -> &KnownRole {
        &self.0.role
    }

    /// Returns the oldest timestamp of the reads and heartbeats that were served since the last call. The store holds
    /// the GC safe point back for it. Background calls do not count (T19).
    pub fn take_oldest_used(&self) -> Option<Timestamp> {
        Some(Timestamp(self.0.oldest_used.swap(u64::MAX, Ordering::Relaxed))).filter(|oldest| oldest.is_finite())
    }

    /// Returns whether each range delete at this store writes a delete version for each key, so that watches see it
    /// (W16). The default is `true`, because the other kind of range delete, which removes all versions, is accepted
    /// only by a server, and not by an embedded store.
    pub fn keeps_range_deletes(&self) -> bool {
        self.0.keeps_range_deletes.load(Ordering::Relaxed)
    }

    /// Tells the layer whether the store's range deletes leave versions. Call this before the first request.
    pub fn set_keeps_range_deletes(&self, keeps: bool) {
        self.0.keeps_range_deletes.store(keeps, Ordering::Relaxed);
    }

    /// Gives the layer its stored procedures: the small built-in transactions that a `Command` request runs at the
    /// leader. Only the first call counts.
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

    /// Returns the layer's metrics.
    pub fn metrics(&self) -> &TxnMetrics {
        &self.0.metrics
    }

    /// Returns an empty lock table for a region whose leadership begins. It shares the store's memory limits.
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
        // Most reads are newer than the oldest one, and so need not write to the shared atomic.
        // A read below the txn safe point reads etcd's history. It does not count, because the store would hold the GC
        // safe point back at that old timestamp, which would stop all GC (E15).
        if timestamp.0 < self.0.oldest_used.load(Ordering::Relaxed) && timestamp >= self.safe_points().txn {
            self.0.oldest_used.fetch_min(timestamp.0, Ordering::Relaxed);
        }
    }

    pub(crate) fn shared_by_gaps(&self) -> SharedByGaps<'_> {
        SharedByGaps { room: &self.0.gap_room, metrics: &self.0.metrics }
    }

    /// Sets the memory for the newest versions of overwritten keys (N8). Zero turns that cache off. Call this before
    /// the first request.
    pub fn set_version_cache_bytes(&self, bytes: usize) {
        self.0.version_cache.set_max_bytes(bytes);
    }

    pub(crate) fn version_cache(&self) -> &VersionCache {
        &self.0.version_cache
    }

    pub(crate) fn range_deletes(&self) -> MutexGuard<'_, RangeDeletes> {
        self.0.range_deletes.lock()
    }

    /// Queues a task for the store. If the queue is full, the task is dropped, and its responder reports a failure.
    pub(crate) fn queue(&self, task: LayerTask) {
        let refused = self.0.queue.lock().try_send(task);
        // Drop a refused task after the mutex is released: its responder may queue another task.
        drop(refused);
    }
}
