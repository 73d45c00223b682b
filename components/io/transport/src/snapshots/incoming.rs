//! The receiving half of snapshots.

use std::sync::Arc;

use futures::StreamExt;
use proto::transport::snapshot_answer::Kind;
use proto::transport::snapshot_transport_server::SnapshotTransport;
use proto::transport::{SnapshotAnswer, SnapshotFrame, SnapshotOffer, snapshot_frame};
use region::RegionMessage;
use runtime::clock::Clock;
use snapshot::wire::WireError;
use snapshot::{Answer, Chunk, Reception, ReceptionError, ReceptionStep, Refusal, RefusalKind};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use types::{Instant, StoreId};

use super::pipe::pipe;
use crate::collaborators::Collaborators;
use crate::context::TransportContext;
use crate::frames::Frames;
use crate::handshake::{Handshakes, Refused};
use crate::metrics::Open;
use crate::wire;

/// Largest frame of a snapshot's stream: an offer with a manifest, or a chunk.
pub(crate) const MAX_SNAPSHOT_FRAME_BYTES: usize = 8 << 20;

/// Bytes of a received snapshot that are verified between two checks that its sender is still there.
const VERIFY_BYTES: usize = 4 << 20;

/// Answers between the reception and the socket. A sender that does not read them is not read either.
const ANSWERS_IN_FLIGHT: usize = 4;

/// The service; cheap to clone.
#[derive(Clone)]
pub struct InboundSnapshots {
    context: Arc<TransportContext>,
    handshakes: Handshakes,
    /// Bounds the streams, those that wait for an answer of the store included.
    permits: Arc<Semaphore>,
}

impl InboundSnapshots {
    pub(crate) fn new(context: Arc<TransportContext>, handshakes: Handshakes) -> Self {
        let permits = Arc::new(Semaphore::new(context.config.max_snapshots));
        Self { context, handshakes, permits }
    }

    /// Serves a connection of frames, on which Hello and Welcome were said, to its end.
    pub(crate) async fn serve(&self, mut frames: Frames, from: StoreId, remote: &str) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else {
            frames.end(self.handshakes.refuse(remote, Refused::Crowded)).await;
            return;
        };
        // A sender that has sent all its chunks says nothing while it hears the answers of a slow receiver. The port
        // would end such a silent connection.
        frames.begin_probes();
        let (answers, outgoing) = mpsc::channel(ANSWERS_IN_FLIGHT);
        let frames = pipe(frames, ReceiverStream::new(outgoing).boxed());
        self.incoming(from, frames, answers, permit).run().await;
    }

    fn incoming(
        &self,
        from: StoreId,
        frames: BoxStream<SnapshotFrame>,
        answers: mpsc::Sender<Result<SnapshotAnswer, Status>>,
        permit: OwnedSemaphorePermit,
    ) -> Incoming {
        Incoming { context: Arc::clone(&self.context), from, frames, answers, _permit: permit }
    }
}

#[tonic::async_trait]
impl SnapshotTransport for InboundSnapshots {
    async fn send(
        &self,
        request: Request<Streaming<SnapshotFrame>>,
    ) -> Result<Response<BoxStream<SnapshotAnswer>>, Status> {
        let remote = net::Caller::address_in(request.extensions());
        let mut frames = request.into_inner();
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|_| self.handshakes.refuse(&remote, Refused::Crowded))?;
        let first = async {
            match frames.message().await? {
                Some(SnapshotFrame { kind: Some(snapshot_frame::Kind::Hello(hello)) }) => Ok(Some(hello)),
                _ => Ok(None),
            }
        };
        let from = self.handshakes.begin(&remote, first).await?;
        let (answers, outgoing) = mpsc::channel(ANSWERS_IN_FLIGHT);
        // The channel was just made, so there is space and a receiver.
        let _ = answers.try_send(Ok(SnapshotAnswer { kind: Some(Kind::Welcome(self.handshakes.welcome(from))) }));
        tokio::spawn(self.incoming(from, frames.boxed(), answers, permit).run());
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }
}

/// One stream of a snapshot.
struct Incoming {
    context: Arc<TransportContext>,
    from: StoreId,
    frames: BoxStream<SnapshotFrame>,
    answers: mpsc::Sender<Result<SnapshotAnswer, Status>>,
    _permit: OwnedSemaphorePermit,
}

/// How a stream ended before the snapshot was received.
enum End {
    /// The sender is told by an answer.
    Refused(Refusal),
    /// The sender is told by the stream's status.
    Status(Status),
    /// The sender is gone.
    Gone,
}

impl From<Status> for End {
    fn from(status: Status) -> Self {
        Self::Status(status)
    }
}

impl From<Refusal> for End {
    fn from(refused: Refusal) -> Self {
        Self::Refused(refused)
    }
}

impl Incoming {
    async fn run(mut self) {
        let _open = Open::count(&self.context.metrics.incoming_snapshots);
        let last = match self.receive().await {
            Ok(()) => Ok(Answer::Received.into()),
            Err(End::Refused(refused)) => {
                self.context.metrics.count_refused("snapshot");
                self.tell_refusal(&refused);
                Ok(Answer::Refused(refused).into())
            }
            Err(End::Status(status)) => {
                self.context.metrics.count_refused("stream_error");
                slog::warn!(self.context.logger, "stream of a snapshot broke";
                    "from_store" => self.from.0, "cause" => %status);
                Err(status)
            }
            Err(End::Gone) => return,
        };
        let _ = self.answers.send(last).await;
    }

    /// A store that takes many regions in puts some of them off; its bounds are there for that.
    fn tell_refusal(&self, refused: &Refusal) {
        let logger = &self.context.logger;
        let from = self.from.0;
        let cause = &refused.reason;
        if refused.kind.is_passing() {
            slog::info!(logger, "snapshot put off"; "from_store" => from, "cause" => cause);
        } else {
            slog::warn!(logger, "snapshot refused"; "from_store" => from, "cause" => cause);
        }
    }

    async fn receive(&mut self) -> Result<(), End> {
        let (message, mut open) = self.take_offer().await?;
        self.say(open.reception().wanted()).await?;
        let mut last_answer = None;
        while !open.reception().has_all() {
            let chunk = self.next_chunk().await?;
            let taken;
            (open, taken) = open.step(move |reception, now| reception.take(&chunk, now)).await?;
            // The sender's window stays closed meanwhile: so a limit here slows it there.
            sleep(taken.ready_at.since(self.context.collaborators.clock.now())).await;
            if let Some(answer) = taken.answer {
                self.say(answer.clone()).await?;
                last_answer = Some(answer);
            }
        }
        loop {
            let step;
            (open, step) = open.step(|reception, now| reception.step(VERIFY_BYTES, now)).await?;
            match step {
                ReceptionStep::More if self.answers.is_closed() => return Err(End::Gone),
                // The last confirmation is repeated, so that the sender waits for a slow disk.
                ReceptionStep::More => {
                    if let Some(answer) = last_answer.clone() {
                        self.say(answer).await?;
                    }
                }
                // The store has the snapshot before the sender hears of it: the sender then deletes its files.
                ReceptionStep::Received(received, transfer) => {
                    let store = Arc::clone(&self.context.collaborators.receiver);
                    return blocking(move || store.snapshot_received(message, received, transfer)).await;
                }
            }
        }
    }

    /// Waits for the offer, and lets the store judge it.
    async fn take_offer(&mut self) -> Result<(RegionMessage, OpenReception), End> {
        let waited = timeout(self.context.config.connect_timeout, self.next_frame()).await;
        let frame = waited.map_err(|_| Status::deadline_exceeded("no offer came in time"))??;
        let snapshot_frame::Kind::Offer(SnapshotOffer { message: Some(message), manifest }) = frame else {
            return Err(Status::invalid_argument("after the Hello comes an offer").into());
        };
        let message = wire::decode(message, self.from, self.context.identity.store).map_err(|error| {
            self.context.metrics.count_refused(error.label());
            Status::invalid_argument(error.to_string())
        })?;
        let Collaborators { receiver, clock, .. } = self.context.collaborators.clone();
        let from = self.from;
        blocking(move || {
            let reception = Some(receiver.offer_snapshot(from, &message, manifest)?);
            Ok((message, OpenReception { reception, clock }))
        })
        .await
    }

    async fn next_chunk(&mut self) -> Result<Chunk, End> {
        let waited = timeout(self.context.config.snapshot_silence, self.next_frame()).await;
        match waited.map_err(|_| Status::deadline_exceeded("no chunk came for long"))?? {
            snapshot_frame::Kind::Chunk(chunk) => chunk
                .try_into()
                .map_err(|error: WireError| Refusal { kind: RefusalKind::Damaged, reason: error.to_string() }.into()),
            _ => Err(Status::invalid_argument("after the offer come only chunks").into()),
        }
    }

    async fn next_frame(&mut self) -> Result<snapshot_frame::Kind, End> {
        let next = tokio::select! {
            next = self.frames.next() => next.transpose()?,
            () = self.answers.closed() => return Err(End::Gone),
        };
        if self.context.is_blocked(self.from) {
            return Err(Status::unavailable("the sending store is cut off here").into());
        }
        let frame = next.ok_or(End::Gone)?;
        frame.kind.ok_or_else(|| Status::invalid_argument("a frame says nothing").into())
    }

    async fn say(&mut self, answer: Answer) -> Result<(), End> {
        self.answers.send(Ok(answer.into())).await.map_err(|_| End::Gone)
    }
}

/// Runs work that reads or writes files.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, Refusal> + Send + 'static) -> Result<T, End> {
    let done = tokio::task::spawn_blocking(work).await;
    Ok(done.map_err(|_| Status::internal("the snapshot's receiver panicked"))??)
}

/// A reception with a stream. Dropping it, on any thread, tells the reception that its stream has ended.
struct OpenReception {
    /// `None` only while it is dropped.
    reception: Option<Reception>,
    clock: Arc<dyn Clock>,
}

impl OpenReception {
    fn reception(&mut self) -> &mut Reception {
        self.reception.as_mut().expect("only the drop takes it")
    }

    /// Does a step that reads or writes files.
    async fn step<T: Send + 'static>(
        mut self,
        step: impl FnOnce(&mut Reception, Instant) -> Result<T, ReceptionError> + Send + 'static,
    ) -> Result<(Self, T), End> {
        blocking(move || {
            let now = self.clock.now();
            let outcome = step(self.reception(), now).map_err(|error| error.refusal())?;
            Ok((self, outcome))
        })
        .await
    }
}

impl Drop for OpenReception {
    fn drop(&mut self) {
        if let Some(reception) = self.reception.take() {
            reception.interrupted(self.clock.now());
        }
    }
}
