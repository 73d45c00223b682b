//! Time, tasks and chance, and the waits that drivers build from them: timeouts, and a bound on parallel work.

use std::pin::pin;
use std::time::Duration;

pub use futures::future::BoxFuture;
use futures::future::{Either, select};
use futures::stream::{self, BoxStream, StreamExt};
use types::Instant;

use crate::slow::{Phase, suggest};

/// Time, tasks and chance.
pub trait Executor: Send + Sync + 'static {
    /// This moment by a monotonic clock.
    fn now(&self) -> Instant;
    /// Completes at this moment or soon after.
    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()>;
    /// Runs a task, never within this call. The task is dropped when its store stops.
    fn spawn(&self, task: BoxFuture<'static, ()>);
    /// A new number that looks random.
    fn seed(&self) -> u64;
}

/// The result of a future; `None` if the deadline comes first. If both have come while the process was paused, the
/// result counts.
pub fn timeout_at<F: Future>(
    executor: &dyn Executor,
    deadline: Instant,
    future: F,
) -> impl Future<Output = Option<F::Output>> + use<F> {
    let timer = executor.sleep_until(deadline);
    async move {
        match select(pin!(future), timer).await {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => None,
        }
    }
}

/// A timeout for a result that goes stale. Unlike [`timeout_at`], it drops a result that is seen only after the time
/// has passed.
pub async fn strict_timeout<F: Future>(executor: &dyn Executor, limit: Duration, future: F) -> Option<F::Output> {
    unless(executor.sleep_until(executor.now() + limit), future).await
}

/// The result of a future; `None` if `end` comes first, or if both have come while the process was paused.
pub async fn unless<F: Future>(end: impl Future, future: F) -> Option<F::Output> {
    match select(pin!(end), pin!(future)).await {
        Either::Left(_) => None,
        Either::Right((result, _)) => Some(result),
    }
}

/// The results of jobs, in the order of their ends. At most `limit` jobs run at a time, and a job is taken from `jobs`
/// only when it can start. Use `collect` to await all jobs, or `try_collect` to drop the other jobs at the first error.
pub fn in_parallel<'a, F>(limit: usize, jobs: impl Iterator<Item = F> + Send + 'a) -> BoxStream<'a, F::Output>
where
    F: Future + Send + 'a,
{
    let mut results = stream::iter(jobs).buffer_unordered(limit);
    stream::poll_fn(move |context| {
        let next = results.poll_next_unpin(context);
        if next.is_pending() {
            // Only a job that was woken is polled, and names its phase.
            suggest(Phase::Store);
        }
        next
    })
    .boxed()
}
