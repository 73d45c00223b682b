//! A watch as a `Stream` of batches. This file opens a watch, and repeats an empty batch each second (the *beat*) while
//! the reader, which fetches the changes, has nothing to deliver.
//!
//! A `planted!` hook switches on a deliberate bug for mutation tests. All hooks are off in production.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::try_join;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use layer::{BoxFuture, Host};
use mvcc::Mvcc;
use types::{ClusterId, KeyRange, Timestamp, planted};

use super::batch::Batch;
use super::cursor::{Cursor, MAX_BOUND_BYTES, Point, Position, Scan};
use super::handle::WatchHandle;
use super::hold::{Renewal, check_history};
use super::options::{Order, Start, WatchOptions};
use super::reader::Reader;
use super::stores::Stores;
use crate::client::Client;
use crate::error::WatchError;

/// The longest time for which a consumer waits for a batch.
const BEAT: Duration = Duration::from_secs(1);

/// A [`Watch`](super::Watch) whose keys and values are plain bytes.
#[must_use = "a watch does nothing until it is read"]
pub struct ByteWatch {
    /// The batches of the reader. `None` after the watch has ended.
    batches: Option<BoxStream<'static, Result<Batch, WatchError>>>,
    host: Host<Mvcc>,
    handle: WatchHandle,
    start: Timestamp,
    renewal: Option<Renewal>,
    /// The last batch without its changes, which the beat repeats. `None` while the watch's start lies in the future,
    /// because a resume refuses a cursor that lies in the future.
    repeat: Option<Batch>,
    beat: Option<BoxFuture<'static, ()>>,
}

impl Client {
    /// Opens a watch of a range. The watch's start is fixed when the future completes. `cluster` is this cluster's id,
    /// which goes into the cursors.
    ///
    /// The client's timeout bounds the opening, and the wait for the upgrade of a store. All other waits of a watch
    /// have no end.
    ///
    /// # Errors
    /// `HistoryGone`, `OtherCluster`, `Invalid`; `Failed` when the coordinator does not answer within the timeout.
    pub fn watch(
        &self,
        cluster: ClusterId,
        range: KeyRange,
        start: Start,
        options: WatchOptions,
    ) -> BoxFuture<'_, Result<ByteWatch, WatchError>> {
        Box::pin(self.open_watch(cluster, range, start, options))
    }

    /// Widens a range to the borders of the regions that it touches, according to the region cache.
    ///
    /// # Errors
    /// `Failed` when a region is not found within the timeout.
    #[doc(hidden)]
    pub async fn regions_of(&self, range: KeyRange) -> Result<KeyRange, WatchError> {
        let ((_, first), (_, last)) =
            try_join(self.cluster().locate(&range.start), self.cluster().locate(&range.end)).await?;
        let is_at_border = range.end.is_empty() || last.start == range.end;
        Ok(KeyRange::new(first.start, if is_at_border { range.end } else { last.end }))
    }

    async fn open_watch(
        &self,
        cluster: ClusterId,
        range: KeyRange,
        start: Start,
        options: WatchOptions,
    ) -> Result<ByteWatch, WatchError> {
        check(cluster, &range, &start)?;
        let birth = self.birth().await?;
        let named_birth = if self.cluster().oracle().has_chosen_id() { birth } else { Timestamp::ZERO };
        match &start {
            Start::Resume(cursor) if cursor.birth != named_birth => {
                return Err(WatchError::OtherCluster { cursor: cursor.cluster, cluster });
            }
            // A timestamp from before this cluster's first one (its birth) comes from another cluster (W21). The
            // exception is a small number without a physical part, which asks for the whole history.
            Start::After(after) if *after < birth && after.physical_ms() > 0 => {
                return Err(WatchError::HistoryGone { oldest: birth });
            }
            _ => {}
        }
        let is_new = matches!(start, Start::Now | Start::Snapshot);
        let mut stores = Stores::new(self.cluster(), range.clone());
        if !options.slow {
            stores.subscribe().await;
        }
        // Take the start timestamp after subscribing. A subscribed store lists the range's commits in memory. These
        // lists then reach back to the start, and the watch needs no scan.
        let now = self.timestamp().await?;
        let position = match start {
            Start::Now => Position::At(Point::mark(now)),
            Start::Snapshot => Position::Scanning(Scan::snapshot(&range, now)),
            Start::After(timestamp) => Position::At(Point::mark(timestamp)),
            // A resumed scan would read at the cursor's timestamp, and so declare the range complete up to a time that
            // the TSO has not reached. A later commit could then get a timestamp below that (W1).
            Start::Resume(cursor) if cursor.position.newest() > now => {
                return Err(WatchError::invalid(FROM_THE_FUTURE));
            }
            Start::Resume(cursor) => cursor.position,
        };
        planted!("cursor-without-key", position = Position::At(Point::mark(position.newest())));
        let cursor = Cursor { cluster, birth: named_birth, range, position };
        let start = cursor.timestamp();
        let renewal = match &options.hold {
            Some(hold) => Some(Renewal::begin(self, hold, start).await?),
            None if is_new => None,
            None => check_history(self.cluster(), &cursor.range, start).await.map(|()| None)?,
        };
        let repeat = (start <= now).then(|| empty(&cursor, None));
        let handle = WatchHandle::new();
        let reader = Reader::new(self.cluster(), stores, cursor, options, handle.clone());
        let batches = stream::unfold(reader, |mut reader| async move { Some((reader.next().await, reader)) });
        Ok(ByteWatch {
            batches: Some(batches.boxed()),
            host: self.host().clone(),
            handle,
            start,
            renewal,
            repeat,
            beat: None,
        })
    }
}

const FROM_THE_FUTURE: &str = "the cursor lies in this cluster's future, so it comes from another cluster with the same id: begin again with a snapshot";

fn check(cluster: ClusterId, range: &KeyRange, start: &Start) -> Result<(), WatchError> {
    let reason = match start {
        _ if range.start.len().max(range.end.len()) > MAX_BOUND_BYTES => {
            format!("a bound of the range is longer than the longest key, {} bytes", mvcc::MAX_KEY_BYTES)
        }
        _ if range.is_empty() => format!("the range {range} has no key: give an end above the start, or an empty end"),
        Start::After(timestamp) if !timestamp.is_finite() => "no commit follows the largest timestamp".to_owned(),
        Start::Resume(cursor) if cursor.cluster != cluster => {
            return Err(WatchError::OtherCluster { cursor: cursor.cluster, cluster });
        }
        Start::Resume(cursor) if cursor.range != *range => {
            format!("the cursor belongs to the range {}, and not to {range}: resume with its own range", cursor.range)
        }
        _ => return Ok(()),
    };
    Err(WatchError::Invalid { reason })
}

/// Returns a batch without changes at a cursor.
fn empty(cursor: &Cursor, resolved: Option<Timestamp>) -> Batch {
    let scan = if let Position::Scanning(scan) = &cursor.position { Some(scan) } else { None };
    Batch {
        changes: Vec::new(),
        resolved,
        cursor: cursor.clone(),
        order: if scan.is_some() { Order::Key } else { Order::Commit },
        is_snapshot: scan.is_some_and(|scan| scan.is_snapshot),
        misses_range_deletes: false,
        stall: None,
    }
}

impl ByteWatch {
    /// Returns the next batch, or `None` after an error. Dropping the future loses no batch.
    pub async fn next(&mut self) -> Option<Result<Batch, WatchError>> {
        StreamExt::next(self).await
    }

    /// Returns the timestamp above which the watch shows changes. With `Start::Now` and `Start::Snapshot`, it was taken
    /// when the watch was opened.
    pub fn start(&self) -> Timestamp {
        self.start
    }

    /// Returns the cursor of the last batch, or before the first batch the cursor of the start. Returns `None` while
    /// the start lies in the future.
    pub fn cursor(&self) -> Option<&Cursor> {
        self.repeat.as_ref().map(|last| &last.cursor)
    }

    /// Returns a handle, with which other tasks can see the watch's status and request a resolved timestamp.
    pub fn handle(&self) -> WatchHandle {
        self.handle.clone()
    }

    /// Returns the last batch again, without its changes, when the consumer has waited for a second.
    fn poll_beat(&mut self, context: &mut Context<'_>) -> Poll<Batch> {
        let Some(repeat) = &self.repeat else { return Poll::Pending };
        ready!(self.beat.get_or_insert_with(|| self.host.sleep(BEAT)).poll_unpin(context));
        let stall = self.handle.stall_of_beat();
        Poll::Ready(Batch { stall, misses_range_deletes: self.handle.misses_range_deletes(), ..repeat.clone() })
    }
}

impl Stream for ByteWatch {
    type Item = Result<Batch, WatchError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let watch = self.get_mut();
        let Some(batches) = &mut watch.batches else { return Poll::Ready(None) };
        let refusal = watch.renewal.as_mut().and_then(|renewal| {
            renewal.poll(watch.repeat.as_ref().map_or(watch.start, |last| last.cursor.timestamp()), context)
        });
        let polled = match refusal {
            Some(refusal) => Poll::Ready(Some(Err(refusal))),
            None => batches.poll_next_unpin(context),
        };
        let next = match polled {
            Poll::Ready(next) => next,
            Poll::Pending => Some(Ok(ready!(watch.poll_beat(context)))),
        };
        watch.beat = None;
        if let Some(Ok(batch)) = &next {
            watch.repeat = Some(empty(&batch.cursor, batch.resolved));
            if let Some(mark) = batch.resolved {
                watch.handle.note_mark(mark);
            }
        } else {
            watch.batches = None;
            watch.handle.end();
        }
        Poll::Ready(next)
    }
}

impl Drop for ByteWatch {
    fn drop(&mut self) {
        self.handle.end();
    }
}

impl fmt::Debug for ByteWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("start", &self.start).field("status", &self.handle.status()).finish()
    }
}
