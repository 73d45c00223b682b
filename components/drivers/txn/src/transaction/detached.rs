//! A future that continues in the background when its caller drops it. Commits and rollbacks use it, so that they do
//! not stop halfway and leave locks behind.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::FutureExt;
use layer::{BoxFuture, Executor};

/// A future that its caller polls, and that is spawned as a task if it is dropped before its end. Spawning it at the
/// start would cost each commit two thread switches.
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
        // Take the future out of `self` during the poll. If it panics, `drop` then finds nothing to spawn.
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
