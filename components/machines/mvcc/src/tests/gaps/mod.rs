//! Tests of a leader's two caches for scans (G1 to G7): gaps, which are ranges of deleted keys that scans skip, and
//! cached counts, which are the numbers of keys in ranges that were counted before.
//!
//! The tests drive one *tenure* (a leadership of one range in one term), and move each request through its stages by
//! hand. A request is evaluated in *slices* with a budget of *steps*. A step is a get, or a move of a cursor.

mod costs;
mod counts;
mod interleavings;

use engine::{StateBatch, StateRead};
use layer::{Access, Caller, Layer, Step, Turn, WriteBatch};
use observe::metrics::txn::GapEvent;
use proto::kvrpcpb::{self, ScanRequest};
use proto::txn::ValidateRequest;

use super::steps::Slice;
use super::*;
use crate::{CommandProgress, GapBounds, Memory, Request};

/// The number of bytes in an answer that count as one step of a slice.
const STEP_BYTES: usize = 1024;

/// Uses up the remaining steps of a slice, and returns their number.
fn steps_left(turn: &Turn<'_>) -> usize {
    std::iter::from_fn(|| (!turn.is_slice_over()).then(|| turn.take_room(STEP_BYTES).unwrap())).count()
}

struct Tenure {
    region: Region,
    memory: Memory,
    /// The last timestamp that was given.
    now: u64,
    /// The budgets of steps for a request's first slice, and for each later slice.
    slice_steps: [usize; 2],
}

/// A request between two of its stages.
struct Running {
    request: Request,
    progress: CommandProgress,
    data: Option<Arc<dyn StateRead>>,
    is_long: bool,
}

impl Running {
    fn new(request: impl Into<Request>) -> Self {
        Self { request: request.into(), progress: CommandProgress::default(), data: None, is_long: false }
    }
}

impl Tenure {
    fn new(bounds: GapBounds) -> Self {
        let mut region = Region::new();
        let mvcc = region.sandbox.layer();
        let memory = mvcc.begin(region.sandbox.region(), types::Term(1)).with_gap_bounds(bounds);
        memory.sync(mvcc, Slice::FIRST.waker());
        region.pass(0);
        let data = region.sandbox.state().snapshot();
        let slice_steps =
            [false, true].map(|is_long| steps_left(&Turn::new(region.sandbox.region(), &*data, &Slice { is_long })));
        let tenure = Self { region, memory, now: 10, slice_steps };
        // The first request also loads the index of locks (T28).
        tenure.serve(GetRequest::default());
        tenure
    }

    fn mvcc(&self) -> &Mvcc {
        self.region.sandbox.layer()
    }

    fn events(&self, event: GapEvent) -> u64 {
        self.mvcc().metrics().gaps[event].get()
    }

    fn timestamp(&mut self) -> u64 {
        self.now += 10;
        self.now
    }

    fn declare(&self, running: &mut Running) -> Access {
        self.mvcc().declare(&self.memory, &running.request, &mut running.progress)
    }

    fn take_snapshot(&self, running: &mut Running) {
        self.mvcc().prepare(&self.memory, &running.request, &mut running.progress);
        running.data = Some(self.region.sandbox.state().snapshot());
        running.is_long = false;
    }

    /// Evaluates one slice with a budget of `steps`. Returns the outcome, and the number of steps that were used.
    fn evaluate(&self, running: &mut Running, steps: usize) -> (Step<Answer>, usize) {
        let slice = Slice { is_long: running.is_long };
        let turn = Turn::new(self.region.sandbox.region(), &**running.data.as_ref().unwrap(), &slice);
        let whole = self.slice_steps[usize::from(running.is_long)];
        let steps = steps.min(whole);
        turn.take_room((whole - steps) * STEP_BYTES).unwrap();
        let step = self.mvcc().evaluate(&self.memory, &running.request, &mut running.progress, &turn).unwrap();
        running.is_long = true;
        (step, steps - steps_left(&turn))
    }

    fn apply(&self, batch: WriteBatch) {
        let mut changes = StateBatch::default();
        for mutation in batch.mutations {
            match mutation {
                layer::Mutation::Put(family, key, value) => changes.put(family, key, value),
                layer::Mutation::Delete(family, key) => changes.delete(family, key),
                layer::Mutation::DeleteRange(family, range) => changes.delete_range(family, range),
            }
        }
        self.region.sandbox.state().write(&changes).unwrap();
    }

    fn settle(&self, running: &mut Running) {
        self.mvcc().settle(&self.memory, &mut running.progress, true);
    }

    /// Serves a request up to its snapshot.
    fn begin(&self, request: impl Into<Request>) -> Running {
        let mut running = Running::new(request);
        self.declare(&mut running);
        self.take_snapshot(&mut running);
        running
    }

    /// Serves the rest of a request. Returns its answer, and the number of its gets and cursor moves.
    fn finish(&self, mut running: Running) -> (Answer, usize) {
        let mut sum = 0;
        loop {
            let (step, steps) = self.evaluate(&mut running, usize::MAX);
            sum += steps;
            let answer = match step {
                Step::More => continue,
                Step::Answer(answer) => Some(answer),
                Step::Write(batch, answer) => {
                    self.apply(batch);
                    self.settle(&mut running);
                    answer
                }
                Step::Again => None,
                Step::Wait(_) | Step::Hold(_) => panic!("{:?} waits", running.request),
            };
            if let Some(answer) = answer {
                return (answer, sum);
            }
            self.declare(&mut running);
            self.take_snapshot(&mut running);
        }
    }

    fn serve(&self, request: impl Into<Request>) -> (Answer, usize) {
        self.finish(self.begin(request))
    }
}

fn name(number: u64) -> String {
    format!("k{number:05}")
}

fn mutations(op: Op, numbers: impl IntoIterator<Item = u64>) -> Vec<Mutation> {
    numbers.into_iter().map(|number| Mutation { op: op.into(), ..put(&name(number), "1") }).collect()
}

/// Returns a request that scans all keys.
fn scan(version: u64, limit: u32, reverse: bool) -> ScanRequest {
    ScanRequest { version, limit, reverse, ..Default::default() }
}

/// Returns a request that validates all keys.
fn validate(start_ts: u64, commit_ts: u64) -> ValidateRequest {
    ValidateRequest { ranges: vec![kvrpcpb::KeyRange::default()], start_ts, commit_ts }
}
