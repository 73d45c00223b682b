//! The worker of the lifecycle's queue. It does one step at a time, of any operation (D6).

use std::collections::VecDeque;
use std::sync::Arc;

use crossbeam_channel::Receiver;
use engine::{Family, StateBatch, StateOp, WriterId};
use slog::debug;
use types::{Instant, KeySet, RequestError, Round};

use super::recovery::RecoveryFencing;
use super::recovery::succession::Succession;
use super::recovery::survey::Survey;
use super::removal::Removal;
use super::replacement::Replacement;
use super::{Lifecycle, RecoveryTask, StateWriter, Task, clear};
use crate::disk::flush_fence;
use crate::error::StoreError;
use crate::peer::RecoveryResponder;

/// Most surveys at a time. Each one walks over all peers.
const MAX_SURVEYS: usize = 16;

/// The result of an operation's step.
pub(super) enum Step {
    /// The step is done, and the next one may follow.
    Done,
    /// The step is done, and the next one must wait for a flush fence (D4).
    FlushFence,
    /// The operation waits for something else. The worker tries the step again later.
    Blocked,
    /// The operation is complete.
    Ended,
}

/// The lifecycle, and the writer to S, for an operation's step.
pub(super) struct Context<'a> {
    pub(super) lifecycle: &'a Lifecycle,
    pub(super) writer: &'a mut StateWriter,
}

impl Context<'_> {
    /// Writes to S, and reports the round to the watermark. The taps hear of each range that the batch clears (W9).
    pub(super) fn write(&mut self, batch: StateBatch) -> Result<Round, StoreError> {
        let cleared = |op: &StateOp| match op {
            StateOp::DeleteRange(Family::User(_), range) => Some(range.clone()),
            _ => None,
        };
        let cleared: KeySet = batch.ops().iter().filter_map(cleared).collect();
        let round = self.writer.write(batch)?;
        cleared.ranges().for_each(|range| self.lifecycle.env.taps.replaced(&range));
        self.note();
        Ok(round)
    }

    /// Reports the newest written round to the watermark.
    pub(super) fn note(&self) {
        let now = self.lifecycle.env.clock.now();
        self.lifecycle.watermark.wrote(WriterId::Lifecycle, self.writer.written(), now);
    }
}

enum Kind {
    Removal(Removal),
    Replacement(Replacement),
    Survey(Survey),
    RecoveryFencing(RecoveryFencing),
    Succession(Succession),
}

struct Operation {
    kind: Kind,
    waits: bool,
}

/// Works on the lifecycle's queue.
pub(crate) struct LifecycleWorker {
    lifecycle: Arc<Lifecycle>,
    writer: StateWriter,
    /// In the order of their arrival.
    operations: VecDeque<Operation>,
    /// When the next flush fence is due: a short time after the first operation began to wait, so that others can share
    /// the flush fence (D4).
    fence_at: Option<Instant>,
}

impl LifecycleWorker {
    pub(crate) fn new(lifecycle: &Arc<Lifecycle>) -> Result<Self, StoreError> {
        let writer = StateWriter::open(&lifecycle.env.engines)?;
        Ok(Self { lifecycle: Arc::clone(lifecycle), writer, operations: VecDeque::new(), fence_at: None })
    }

    /// The queue of tasks, for a thread that waits for the next one.
    pub(crate) fn queue(&self) -> Receiver<Task> {
        self.lifecycle.queue.clone()
    }

    /// Whether an operation is under way or a task waits.
    pub(crate) fn has_work(&self) -> bool {
        !self.operations.is_empty() || self.lifecycle.waiting() > 0
    }

    /// When the next flush fence is due. The worker must step then, even without a new task.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.fence_at
    }

    /// Takes a task, does one step of an operation, or makes a flush fence. False when there is nothing to do now.
    pub(crate) fn step(&mut self) -> Result<bool, StoreError> {
        if let Ok(task) = self.lifecycle.queue.try_recv() {
            self.take(task)?;
            return Ok(true);
        }
        for at in 0..self.operations.len() {
            if self.operations[at].waits {
                continue;
            }
            if self.advance(at)? {
                return Ok(true);
            }
        }
        self.flush_fence()
    }

    /// Takes a task. Short tasks are done at once.
    pub(crate) fn take(&mut self, task: Task) -> Result<(), StoreError> {
        let kind = match task {
            Task::Create(message) => return self.lifecycle.create_peer(*message),
            Task::Clear(range) => {
                let mut context = Context { lifecycle: &self.lifecycle, writer: &mut self.writer };
                if !context.lifecycle.claims.is_owned(&range) {
                    debug!(context.lifecycle.env.logger, "range without an owner cleared"; "range" => %range);
                    let mut batch = StateBatch::default();
                    clear(&mut batch, &range);
                    context.write(batch)?;
                }
                return Ok(());
            }
            Task::Replace(apply) => Kind::Replacement(Replacement::new(*apply, &self.lifecycle)),
            Task::Remove(destroy) => {
                Kind::Removal(Removal::new(&destroy.descriptor, destroy.peer, &destroy.ended, &self.lifecycle))
            }
            Task::RemoveMerged { region, peer } => Kind::Removal(Removal::merged(region, peer)),
            Task::Retire(order) => Kind::Succession(Succession::new(order, &self.lifecycle)),
            Task::Recover(task, responder) => match self.take_recovery(*task, responder)? {
                Some(kind) => kind,
                None => return Ok(()),
            },
        };
        self.operations.push_back(Operation { kind, waits: false });
        Ok(())
    }

    /// Returns the operation for a request of a recovery, unless the request needs none.
    fn take_recovery(&mut self, task: RecoveryTask, responder: RecoveryResponder) -> Result<Option<Kind>, StoreError> {
        let mut context = Context { lifecycle: &self.lifecycle, writer: &mut self.writer };
        let surveys = self.operations.iter().filter(|operation| matches!(operation.kind, Kind::Survey(_)));
        match task {
            RecoveryTask::Survey(_) if surveys.count() >= MAX_SURVEYS => {
                responder.respond(Err(RequestError::ServerIsBusy { reason: "too many recoveries run at once" }));
            }
            RecoveryTask::Survey(asked) => {
                return Ok(Some(Kind::Survey(Survey::new(asked, responder, self.lifecycle.env.clock.now()))));
            }
            RecoveryTask::RecoveryFence(version, keys) => {
                return Ok(RecoveryFencing::begin(&mut context, version, keys, responder)?.map(Kind::RecoveryFencing));
            }
            RecoveryTask::Orders(orders) => self.lifecycle.take_orders(orders, responder)?,
            RecoveryTask::Job(job) => responder.respond(Ok(job()?)),
        }
        Ok(None)
    }

    /// Does one step of an operation. False when the operation is blocked.
    fn advance(&mut self, at: usize) -> Result<bool, StoreError> {
        let mut context = Context { lifecycle: &self.lifecycle, writer: &mut self.writer };
        let step = match &mut self.operations[at].kind {
            Kind::Removal(removal) => removal.step(&mut context)?,
            Kind::Replacement(replacement) => replacement.step(&mut context)?,
            Kind::Survey(survey) => survey.step(&self.lifecycle)?,
            Kind::RecoveryFencing(recovery_fencing) => recovery_fencing.step(&self.lifecycle),
            Kind::Succession(succession) => succession.step(&mut context)?,
        };
        match step {
            Step::Done => {}
            Step::Blocked => return Ok(false),
            Step::FlushFence => {
                self.operations[at].waits = true;
                let wait = self.lifecycle.env.config.fence_wait;
                self.fence_at.get_or_insert(self.lifecycle.env.clock.now() + wait);
            }
            Step::Ended => {
                self.operations.remove(at);
            }
        }
        Ok(true)
    }

    /// Makes all earlier writes to S durable, for all operations that wait.
    fn flush_fence(&mut self) -> Result<bool, StoreError> {
        let is_awaited = self.operations.iter().any(|operation| operation.waits);
        assert_eq!(
            is_awaited,
            self.fence_at.is_some(),
            "a flush fence is planned exactly while an operation waits for it (D4)"
        );
        let Some(at) = self.fence_at else { return Ok(false) };
        if self.lifecycle.env.clock.now() < at {
            return Ok(false);
        }
        self.fence_at = None;
        // The newest rounds of all writers, read now: this thread has written the steps of all waiting operations
        // before (D4).
        flush_fence(&*self.lifecycle.env.engines.state, &self.lifecycle.watermark.written())?;
        self.operations.iter_mut().for_each(|operation| operation.waits = false);
        Ok(true)
    }
}
