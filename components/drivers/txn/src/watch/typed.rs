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

    fn changes(&self, batch: &Batch, errors: &mut VecDeque<Error>) -> Vec<Change<K, V>> {
        batch.changes.iter().filter_map(|change| self.change(change, errors)).collect()
    }

    fn change(&self, change: &Change, errors: &mut VecDeque<Error>) -> Option<Change<K, V>> {
        let mut note = |error| errors.push_back(error);
        let decode = |value| self.codec.value(&change.key, value);
        let key = self.codec.key(&change.key).map_err(&mut note).ok()?;
        let value = change.value.clone().map(decode).transpose().map_err(&mut note).ok()?;
        let typed = |Previous { value, commit }| Some(Previous { value: decode(value).map_err(note).ok()?, commit });
        let previous = change.previous.clone().and_then(typed);
        Some(Change { key, value, start: change.start, commit: change.commit, previous })
    }
}

fn with_changes<K, V>(batch: Batch, changes: Vec<Change<K, V>>) -> Batch<K, V> {
    let Batch { resolved, cursor, order, is_snapshot, misses_range_deletes, stall, .. } = batch;
    Batch { changes, resolved, cursor, order, is_snapshot, misses_range_deletes, stall }
}

impl<K, V> Stream for TypedWatch<K, V> {
    type Item = Result<Batch<K, V>, WatchError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (mut errors, batch) = match self.delayed.take() {
            Some(delayed) => delayed,
            None => {
                let Some(batch) = ready!(self.watch.poll_next_unpin(context)?) else { return Poll::Ready(None) };
                let mut errors = VecDeque::new();
                let changes = self.changes(&batch, &mut errors);
                if errors.is_empty() {
                    return Poll::Ready(Some(Ok(with_changes(batch, changes))));
                }
                (errors, batch)
            }
        };
        // The errors come first: a consumer that stops at one has no cursor behind the change (W14).
        let Some(error) = errors.pop_front() else {
            let changes = self.changes(&batch, &mut errors);
            return Poll::Ready(Some(Ok(with_changes(batch, changes))));
        };
        self.delayed = Some((errors, batch));
        Poll::Ready(Some(Err(error.into())))
    }
}
