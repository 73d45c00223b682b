//! One region for the unit tests of a layer: no raft, no threads, and a clock that the test moves.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use engine::memory::MemDisk;
use engine::{StateBatch, StateEngine};
use parking_lot::Mutex;
use types::limits::MAX_ENTRY_BYTES;
use types::{Instant, RegionDescriptor, RequestError, RequestHeader, Responder, Term};

use crate::batch::{Mutation, WriteBatch};
use crate::contract::{Call, Layer, Step};
use crate::latches::Claim;
use crate::turn::{Alarm, Caller, Turn, Waker};

/// A layer in one tenure, on the engine in memory. A write is applied at once, so no request waits for a latch. Rows
/// and batches are checked as a store checks them. While a request [holds](Step::Hold) latches, all others wait.
pub struct Sandbox<L: Layer> {
    layer: L,
    region: RegionDescriptor,
    memory: L::Memory,
    state: Arc<dyn StateEngine>,
    now: AtomicU64,
    waiting: Mutex<Vec<Task<L>>>,
    max_entry_bytes: usize,
    /// How many more batches are applied.
    batches_left: AtomicU64,
}

struct Task<L: Layer> {
    request: L::Request,
    progress: L::Progress,
    is_background: bool,
    due: Arc<Due>,
    held: Option<Claim>,
    responder: Responder<Result<L::Answer, RequestError>>,
}

struct Due(AtomicU64);

impl Alarm for Due {
    fn set(self: Arc<Self>, at: Instant) {
        self.0.fetch_min(at.0, Ordering::SeqCst);
    }
}

struct Slice<'a> {
    now: Instant,
    is_background: bool,
    is_long: bool,
    due: &'a Arc<Due>,
    max_entry_bytes: usize,
}

impl Caller for Slice<'_> {
    fn now(&self) -> Instant {
        self.now
    }

    fn is_background(&self) -> bool {
        self.is_background
    }

    fn is_long(&self) -> bool {
        self.is_long
    }

    fn waker(&self) -> Waker {
        Waker::new(Arc::clone(self.due) as _)
    }

    fn take_room(&self, _: usize) -> Result<(), RequestError> {
        Ok(())
    }

    fn max_entry_bytes(&self) -> usize {
        self.max_entry_bytes
    }
}

impl<L: Layer> Sandbox<L> {
    /// A region without data.
    pub fn new(layer: L, region: RegionDescriptor) -> Self {
        Self::on(layer, region, Arc::new(MemDisk::default().open_state().expect("an empty disk in memory opens")))
    }

    /// A region on the [data](Self::state) of another sandbox: its neighbour, or its next tenure.
    pub fn on(layer: L, region: RegionDescriptor, state: Arc<dyn StateEngine>) -> Self {
        let memory = layer.begin(&region, Term(1));
        Self {
            layer,
            region,
            memory,
            state,
            now: AtomicU64::new(0),
            waiting: Mutex::default(),
            max_entry_bytes: MAX_ENTRY_BYTES,
            batches_left: AtomicU64::new(u64::MAX),
        }
    }

    /// Tells the layer of another size of the largest entry.
    pub fn set_max_entry_bytes(&mut self, bytes: usize) {
        self.max_entry_bytes = bytes;
    }

    /// Lets the leader die after so many more batches: each later write is lost, and its request is `Undetermined`.
    pub fn die_after(&self, batches: u64) {
        self.batches_left.store(batches, Ordering::SeqCst);
    }

    /// The layer.
    pub fn layer(&self) -> &L {
        &self.layer
    }

    /// The layer's memory of this tenure.
    pub fn memory(&self) -> &L::Memory {
        &self.memory
    }

    /// The region.
    pub fn region(&self) -> &RegionDescriptor {
        &self.region
    }

    /// The stored keys.
    pub fn state(&self) -> &Arc<dyn StateEngine> {
        &self.state
    }

    /// Serves a request until it is answered or waits, and then the requests that it has woken.
    pub fn call(
        &self,
        request: L::Request,
        is_background: bool,
        responder: Responder<Result<L::Answer, RequestError>>,
    ) {
        if L::is_queued(&request) {
            let header = RequestHeader { region_id: self.region.id, epoch: self.region.epoch, ..Default::default() };
            let call = Call { header, deadline: None, is_background, request };
            return self.layer.enqueue(call, Instant(self.now.load(Ordering::SeqCst)), responder);
        }
        let due = Arc::new(Due(AtomicU64::new(0)));
        let task = Task { request, progress: L::Progress::default(), is_background, due, held: None, responder };
        self.waiting.lock().insert(0, task);
        self.pass(Duration::ZERO);
    }

    /// Moves the clock, and serves the waiting requests that are due or were woken.
    pub fn pass(&self, time: Duration) {
        let now = Instant(self.now.load(Ordering::SeqCst)) + time;
        self.now.store(now.0, Ordering::SeqCst);
        loop {
            let mut waiting = self.waiting.lock();
            let is_held = waiting.iter().any(|task| task.held.is_some());
            let is_due = |task: &Task<L>| task.held.is_some() == is_held && task.due.0.load(Ordering::SeqCst) <= now.0;
            let Some(at) = waiting.iter().position(is_due) else { return };
            let task = waiting.remove(at);
            drop(waiting);
            task.due.0.store(u64::MAX, Ordering::SeqCst);
            self.serve(task);
        }
    }

    fn serve(&self, mut task: Task<L>) {
        loop {
            match self.evaluate(&mut task) {
                Ok(Step::Answer(answer) | Step::Write(_, Some(answer))) => return task.responder.respond(Ok(answer)),
                Ok(Step::Wait(until) | Step::Hold(until)) => {
                    Arc::clone(&task.due).set(until);
                    return self.waiting.lock().push(task);
                }
                Ok(Step::Write(_, None) | Step::Again | Step::More) => {}
                Err(error) => return task.responder.respond(Err(error)),
            }
        }
    }

    /// Declares, evaluates all slices, and applies the batch.
    fn evaluate(&self, task: &mut Task<L>) -> Result<Step<L::Answer>, RequestError> {
        let claim = Claim::from(self.layer.declare(&self.memory, &task.request, &mut task.progress));
        claim.check_rows(&self.region)?;
        let claim = task.held.take().unwrap_or(claim);
        self.layer.prepare(&self.memory, &task.request, &mut task.progress);
        let data = self.state.snapshot();
        let now = Instant(self.now.load(Ordering::SeqCst));
        let mut slice = Slice {
            now,
            is_background: task.is_background,
            is_long: false,
            due: &task.due,
            max_entry_bytes: self.max_entry_bytes,
        };
        loop {
            let turn = Turn::new(&self.region, &*data, &slice);
            match self.layer.evaluate(&self.memory, &task.request, &mut task.progress, &turn)? {
                Step::More => slice.is_long = true,
                Step::Write(mut batch, answer) if !batch.is_empty() => {
                    let written = claim.check_batch(&mut batch, &self.region, L::row).and_then(|()| self.apply(&batch));
                    self.layer.settle(&self.memory, &mut task.progress, written.is_ok());
                    return written.map(|()| Step::Write(batch, answer));
                }
                step => {
                    task.held = matches!(step, Step::Hold(_)).then_some(claim);
                    return Ok(step);
                }
            }
        }
    }

    fn apply(&self, batch: &WriteBatch) -> Result<(), RequestError> {
        let count = |left: u64| left.checked_sub((!batch.is_empty()).into());
        let counted = self.batches_left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, count);
        counted.map_err(|_| RequestError::Undetermined { reason: "the leader has died" })?;
        let mut changes = StateBatch::default();
        for mutation in batch.mutations.iter().cloned() {
            match mutation {
                Mutation::Put(family, key, value) => changes.put(family, key, value),
                Mutation::Delete(family, key) => changes.delete(family, key),
                Mutation::DeleteRange(family, range) => changes.delete_range(family, range),
            }
        }
        self.state.write(&changes).expect("the engine in memory takes every write");
        Ok(())
    }
}
