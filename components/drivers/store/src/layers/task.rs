//! One request on its way: the steps of [the module](super).

mod hold;
mod replica;

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::{Arc, Weak};

use apply::build;
use engine::StateRead;
use layer::latches::{Claim, Granted, Ticket};
use layer::slow::{Phase, RESOLUTION, Slow, Trace};
use layer::{Call, Caller, Mutation, ReadError, Step, Turn, Waker, WriteBatch};
use observe::metrics::store::ProposalKind;
use region::{GrantResponder, Input, Proposal, Read, Request, Tenure};
use types::{Instant, KeyRange, RequestError, RequestHeader, WriteResponder, WriteResult, successor};

pub(super) use self::replica::Replicas;
use super::sleeper::Sleeper;
use super::tenure::TenureState;
use super::work::Work;
use super::{Admission, Layers};
use crate::env::{Env, metrics};
use crate::reads::AnswerRoom;
use crate::regions::RequestKind;

/// How often a request starts again in another tenure. Then its caller looks for the leader.
const MOST_RESTARTS: u8 = 3;

/// A request between two tenures.
struct Task {
    layers: Weak<Layers>,
    header: RequestHeader,
    deadline: Option<Instant>,
    is_background: bool,
    since: Instant,
    trace: Trace,
    work: Box<dyn Work>,
    answer: AnswerSize,
    restarts: u8,
    /// Whether a batch of this request was applied.
    has_written: bool,
    /// Whether a follower has left the request to the leader.
    needs_leader: bool,
    /// The latches that the request keeps while it waits.
    held: Option<(Claim, Ticket)>,
    /// Whether the layer has counted the request or its parts for the region's load.
    is_counted: Cell<bool>,
    /// `None` for the store's own work.
    _admission: Option<Admission>,
}

struct AnswerSize {
    room: RefCell<AnswerRoom>,
    keys: Cell<u64>,
}

/// A request in a tenure.
pub(super) struct Running {
    task: Box<Task>,
    tenure: Arc<TenureState<Claiming>>,
    sleeper: OnceCell<Arc<Sleeper>>,
}

/// A request that has declared its rows.
pub(super) struct Claiming {
    running: Running,
    claim: Claim,
}

/// A request that may evaluate. A writer holds its latches.
struct Holding {
    running: Running,
    claim: Claim,
    ticket: Option<Ticket>,
}

impl Layers {
    /// See [`LayerHandle::call`](crate::LayerHandle::call). `kind` is the name of the request's layer.
    pub(crate) fn call(&self, kind: &str, call: Call<Box<dyn Work>>, room: AnswerRoom) {
        let Call { header, deadline, is_background, request: work } = call;
        let busy = RequestError::ServerIsBusy { reason: "too many requests of the layer wait for an answer" };
        let _admission = match self.env.kind.check(kind).and_then(|()| self.admit().ok_or(busy)) {
            Ok(admission) => Some(admission),
            Err(error) => {
                let error = self.router.redirect(header.region_id, error);
                metrics::refused(&self.env.metrics, &error);
                return work.finish(Err(error));
            }
        };
        let layers = self.this.clone();
        let since = self.env.clock.now();
        let answer = AnswerSize { room: RefCell::new(room), keys: Cell::new(0) };
        let task = Task {
            layers,
            header,
            deadline,
            is_background,
            since,
            trace: Trace::new(Phase::Queue, since),
            work,
            answer,
            restarts: 0,
            has_written: false,
            needs_leader: false,
            held: None,
            is_counted: Cell::new(false),
            _admission,
        };
        Box::new(task).confirm(self);
    }

    /// Runs the store's own work on a worker, in this tenure and in no later one. No caller reads its answer, so the
    /// tenure needs no confirmation (T5).
    pub(super) fn run_in(&self, tenure: Arc<TenureState<Claiming>>, work: Box<dyn Work>) {
        let region = tenure.region();
        let since = self.env.clock.now();
        let task = Task {
            layers: self.this.clone(),
            header: RequestHeader { region_id: region.id, peer_id: None, term: None, epoch: region.epoch },
            deadline: None,
            is_background: true,
            since,
            trace: Trace::new(Phase::Queue, since),
            work,
            answer: AnswerSize { room: RefCell::new(AnswerRoom::new(None)), keys: Cell::new(0) },
            restarts: MOST_RESTARTS,
            has_written: false,
            needs_leader: false,
            held: None,
            is_counted: Cell::new(false),
            _admission: None,
        };
        Running { task: Box::new(task), tenure, sleeper: OnceCell::new() }.declare_soon(self);
    }
}

impl Task {
    /// Has a lease or a quorum confirm the region's tenure (T5).
    fn confirm(mut self: Box<Self>, layers: &Layers) {
        if let Some(error) = layers.env.status.refusal() {
            return self.finish(layers, Err(error));
        }
        let header = self.header;
        let leased = layers.reads.leased_for(&header).and_then(|leased| leased.read_lease.tenure.clone());
        if let Some(tenure) = leased {
            return self.enter(layers, &tenure);
        }
        if self.work.suits_replica() && !self.needs_leader {
            return self.confirm_replica(layers);
        }
        self.mark(layers, Phase::Leader);
        let responder = GrantResponder::new(move |granted| {
            let Some(layers) = self.layers.upgrade() else { return };
            self.mark(&layers, Phase::Queue);
            // A confirmed read outlasts the leadership, and then comes without a tenure.
            let not_leader = RequestError::NotLeader { region: header.region_id, leader: None };
            match granted.and_then(|grant| grant.tenure.ok_or(not_leader)) {
                Ok(tenure) => layers.run_soon(move |layers| self.enter(layers, &tenure)),
                Err(error) => self.finish(&layers, Err(error)),
            }
        });
        layers.router.ask(header.region_id, Input::Request(Request::Read(Read { header, responder })));
    }

    fn enter(self: Box<Self>, layers: &Layers, tenure: &Tenure) {
        if engine::polling::is_poller() {
            let tenure = tenure.clone();
            return layers.run_soon(move |layers| self.enter(layers, &tenure));
        }
        match layers.tenure_state(tenure, &*self.work) {
            Some(tenure) => Running { task: self, tenure, sleeper: OnceCell::new() }.declare(layers, false),
            None => self.restart(layers),
        }
    }

    /// Starts again after the end of a tenure (T1).
    fn restart(mut self: Box<Self>, layers: &Layers) {
        self.restarts += 1;
        if self.has_written || self.restarts > MOST_RESTARTS {
            let region = self.header.region_id;
            return self.finish(layers, Err(RequestError::StaleCommand { region }));
        }
        self.start_anew(layers);
    }

    fn start_anew(mut self: Box<Self>, layers: &Layers) {
        layers.run_soon(move |layers| {
            self.work.reset();
            self.held = None;
            self.answer.take();
            self.confirm(layers);
        });
    }

    fn finish(self, layers: &Layers, result: Result<(), RequestError>) {
        let metrics = &layers.env.metrics;
        let kind = if self.has_written { ProposalKind::Write } else { ProposalKind::Read };
        // Upkeep is not timed.
        let now = if self.is_background { self.since } else { layers.env.clock.now() };
        let total = now.since(self.since);
        if !self.is_background {
            metrics.proposals[kind].inc();
            metrics.request_duration[kind].observe(total.as_secs_f64());
        }
        // A region's error would promise that the request had no effect.
        let partly = RequestError::Undetermined { reason: "the request was interrupted after a part of its writes" };
        let result = result.map_err(|error| if self.has_written { partly } else { error });
        if total < RESOLUTION {
            return self.work.finish(result);
        }
        let phases = self.trace.phases(now);
        if let Some(log) = layers.slow_log.get().filter(|log| log.is_slow(total))
            && let Some((kind, key)) = self.work.slow_subject()
        {
            let key = key.map(|key| &key[..]).unwrap_or_default();
            let error = result.as_ref().err().map(ToString::to_string);
            log.tell(&Slow { kind, key, region: self.header.region_id, total, phases, error, ..Slow::default() });
        }
        phases.hand_over(|| self.work.finish(result));
    }

    fn mark(&mut self, layers: &Layers, phase: Phase) {
        self.trace.enter(phase, layers.env.clock.now());
    }

    fn is_late(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }
}

impl AnswerSize {
    /// The keys and bytes so far. The count begins again.
    fn take(&self) -> (u64, u64) {
        (self.keys.take(), self.room.borrow_mut().clear() as u64)
    }
}

impl Running {
    /// Asks the layer for its rows, and the tenure for their latches.
    fn declare(mut self, layers: &Layers, is_on_worker: bool) {
        if let Some((_, ticket)) = self.task.held {
            return self.read_with(layers, ticket);
        }
        if self.tenure.has_ended() {
            return self.task.restart(layers);
        }
        let claim = Claim::from(self.task.work.declare(&*self.tenure.memory));
        if let Err(error) = claim.check_rows(self.tenure.region()) {
            return self.task.finish(layers, Err(error));
        }
        let tenure = Arc::clone(&self.tenure);
        let granted = tenure.latches.lock().acquire(claim.clone(), Claiming { running: self, claim });
        let Some(holding) = granted.map(Holding::from) else { return };
        let is_short =
            matches!(holding.claim, Claim::Read(..) | Claim::Write(..)) && !holding.running.task.is_background;
        if is_on_worker {
            holding.begin(layers);
        } else if is_short {
            layers.reads.run_here(holding.claim.rows().len(), layers.job(move |layers| holding.begin(layers)));
        } else {
            layers.run_soon(move |layers| holding.begin(layers));
        }
    }

    fn declare_soon(mut self, layers: &Layers) {
        self.task.mark(layers, Phase::Queue);
        layers.run_soon(move |layers| self.declare(layers, true));
    }

    fn sleep(mut self, layers: &Layers, until: Instant, now: Instant) {
        // A request keeps its latches only while it waits for timestamps (N3).
        let phase = if self.task.held.is_some() { Phase::Coordinator } else { self.task.work.wait_phase() };
        self.task.mark(layers, phase);
        let sleeper = Arc::clone(self.sleeper.get_or_init(Arc::default));
        layers.sleepers.sleep(&sleeper, self, until, now);
    }

    /// Whether the wait has lost its sense.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        self.task.is_late(now) || self.tenure.has_ended()
    }

    /// Continues on a worker.
    pub(super) fn wake(self) {
        if let Some(layers) = self.task.layers.upgrade() {
            self.declare_soon(&layers);
        }
    }

    /// Continues on this thread, if the request holds few latches: other requests wait for them.
    pub(super) fn wake_here(mut self) {
        let rows = self.task.held.as_ref().map(|(claim, _)| claim.rows().len());
        let Some((rows, layers)) = rows.zip(self.task.layers.upgrade()) else { return self.wake() };
        self.task.mark(&layers, Phase::Queue);
        layers.reads.run_here(rows, layers.job(move |layers| self.declare(layers, false)));
    }
}

impl Claiming {
    /// The tenure has ended while the request waited for latches.
    pub(super) fn restart(self, layers: &Layers) {
        self.running.task.restart(layers);
    }
}

impl From<Granted<Claiming>> for Holding {
    fn from((Claiming { running, claim }, ticket): Granted<Claiming>) -> Self {
        Self { running, claim, ticket }
    }
}

impl Holding {
    /// Takes the snapshot, after the latches (T3, T4).
    fn begin(mut self, layers: &Layers) {
        if let Some((claim, ticket)) = self.running.task.held.take() {
            return Self { claim, ticket: Some(ticket), ..self }.confirm_again(layers);
        }
        // First: the snapshot must have each write that the layer sees as settled.
        self.running.task.work.prepare(&*self.running.tenure.memory);
        let data = layers.env.engines.state.snapshot();
        // After the snapshot: if the tenure still lasts, the snapshot has all of the region and every earlier write
        // (V1, T5).
        if self.running.tenure.has_ended() {
            return self.release(layers).task.restart(layers);
        }
        self.evaluate(layers, data, false);
    }

    fn evaluate(mut self, layers: &Layers, data: Arc<dyn StateRead>, is_long: bool) {
        let now = layers.env.clock.now();
        if self.running.task.is_late(now) {
            let late = RequestError::ServerIsBusy { reason: "deadline is exceeded" };
            return self.release(layers).task.finish(layers, Err(late));
        }
        let Running { task, tenure, sleeper } = &mut self.running;
        task.trace.enter(Phase::Read, now);
        let slice = Slice {
            now,
            is_background: task.is_background,
            is_long,
            answer: &task.answer,
            sleeper,
            tenure,
            is_counted: &task.is_counted,
            env: &layers.env,
        };
        let clock = &*layers.env.clock;
        let began = (!task.is_background && tenure.counters.effort.is_due()).then(|| clock.thread_time());
        let step = task.work.evaluate(&*tenure.memory, &Turn::new(tenure.region(), &*data, &slice));
        if let Some(began) = began {
            tenure.counters.effort.add(clock.thread_time().saturating_sub(began), self.ticket.is_some());
        }
        match step {
            Ok(Step::Write(batch, answer)) if !batch.is_empty() => self.propose(layers, batch, answer.is_some()),
            Ok(Step::Answer(()) | Step::Write(_, Some(()))) => self.answer(layers),
            Ok(Step::Again) if tenure.tenure.is_of_replica() => self.release(layers).catch_up(layers),
            Ok(Step::Again | Step::Write(_, None)) => self.release(layers).declare_soon(layers),
            Ok(Step::Wait(until)) => self.release(layers).sleep(layers, until, now),
            Ok(Step::Hold(until)) => {
                task.held = self.ticket.map(|ticket| (self.claim, ticket));
                self.running.sleep(layers, until, now);
            }
            Ok(Step::More) => {
                layers.reads.run_later(Box::new(layers.job(move |layers| self.evaluate(layers, data, true))))
            }
            Err(ReadError::Refused(RequestError::NotLeader { .. })) if tenure.tenure.is_of_replica() => {
                self.release(layers).task.leave_to_leader(layers);
            }
            Err(error) => {
                let task = self.release(layers).task;
                layers.reads.repair().refuse(task.header.region_id, error, move |error| {
                    if let Some(layers) = task.layers.upgrade() {
                        task.finish(&layers, Err(error));
                    }
                });
            }
        }
    }

    fn propose(mut self, layers: &Layers, mut batch: WriteBatch, is_last: bool) {
        let row_of = layers.row_of().expect("a layer's handle comes after its rows");
        let checked = self.claim.check_batch(&mut batch, self.running.tenure.region(), row_of);
        if checked.is_ok() && batch.is_empty() {
            self.tell_layer(true);
            return self.go_on(layers, is_last);
        }
        let growth = batch.growth;
        let command = build::batch(batch.mutations.into_iter().map(operation).collect());
        let keys = match checked.and_then(|()| Ok(apply::check_command(&command)?)) {
            Ok(keys) => keys,
            Err(error) => {
                self.tell_layer(false);
                return self.release(layers).task.finish(layers, Err(error));
            }
        };
        self.running.task.mark(layers, Phase::Replicate);
        let Running { task, tenure, .. } = &self.running;
        let header = task.header;
        let deadline = task.deadline;
        let tenure = Some(tenure.tenure.clone());
        let responder = WriteResponder::new(move |result| {
            if let Some(layers) = self.running.task.layers.upgrade() {
                self.settle(&layers, result, is_last);
            }
        });
        let proposal = Proposal { header, command, keys, deadline, tenure, growth, responder };
        layers.router.ask(header.region_id, Input::Request(Request::Write(Box::new(proposal))));
    }

    /// Takes the outcome of a batch.
    fn settle(mut self, layers: &Layers, result: WriteResult, is_last: bool) {
        match result {
            Ok(_) => {
                self.tell_layer(true);
                self.running.task.has_written = true;
                self.go_on(layers, is_last);
            }
            Err(error @ RequestError::Undetermined { .. }) => {
                // The batch may still be applied, so no request of this tenure may get these rows (T3).
                layers.close(&self.running.tenure);
                self.running.task.finish(layers, Err(error));
            }
            Err(error) => {
                self.tell_layer(false);
                let Running { task, tenure, .. } = self.release(layers);
                if tenure.has_ended() { task.restart(layers) } else { task.finish(layers, Err(error)) }
            }
        }
    }

    /// Settles a batch in the layer's memory, while the request still holds its latches (T3).
    fn tell_layer(&mut self, is_applied: bool) {
        self.running.task.work.settle(&*self.running.tenure.memory, is_applied);
    }

    fn go_on(self, layers: &Layers, is_last: bool) {
        if is_last { self.answer(layers) } else { self.release(layers).declare_soon(layers) }
    }

    fn answer(self, layers: &Layers) {
        let Running { task, tenure, .. } = &self.running;
        if !task.is_background && !task.is_counted.get() {
            let (keys, bytes) = task.answer.take();
            tenure.counters.note_read(
                Some(kind(&self.claim, task.has_written)),
                || sample(&self.claim, tenure),
                keys,
                bytes,
            );
        }
        self.release(layers).task.finish(layers, Ok(()));
    }

    /// Frees the latches, and lets the next requests evaluate.
    fn release(self, layers: &Layers) -> Running {
        if let Some(ticket) = self.ticket {
            let granted = self.running.tenure.latches.lock().release(ticket);
            for holding in granted.into_iter().map(Holding::from) {
                layers.run_soon(move |layers| holding.begin(layers));
            }
        }
        self.running
    }
}

fn operation(mutation: Mutation) -> proto::log::Operation {
    match mutation {
        Mutation::Put(family, key, value) => build::put(family, key, value),
        Mutation::Delete(family, key) => build::delete(family, key),
        Mutation::DeleteRange(family, range) => build::delete_range(family, range),
    }
}

/// The kind under which a request counts for its region's load.
fn kind(claim: &Claim, has_written: bool) -> RequestKind {
    match claim {
        Claim::Region => RequestKind::DeleteRange,
        _ if has_written => RequestKind::Put,
        Claim::Scan(..) => RequestKind::Scan,
        Claim::Read(..) | Claim::Write(..) => RequestKind::Get,
    }
}

/// Where a request lies, for splits by load. Most scans end long before their range does. So a scan counts at its
/// start, unless its layer tells which rows it has read.
fn sample(claim: &Claim, tenure: &TenureState<Claiming>) -> KeyRange {
    let ends = match claim {
        Claim::Scan(ranges, _) => ranges.first().map(|range| (&range.start, &range.start)),
        claim => claim.rows().first().zip(claim.rows().last()),
    };
    ends.map_or_else(
        || tenure.region().range.clone(),
        |(first, last)| KeyRange { start: first.clone(), end: successor(last) },
    )
}

/// The store's side of one evaluation.
struct Slice<'a> {
    now: Instant,
    is_background: bool,
    is_long: bool,
    answer: &'a AnswerSize,
    sleeper: &'a OnceCell<Arc<Sleeper>>,
    tenure: &'a TenureState<Claiming>,
    is_counted: &'a Cell<bool>,
    env: &'a Env,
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
        Waker::new(Arc::clone(self.sleeper.get_or_init(Arc::default)) as _)
    }

    fn take_room(&self, bytes: usize) -> Result<(), RequestError> {
        self.answer.keys.update(|keys| keys + 1);
        self.answer.room.borrow_mut().take(bytes)
    }

    fn max_entry_bytes(&self) -> usize {
        self.env.config.region.max_entry_bytes as usize
    }

    fn max_gc_bytes(&self) -> u64 {
        self.env.max_gc_bytes()
    }

    fn may_keep(&self) -> bool {
        self.tenure.tenure.may_keep()
    }

    fn sweeps(&self) -> u64 {
        self.env.sweeps.count(self.tenure.region().id)
    }

    fn count_part(&self, rows: &dyn Fn() -> KeyRange) {
        self.is_counted.set(true);
        self.tenure.counters.note_read(Some(RequestKind::Put), rows, 0, 0);
    }

    fn count_scan(&self, rows: &dyn Fn() -> KeyRange) {
        if !self.is_background {
            self.is_counted.set(true);
            let (keys, bytes) = self.answer.take();
            self.tenure.counters.note_read(Some(RequestKind::Scan), rows, keys, bytes);
        }
    }
}
