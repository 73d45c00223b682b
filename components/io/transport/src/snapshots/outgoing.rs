//! The sending half of snapshots: one task and one connection for each.

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use proto::transport::snapshot_transport_client::SnapshotTransportClient;
use proto::transport::{SnapshotAnswer, SnapshotFrame, SnapshotOffer, snapshot_answer, snapshot_frame};
use region::RegionMessage;
use snapshot::wire::WireError;
use snapshot::{Delivery, DeliveryStep, SendError};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::codegen::BoxStream;
use types::{Instant, StoreId};

use super::pipe::pipe;
use crate::context::TransportContext;
use crate::dial::{Dial, DialError, within};
use crate::frames::Purpose;
use crate::metrics::Open;
use crate::wire;

/// Frames between the delivery and the socket. HTTP/2's own window and the delivery's bound the rest.
const FRAMES_IN_FLIGHT: usize = 1;

/// How often a delivery that waits is stepped, so that a cancelled one ends.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// A snapshot was not delivered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendSnapshotError {
    /// As many snapshots as may be are being sent.
    #[error("{0} snapshots are being sent, no more may be: try again later")]
    TooMany(usize),
    /// It was cancelled, is damaged, or is not wanted.
    #[error("snapshot given up: {0}")]
    GivenUp(String),
    /// No stream of the last few got anywhere.
    #[error("snapshot given up after {attempts} attempts without progress, the last: {cause}")]
    Unreachable {
        /// How many attempts.
        attempts: u32,
        /// Why the last one failed.
        cause: String,
    },
}

/// Why an attempt ended.
#[derive(Debug, thiserror::Error)]
enum Attempt {
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The delivery or the receiver ended the stream. Another stream may do better, after a pause.
    #[error("{0}")]
    Retry(String),
    /// No other stream would do better.
    #[error("{0}")]
    GiveUp(String),
    #[error("the store is cut off by an administrator")]
    Blocked,
}

impl From<SendError> for Attempt {
    fn from(error: SendError) -> Self {
        if error.may_retry() { Self::Retry(error.to_string()) } else { Self::GiveUp(error.to_string()) }
    }
}

impl From<Status> for Attempt {
    fn from(status: Status) -> Self {
        Self::Dial(DialError::Ended(status))
    }
}

/// One snapshot on its way, over as many streams as it takes.
pub(crate) struct OutgoingSnapshot {
    store: StoreId,
    context: Arc<TransportContext>,
    /// What each stream begins with: raft's message, and the manifest.
    offer: SnapshotOffer,
    /// `None` only while a thread that may block has it.
    delivery: Option<Delivery>,
    /// Whether the receiver said on the current stream that it has something new.
    progressed: bool,
}

impl OutgoingSnapshot {
    pub(crate) fn new(
        context: Arc<TransportContext>,
        store: StoreId,
        message: &RegionMessage,
        delivery: Delivery,
    ) -> Self {
        let offer = SnapshotOffer { message: Some(wire::encode(message)), manifest: delivery.manifest().clone() };
        Self { store, context, offer, delivery: Some(delivery), progressed: false }
    }

    /// Sends it, or gives up.
    pub(crate) async fn run(mut self) -> Result<(), SendSnapshotError> {
        let outcome = self.deliver().await;
        let delivery = self.delivery.take();
        // It removes files when it goes.
        let _ = tokio::task::spawn_blocking(move || drop(delivery)).await;
        outcome
    }

    async fn deliver(&mut self) -> Result<(), SendSnapshotError> {
        let _open = Open::count(&self.context.metrics.outgoing_snapshots);
        let mut backoff = self.context.backoff(self.store);
        let mut attempts = 0;
        loop {
            let error = match self.attempt().await {
                Ok(()) => return Ok(()),
                Err(Attempt::GiveUp(cause)) => return Err(SendSnapshotError::GivenUp(cause)),
                Err(error) => error,
            };
            // A receiver that refuses, as one whose disk is full, keeps nothing of what it had: the next stream would
            // end as this one did, and so on for ever.
            let refused = matches!(error, Attempt::Retry(_));
            let progressed = std::mem::take(&mut self.progressed);
            if progressed && !refused {
                attempts = 0;
                backoff.reset();
            }
            attempts += 1;
            self.context.metrics.snapshot_stream_failures.inc();
            if attempts >= self.context.config.snapshot_attempts {
                return Err(SendSnapshotError::Unreachable { attempts, cause: error.to_string() });
            }
            let pause = backoff.pause();
            let to = self.store.0;
            let next_try_in_ms = pause.as_millis() as u64;
            if refused {
                slog::debug!(self.context.logger, "snapshot is to be offered again";
                    "to_store" => to, "cause" => %error, "next_try_in_ms" => next_try_in_ms);
            } else {
                slog::warn!(self.context.logger, "stream of a snapshot broke";
                    "to_store" => to, "cause" => %error, "next_try_in_ms" => next_try_in_ms);
            }
            sleep(pause).await;
        }
    }

    async fn attempt(&mut self) -> Result<(), Attempt> {
        if self.context.is_blocked(self.store) {
            return Err(Attempt::Blocked);
        }
        // No connection is opened for a snapshot that is no longer needed.
        self.on_blocking_thread(|delivery, now| delivery.step(now)).await?;
        let mut stream = self.open().await?;
        self.on_blocking_thread(|delivery, _| {
            delivery.connected();
            Ok(())
        })
        .await?;
        self.pump(&mut stream).await
    }

    /// Connects, says Hello and offers the snapshot.
    async fn open(&mut self) -> Result<OpenStream, Attempt> {
        let context = Arc::clone(&self.context);
        let dial = Dial { context: &context, store: self.store };
        let stream = if context.speaks_frames(self.store) {
            let (frames, outgoing) = mpsc::channel(FRAMES_IN_FLIGHT);
            let said = ReceiverStream::new(outgoing).map(Ok::<SnapshotFrame, Status>).boxed();
            OpenStream { frames, answers: pipe(dial.frames(Purpose::Snapshot).await?, said) }
        } else {
            open_by_grpc(&dial).await?
        };
        let offered = stream.frames.send(frame(snapshot_frame::Kind::Offer(self.offer.clone()))).await;
        offered.map_err(|_| DialError::Closed)?;
        Ok(stream)
    }

    /// Does what the delivery asks for, until it says that all is delivered.
    async fn pump(&mut self, stream: &mut OpenStream) -> Result<(), Attempt> {
        loop {
            if self.context.is_blocked(self.store) {
                return Err(Attempt::Blocked);
            }
            match self.on_blocking_thread(|delivery, now| delivery.step(now)).await? {
                DeliveryStep::Delivered => return Ok(()),
                DeliveryStep::Chunk(chunk) => {
                    self.send(stream, chunk.into()).await?;
                    // An answer that is here already may open the window, or ask for something else.
                    if let Some(answer) = stream.answers.next().now_or_never() {
                        self.answered(answer).await?;
                    }
                }
                DeliveryStep::Wait => self.wait(stream, POLL_INTERVAL).await?,
                DeliveryStep::WaitUntil(moment) => {
                    let pause = moment.since(self.context.collaborators.clock.now());
                    self.wait(stream, pause.min(POLL_INTERVAL)).await?;
                }
            }
        }
    }

    /// Waits until there is space for a chunk, and listens meanwhile: a receiver that refuses reads no further.
    async fn send(&mut self, stream: &mut OpenStream, chunk: proto::transport::SnapshotChunk) -> Result<(), Attempt> {
        let frame = frame(snapshot_frame::Kind::Chunk(chunk));
        loop {
            tokio::select! {
                slot = stream.frames.reserve() => {
                    slot.map_err(|_| DialError::Closed)?.send(frame);
                    return Ok(());
                }
                answer = stream.answers.next() => self.answered(answer).await?,
            }
        }
    }

    async fn wait(&mut self, stream: &mut OpenStream, limit: Duration) -> Result<(), Attempt> {
        match timeout(limit, stream.answers.next()).await {
            Ok(answer) => self.answered(answer).await,
            Err(_) => Ok(()),
        }
    }

    async fn answered(&mut self, answer: Option<Result<SnapshotAnswer, Status>>) -> Result<(), Attempt> {
        let answer = answer.ok_or(DialError::Closed)??;
        let news = matches!(answer.kind, Some(snapshot_answer::Kind::Verified(_)));
        self.progressed |= news;
        let answer = answer.try_into().map_err(|error: WireError| Attempt::GiveUp(error.to_string()))?;
        self.on_blocking_thread(|delivery, _| delivery.answer(answer)).await
    }

    /// Calls the delivery on a thread that may block: it reads files.
    async fn on_blocking_thread<T: Send + 'static>(
        &mut self,
        call: impl FnOnce(&mut Delivery, Instant) -> Result<T, SendError> + Send + 'static,
    ) -> Result<T, Attempt> {
        let lost = || Attempt::GiveUp("the snapshot's sender panicked".to_owned());
        let mut delivery = self.delivery.take().ok_or_else(lost)?;
        let clock = Arc::clone(&self.context.collaborators.clock);
        let called = tokio::task::spawn_blocking(move || {
            let outcome = call(&mut delivery, clock.now());
            (delivery, outcome)
        });
        let (delivery, outcome) = called.await.map_err(|_| lost())?;
        self.delivery = Some(delivery);
        Ok(outcome?)
    }
}

/// A stream on which the other store said Welcome.
struct OpenStream {
    frames: mpsc::Sender<SnapshotFrame>,
    answers: BoxStream<SnapshotAnswer>,
}

async fn open_by_grpc(dial: &Dial<'_>) -> Result<OpenStream, Attempt> {
    let mut client = SnapshotTransportClient::new(dial.grpc().await?);
    let (frames, outgoing) = mpsc::channel(FRAMES_IN_FLIGHT);
    // The channel was just made, so there is space and a receiver.
    let _ = frames.try_send(frame(snapshot_frame::Kind::Hello(dial.hello())));
    let limit = dial.context.config.connect_timeout;
    let answer = within(limit, "saying Hello", client.send(ReceiverStream::new(outgoing))).await??;
    let mut answers = answer.into_inner();
    let first = within(limit, "waiting for Welcome", answers.message()).await??.ok_or(DialError::Closed)?;
    let Some(snapshot_answer::Kind::Welcome(welcome)) = first.kind else {
        return Err(Status::invalid_argument("a stream of a snapshot begins with a Welcome").into());
    };
    dial.check(welcome).await?;
    Ok(OpenStream { frames, answers: answers.boxed() })
}

fn frame(kind: snapshot_frame::Kind) -> SnapshotFrame {
    SnapshotFrame { kind: Some(kind) }
}
