//! The wait between two batches: the next one leaves when the last one has ended, or is too slow (N2, N7).

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use futures::future::{Either, select};
use futures::task::AtomicWaker;
use layer::Host;
use mvcc::Mvcc;
use types::Instant;

/// Lets the task that sends batches wait for one of them. The wait has a timer only while another batch could leave: a
/// short timer wakes another thread of the executor, and a lone request would pay for that.
#[derive(Default)]
pub(crate) struct Overtake(AtomicWaker);

impl Overtake {
    /// Says that `has_next` may have become true.
    pub(crate) fn notify(&self) {
        self.0.wake();
    }

    /// The result of `batch`; `None` when `has_next` is true, and the moment `due` has come.
    pub(crate) async fn wait<T>(
        &self,
        host: &Host<Mvcc>,
        due: Instant,
        batch: impl Future<Output = T>,
        has_next: impl Fn() -> bool,
    ) -> Option<T> {
        let mut batch = pin!(batch);
        let next = poll_fn(|task| {
            // Before the look, so that no notice is lost.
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
