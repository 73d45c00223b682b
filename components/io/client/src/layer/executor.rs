//! Time, tasks and chance from a tokio runtime.

use std::sync::Arc;

use layer::{BoxFuture, Executor};
use runtime::clock::{Clock, entropy_seed};
use tokio::runtime::Handle;
use types::Instant;

/// Runs a layer's tasks on a tokio runtime. They end with the runtime.
pub struct TokioExecutor {
    runtime: Handle,
    clock: Arc<dyn Clock>,
}

impl TokioExecutor {
    /// An executor whose moments are those of `clock`, which must run at the speed of real time.
    pub fn new(runtime: Handle, clock: Arc<dyn Clock>) -> Self {
        Self { runtime, clock }
    }
}

impl Executor for TokioExecutor {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        let _timers = self.runtime.enter();
        Box::pin(tokio::time::sleep(at.since(self.now())))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.runtime.spawn(task);
    }

    fn seed(&self) -> u64 {
        entropy_seed()
    }
}
