//! Sends the answers of all watch streams to their clients, within one limit of memory (E6).
//!
//! A connection asks for more bytes only while its client reads, and bytes that it has got cannot be taken back. So
//! each stream has a task, which holds the answers and hands them to the connection in small pieces. If a client stops
//! reading while other streams wait for memory, the task ends that stream and frees the memory.
//!
//! A *share* is the part of the memory that one stream holds. If the events of a revision do not fit, the stream drops
//! them, waits for a share of their size, and reads the revision again.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::http::Version;
use bytes::Bytes;
use etcd::WatchStream;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use observe::metrics::etcd::{EtcdFailure, EtcdMetrics};
use observe::prometheus::IntCounter;
use proto::etcdserverpb::WatchResponse;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, mpsc};
use tokio::time::{Instant, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::wire::{Wire, status};
use crate::access::Access;
use crate::activity::{Activity, Source};

/// Each stream may hold this many bytes of answers without a share, so that small events pass while large ones wait.
/// This is also the size of a piece on HTTP/2.
const FREE_BYTES: usize = 16 << 10;
/// While another stream waits for memory, a client with a share must read this many bytes (a *stride*) within
/// [`STALL_TIMEOUT`].
const STRIDE_BYTES: usize = 256 << 10;
/// The time for one stride. It is divided by the number of waiting streams, so that a long queue of unread streams ends
/// soon.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A stalled stream checks at this interval whether others wait. This is also the least time that a stride gets.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// A stream that has waited for a share keeps it for at most this time, while it reads the large revision again.
const GRANT_TIMEOUT: Duration = Duration::from_secs(30);

type Pieces = mpsc::Sender<Result<Bytes, Status>>;

/// The memory for the answers of watches.
pub(crate) struct Outbox {
    /// One permit is one byte. Streams get their shares in the order in which they ask.
    memory: Semaphore,
    /// A second budget of the same size, for large answers that an HTTP/1 connection holds as one chunk.
    chunks: Arc<Semaphore>,
    max_bytes: usize,
    waiting: AtomicUsize,
    given_up: IntCounter,
    activity: Arc<Activity>,
}

impl Outbox {
    pub(crate) fn new(max_bytes: usize, metrics: &EtcdMetrics, activity: Arc<Activity>) -> Arc<Self> {
        let given_up = metrics.failures[EtcdFailure::Bound].clone();
        let chunks = Arc::new(Semaphore::new(max_bytes));
        Arc::new(Self {
            memory: Semaphore::new(max_bytes),
            chunks,
            max_bytes,
            waiting: AtomicUsize::new(0),
            given_up,
            activity,
        })
    }

    /// Starts the task of a watch stream, and returns the encoded answers. They end with the stream's error, or with
    /// the output of `failed`.
    pub(super) fn serve(
        self: &Arc<Self>,
        stream: WatchStream,
        failed: BoxFuture<'static, Status>,
        wire: Wire,
        version: Version,
        access: Access,
    ) -> BoxStream<'static, Result<Bytes, Status>> {
        let has_chunks = version < Version::HTTP_2;
        let (pieces, body) = mpsc::channel(1);
        let outbox = Arc::clone(self);
        tokio::spawn(async move {
            let end = tokio::select! {
                end = outbox.pump(stream, wire, has_chunks, &pieces, &access) => end,
                end = failed => end,
                () = pieces.closed() => return,
            };
            let _ = pieces.send(Err(end)).await;
        });
        ReceiverStream::new(body).boxed()
    }

    async fn pump(
        &self,
        mut stream: WatchStream,
        wire: Wire,
        has_chunks: bool,
        pieces: &Pieces,
        access: &Access,
    ) -> Status {
        let mut share = Share { outbox: self, permit: None, used: 0, lacking: 0 };
        let mut grant_end = Instant::now();
        let encode = |answer: WatchResponse| {
            let encoded = wire.encode(&answer, true);
            if let Some(first) = answer.events.first().and_then(|event| event.kv.as_ref()) {
                self.activity.report_events(access, Source::Etcd, &first.key, encoded.len());
            }
            encoded
        };
        loop {
            let has_grant = share.permit.is_some();
            let mut memory = |bytes: usize| share.take(bytes);
            let next = stream.next(&mut memory);
            let answers = if has_grant { timeout_at(grant_end, next).await.ok() } else { Some(next.await) };
            let mut encoded: Vec<Bytes> = match answers.transpose() {
                Ok(answers) => answers.into_iter().flatten().map(encode).collect(),
                Err(error) => return status(&error),
            };
            if wire == Wire::Grpc && encoded.len() > 1 {
                encoded = vec![encoded.concat().into()];
            }
            let is_sent = self.send(encoded, has_chunks, share.permit.is_some(), pieces).await;
            if !is_sent {
                self.given_up.inc();
                return Status::unavailable(
                    "raftyard: the watch was not read while others waited for its memory: watch again from the next revision",
                );
            }
            // Give the share up when the stream has caught up, or after the timeout. The watch that needed the share
            // may have been cancelled, and an idle stream must not keep the memory from the others.
            let lacking = share.renew(has_grant && (!stream.is_behind() || Instant::now() >= grant_end));
            if lacking > 0 {
                // Try without a wait first. A stream that counts as waiting, even for a moment, may cause a slow stream
                // to be ended.
                share.permit = self.try_share(lacking);
                if share.permit.is_none() {
                    share.permit = Some(self.wait_for_share(lacking).await);
                }
                grant_end = Instant::now() + GRANT_TIMEOUT;
            }
        }
    }

    /// Hands the messages to the connection in pieces. Returns false if the stream has a share, and its client reads
    /// too slowly while others wait.
    async fn send(&self, messages: Vec<Bytes>, has_chunks: bool, has_share: bool, pieces: &Pieces) -> bool {
        let mut since = Instant::now();
        let mut stride = 0;
        for message in messages {
            let (piece_bytes, message) = if has_chunks { self.as_chunk(message).await } else { (FREE_BYTES, message) };
            for piece in message.chunks(piece_bytes) {
                let mut has_room = !has_share;
                while !has_room {
                    has_room = timeout(LOOK_INTERVAL, pieces.reserve()).await.is_ok();
                    if self.is_overdue(since) {
                        return false;
                    }
                }
                // Copy the piece. A slice would keep the whole message in memory while the connection holds the piece.
                let owned = if piece.len() == message.len() { message.clone() } else { Bytes::copy_from_slice(piece) };
                let _ = pieces.send(Ok(owned)).await;
                stride += piece.len();
                if stride >= STRIDE_BYTES {
                    stride = 0;
                    since = Instant::now();
                }
            }
        }
        true
    }

    /// Prepares a message for HTTP/1, and returns the size of its pieces with it. Some clients of the JSON gateway
    /// parse each HTTP chunk as one message. So a message normally stays one piece. It is cut only if the budget
    /// `chunks` is used up by clients that do not read.
    async fn as_chunk(&self, message: Bytes) -> (usize, Bytes) {
        let permit = Arc::clone(&self.chunks).acquire_many_owned(self.permits(message.len()));
        if message.len() > STRIDE_BYTES
            && let Ok(Ok(permit)) = timeout(LOOK_INTERVAL, permit).await
        {
            return (message.len(), Bytes::from_owner(Chunk { message, _permit: permit }));
        }
        (STRIDE_BYTES, message)
    }

    fn is_overdue(&self, since: Instant) -> bool {
        let stall_timeout = STALL_TIMEOUT.checked_div(self.waiting.load(Ordering::Relaxed) as u32);
        stall_timeout.is_some_and(|stall_timeout| since.elapsed() >= stall_timeout.max(LOOK_INTERVAL))
    }

    /// Returns the permits for this many bytes. A revision that is larger than the whole memory gets all of it.
    fn permits(&self, bytes: usize) -> u32 {
        bytes.min(self.max_bytes) as u32
    }

    fn try_share(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.memory.try_acquire_many(self.permits(bytes)).ok()
    }

    async fn wait_for_share(&self, bytes: usize) -> SemaphorePermit<'_> {
        let _waiter = Waiter::new(&self.waiting);
        self.memory.acquire_many(self.permits(bytes)).await.expect("the semaphore is never closed")
    }
}

/// A message that keeps its memory permit until the connection has written it.
struct Chunk {
    message: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.message
    }
}

/// Counts a stream as waiting, until the wait ends or is cancelled.
struct Waiter<'a>(&'a AtomicUsize);

impl<'a> Waiter<'a> {
    fn new(waiting: &'a AtomicUsize) -> Self {
        waiting.fetch_add(1, Ordering::Relaxed);
        Self(waiting)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A stream's part of the memory.
struct Share<'a> {
    outbox: &'a Outbox,
    permit: Option<SemaphorePermit<'a>>,
    /// The bytes of the events in the stream's next answers.
    used: usize,
    /// The size of the revision that did not fit into the memory, or 0 if all did.
    lacking: usize,
}

impl Share<'_> {
    fn take(&mut self, bytes: usize) -> bool {
        let held = self.permit.as_ref().map_or(0, SemaphorePermit::num_permits);
        let needed = (self.used + bytes).saturating_sub(FREE_BYTES).min(self.outbox.max_bytes);
        if needed > held {
            let Some(mut more) = self.outbox.try_share(needed - held) else {
                self.lacking = bytes;
                return false;
            };
            if let Some(permit) = self.permit.take() {
                more.merge(permit);
            }
            self.permit = Some(more);
        }
        self.used += bytes;
        true
    }

    /// Resets the counts after the answers were sent. Returns the size of the share that the stream must get before it
    /// reads on, or 0.
    fn renew(&mut self, ends_grant: bool) -> usize {
        // A share that the stream has waited for stays while only small answers pass. Otherwise the large revision
        // might never get its memory.
        if self.used > FREE_BYTES || self.lacking > 0 || ends_grant {
            self.permit = None;
        }
        self.used = 0;
        Some(std::mem::take(&mut self.lacking)).filter(|lacking| *lacking > FREE_BYTES).unwrap_or(0)
    }
}
