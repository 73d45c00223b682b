//! The sending half: one task for each store that this one sends to.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prost::Message as _;
use proto::transport::store_transport_client::StoreTransportClient;
use proto::transport::{Batch, Frame, Welcome, frame};
use region::RegionMessage;
use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use types::StoreId;

use crate::dial::{Dial, DialError, within};
use crate::frames::{Frames, Outgoing, Outlet, Purpose};
use crate::metrics::Open;
use crate::queue::SendQueue;
use crate::shared::Shared;
use crate::wire;

/// Frames between the queue and gRPC. More would only make messages wait where the queue's bound does not count
/// them.
const FRAMES_IN_FLIGHT: usize = 2;

/// Bytes of a round that leave on the thread of the round.
const SHORT_BYTES: usize = 64 << 10;

/// A link's own state: the waiting messages, and their destination.
pub(crate) struct Link {
    store: StoreId,
    pub(crate) queue: SendQueue,
    shared: Arc<Shared>,
    /// That of the current connection, if it is one of frames.
    outlet: Mutex<Option<Arc<Outlet>>>,
    /// Tells the task that a write was left unfinished.
    unfinished: Notify,
}

impl Link {
    pub(crate) fn new(store: StoreId, shared: Arc<Shared>) -> Self {
        let queue = SendQueue::new(&shared.config);
        Self { store, queue, shared, outlet: Mutex::default(), unfinished: Notify::new() }
    }

    /// Pushes out what was queued; called once a round. What is short leaves on the calling thread, if the connection takes it without a
    /// wait: to wake another for it would cost more than to write it.
    pub(crate) fn flush(&self) {
        if self.queue.has_news() && !self.send_now() {
            self.queue.wake();
        }
    }

    /// False when the task is to send it.
    fn send_now(&self) -> bool {
        let Some(outlet) = self.outlet.lock().clone() else { return false };
        let sent = outlet.with(|out| {
            // Taken while the outlet is held: the task would overtake it otherwise.
            let messages = if out.is_sending() { None } else { self.queue.take_short(SHORT_BYTES) }?;
            if self.put_frame(out, &messages) && !out.write_now() {
                self.unfinished.notify_one();
            }
            Some(messages)
        });
        sent.as_deref().map(|messages| self.count(messages)).is_some()
    }

    /// Writes one frame with the waiting signals and these messages. False when there is nothing to write.
    fn put_frame(&self, out: &mut Outgoing, messages: &[RegionMessage]) -> bool {
        // A beat may have been queued before the store told its features.
        let signals = self.queue.take_signals().filter(|_| self.shared.may_take_beats(self.store));
        if signals.is_none() && messages.is_empty() {
            return false;
        }
        out.put_message(|content| {
            signals.iter().for_each(|signals| signals.encode_raw(content));
            wire::encode_batch(messages, content);
        });
        true
    }

    /// Sends the queued messages, until it is cancelled. It connects only while messages wait, so it does not try for
    /// ever to reach a removed store.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut backoff = self.shared.backoff(self.store);
        let mut reports = Reports { interval: self.shared.config.unreachable_interval, last: None };
        // Tries since the last connection that failed.
        let mut failures = 0_u64;
        loop {
            self.queue.not_empty().await;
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
            self.shared.metrics.link_failures.inc();
            self.lose(&self.queue.clear());
            if reports.is_due() {
                self.shared.collaborators.receiver.unreachable(self.store);
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// A store may be away for days: the 1st, 2nd, 4th, 8th failure and so on are worth a warning.
    fn tell_failure(&self, error: &DialError, failures: u64, pause: Duration) {
        let (to_store, next_try_in_ms) = (self.store.0, pause.as_millis() as u64);
        if failures.is_power_of_two() {
            slog::warn!(self.shared.logger, "store cannot be reached"; "to_store" => to_store, "cause" => %error,
                "failures" => failures, "next_try_in_ms" => next_try_in_ms);
        } else {
            slog::debug!(self.shared.logger, "store cannot be reached"; "to_store" => to_store, "cause" => %error,
                "failures" => failures, "next_try_in_ms" => next_try_in_ms);
        }
    }

    /// Connects and says Hello: by frames to a store that is known to take them, else by gRPC.
    async fn open(&self) -> Result<OpenStream, DialError> {
        let dial = Dial { shared: &self.shared, store: self.store };
        if !self.shared.speaks_frames(self.store) {
            let stream = self.open_by_grpc(&dial).await?;
            // Its Welcome has told.
            if !self.shared.speaks_frames(self.store) {
                slog::info!(self.shared.logger, "connected to store"; "to_store" => self.store.0, "by" => "gRPC");
                return Ok(stream);
            }
        }
        let frames = dial.frames(Purpose::Messages).await?;
        slog::info!(self.shared.logger, "connected to store"; "to_store" => self.store.0);
        Ok(OpenStream::Frames(frames))
    }

    async fn open_by_grpc(&self, dial: &Dial<'_>) -> Result<OpenStream, DialError> {
        let channel = dial.grpc().await?;
        let (frames, outgoing) = mpsc::channel(FRAMES_IN_FLIGHT);
        // The channel was just made, so there is room and a receiver.
        let _ = frames.try_send(Frame { kind: Some(frame::Kind::Hello(dial.hello())) });
        let mut client = StoreTransportClient::new(channel);
        let limit = self.shared.config.connect_timeout;
        let answer = within(limit, "saying Hello", client.exchange(ReceiverStream::new(outgoing))).await??;
        let mut welcomes = answer.into_inner();
        let welcome = within(limit, "waiting for Welcome", welcomes.message()).await??.ok_or(DialError::Closed)?;
        dial.check(welcome).await?;
        Ok(OpenStream::Grpc { frames, welcomes })
    }

    /// Sends messages until the stream ends.
    async fn pump(&self, stream: OpenStream) -> DialError {
        let _open = Open::count(&self.shared.metrics.outgoing_streams);
        match stream {
            OpenStream::Frames(frames) => self.send_on(frames).await,
            OpenStream::Grpc { frames, mut welcomes } => tokio::select! {
                error = self.send_by_grpc(frames) => error,
                error = watch(&mut welcomes) => error,
            },
        }
    }

    async fn send_on(&self, frames: Frames) -> DialError {
        *self.outlet.lock() = Some(frames.outlet());
        let error = self.send_frames(frames).await;
        *self.outlet.lock() = None;
        error
    }

    async fn send_frames(&self, mut frames: Frames) -> DialError {
        let outlet = frames.outlet();
        loop {
            tokio::select! {
                () = self.queue.not_empty() => {
                    let messages = outlet.with(|out| {
                        let messages = self.queue.take_frame();
                        self.put_frame(out, &messages);
                        messages
                    });
                    self.count(&messages);
                }
                () = self.unfinished.notified() => {}
                // Nothing more is expected, but for the connection's end.
                next = frames.next::<Welcome>() => match next {
                    Ok(Some(_)) => {}
                    Ok(None) => return DialError::Closed,
                    Err(status) => return DialError::Ended(status),
                },
            }
            if let Err(status) = frames.flush().await {
                return DialError::Ended(status);
            }
        }
    }

    async fn send_by_grpc(&self, frames: mpsc::Sender<Frame>) -> DialError {
        loop {
            let messages = self.queue.next_frame().await;
            if frames.send(frame(&messages)).await.is_err() {
                self.lose(&messages);
                return DialError::Closed;
            }
            self.count(&messages);
        }
    }

    fn count(&self, messages: &[RegionMessage]) {
        if messages.is_empty() {
            return;
        }
        self.shared.metrics.frame_messages.observe(messages.len() as f64);
        for message in messages {
            self.shared.metrics.count_sent(message);
        }
    }

    fn lose(&self, messages: &[RegionMessage]) {
        for message in messages {
            self.shared.metrics.count_dropped(message, "unreachable");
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
