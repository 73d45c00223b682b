//! A watch whose changes have the types of a table.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};

use super::batch::{Batch, Change, Previous};
use super::error::WatchError;
use super::handle::WatchHandle;
use super::stream::Watch;
use crate::error::Error;
use crate::typed::{Codec, TypedRange};

/// A [`Watch`] of a table. A change that does not decode gives [`Error::Undecodable`] in [`WatchError::Failed`].
///
/// That error alone does not end the watch. Read on to skip the change: the next batch lacks it. If only the previous
/// value does not decode, the batch has the change without that value.
#[must_use = "a watch does nothing until it is read"]
pub struct TypedWatch<K, V> {
    watch: Watch,
    /// The errors of a batch that are not given out yet, and that batch.
    delayed: Option<(VecDeque<Error>, Batch)>,
    codec: Codec<K, V>,
}

impl<K, V> TypedWatch<K, V> {
    /// `watch` must have this range.
    #[doc(hidden)]
    pub fn new(watch: Watch, range: &TypedRange<K, V>) -> Self {
        Self { watch, delayed: None, codec: range.codec }
    }

    /// The next batch; `None` after an error that ends the watch. A future that is dropped loses no batch.
    pub async fn next(&mut self) -> Option<Result<Batch<K, V>, WatchError>> {
        StreamExt::next(self).await
    }

    /// An iterator that blocks the calling thread for each batch, like [`Watch::wait`].
    pub fn wait(self) -> impl Iterator<Item = Result<Batch<K, V>, WatchError>> + Send {
        futures::executor::block_on_stream(self)
    }

    /// For other tasks: the watch's status, and marks on demand.
    pub fn handle(&self) -> WatchHandle {
        self.watch.handle()
    }

    fn batch(&self, batch: Batch, errors: &mut VecDeque<Error>) -> Batch<K, V> {
        let Batch { changes, resolved, cursor, order, is_snapshot, misses_range_deletes, stall } = batch;
        let changes = changes.into_iter().filter_map(|change| self.change(change, errors)).collect();
        Batch { changes, resolved, cursor, order, is_snapshot, misses_range_deletes, stall }
    }

    fn change(&self, change: Change, errors: &mut VecDeque<Error>) -> Option<Change<K, V>> {
        let Change { key: stored, value, start, commit, previous } = change;
        let mut note = |error| errors.push_back(error);
        let decode = |value| self.codec.value(&stored, value);
        let key = self.codec.key(&stored).map_err(&mut note).ok()?;
        let value = value.map(decode).transpose().map_err(&mut note).ok()?;
        let previous = previous.map(|Previous { value, commit }| decode(value).map(|value| Previous { value, commit }));
        Some(Change { key, value, start, commit, previous: previous.and_then(|previous| previous.map_err(note).ok()) })
    }
}

impl<K, V> Stream for TypedWatch<K, V> {
    type Item = Result<Batch<K, V>, WatchError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (mut errors, batch) = match self.delayed.take() {
            Some(delayed) => delayed,
            None => {
                let Some(batch) = ready!(self.watch.poll_next_unpin(context)?) else { return Poll::Ready(None) };
                let mut errors = VecDeque::new();
                let typed = self.batch(batch.clone(), &mut errors);
                if errors.is_empty() {
                    return Poll::Ready(Some(Ok(typed)));
                }
                (errors, batch)
            }
        };
        // The errors come first: a consumer that stops at one has no cursor behind the change (W14).
        let Some(error) = errors.pop_front() else { return Poll::Ready(Some(Ok(self.batch(batch, &mut errors)))) };
        self.delayed = Some((errors, batch));
        Poll::Ready(Some(Err(error.into())))
    }
}
