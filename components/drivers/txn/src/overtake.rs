//! Paces a task that sends requests in batches. The next batch is sent when the last one has been answered. If that
//! takes too long, the next batch *overtakes* it, and is sent anyway (N2, N7).

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use futures::future::{Either, select};
use futures::task::AtomicWaker;
use layer::Host;
use mvcc::Mvcc;
use types::Instant;

/// Lets the task that sends batches wait for the batch in flight. The wait starts a timer only once another batch is
/// ready. A short timer wakes another thread of the executor, which would slow down a single request for nothing.
#[derive(Default)]
pub(crate) struct Overtake(AtomicWaker);

impl Overtake {
    /// Tells the waiting task that `has_next` may have become true.
    pub(crate) fn notify(&self) {
        self.0.wake();
    }

    /// Waits for `batch`, and returns its result. Returns `None` instead once `has_next` is true and the moment `due`
    /// has come.
    pub(crate) async fn wait<T>(
        &self,
        host: &Host<Mvcc>,
        due: Instant,
        batch: impl Future<Output = T>,
        has_next: impl Fn() -> bool,
    ) -> Option<T> {
        let mut batch = pin!(batch);
        let next = poll_fn(|task| {
            // Register the waker before checking `has_next`, so that no notification is lost in between.
            self.0.register(task.waker());
            if has_next() { Poll::Ready(()) } else { Poll::Pending }
        });
        let first = select(&mut batch, next).await;
        self.0.take();
        match first {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => host.before(due, batch).await,
        }
    }
}
