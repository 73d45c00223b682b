//! The tasks of a member's layer, without a thread and without an asynchronous runtime.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;

use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use futures::{FutureExt, StreamExt};
use layer::{BoxFuture, Executor};
use parking_lot::Mutex;
use types::Instant;
use types::seed::Rng;

use crate::route::Timers;

type Task = BoxFuture<'static, ()>;

/// The tasks that a layer's host starts. The member's driver [runs](Self::run) them, on a thread or in a simulation.
#[must_use = "no task starts until the tasks are run"]
pub struct Tasks(UnboundedReceiver<Task>);

impl Tasks {
    /// One future that runs all tasks, the later ones too. Dropping it drops them. A task that panics ends alone, and
    /// `on_panic` gets the panic.
    pub fn run(self, on_panic: impl Fn(Box<dyn Any + Send>) + Send + 'static) -> BoxFuture<'static, ()> {
        let ends = self.0.map(|task| AssertUnwindSafe(task).catch_unwind()).buffer_unordered(usize::MAX);
        Box::pin(ends.for_each(move |end| {
            end.unwrap_or_else(&on_panic);
            std::future::ready(())
        }))
    }
}

struct MemberExecutor {
    timers: Timers,
    /// The queue has no bound, because a task must not get lost. The layer bounds its own tasks.
    spawned: UnboundedSender<Task>,
    chance: Mutex<Rng>,
}

/// An executor, and the tasks that it starts. `seed` decides its random numbers.
pub fn executor(timers: Timers, seed: u64) -> (Arc<dyn Executor>, Tasks) {
    let (spawned, tasks) = unbounded();
    (Arc::new(MemberExecutor { timers, spawned, chance: Mutex::new(Rng::new(seed)) }), Tasks(tasks))
}

impl Executor for MemberExecutor {
    fn now(&self) -> Instant {
        self.timers.now()
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        let mut sleep = self.timers.sleep_until(at);
        let mut has_yielded = false;
        Box::pin(std::future::poll_fn(move |context| match sleep.poll_unpin(context) {
            // The timers are closed. A task that sleeps in a loop must let its thread go, so that the thread can drop
            // it.
            Poll::Ready(Err(_)) if !has_yielded => {
                has_yielded = true;
                context.waker().wake_by_ref();
                Poll::Pending
            }
            poll => poll.map(drop),
        }))
    }

    fn spawn(&self, task: Task) {
        // After the member's end the task is dropped here.
        let _ = self.spawned.unbounded_send(task);
    }

    fn seed(&self) -> u64 {
        self.chance.lock().next_u64()
    }
}
