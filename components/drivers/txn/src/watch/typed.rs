//! The watch that programs use. It decodes the keys and values of each batch into the types of a table.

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

/// The changes of a range or a table, as [batches](Batch). A watch is a `Stream` of the crate `futures`, and ends only
/// after an error. It does work only while it is read. So you may leave it unread at no cost, for as long as the
/// cluster keeps the old versions that it needs.
///
/// In a table, a change that does not decode gives [`Error::Undecodable`] in [`WatchError::Failed`]. This is the one
/// error that does not end the watch. To skip the change, continue to read: the next batch comes without it. If only
/// the previous value does not decode, the batch has the change without that value.
#[must_use = "a watch does nothing until it is read"]
pub struct Watch<K = Bytes, V = Bytes> {
    watch: ByteWatch,
    /// A batch that is held back, with those of its decoding errors that have not been delivered yet.
    delayed: Option<(VecDeque<Error>, Batch)>,
    codec: Codec<K, V>,
    /// The shortcut past the decoding. It is set only if the keys and values are plain bytes.
    pass_on: Option<PassOn<K, V>>,
}

/// Returns a batch as it is, without a copy.
type PassOn<K, V> = fn(Batch) -> Batch<K, V>;

impl<K, V> Watch<K, V> {
    /// Gives a watch the types of `range`. `watch` must have been opened for this range.
    #[doc(hidden)]
    pub fn new(watch: ByteWatch, range: &TypedRange<K, V>) -> Self
    where
        K: 'static,
        V: 'static,
    {
        let identity: PassOn<Bytes, Bytes> = |batch| batch;
        let pass_on =
            if range.codec.is_plain { (&identity as &dyn Any).downcast_ref::<PassOn<K, V>>().copied() } else { None };
        Self { watch, delayed: None, codec: range.codec, pass_on }
    }

    /// Returns the next batch, or `None` after an error that ends the watch. Dropping the future loses no batch.
    pub async fn next(&mut self) -> Option<Result<Batch<K, V>, WatchError>> {
        StreamExt::next(self).await
    }

    /// Returns an iterator that blocks the calling thread for each batch, normally for at most a second.
    ///
    /// # Panics
    /// Inside of another `wait`, or of another executor of the `futures` crate.
    pub fn wait(self) -> impl Iterator<Item = Result<Batch<K, V>, WatchError>> + Send {
        futures::executor::block_on_stream(self)
    }

    /// Returns the timestamp above which the watch shows changes. With `Start::Now` and `Start::Snapshot`, it was taken
    /// when the watch was opened.
    pub fn start(&self) -> Timestamp {
        self.watch.start()
    }

    /// Returns the cursor of the last batch, or before the first batch the cursor of the start. Returns `None` while
    /// the start lies in the future, and from an `Undecodable` error until the batch that it belongs to.
    pub fn cursor(&self) -> Option<&Cursor> {
        if self.delayed.is_some() { None } else { self.watch.cursor() }
    }

    /// Returns a handle, with which other tasks can see the watch's status and request a resolved timestamp.
    pub fn handle(&self) -> WatchHandle {
        self.watch.handle()
    }

    fn changes(&self, batch: &Batch, errors: &mut VecDeque<Error>) -> Vec<Change<K, V>> {
        let mut decoded = Vec::new();
        for change in &batch.changes {
            if let Some(change) = self.change(change, errors) {
                decoded.push(change);
            }
        }
        decoded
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
        // Deliver the errors before their batch. A consumer that stops at an error then has no cursor past the
        // undecodable change, and so cannot skip it by accident (W14).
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
