//! The journal: a store's in-memory index of the new versions and the locks in the watched ranges (W9, W10).
//!
//! A watch (change feed) asks which keys have changed after some timestamp. On disk, versions are sorted by key. So
//! without the journal, each poll would scan the whole watched range, in each of its regions. For example, a watch of a
//! million keys has reached timestamp 100, and `k` is then committed at 105. The journal lists `(105, k)`, and the next
//! poll reads only `k`. The journal's table of locks tells how far the resolved ts can advance.
//!
//! The *tap*, an observer of apply, fills a [queue](queue::Queue). Read workers move the queue into the
//! [index](index::Index), and the requests of watches are served from there. A *row* is one encoded user key. A newly
//! watched range must *begin*: its locks are scanned, and it gets a new timestamp, its *since*, above which the journal
//! is complete. The *cover* is the set of ranges for which the store has a valid leader lease. Each change of that set
//! raises the cover's *number*.
//! `docs/internals/design/journal.md` has the rules.
//!
//! Invariants:
//! - Without a subscription, the store has no tap, tracks no cover, and keeps no memory here.
//! - Nobody reads data under the journal's mutex. Apply takes only the mutex of the queue, and the thread of a request
//!   takes the journal's mutex only while it has little work there.
//! - A single background task, the *upkeep task*, lets ranges begin. It scans their locks first, and asks the TSO
//!   afterwards. No other task scans meanwhile, so each range gets a *since* that was requested after its scan.
//!
//! Reading order: `bounds`, `range_map`, `queue`, `index`, `cover`, `subscriptions`, this file, `upkeep`.

mod bounds;
mod cover;
mod index;
mod queue;
mod range_map;
mod recent;
mod subscriptions;
mod upkeep;

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::channel::oneshot;
use layer::Local;
use observe::TxnMetrics;
use parking_lot::Mutex;
use types::{Instant, KeyRange, KeySet, StoreId, Timestamp, planted};

pub use self::bounds::JournalBounds;
use self::cover::NumberedCover;
pub(crate) use self::index::Listed;
use self::index::{Index, Part};
use self::queue::{Item, Queue, Taken};
pub(crate) use self::recent::Recent;
use self::subscriptions::{MAX_SUBSCRIPTIONS, Subscriptions};
pub use self::upkeep::Upkeep;
use crate::key;

/// About the most entries that one search for the versions of a range visits. The list is sorted by timestamp, so the
/// search also passes the versions of all other ranges.
pub(crate) const MAX_VISITED_VERSIONS: usize = 64 << 10;

/// The most entries that the thread of a request looks through in the journal. Such a thread also carries the messages
/// of raft, so its jobs must be short (V8).
pub(crate) const FEW_ENTRIES: usize = 64;

/// The thread that does a job of the journal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Worker {
    /// The thread of the request, which saves two switches between threads. The job passes so many entries.
    Caller(usize),
    /// A worker for quick reads.
    Quick,
    /// A worker for long reads.
    Long,
}

/// The time and a random number for a request to the journal, which has no clock and no random source of its own.
#[derive(Clone, Copy, Debug)]
pub struct Visit {
    /// When the request arrived.
    pub now: Instant,
    /// A random number. If this request activates the journal, the number becomes the journal's id.
    pub seed: u64,
}

/// The journal of one store. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Journal(Arc<Shared>);

struct Shared {
    store: OnceLock<Arc<dyn Local>>,
    metrics: Arc<TxnMetrics>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    bounds: JournalBounds,
    active: Option<Active>,
    /// Dropping this sender wakes the upkeep task.
    keeper: Option<oneshot::Sender<()>>,
}

/// The state of a journal while it has subscriptions.
pub(crate) struct Active {
    /// The random id of this journal. It tells the cover numbers of this journal from those of an earlier journal, or
    /// of another process.
    pub(crate) life: u64,
    queue: Arc<Queue>,
    pub(crate) index: Index,
    pub(crate) cover: NumberedCover,
    /// The number that the cover had before the store last requested its GC safe points. Polls answer only for keys
    /// that have been in the cover since then. For a key that has joined later, an earlier leader may have run GC with
    /// a safe point that this store does not know yet (W5).
    pub(crate) synced: u64,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) recent: Arc<Mutex<Recent>>,
    metrics: Arc<TxnMetrics>,
}

/// The answer to a subscription: whether the journal can serve the range yet.
pub enum Subscribed {
    /// The range has begun, so the journal is complete above each new timestamp. The list names the stores that have
    /// members of this store's regions in the range.
    Ready(Vec<StoreId>),
    /// The range is still beginning. Subscribe again when the receiver completes, with or without an error.
    Beginning(oneshot::Receiver<()>),
}

impl Journal {
    pub(crate) fn new(metrics: &Arc<TxnMetrics>) -> Self {
        Self(Arc::new(Shared { store: OnceLock::new(), metrics: Arc::clone(metrics), state: Mutex::default() }))
    }

    pub(crate) fn attach(&self, store: Arc<dyn Local>) {
        self.0.store.get_or_init(|| store);
    }

    pub(crate) fn store(&self) -> Option<&Arc<dyn Local>> {
        self.0.store.get()
    }

    pub(crate) fn set_bounds(&self, bounds: JournalBounds) {
        self.0.state.lock().bounds = bounds;
    }

    /// Runs a job. The returned receiver is canceled if the store stops, or if no store is attached.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        worker: Worker,
        job: impl FnOnce(&Self, &Arc<dyn Local>) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        if let Some(store) = self.store() {
            let journal = self.clone();
            let own = Arc::clone(store);
            let job = Box::new(move || drop(sender.send(job(&journal, &own))));
            match worker {
                Worker::Caller(entries) => store.run_here(entries, job),
                Worker::Quick | Worker::Long => store.run(worker == Worker::Long, job),
            }
        }
        receiver
    }

    /// Chooses the thread for the job of a request, and never waits. That is the caller's own thread if the mutexes are
    /// free, and the job looks through few entries. Each job may pass the subscriptions, the locks and the queue.
    /// `own_entries` counts the further entries of this job, or returns `None` if they may be many.
    pub(crate) fn worker_for(&self, own_entries: impl FnOnce(&Active) -> Option<usize>) -> Worker {
        let entries = self.0.state.try_lock().and_then(|state| {
            let active = state.active.as_ref()?;
            let common = active.subscriptions.len() + active.index.lock_count() + active.queue.len_unless_busy()?;
            Some(common + own_entries(active)?)
        });
        entries.filter(|entries| *entries <= FEW_ENTRIES).map_or(Worker::Quick, Worker::Caller)
    }

    /// Subscribes a range, which must not be empty, and then runs `work` under the journal's mutex. Only a job of
    /// [`run`](Self::run) may call this.
    pub(crate) fn visit<T>(
        &self,
        store: &Arc<dyn Local>,
        range: &KeyRange,
        visit: Visit,
        work: impl FnOnce(&mut Active) -> T,
    ) -> T {
        self.with_state(|state| {
            let active = state.active.get_or_insert_with(|| self.activate(store, state.bounds, visit.seed));
            active.subscribe(range, visit.now);
            work(active)
        })
    }

    /// Subscribes a range, and answers whether the range has begun.
    pub(crate) fn subscribe(&self, range: KeyRange, visit: Visit) -> oneshot::Receiver<Subscribed> {
        self.run(Worker::Quick, move |journal, store| {
            let beginning = journal.visit(store, &range, visit, |active| {
                let is_beginning = !active.index.select(&range, Part::is_beginning).is_empty();
                if is_beginning { Some(active.subscriptions.get(&range).change()) } else { None }
            });
            beginning.map_or_else(|| Subscribed::Ready(store.stores_in(&range)), Subscribed::Beginning)
        })
    }

    /// Subscribes a range. The inner receiver gets a timestamp above `after` when the range may have a version there.
    pub(crate) fn news(
        &self,
        range: KeyRange,
        after: Timestamp,
        visit: Visit,
    ) -> oneshot::Receiver<oneshot::Receiver<Timestamp>> {
        self.run(self.worker_for(|_| Some(0)), move |journal, store| {
            journal.visit(store, &range, visit, |active| active.subscriptions.news(&range, after))
        })
    }

    /// Returns the parts of a range that may have a version above `after` and at or below `at`, sorted by key. Where
    /// the journal reaches back to `after`, the parts are single rows. Returns `None` if the journal excludes no row,
    /// or if the search would visit more than `most` entries.
    ///
    /// The caller must be a reader at `at` on the range's leader, and must have taken its snapshot already. Each commit
    /// in that snapshot is then in the journal, as a version or still as a lock (W11).
    pub(crate) fn candidates(
        &self,
        range: &KeyRange,
        after: Timestamp,
        at: Timestamp,
        most: usize,
    ) -> Option<Vec<KeyRange>> {
        let mut parts = self.with_active(|active| {
            active.drain();
            let index = &active.index;
            if index.select(range, |part| part.reaches(after)).is_empty() {
                return None;
            }
            let versions =
                index.versions(after, None).take_while(|(commit_ts, _)| *commit_ts <= at).map(|(_, row)| row);
            // A commit may be in the snapshot before it has passed the tap. Its lock is then still in the table, so the
            // locked rows are candidates too.
            let locked = index.locks(range).map(|(row, _)| row).filter(|_| !planted!("changes-skips-locked-rows"));
            let visited: Vec<&Bytes> = versions.chain(locked).take(most + 1).collect();
            if visited.len() > most {
                return None;
            }
            let rows = visited.into_iter().filter(|row| range.contains(row) && index.part(row).reaches(after));
            let rows = rows.map(|row| KeyRange::new(row.clone(), key::behind(row)));
            Some(Vec::from_iter(rows.chain(index.select(range, |part| !part.reaches(after)))))
        })??;
        parts.sort_unstable_by(|left, right| left.start.cmp(&right.start));
        parts.dedup();
        Some(parts)
    }

    /// See [`Index::backfill`].
    pub(crate) fn backfill(&self, range: &KeyRange, after: Timestamp, resolved: Timestamp, versions: &[Listed]) {
        self.with_active(|active| active.index.backfill(range, after, resolved, versions));
    }

    fn with_active<T>(&self, work: impl FnOnce(&mut Active) -> T) -> Option<T> {
        self.with_state(|state| state.active.as_mut().map(work))
    }

    fn with_state<T>(&self, work: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.0.state.lock();
        let result = work(&mut state);
        if state.active.as_ref().is_some_and(|active| active.index.needs_scan) {
            state.keeper = None;
        }
        let news = state.active.as_mut().map(|active| active.subscriptions.take_due_news());
        // A request that gets news polls at once, and should find the mutex free.
        drop(state);
        for (waiter, newest) in news.into_iter().flatten() {
            let _ = waiter.send(newest);
        }
        result
    }

    fn activate(&self, store: &Arc<dyn Local>, bounds: JournalBounds, life: u64) -> Active {
        let metrics = Arc::clone(&self.0.metrics);
        let shared = Arc::downgrade(&self.0);
        let announce = move || {
            if let Some(journal) = shared.upgrade().map(Self) {
                drop(journal.run(Worker::Quick, |journal, _| journal.with_active(Active::drain)));
            }
        };
        Active {
            life,
            queue: Queue::new(store, &metrics, bounds.queue_bytes, Box::new(announce)),
            index: Index::new(store, &metrics, bounds),
            cover: NumberedCover::new(store.cover()),
            synced: 0,
            subscriptions: Subscriptions::default(),
            recent: Arc::default(),
            metrics,
        }
    }
}

impl Active {
    /// Moves the queue into the index, and wakes the requests that wait for these changes.
    pub(crate) fn drain(&mut self) {
        let Taken { items, lost, .. } = self.queue.take();
        let lost = lost.select(&KeyRange::all(), |is_lost| is_lost);
        if items.is_empty() && lost.is_empty() {
            return;
        }
        let mut versions = Vec::new();
        let mut locked = Vec::new();
        for item in items {
            match item {
                Item::Lock(row, head) => {
                    locked.push(row.clone());
                    self.index.set_lock(row, head);
                }
                Item::Version(row, commit_ts) => {
                    versions.push((commit_ts, row.clone()));
                    self.index.add_version((commit_ts, row));
                }
            }
        }
        // The queue has lost changes of these ranges, so they must begin again. Reset them only after the items are
        // added, because some items may be older than the loss.
        for range in &lost {
            self.index.shift(range, |part| part != Part::Unwatched, Part::Unknown);
        }
        versions.sort_unstable_by(|left, right| left.1.cmp(&right.1));
        locked.sort_unstable();
        let late = self.subscriptions.hear(&versions, &locked, &self.cover);
        self.metrics.late_versions.inc_by(late);
        self.subscriptions.hear_of_parts(&lost, Timestamp::ZERO);
        self.index.report();
    }

    fn subscribe(&mut self, range: &KeyRange, now: Instant) {
        let is_new = self.subscriptions.touch(range, now);
        if !is_new {
            return;
        }
        // Turn the tap on before the scan of the locks begins. Then each lock is in the scan's snapshot, or passes the
        // tap (W9).
        self.queue.watch(range, true);
        self.index.shift(range, |part| part == Part::Unwatched, Part::Unknown);
        let is_full = self.subscriptions.len() > MAX_SUBSCRIPTIONS;
        let free = if is_full { self.subscriptions.end_oldest(range) } else { KeySet::default() };
        self.unwatch(&free);
    }

    fn unwatch(&mut self, free: &KeySet) {
        for range in free.ranges() {
            self.queue.watch(&range, false);
            self.index.shift(&range, |_| true, Part::Unwatched);
        }
        self.metrics.watched_ranges.set(self.subscriptions.len() as i64);
    }
}
