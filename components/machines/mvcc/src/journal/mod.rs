//! The journal: a store's index, in memory, of the new versions and the locks in the watched ranges (W9, W10).
//!
//! Apply fills a [queue](queue::Queue). Read workers move the queue into the [index](index::Index), and serve the
//! requests of watches from there. `docs/internals/design/journal.md` has the rules.
//!
//! Invariants:
//! - Without a subscription the store has no tap, no cover and no memory here.
//! - Only read workers take the journal's mutex, and they read no data under it. Apply takes only the mutex of the
//!   queue.
//! - One task tends the journal. So a part that is `Scanned` was scanned before that task has asked for its timestamp.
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

/// A look for the versions of one range passes at most about so many versions of all ranges.
pub(crate) const MAX_VISITED_VERSIONS: usize = 64 << 10;

/// The time and the chance for a request to the journal, which has neither of its own.
#[derive(Clone, Copy, Debug)]
pub struct Visit {
    /// When the request has come.
    pub now: Instant,
    /// A random number. It names the journal if this request is its first one.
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
    /// Wakes the task that tends the journal.
    keeper: Option<oneshot::Sender<()>>,
}

/// A journal with subscriptions.
pub(crate) struct Active {
    /// Tells this journal's numbers from those of an earlier one, or of another process.
    pub(crate) life: u64,
    queue: Arc<Queue>,
    pub(crate) index: Index,
    pub(crate) cover: NumberedCover,
    /// The store's safe points come from a question that has left after the cover had this number (W5).
    pub(crate) synced: u64,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) recent: Arc<Mutex<Recent>>,
    metrics: Arc<TxnMetrics>,
}

/// How far a range has begun.
pub enum Subscribed {
    /// The journal is complete above each new timestamp. These stores have members of this store's regions in the
    /// range.
    Ready(Vec<StoreId>),
    /// Ask again when this has completed, with or without an error.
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

    /// Has a read worker do a job. The result is canceled if the store stops, or if the layer has no store.
    pub(crate) fn run<T: Send + 'static>(
        &self,
        is_long: bool,
        job: impl FnOnce(&Self, &Arc<dyn Local>) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        if let Some(store) = self.store() {
            let journal = self.clone();
            let own = Arc::clone(store);
            store.run(is_long, Box::new(move || drop(sender.send(job(&journal, &own)))));
        }
        receiver
    }

    /// Subscribes a range that is not empty, and works on the journal. For read workers.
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

    /// Subscribes a range, and says whether it has begun.
    pub(crate) fn subscribe(&self, range: KeyRange, visit: Visit) -> oneshot::Receiver<Subscribed> {
        self.run(false, move |journal, store| {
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
        self.run(false, move |journal, store| {
            journal.visit(store, &range, visit, |active| active.subscriptions.get(&range).news(after))
        })
    }

    /// The parts of a range that may have a version above `after` and at or below `at`, in their order: single rows
    /// where the journal reaches back so far. `None` if any row may, or if the answer needs a look at more than `most`
    /// entries. For a reader at `at` in the range's tenure, after its snapshot (W11).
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
            // A commit may be in the snapshot, and not have passed the tap. Then its lock is still in the table.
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
        result
    }

    fn activate(&self, store: &Arc<dyn Local>, bounds: JournalBounds, life: u64) -> Active {
        let metrics = Arc::clone(&self.0.metrics);
        let shared = Arc::downgrade(&self.0);
        let announce = move || {
            if let Some(journal) = shared.upgrade().map(Self) {
                drop(journal.run(false, |journal, _| journal.with_active(Active::drain)));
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
        // After the items: some of them may be older than the loss.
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
        // The tap is on before the scan of the locks begins (W9).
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
