//! Work that goes on when its caller stops waiting.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use layer::{BoxFuture, Executor};

/// A future that its caller runs, and that becomes a task if it is dropped before its end. A task from the start would
/// cost each commit two changes of threads.
pub struct Detached<T: 'static> {
    future: Option<BoxFuture<'static, T>>,
    executor: Arc<dyn Executor>,
}

impl<T: 'static> Detached<T> {
    pub fn new(executor: &Arc<dyn Executor>, future: BoxFuture<'static, T>) -> Self {
        Self { future: Some(future), executor: Arc::clone(executor) }
    }
}

impl<T: 'static> Future for Detached<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // The future is outside during the poll, so that a future that has panicked does not become a task.
        let mut future = self.future.take().expect("a future is not polled after its end");
        let poll = future.poll_unpin(context);
        self.future = poll.is_pending().then_some(future);
        poll
    }
}

impl<T: 'static> Drop for Detached<T> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take() {
            self.executor.spawn(Box::pin(future.map(drop)));
        }
    }
}
