//! Work that goes on while its caller does not poll.
//!
//! A program may stop polling any future and keep it: a stream between two items, or a pinned branch of `select!`.
//! Whatever that future holds is then lost to all other callers. So a task does all work that others may wait for.

use std::panic::resume_unwind;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinError};

/// The result of a task; `None` if its runtime has ended.
pub(crate) type Outcome<T> = Shared<BoxFuture<'static, Option<T>>>;

/// A job that runs at most once at a time. Callers that come meanwhile get the result of that run.
pub(crate) struct SingleFlight<T>(Mutex<Option<(AbortHandle, Outcome<T>)>>);

impl<T> Default for SingleFlight<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone + Send + Sync + 'static> SingleFlight<T> {
    /// Joins the present run, or starts one. A run goes on to its end also without callers, so it needs a timeout.
    pub(crate) fn join(&self, job: impl FnOnce() -> BoxFuture<'static, T>) -> Outcome<T> {
        let mut last = self.0.lock();
        if let Some((_, outcome)) = last.as_ref().filter(|(task, _)| !task.is_finished()) {
            return outcome.clone();
        }
        let task = tokio::spawn(job());
        last.insert((task.abort_handle(), task.map(result).boxed().shared())).1.clone()
    }
}

/// Lets a task poll a future, until the caller drops the result. `None` if the runtime ends first.
pub(crate) async fn in_task<T: Send + 'static>(work: BoxFuture<'static, T>) -> Option<T> {
    let task = tokio::spawn(work);
    let _abort = AbortOnDrop(task.abort_handle());
    result(task.await)
}

/// Ends a task when it is dropped.
pub(crate) struct AbortOnDrop(pub(crate) AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Passes a panic on.
fn result<T>(joined: Result<T, JoinError>) -> Option<T> {
    joined.map_err(|error| error.try_into_panic().map(resume_unwind)).ok()
}
