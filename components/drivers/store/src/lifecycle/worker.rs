//! The worker of the lifecycle's queue. It does one step at a time, of any operation (D6).

use std::collections::VecDeque;
use std::sync::Arc;

use engine::{StateBatch, WriterId};
use slog::debug;
use types::{Instant, Round};

use super::removal::Removal;
use super::replacement::Replacement;
use super::{StateWriter, Task, clear, newcomers};
use crate::error::StoreError;
use crate::shared::Shared;
use crate::upkeep::fence;

/// The result of an operation's step.
pub(crate) enum Step {
    /// The step is done, and the next one may follow.
    Done,
    /// The step is done, and the next one must wait for a fence (D4).
    Fence,
    /// The operation waits for something else. The worker tries the step again later.
    Blocked,
    /// The operation is complete.
    Ended,
}

/// The store, and the writer to S, for an operation's step.
pub(crate) struct Tools<'a> {
    pub(crate) shared: &'a Arc<Shared>,
    pub(crate) writer: &'a mut StateWriter,
}

impl Tools<'_> {
    /// Writes to S, and reports the round to the watermark.
    pub(crate) fn write(&mut self, batch: StateBatch) -> Result<Round, StoreError> {
        let round = self.writer.write(batch)?;
        self.note();
        Ok(round)
    }

    /// Reports the newest written round to the watermark.
    pub(crate) fn note(&self) {
        let now = self.shared.around.clock.now();
        self.shared.clean_up.wrote(WriterId::Lifecycle, self.writer.written(), now);
    }
}

enum Kind {
    Removal(Removal),
    Replacement(Replacement),
}

struct Operation {
    kind: Kind,
    waits: bool,
}

/// Works on the lifecycle's queue.
pub(crate) struct LifecycleWorker {
    shared: Arc<Shared>,
    writer: StateWriter,
    /// In the order of their arrival.
    operations: VecDeque<Operation>,
    /// When the next fence is due: a short time after the first operation began to wait, so that others can share the
    /// fence (D4).
    fence_at: Option<Instant>,
}

impl LifecycleWorker {
    pub(crate) fn new(shared: Arc<Shared>) -> Result<Self, StoreError> {
        let writer = StateWriter::open(Arc::clone(&shared.engines.state))?;
        Ok(Self { shared, writer, operations: VecDeque::new(), fence_at: None })
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Whether an operation is under way or a task waits.
    pub(crate) fn has_work(&self) -> bool {
        !self.operations.is_empty() || self.shared.lifecycle.waiting() > 0
    }

    /// When the next fence is due. The worker must step then, even without a new task.
    pub(crate) fn due(&self) -> Option<Instant> {
        self.fence_at
    }

    /// Takes a task, does one step of an operation, or makes a fence. False when there is nothing to do now.
    pub(crate) fn step(&mut self) -> Result<bool, StoreError> {
        if let Ok(task) = self.shared.lifecycle.queue().try_recv() {
            self.take(task)?;
            return Ok(true);
        }
        for at in 0..self.operations.len() {
            if !self.operations[at].waits && self.advance(at)? {
                return Ok(true);
            }
        }
        self.fence()
    }

    /// Takes a task. Short tasks are done at once.
    pub(crate) fn take(&mut self, task: Task) -> Result<(), StoreError> {
        let kind = match task {
            Task::Stranger(message) => return newcomers::receive(&self.shared, *message),
            Task::Clear(range) => {
                let mut tools = Tools { shared: &self.shared, writer: &mut self.writer };
                if !tools.shared.lifecycle.claims.is_owned(&range) {
                    debug!(tools.shared.around.logger, "range that nobody owns cleared"; "range" => %range);
                    let mut batch = StateBatch::default();
                    clear(&mut batch, &range);
                    tools.write(batch)?;
                }
                return Ok(());
            }
            Task::Replace(apply) => Kind::Replacement(Replacement::new(*apply, &self.shared)),
            Task::Remove(destroy) => Kind::Removal(Removal::new(&destroy, &self.shared)),
            Task::Bury { region, peer } => Kind::Removal(Removal::merged(region, peer)),
        };
        self.operations.push_back(Operation { kind, waits: false });
        Ok(())
    }

    /// Does one step of an operation. False when the operation is blocked.
    fn advance(&mut self, at: usize) -> Result<bool, StoreError> {
        let mut tools = Tools { shared: &self.shared, writer: &mut self.writer };
        let step = match &mut self.operations[at].kind {
            Kind::Removal(removal) => removal.step(&mut tools)?,
            Kind::Replacement(replacement) => replacement.step(&mut tools)?,
        };
        match step {
            Step::Done => {}
            Step::Blocked => return Ok(false),
            Step::Fence => {
                self.operations[at].waits = true;
                let wait = self.shared.config.fence_wait;
                self.fence_at.get_or_insert(self.shared.around.clock.now() + wait);
            }
            Step::Ended => {
                self.operations.remove(at);
            }
        }
        Ok(true)
    }

    /// Makes all earlier writes to S durable, for all operations that wait.
    fn fence(&mut self) -> Result<bool, StoreError> {
        let Some(at) = self.fence_at else { return Ok(false) };
        if self.shared.around.clock.now() < at {
            return Ok(false);
        }
        self.fence_at = None;
        // The newest rounds of all writers, read now: this thread has written the steps of all waiting operations
        // before (D4).
        fence(&*self.shared.engines.state, &self.shared.clean_up.written())?;
        self.operations.iter_mut().for_each(|operation| operation.waits = false);
        Ok(true)
    }
}
