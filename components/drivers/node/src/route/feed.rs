//! Items that come one by one: a stream that can also be waited for.

use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{BoxStream, Stream, StreamExt};

/// The pairs of a scan, or the events of a store. It is a `Stream` of the crate `futures`, on any runtime.
#[must_use = "a feed does nothing until it is read"]
pub struct Feed<T>(BoxStream<'static, T>);

impl<T> Feed<T> {
    /// The items of a stream.
    #[doc(hidden)]
    pub fn new(stream: impl Stream<Item = T> + Send + 'static) -> Self {
        Self(stream.fuse().boxed())
    }

    /// The next item; `None` after the last. A future that is dropped loses no item.
    pub async fn next(&mut self) -> Option<T> {
        self.0.next().await
    }

    /// An iterator that blocks the calling thread for each item, like [`Operation::wait`](super::Operation::wait).
    pub fn wait(self) -> impl Iterator<Item = T> + Send {
        futures::executor::block_on_stream(self)
    }
}

impl<T> Stream for Feed<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_next_unpin(context)
    }
}
