//! A watch whose changes have the types of a table.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};

use super::batch::{Batch, Change, Previous};
use super::error::WatchError;
use super::handle::WatchHandle;
use super::stream::Watch;
use crate::error::Error;
use crate::typed::{Codec, TypedRange};

/// A [`Watch`] of a table. A change that does not decode ends it, with [`Error::Undecodable`] in
/// [`WatchError::Failed`].
#[must_use = "a watch does nothing until it is read"]
pub struct TypedWatch<K, V> {
    /// `None` after the end.
    watch: Option<Watch>,
    handle: WatchHandle,
    codec: Codec<K, V>,
}

impl<K, V> TypedWatch<K, V> {
    /// `watch` must have this range.
    #[doc(hidden)]
    pub fn new(watch: Watch, range: &TypedRange<K, V>) -> Self {
        Self { handle: watch.handle(), watch: Some(watch), codec: range.codec }
    }

    /// The next batch; `None` after an error. A future that is dropped loses no batch.
    pub async fn next(&mut self) -> Option<Result<Batch<K, V>, WatchError>> {
        StreamExt::next(self).await
    }

    /// An iterator that blocks the calling thread for each batch, like [`Watch::wait`].
    pub fn wait(self) -> impl Iterator<Item = Result<Batch<K, V>, WatchError>> + Send {
        futures::executor::block_on_stream(self)
    }

    /// For other tasks: the watch's status, and marks on demand.
    pub fn handle(&self) -> WatchHandle {
        self.handle.clone()
    }

    fn batch(&self, batch: Batch) -> Result<Batch<K, V>, WatchError> {
        let Batch { changes, resolved, cursor, order, is_snapshot, misses_range_deletes, stall } = batch;
        let changes = changes.into_iter().map(|change| self.change(change)).collect::<Result<_, _>>()?;
        Ok(Batch { changes, resolved, cursor, order, is_snapshot, misses_range_deletes, stall })
    }

    fn change(&self, Change { key, value, start, commit, previous }: Change) -> Result<Change<K, V>, Error> {
        let decode = |value| self.codec.value(&key, value);
        let previous = previous.map(|Previous { value, commit }| decode(value).map(|value| Previous { value, commit }));
        let value = value.map(decode).transpose()?;
        Ok(Change { key: self.codec.key(&key)?, value, start, commit, previous: previous.transpose()? })
    }
}

impl<K, V> Stream for TypedWatch<K, V> {
    type Item = Result<Batch<K, V>, WatchError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(watch) = &mut self.watch else { return Poll::Ready(None) };
        let item = ready!(watch.poll_next_unpin(context)).map(|batch| self.batch(batch?));
        // A watch never skips a change (W14).
        if !matches!(item, Some(Ok(_))) {
            self.watch = None;
        }
        Poll::Ready(item)
    }
}
