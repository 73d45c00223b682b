//! One gRPC stream of a watch. Its *reader* fetches committed changes from the regions' leaders, and its *cursor* is
//! the position after the last response.
//!
//! gRPC polls the stream only while the client's flow-control window has room, and only then does the reader run (W18).
//! If the client reads nothing for a while, a task drops the reader. The next poll opens a new reader at the cursor.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use prost::Message;
use proto::feed::WatchResponse;
use store::MemoryBudget;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;
use txn::watch::{Batch, ByteWatch, Cursor, Spare, Stall, Start, WatchOptions};
use types::{ClusterId, KeyRange};

use super::messages::{BATCH_BYTES, response_of, status_of};
use crate::access::Access;
use crate::activity::Source;
use crate::kv::evaluate::Evaluator;
use crate::kv::limits::outgoing::Reservations;
use crate::kv::streams::Place;
use crate::kv::txn::Transactions;
use crate::notices::authorize_watch;

/// Opening a reader takes at most this time. Nothing polls the stream meanwhile, so it must be less than [`UNREAD`].
const OPENING: Duration = Duration::from_secs(4);
/// A stream that gRPC has not polled for this time drops its reader. That frees the reader's memory, and lets the
/// stores stop recording the commits of its range for it.
const UNREAD: Duration = Duration::from_secs(5);
const _: () = assert!(OPENING.as_millis() < UNREAD.as_millis(), "a stream that opens must not count as unread");
/// Replaces `UNREAD` for a reader that catches up on old changes, and has got a permit for extra memory from the
/// server's shared budget. Dropping that reader would waste the scan that has planned the catch-up.
const UNREAD_WITH_PERMIT: Duration = Duration::from_secs(60);
/// After its last poll, a stream protects the versions after its cursor from GC for this many times `gc.life-time`. Its
/// client may still be working through a full flow-control window of responses.
const UNREAD_LIVES: u32 = 6;
/// A stream ends when its server has not reached a region's leader, or the coordinator, for this time. Another server
/// may reach them.
const CUT_OFF: Duration = Duration::from_secs(5);

/// Opens the readers of a stream.
#[derive(Clone)]
pub(super) struct Opener {
    pub(super) transactions: Transactions,
    pub(super) cluster: ClusterId,
    pub(super) range: KeyRange,
    pub(super) options: WatchOptions,
}

impl Opener {
    async fn open(self, start: Start) -> Result<ByteWatch, Status> {
        let client = self.transactions.client();
        let opening = async {
            // Refuse a start in the future. Such a watch would send no batch, so its client could not tell it from a
            // server that hangs.
            if let Start::After(after) = start {
                let now = client.timestamp().await.map_err(|error| status_of(error.into()))?;
                if after > now {
                    let reason = format!("timestamp {after} lies in the future: the cluster's time is {now}");
                    return Err(Status::invalid_argument(reason));
                }
            }
            client.watch(self.cluster, self.range, start, self.options).await.map_err(status_of)
        };
        let late = |_| Err(Status::unavailable("the coordinator or a store does not answer this server"));
        timeout(OPENING, opening).await.unwrap_or_else(late)
    }

    fn resume(self, cursor: Cursor) -> Batches {
        stream::once(self.open(Start::Resume(cursor))).map_ok(batches).try_flatten().boxed()
    }
}

type Batches = BoxStream<'static, Result<Batch, Status>>;

fn batches(watch: ByteWatch) -> Batches {
    watch.map_err(status_of).boxed()
}

/// The state that a stream shares with its task `tend`.
struct Shared {
    reader: Option<Batches>,
    /// The position after the last response.
    cursor: Cursor,
    polled: Instant,
    place: Place,
}

/// The responses to one `Watch`. gRPC ends the stream at its first error.
pub(super) struct WatchStream {
    shared: Arc<Mutex<Shared>>,
    opener: Opener,
    access: Access,
    has_begun: bool,
    misses_range_deletes: bool,
    cut_off_since: Option<Instant>,
    evaluator: Arc<Evaluator>,
    reservations: Reservations,
}

impl WatchStream {
    pub(super) async fn open(
        opener: Opener,
        start: Start,
        place: Place,
        access: Access,
        evaluator: Arc<Evaluator>,
    ) -> Result<Self, Status> {
        let watch = opener.clone().open(start).await?;
        let cursor = watch.cursor().cloned().ok_or_else(|| Status::unavailable("the cluster's time has gone back"))?;
        let shared =
            Arc::new(Mutex::new(Shared { reader: Some(batches(watch)), cursor, polled: Instant::now(), place }));
        tokio::spawn(tend(Arc::downgrade(&shared), opener.clone(), Arc::clone(&evaluator)));
        Ok(Self {
            shared,
            opener,
            access,
            has_begun: false,
            misses_range_deletes: false,
            cut_off_since: None,
            evaluator,
            reservations: Reservations::default(),
        })
    }

    /// Returns the list into which the stream puts the memory reservations of its large responses.
    pub(super) fn reservations(&self) -> Reservations {
        self.reservations.clone()
    }

    fn poll_reader(&mut self, cx: &mut Context<'_>) -> Poll<Result<Batch, Status>> {
        let shared = &mut *self.shared.lock();
        shared.polled = Instant::now();
        let resume = || self.opener.clone().resume(shared.cursor.clone());
        let next = ready!(shared.reader.get_or_insert_with(resume).poll_next_unpin(cx));
        let batch = next.ok_or_else(|| Status::unavailable("the watch has ended"))??;
        shared.place.note(batch.stall.as_ref().map(Stall::to_string));
        shared.cursor = batch.cursor.clone();
        Poll::Ready(Ok(batch))
    }

    fn respond(&mut self, batch: Batch) -> Result<WatchResponse, Status> {
        let cut_off = batch.stall.as_ref().filter(|stall| !matches!(stall, Stall::Lock { .. }));
        self.cut_off_since = cut_off.map(|_| self.cut_off_since.unwrap_or_else(Instant::now));
        if let Some((stall, _)) = cut_off.zip(self.cut_off_since).filter(|(_, since)| since.elapsed() >= CUT_OFF) {
            return Err(Status::unavailable(stall.to_string()));
        }

        self.misses_range_deletes |= batch.misses_range_deletes;
        let response = WatchResponse { misses_range_deletes: self.misses_range_deletes, ..response_of(batch) };
        let bytes = response.encoded_len();
        // A response with a large value exceeds the memory that is planned for a stream. So it reserves memory like the
        // large answer of a scan.
        if bytes > 2 * BATCH_BYTES {
            let reservation = self.evaluator.answers.reserve();
            reservation.take(bytes).map_err(|error| Status::resource_exhausted(error.to_string()))?;
            self.reservations.add(Some(reservation));
        }
        if let Some(first) = response.changes.first() {
            self.evaluator.activity.report_events(&self.access, Source::Main, &first.key, bytes);
        }
        self.evaluator.metrics.watched_changes.inc_by(response.changes.len() as u64);
        Ok(response)
    }
}

impl Stream for WatchStream {
    type Item = Result<WatchResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        // The first response has only a cursor, so that a client can save its start before it uses a change.
        if !this.has_begun {
            this.has_begun = true;
            let cursor = this.shared.lock().cursor.to_bytes();
            return Poll::Ready(Some(Ok(WatchResponse { cursor, ..WatchResponse::default() })));
        }
        let batch = ready!(this.poll_reader(cx));
        // Check the rights after the read, so that no commit that follows a revocation is sent. An idle reader has a
        // batch each second, so an idle stream is checked too (J7).
        authorize_watch(&mut this.access, &this.opener.range)?;
        Poll::Ready(Some(batch.and_then(|batch| this.respond(batch))))
    }
}

/// Looks after a stream until it ends: records its lag, protects the versions after its cursor from GC while the client
/// is slow, and drops a reader that is not polled. A stream whose client reads is polled each second, because an idle
/// reader repeats its last resolved ts.
async fn tend(shared: Weak<Mutex<Shared>>, opener: Opener, evaluator: Arc<Evaluator>) {
    let client = opener.transactions.client();
    loop {
        sleep(UNREAD / 2).await;
        let Some(shared) = shared.upgrade() else { return };
        let mut shared = shared.lock();
        let lag = client.age_of(shared.cursor.timestamp());
        shared.place.note_lag(lag);
        let unread = shared.polled.elapsed();
        let life_time = opener.transactions.tasks().map_or(Duration::ZERO, |(config, _)| config.life_time);
        if unread >= UNREAD / 2 && unread / UNREAD_LIVES < life_time {
            tokio::spawn(client.keep_history(&shared.cursor));
        }
        let has_permit = opener.options.spare.as_ref().is_some_and(Spare::has_lent);
        let unread_timeout = if has_permit { UNREAD_WITH_PERMIT } else { UNREAD };
        if unread >= unread_timeout && shared.reader.is_some() {
            shared.reader = None;
            shared.place.note(None);
            evaluator.metrics.paused_watches.inc();
        }
    }
}
