//! The receiving half: connections of frames, and the gRPC service to which older stores open their streams.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use lease::Signal;
use proto::transport::store_transport_server::StoreTransport;
use proto::transport::{Batch, Frame, Welcome, frame};
use region::RegionMessage;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use types::StoreId;

use crate::collaborators::InstanceError;
use crate::context::TransportContext;
use crate::frames::{Content, Frames};
use crate::handshake::{Handshakes, Refused};
use crate::metrics::Open;
use crate::session::{Session, Sessions};
use crate::wire::MessageError;
use crate::{packed, signals, wire};

/// Takes the streams of other stores; cheap to clone.
#[derive(Clone)]
pub struct Inbound {
    context: Arc<TransportContext>,
    sessions: Arc<Sessions>,
    /// Those of urgent connections.
    urgent: Arc<Sessions>,
    handshakes: Handshakes,
}

impl Inbound {
    pub(crate) fn new(context: Arc<TransportContext>, handshakes: Handshakes) -> Self {
        Self { context, sessions: Arc::default(), urgent: Arc::default(), handshakes }
    }

    /// The session of a store whose Hello was good.
    fn begin(&self, from: StoreId, remote: &str) -> Result<Session, Status> {
        let session = self.sessions.begin(from).ok_or_else(|| self.handshakes.refuse(remote, Refused::Crowded))?;
        slog::info!(self.context.logger, "store connected"; "from_store" => from.0, "remote" => remote);
        Ok(session)
    }

    /// Serves a connection to its end.
    pub(crate) async fn serve(&self, mut frames: Frames, from: StoreId, remote: &str) {
        let end = match self.begin(from, remote) {
            Ok(session) => {
                frames.report_to(Arc::clone(&session.stall_detector));
                take_stream(&self.context, from, &mut frames, session).await.err()
            }
            Err(refused) => Some(refused),
        };
        if let Some(status) = end {
            frames.end(status).await;
        }
    }

    /// Serves an urgent connection to its end.
    pub(crate) async fn serve_urgent(&self, mut frames: Frames, from: StoreId, remote: &str) {
        let take = |batch: Incoming| {
            if self.stream_delivers(from, &batch) {
                return take_batch(&self.context, from, batch);
            }
            self.context.metrics.count_refused("stream_stalled");
            Ok(())
        };
        let end = match self.urgent.begin(from) {
            Some(session) => take_batches(&mut frames, session, take).await.err().map(Status::from),
            None => Some(self.handshakes.refuse(remote, Refused::Crowded)),
        };
        if let Some(status) = end {
            frames.end(status).await;
        }
    }

    /// Whether a store's stream works, so that an urgent batch may show the store as alive (P9).
    fn stream_delivers(&self, from: StoreId, urgent: &Incoming) -> bool {
        let Some(stall_detector) = self.sessions.stall_detector(from) else { return false };
        if matches!(urgent, Incoming::Batch(Batch { beat: Some(_), .. })) && stall_detector.note_heartbeat() {
            slog::warn!(self.context.logger, "a store's liveness heartbeats arrive, but its stream does not: check firewalls and the MTU";
                "from_store" => from.0);
        }
        !stall_detector.is_stalled()
    }
}

#[tonic::async_trait]
impl StoreTransport for Inbound {
    async fn exchange(&self, request: Request<Streaming<Frame>>) -> Result<Response<BoxStream<Welcome>>, Status> {
        let remote = net::Caller::address_in(request.extensions());
        let mut incoming = request.into_inner();
        let first = async {
            match incoming.message().await? {
                Some(Frame { kind: Some(frame::Kind::Hello(hello)) }) => Ok(Some(hello)),
                _ => Ok(None),
            }
        };
        let from = self.handshakes.begin(&remote, first).await?;
        let welcome = self.handshakes.welcome(from);
        let session = self.begin(from, &remote)?;
        let context = Arc::clone(&self.context);
        // Runs inside the stream of answers: when the connection goes, so does this.
        let rest = async move { take_stream(&context, from, &mut incoming, session).await };
        let answers =
            stream::iter([Ok(welcome)]).chain(stream::once(rest).filter_map(|end| async { end.err().map(Err) }));
        Ok(Response::new(Box::pin(answers)))
    }
}

/// A batch of messages, in one of its two forms.
enum Incoming {
    Batch(Batch),
    Packed(Bytes),
}

impl Content for Incoming {
    fn of_message(content: Bytes) -> Result<Self, Status> {
        Batch::of_message(content).map(Self::Batch)
    }

    fn of_packed(records: Bytes) -> Result<Self, Status> {
        Ok(Self::Packed(records))
    }
}

/// Where batches come from, behind a Hello.
trait Batches {
    /// The next one. Loses nothing when it is cancelled.
    fn next_batch(&mut self) -> impl Future<Output = Result<Option<Incoming>, Status>> + Send;
}

impl Batches for Frames {
    async fn next_batch(&mut self) -> Result<Option<Incoming>, Status> {
        self.next().await
    }
}

impl Batches for Streaming<Frame> {
    async fn next_batch(&mut self) -> Result<Option<Incoming>, Status> {
        match self.message().await? {
            Some(Frame { kind: Some(frame::Kind::Batch(batch)) }) => Ok(Some(Incoming::Batch(batch))),
            Some(_) => Err(Status::invalid_argument("after the Hello come only batches")),
            None => Ok(None),
        }
    }
}

/// Hands on what comes in until the stream ends.
async fn take_stream(
    context: &TransportContext,
    from: StoreId,
    incoming: &mut impl Batches,
    session: Session,
) -> Result<(), Status> {
    let _open = Open::count(&context.metrics.incoming_streams);
    match take_batches(incoming, session, |batch| take_batch(context, from, batch)).await {
        Ok(()) => Ok(()),
        Err(End::Broken(status)) => {
            context.metrics.count_refused("stream_error");
            slog::warn!(context.logger, "stream broke"; "from_store" => from.0, "cause" => %status);
            Err(status)
        }
        Err(replaced) => Err(replaced.into()),
    }
}

/// Why a connection ends before its sender has said all.
enum End {
    Replaced,
    Broken(Status),
}

impl From<End> for Status {
    fn from(end: End) -> Self {
        match end {
            End::Replaced => Self::aborted("the store opened another stream"),
            End::Broken(status) => status,
        }
    }
}

async fn take_batches(
    incoming: &mut impl Batches,
    mut session: Session,
    take: impl Fn(Incoming) -> Result<(), Status>,
) -> Result<(), End> {
    loop {
        let next = tokio::select! {
            next = incoming.next_batch() => next.map_err(End::Broken)?,
            () = session.replaced() => return Err(End::Replaced),
        };
        let Some(batch) = next else { return Ok(()) };
        runtime::wakes::together(|| take(batch)).map_err(End::Broken)?;
    }
}

fn take_batch(context: &TransportContext, from: StoreId, batch: Incoming) -> Result<(), Status> {
    if context.collaborators.receiver.is_banned(from) {
        return Err(Refused::from(InstanceError::Banned(from)).into());
    }
    if context.is_blocked(from) {
        context.metrics.count_refused("blocked");
        return Ok(());
    }
    let to = context.identity.store;
    let take = |message| take_message(context, from, message);
    match batch {
        Incoming::Batch(mut batch) => {
            for signal in signals::take(&mut batch) {
                match signal {
                    Some(kind) => context.collaborators.receiver.signal(Signal { from, to, kind }),
                    None => context.metrics.count_refused("malformed"),
                }
            }
            batch.messages.into_iter().map(|message| wire::decode(message, from, to)).for_each(take);
        }
        Incoming::Packed(records) => packed::decode(records, from, to).for_each(take),
    }
    Ok(())
}

fn take_message(context: &TransportContext, from: StoreId, message: Result<RegionMessage, MessageError>) {
    match message {
        Ok(message) => {
            context.metrics.count_received(&message);
            context.collaborators.receiver.receive(message);
        }
        Err(error) => {
            context.metrics.count_refused(error.label());
            // Only counted: a sender of many such messages must not fill the log.
            slog::debug!(context.logger, "message dropped"; "from_store" => from.0, "cause" => %error);
        }
    }
}
