//! Streams that answer what comes in on a stream.

use futures::stream;
use tonic::codegen::BoxStream;
use tonic::{Response, Status};

/// One stream's conversation. It runs as far as the client reads: there is no queue between it and the socket.
pub(super) trait Exchange: Send + 'static {
    /// What the client is sent.
    type Answer: Send + 'static;

    /// The next answer; `None` when the client has ended the conversation.
    fn next(&mut self) -> impl Future<Output = Result<Option<Self::Answer>, Status>> + Send;
}

/// Holds a conversation until the client ends it, or it fails.
pub(super) fn hold<E: Exchange>(exchange: E) -> Response<BoxStream<E::Answer>> {
    Response::new(Box::pin(stream::try_unfold(exchange, |mut exchange| async {
        Ok(exchange.next().await?.map(|answer| (answer, exchange)))
    })))
}
