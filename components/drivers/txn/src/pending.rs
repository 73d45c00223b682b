//! The future that the API returns. Asynchronous code awaits it, and other code blocks on it with `wait`.

use std::pin::Pin;
use std::task::{Context, Poll};

use crate::error::{Error, WatchError};

/// An operation that has not finished yet. It runs while it is awaited or [waited for](Self::wait).
#[must_use = "nothing happens until this is awaited or waited for"]
pub struct Pending<F: ?Sized>(pub(crate) Pin<Box<F>>);

/// One operation of a transaction.
pub type TxnOperation<'a, T> = Pending<dyn Future<Output = Result<T, Error>> + Send + 'a>;

/// An operation that opens a watch, or that sets or removes a *hold*. A hold keeps GC from deleting the old versions
/// that a watch needs to resume.
pub type WatchOperation<T> = Pending<dyn Future<Output = Result<T, WatchError>> + Send>;

impl<F: Future + ?Sized> Pending<F> {
    #[doc(hidden)]
    pub fn new(future: Pin<Box<F>>) -> Self {
        Self(future)
    }

    /// Blocks the calling thread until the work is done.
    ///
    /// # Panics
    /// Inside of another `wait`, or of another executor of the `futures` crate. So the closure of `transact` must use
    /// `.await`, and not `wait`.
    pub fn wait(self) -> F::Output {
        futures::executor::block_on(self.0)
    }
}

impl<F: Future + ?Sized> Future for Pending<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context)
    }
}
