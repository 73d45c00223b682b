//! The store as its simulated layer sees it: the real one, with the orders that several read workers allow.
//!
//! A store has one simulated read worker, which takes its jobs in turn. Real workers overtake each other, and they also
//! run between a write of apply and its tap (W5, W9).

use std::sync::{Arc, Weak};

use engine::{StateOp, StateRead};
use layer::{Cover, Local, Tap};
use parking_lot::Mutex;
use types::{KeyRange, StoreId};

use super::shared::TxnRun;
use crate::chance::Dice;

type Job = Box<dyn FnOnce() + Send>;

pub(super) struct ShuffledStore {
    this: Weak<Self>,
    store: Arc<dyn Local>,
    shared: Arc<TxnRun>,
    inner: Mutex<Inner>,
}

struct Inner {
    dice: Dice,
    /// The layer has one tap at a time.
    tap: Option<Weak<dyn Tap>>,
    /// The jobs that wait for a worker, each with a way to the store's own queue.
    jobs: Vec<Weak<Mutex<Option<Job>>>>,
    /// The batches that a scene holds between the engine and the tap.
    untapped: Vec<StateOp>,
}

impl ShuffledStore {
    pub(super) fn new(store: Arc<dyn Local>, shared: Arc<TxnRun>, dice: Dice) -> Arc<Self> {
        let inner = Mutex::new(Inner { dice, tap: None, jobs: Vec::new(), untapped: Vec::new() });
        Arc::new_cyclic(|this| Self { this: this.clone(), store, shared, inner })
    }

    /// During the faults, another worker now and then does any job that waits.
    fn overtake(&self) {
        let job = {
            let Inner { dice, jobs, .. } = &mut *self.inner.lock();
            jobs.retain(|job| job.strong_count() > 0);
            let is_due = dice.one_in(3);
            let state = self.shared.state.lock();
            if jobs.is_empty() || !is_due || !state.is_disturbed || !state.watchers.shuffles_jobs {
                return;
            }
            jobs.swap_remove(dice.place(jobs.len())).upgrade()
        };
        job.iter().for_each(|job| do_once(job));
    }

    fn listener(&self) -> Option<Arc<dyn Tap>> {
        self.inner.lock().tap.as_ref()?.upgrade()
    }
}

fn do_once(job: &Mutex<Option<Job>>) {
    let job = job.lock().take();
    job.into_iter().for_each(|job| job());
}

impl Tap for ShuffledStore {
    fn written(&self, changes: &[StateOp]) {
        if self.shared.state.lock().watchers.holds_taps {
            return self.inner.lock().untapped.extend_from_slice(changes);
        }
        self.overtake();
        let untapped = std::mem::take(&mut self.inner.lock().untapped);
        if let Some(tap) = self.listener() {
            tap.written(&untapped);
            tap.written(changes);
        }
    }

    fn replaced(&self, range: &KeyRange) {
        self.overtake();
        self.listener().iter().for_each(|tap| tap.replaced(range));
    }
}

impl Local for ShuffledStore {
    fn tap(&self, tap: Weak<dyn Tap>) {
        let earlier = self.inner.lock().tap.replace(tap);
        if earlier.is_none() {
            self.store.tap(self.this.clone());
        }
    }

    fn cover(&self) -> Box<dyn Cover> {
        self.store.cover()
    }

    fn snapshot(&self) -> Option<Arc<dyn StateRead>> {
        self.store.snapshot()
    }

    fn report_unreadable(&self, keys: &KeyRange, error: &engine::EngineError) -> bool {
        self.store.report_unreadable(keys, error)
    }

    fn run(&self, is_long: bool, job: Job) {
        let job = Arc::new(Mutex::new(Some(job)));
        self.inner.lock().jobs.push(Arc::downgrade(&job));
        let this = self.this.clone();
        let turn = move || {
            this.upgrade().iter().for_each(|this| this.overtake());
            do_once(&job);
        };
        self.store.run(is_long, Box::new(turn));
    }

    /// Where jobs are shuffled, each second job takes a detour through the workers, as after a slow read.
    fn run_here(&self, keys: usize, job: Job) {
        let shuffles_jobs = self.shared.state.lock().watchers.shuffles_jobs;
        let takes_detour = shuffles_jobs && self.inner.lock().dice.one_in(2);
        if takes_detour { self.run(false, job) } else { self.store.run_here(keys, job) }
    }

    fn region_at(&self, key: &[u8]) -> Option<KeyRange> {
        self.store.region_at(key)
    }

    fn stores_in(&self, range: &KeyRange) -> Vec<StoreId> {
        self.store.stores_in(range)
    }
}
