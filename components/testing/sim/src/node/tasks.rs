//! The tasks of a server's process. They begin before its store is open, stand still while the process does, and end
//! with it.

use std::sync::Arc;
use std::time::Duration;

use coordinator::discovery::{Hosted, Jobs, Wire};
use layer::Executor;
use types::Instant;

use super::cell::{Life, Outgoing};
use super::due::Due;
use super::exchange::Packets;
use super::executor::Runner;
use crate::chance::Dice;

/// The executor of a process, and the `Hosted` that runs on it.
pub(crate) struct Tasks {
    pub(crate) runner: Runner,
    pub(crate) life: Life,
    /// `None` in the process of a sealed coordinator.
    pub(crate) hosted: Option<Hosted>,

    /// The planned run for a timer, by the process's own clock.
    pub(crate) wakes_at: Option<Instant>,
    /// Until when the tasks get no turn, by the process's own clock. The threads of the store and of its callers go on.
    pub(crate) rests_until: Instant,
}

impl Tasks {
    pub(crate) fn executor(&self) -> Arc<dyn Executor> {
        self.runner.executor.clone()
    }

    pub(crate) fn wire(&self) -> Arc<dyn Wire> {
        Arc::new(Packets(self.life.clone()))
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runner.executor.spawn(Box::pin(task));
    }

    /// Runs a task that ends with an event of its process.
    pub(crate) fn then(&self, task: impl Future<Output = ()> + Send + 'static, due: Due) {
        let life = self.life.clone();
        self.spawn(async move {
            task.await;
            life.give(Outgoing::Due(due));
        });
    }

    /// The tasks get no turn for a while.
    pub(crate) fn rest(&mut self, lasts: Duration) {
        self.rests_until = self.life.cell.now() + lasts;
    }

    /// Each job waits for a thread. Most jobs get one at once, and jobs may pass each other.
    pub(crate) fn jobs(&self) -> Jobs {
        let executor = self.executor();
        Arc::new(move |job| {
            let mut dice = Dice::fork(executor.seed(), "job", 0);
            let wait = if dice.one_in(20) { dice.millis(2, 100) } else { dice.micros(20, 2000) };
            let thread = executor.sleep_until(executor.now() + wait);
            executor.spawn(Box::pin(async move {
                thread.await;
                job();
            }));
        })
    }
}
