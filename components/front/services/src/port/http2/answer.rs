//! Sends the answer of one call on its HTTP/2 stream, as fast as the client's windows allow.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use axum::body::{Body, HttpBody};
use axum::http::header::CONNECTION;
use axum::response::Response;
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};

/// Runs a call, and sends its answer. A reset by the client, or the end of the connection, ends the call at once.
pub(super) async fn send(call: impl Future<Output = Response>, mut responder: SendResponse<Bytes>) {
    let response = tokio::select! {
        biased;
        response = call => response,
        _reset = poll_fn(|task| responder.poll_reset(task)) => return,
    };
    let (mut head, body) = response.into_parts();
    // A refusal may have this header for clients of HTTP/1. HTTP/2 forbids it.
    head.headers.remove(CONNECTION);
    let is_complete = body.is_end_stream();
    let Ok(mut stream) = responder.send_response(Response::from_parts(head, ()), is_complete) else { return };
    if !is_complete && let Err(error) = send_body(body, &mut stream).await {
        // This does nothing to a stream that the client has reset.
        stream.send_reset(error.reason().unwrap_or(Reason::INTERNAL_ERROR));
    }
}

async fn send_body(mut body: Body, stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        let next_frame = poll_fn(|task| match stream.poll_reset(task) {
            Poll::Ready(_) => Poll::Ready(Err(Reason::CANCEL)),
            Poll::Pending => Pin::new(&mut body).poll_frame(task).map(|frame| {
                let body_has_failed = |_| Reason::INTERNAL_ERROR;
                frame.transpose().map_err(body_has_failed)
            }),
        });
        let Some(frame) = next_frame.await? else { return stream.send_data(Bytes::new(), true) };
        let data = match frame.into_data() {
            Ok(data) => data,
            Err(trailers) => return stream.send_trailers(trailers.into_trailers().unwrap_or_default()),
        };
        if !data.is_empty() {
            await_window(stream).await?;
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last)?;
        if is_last {
            return Ok(());
        }
    }
}

/// Waits until the stream may send at least one byte. `h2` then buffers the whole next part of the body. So for a
/// client that reads nothing, the server holds at most the send buffer and two parts.
///
/// The window is reserved only when a part is ready. An idle stream would otherwise keep it from the other streams.
async fn await_window(stream: &mut SendStream<Bytes>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|task| stream.poll_capacity(task)).await.ok_or(Reason::CANCEL)??;
    }
    Ok(())
}
