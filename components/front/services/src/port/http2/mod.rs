//! Serves one connection of HTTP/2, with the crate `h2`.
//!
//! An example: etcd's Go client has 30,000 leases, and the server pauses for ten seconds. The client sends each
//! keep-alive in a DATA frame of 15 bytes, and repeats all of them twice a second. It keeps to the windows of flow
//! control, so the server must let it wait. But `h2` needs about 256 bytes of memory for each unread frame. To bound
//! that memory, it ends the connection after some thousand small frames, with all calls that run there.
//!
//! So this module turns that limit off, and bounds the memory in another way. After some hundred small frames, the
//! reader of the socket stops ([`frames`]). The connection then copies the unread frames of each request into one
//! buffer ([`body`]), and lets the reader go on. The client gets its window back only when the call reads those bytes.
//! So the windows alone bound the memory, whatever size the frames have. hyper cannot do that: it gives the window back
//! as soon as a frame leaves `h2`.
//!
//! The reader never waits for a call, because pings, resets and window updates come through the same socket.

mod answer;
mod body;
mod frames;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use h2::server::{Builder, Connection};
use h2::{Ping, PingPong};
use net::limits;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{sleep_until, timeout};

use self::body::OpenBodies;
pub(crate) use self::body::ReceivedBytes;
use self::frames::{FrameReader, ReaderState};
use super::Settings;
use super::tasks::Calls;

/// The most bytes of a request's headers. A larger request gets the status 431.
const MAX_HEADER_BYTES: u32 = 16 << 10;
/// An answer waits before its next part while `h2` has at least this many unsent bytes of it.
const SEND_BUFFER_BYTES: usize = 400 << 10;

/// Serves the connection until it ends. When `stop` completes, the connection takes no further call, and ends after
/// its open calls.
///
/// An error of the connection is that of a client which has gone or breaks the protocol. It is not reported, because
/// each call learns of the end by itself.
pub(super) async fn serve<F: Future<Output = Response> + Send + 'static>(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    settings: &Settings,
    handle: impl Fn(Request) -> F,
    stop: impl Future<Output = ()>,
) {
    let reader = Arc::new(ReaderState::new());
    let handshake = builder(settings).handshake(FrameReader::new(socket, Arc::clone(&reader)));
    let Ok(mut connection) = handshake.await else { return };
    let pings = connection.ping_pong().expect("no one has taken the pings of a new connection");
    let calls = Calls::default();
    let work = async {
        tokio::select! {
            biased;
            () = accept_calls(&mut connection, &reader, &calls, handle, stop) => {}
            () = await_silence(pings, &reader, settings) => {}
        }
    };
    calls.run_beside(work).await;
}

fn builder(settings: &Settings) -> Builder {
    let mut builder = Builder::new();
    builder
        .initial_connection_window_size(settings.window_bytes)
        .initial_window_size(settings.window_bytes / 2)
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_concurrent_streams(limits::MAX_CALLS)
        .max_pending_accept_reset_streams(limits::MAX_CANCELLED_CALLS)
        // A stream that breaks the protocol ends alone, however many have done so before.
        .max_local_error_reset_streams(None)
        // `accept_calls` bounds the number of small frames that wait in `h2`.
        .data_frame_budget(usize::MAX);
    builder
}

/// Reads and writes the connection's frames, and gives each new call to `calls`. Returns at the connection's end.
async fn accept_calls<F: Future<Output = Response> + Send + 'static>(
    connection: &mut Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
    reader: &ReaderState,
    calls: &Calls,
    handle: impl Fn(Request) -> F,
    stop: impl Future<Output = ()>,
) {
    let mut stop = pin!(stop);
    let mut is_stopping = false;
    let mut bodies = OpenBodies::default();
    poll_fn(|task| {
        if !is_stopping && stop.as_mut().poll(task).is_ready() {
            is_stopping = true;
            connection.graceful_shutdown();
        }
        while let Poll::Ready(next) = connection.poll_accept(task) {
            let Some(Ok((request, responder))) = next else { return Poll::Ready(()) };
            calls.push(answer::send(handle(bodies.open(request)), responder));
        }
        // This step comes after the loop, because the small frames may belong to a call that was accepted just now.
        if reader.is_paused() {
            bodies.gather();
            reader.resume();
            task.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await;
}

/// Returns when the client has sent nothing for the ping interval, and has not answered a ping after that.
async fn await_silence(mut pings: PingPong, reader: &ReaderState, settings: &Settings) {
    loop {
        let last_read = reader.last_read();
        sleep_until(last_read + settings.ping_interval).await;
        if reader.last_read() != last_read {
            continue;
        }
        // This fails while an earlier ping is open. The answer to that ping is as good a sign of life.
        let _ = pings.send_ping(Ping::opaque());
        match timeout(settings.ping_timeout, poll_fn(|task| pings.poll_pong(task))).await {
            Ok(Ok(_pong)) => {}
            // The answer may wait behind a long burst of other frames.
            Err(_timeout) if reader.last_read() != last_read => {}
            Ok(Err(_)) | Err(_) => return,
        }
    }
}
