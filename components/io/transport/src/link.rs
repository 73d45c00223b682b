//! The sending half: one task for each store that this one sends to.
//!
//! A link has two lanes. The stream carries messages in order, large entries among them. Liveness messages and
//! [urgent](RegionMessage::is_urgent) messages use a second connection, where they wait behind no entry. This
//! connection exists only while the stream is open, and only to a store that understands it. Without the connection
//! they use the stream.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lease::SignalKind;
use proto::transport::store_transport_client::StoreTransportClient;
use proto::transport::{Batch, Frame, Welcome, frame};
use region::RegionMessage;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use types::StoreId;
use types::frozen_words::IS_BANNED;

use crate::context::TransportContext;
use crate::dial::{Dial, DialError, within};
use crate::frames::{Frames, Purpose};
use crate::lane::Lane;
use crate::metrics::Open;
use crate::queue::Full;
use crate::wire;

/// Frames between the queue and gRPC. More would only make messages wait where the queue's bound does not count
/// them.
const FRAMES_IN_FLIGHT: usize = 2;

/// With one of so many heartbeats on the urgent connection, an empty frame goes to the stream. So the receiver can tell
/// an idle stream from a stream that delivers nothing (P9).
pub(crate) const HEARTBEATS_PER_KEEPALIVE: u32 = 3;

/// A link's own state: the waiting messages, and their destination.
pub(crate) struct Link {
    store: StoreId,
    context: Arc<TransportContext>,
    stream: Lane,
    urgent: Lane,
    /// Liveness heartbeats that went to the urgent lane.
    heartbeats: AtomicU32,
}

impl Link {
    pub(crate) fn new(store: StoreId, context: Arc<TransportContext>) -> Self {
        let [stream, urgent] = [(); 2].map(|()| Lane::new(store, Arc::clone(&context)));
        Self { store, context, stream, urgent, heartbeats: AtomicU32::new(0) }
    }

    /// Queues a message in its lane.
    pub(crate) fn push(&self, message: RegionMessage) -> Result<(), Box<Full>> {
        let lane = if message.is_urgent() && self.urgent.is_open() { &self.urgent } else { &self.stream };
        lane.queue.push(message)
    }

    /// Sends a liveness heartbeat or response at once.
    pub(crate) fn signal(&self, signal: SignalKind) {
        if !self.urgent.is_open() {
            self.stream.queue.push_signal(signal);
            return self.stream.flush();
        }
        let is_heartbeat = matches!(signal, SignalKind::Heartbeat(_));
        self.urgent.queue.push_signal(signal);
        self.urgent.flush();
        let earlier = self.heartbeats.fetch_add(is_heartbeat.into(), Ordering::Relaxed);
        if is_heartbeat && earlier.is_multiple_of(HEARTBEATS_PER_KEEPALIVE) {
            self.stream.queue.push_keepalive();
            self.stream.flush();
        }
    }

    /// Pushes out what was queued; called once a round.
    pub(crate) fn flush(&self) {
        self.urgent.flush();
        self.stream.flush();
    }

    /// Sends the queued messages, until it is cancelled. It connects only while messages wait, so it does not try for
    /// ever to reach a removed store.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut backoff = self.context.backoff(self.store);
        let mut reports = Reports { interval: self.context.config.unreachable_interval, last: None };
        // Tries since the last connection that failed.
        let mut failures = 0_u64;
        loop {
            self.stream.queue.not_empty().await;
            let error = match self.open().await {
                Ok(stream) => {
                    backoff.reset();
                    failures = 0;
                    self.pump(stream).await
                }
                Err(error) => error,
            };
            let pause = backoff.pause();
            failures += 1;
            self.tell_failure(&error, failures, pause);
            self.context.metrics.link_failures.inc();
            self.stream.clear();
            self.urgent.clear();
            if reports.is_due() {
                self.context.collaborators.receiver.unreachable(self.store);
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// A store may be away for days: the 1st, 2nd, 4th, 8th failure and so on are worth a warning.
    fn tell_failure(&self, error: &DialError, failures: u64, pause: Duration) {
        if matches!(error, DialError::Ended(status) if status.message().ends_with(IS_BANNED)) {
            let receiver = Arc::clone(&self.context.collaborators.receiver);
            let by = self.store;
            tokio::task::spawn_blocking(move || receiver.banned_by(by));
        }
        let to_store = self.store.0;
        let next_try_in_ms = pause.as_millis() as u64;
        if failures.is_power_of_two() {
            slog::warn!(self.context.logger, "store cannot be reached"; "to_store" => to_store, "cause" => %error,
                "failures" => failures, "next_try_in_ms" => next_try_in_ms);
        } else {
            slog::debug!(self.context.logger, "store cannot be reached"; "to_store" => to_store, "cause" => %error,
                "failures" => failures, "next_try_in_ms" => next_try_in_ms);
        }
    }

    /// Connects and says Hello: by frames to a store that is known to take them, else by gRPC.
    async fn open(&self) -> Result<OpenStream, DialError> {
        let dial = Dial { context: &self.context, store: self.store };
        if !self.context.speaks_frames(self.store) {
            let stream = self.open_by_grpc(&dial).await?;
            // Its Welcome has told.
            if !self.context.speaks_frames(self.store) {
                slog::info!(self.context.logger, "connected to store"; "to_store" => self.store.0, "by" => "gRPC");
                return Ok(stream);
            }
        }
        let frames = dial.frames(Purpose::Messages).await?;
        slog::info!(self.context.logger, "connected to store"; "to_store" => self.store.0);
        Ok(OpenStream::Frames(frames))
    }

    async fn open_by_grpc(&self, dial: &Dial<'_>) -> Result<OpenStream, DialError> {
        let channel = dial.grpc().await?;
        let (frames, outgoing) = mpsc::channel(FRAMES_IN_FLIGHT);
        // The channel was just made, so there is space and a receiver.
        let _ = frames.try_send(Frame { kind: Some(frame::Kind::Hello(dial.hello())) });
        let mut client = StoreTransportClient::new(channel);
        let limit = self.context.config.connect_timeout;
        let answer = within(limit, "saying Hello", client.exchange(ReceiverStream::new(outgoing))).await??;
        let mut welcomes = answer.into_inner();
        let welcome = within(limit, "waiting for Welcome", welcomes.message()).await??.ok_or(DialError::Closed)?;
        dial.check(welcome).await?;
        Ok(OpenStream::Grpc { frames, welcomes })
    }

    /// Sends messages until the stream ends.
    async fn pump(&self, stream: OpenStream) -> DialError {
        let _open = Open::count(&self.context.metrics.outgoing_streams);
        match stream {
            OpenStream::Frames(frames) => tokio::select! {
                error = self.stream.send_on(frames) => error,
                never = self.keep_urgent_open(), if self.context.understands(self.store, wire::URGENT) => match never {},
            },
            OpenStream::Grpc { frames, mut welcomes } => tokio::select! {
                error = self.send_by_grpc(frames) => error,
                error = watch(&mut welcomes) => error,
            },
        }
    }

    /// Opens the urgent connection, and again whenever it ends.
    async fn keep_urgent_open(&self) -> Infallible {
        let dial = Dial { context: &self.context, store: self.store };
        let metrics = &self.context.metrics;
        let mut backoff = self.context.backoff(self.store);
        let mut failures = 0_u64;
        loop {
            match dial.begin_frames(Purpose::Urgent).await {
                Ok(frames) => {
                    backoff.reset();
                    failures = 0;
                    let _open = Open::count(&metrics.urgent_connections);
                    // If the store is gone, the stream tells why.
                    self.urgent.send_on(frames).await;
                    self.urgent.clear();
                }
                Err(error) => {
                    failures += 1;
                    if failures.is_power_of_two() {
                        slog::warn!(self.context.logger, "no second connection to a store: liveness heartbeats wait behind entries";
                            "to_store" => self.store.0, "cause" => %error, "failures" => failures);
                    }
                }
            }
            metrics.link_failures.inc();
            tokio::time::sleep(backoff.pause()).await;
        }
    }

    async fn send_by_grpc(&self, frames: mpsc::Sender<Frame>) -> DialError {
        loop {
            let messages = self.stream.queue.next_frame().await;
            if frames.send(frame(&messages)).await.is_err() {
                self.stream.lose(&messages);
                return DialError::Closed;
            }
            self.stream.count(&messages);
        }
    }
}

/// A stream on which the other store said Welcome.
enum OpenStream {
    Frames(Frames),
    Grpc { frames: mpsc::Sender<Frame>, welcomes: Streaming<Welcome> },
}

/// Waits for the end of a stream on which nothing more is expected.
async fn watch(welcomes: &mut Streaming<Welcome>) -> DialError {
    loop {
        match welcomes.message().await {
            Ok(Some(_)) => {}
            Ok(None) => return DialError::Closed,
            Err(status) => return DialError::Ended(status),
        }
    }
}

fn frame(messages: &[RegionMessage]) -> Frame {
    let messages = messages.iter().map(wire::encode).collect();
    Frame { kind: Some(frame::Kind::Batch(Batch { messages, ..Batch::default() })) }
}

/// Limits how often a store is reported as unreachable.
struct Reports {
    interval: Duration,
    last: Option<Instant>,
}

impl Reports {
    fn is_due(&mut self) -> bool {
        let due = self.last.is_none_or(|last| last.elapsed() >= self.interval);
        if due {
            self.last = Some(Instant::now());
        }
        due
    }
}
