//! A helper for bidirectional gRPC streams, whose answers depend on the requests that arrive.

use futures::stream;
use tonic::codegen::BoxStream;
use tonic::{Response, Status};

/// The state of one bidirectional stream. It runs only as fast as the client reads, because there is no queue between
/// it and the socket.
pub(super) trait Exchange: Send + 'static {
    /// The type of the messages that the client gets.
    type Answer: Send + 'static;

    /// Returns the next answer, or `None` when the client has ended the stream.
    fn next(&mut self) -> impl Future<Output = Result<Option<Self::Answer>, Status>> + Send;
}

/// Returns a gRPC response that streams the answers of `exchange`, until the client ends the stream or an error occurs.
pub(super) fn hold<E: Exchange>(exchange: E) -> Response<BoxStream<E::Answer>> {
    Response::new(Box::pin(stream::try_unfold(exchange, |mut exchange| async {
        Ok(exchange.next().await?.map(|answer| (answer, exchange)))
    })))
}
