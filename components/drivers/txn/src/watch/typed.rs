//! A watch whose changes have the types of a table.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::{Stream, StreamExt};
use types::Timestamp;

use super::batch::{Batch, Change, Previous};
use super::cursor::Cursor;
use super::handle::WatchHandle;
use super::stream::ByteWatch;
use crate::error::{Error, WatchError};
use crate::typed::{Codec, TypedRange};

/// The changes of a range or a table, as [batches](Batch). It is a `Stream` of the crate `futures`, and ends only after
/// an error. A watch works only while it is read. So it may rest for any time at no cost, as long as its history lasts.
///
/// In a table, a change that does not decode gives [`Error::Undecodable`] in [`WatchError::Failed`].
/// That error alone does not end the watch. Read on to skip the change: the next batch lacks it. If only the previous
/// value does not decode, the batch has the change without that value.
#[must_use = "a watch does nothing until it is read"]
pub struct Watch<K = Bytes, V = Bytes> {
    watch: ByteWatch,
    /// The errors of a batch that are not given out yet, and that batch.
    delayed: Option<(VecDeque<Error>, Batch)>,
    codec: Codec<K, V>,
    /// Only in a watch of bytes.
    pass_on: Option<PassOn<K, V>>,
}

/// Gives a batch out as it is, without a copy.
type PassOn<K, V> = fn(Batch) -> Batch<K, V>;

impl<K, V> Watch<K, V> {
    /// `watch` must have this range.
    #[doc(hidden)]
    pub fn new(watch: ByteWatch, range: &TypedRange<K, V>) -> Self
    where
        K: 'static,
        V: 'static,
    {
        let identity: PassOn<Bytes, Bytes> = |batch| batch;
        let pass_on = (&identity as &dyn Any).downcast_ref::<PassOn<K, V>>().copied();
        Self { watch, delayed: None, codec: range.codec, pass_on: pass_on.filter(|_| range.codec.is_plain) }
    }

    /// The next batch; `None` after an error that ends the watch. A future that is dropped loses no batch.
    pub async fn next(&mut self) -> Option<Result<Batch<K, V>, WatchError>> {
        StreamExt::next(self).await
    }

    /// An iterator that blocks the calling thread for each batch, as a rule for at most a second.
    ///
    /// # Panics
    /// Inside of another `wait`, or of another executor of the `futures` crate.
    pub fn wait(self) -> impl Iterator<Item = Result<Batch<K, V>, WatchError>> + Send {
        futures::executor::block_on_stream(self)
    }

    /// The watch shows the changes above this timestamp. With `Start::Now` and `Start::Snapshot` it is a new one.
    pub fn start(&self) -> Timestamp {
        self.watch.start()
    }

    /// The cursor of the last batch, or before the first batch that of the start. `None` while the start lies in the
    /// future, and between a change that does not decode and its batch.
    pub fn cursor(&self) -> Option<&Cursor> {
        self.watch.cursor().filter(|_| self.delayed.is_none())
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

impl<K, V> Stream for Watch<K, V> {
    type Item = Result<Batch<K, V>, WatchError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let (mut errors, batch) = match self.delayed.take() {
            Some(delayed) => delayed,
            None => {
                let Some(batch) = ready!(self.watch.poll_next_unpin(context)?) else { return Poll::Ready(None) };
                if let Some(pass_on) = self.pass_on {
                    return Poll::Ready(Some(Ok(pass_on(batch))));
                }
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

impl<K, V> fmt::Debug for Watch<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.watch.fmt(f)
    }
}
