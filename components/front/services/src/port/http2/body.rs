//! The bodies of a connection's requests.
//!
//! A call usually takes each DATA frame straight from `h2`. When many small frames have come, the connection *gathers*
//! the unread frames of each request: it copies their bytes into one buffer, which needs far less memory. Gathered
//! bytes still count in the windows of flow control, until the call reads them. So a client of a slow call must wait.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use bytes::{Bytes, BytesMut};
use h2::{Reason, RecvStream};
use hyper::body::Frame;
use parking_lot::Mutex;
use tonic::Status;

/// A call gets gathered bytes in parts of at most this size, which is also the largest frame. Larger parts would move
/// the backlog into the call's own buffer, which no window bounds.
const MAX_PART_BYTES: usize = 16 << 10;

/// The request bodies that the calls of one connection still hold.
#[derive(Default)]
pub(super) struct OpenBodies(Vec<Weak<Mutex<Inbox>>>);

impl OpenBodies {
    /// Gives a new request a body that [`gather`](Self::gather) can reach, and the extension [`ReceivedBytes`].
    pub(super) fn open(&mut self, request: Request<RecvStream>) -> Request {
        let (mut head, stream) = request.into_parts();
        let inbox = Inbox { stream, gathered: BytesMut::new(), received_bytes: 0, reader: Waker::noop().clone() };
        let inbox = Arc::new(Mutex::new(inbox));
        if self.0.len() == self.0.capacity() {
            self.0.retain(|inbox| inbox.strong_count() > 0);
            // Leave as many free slots as there are open bodies, so that the next pass over the list is far away.
            self.0.reserve(self.0.len());
        }
        self.0.push(Arc::downgrade(&inbox));
        head.extensions.insert(ReceivedBytes(Arc::downgrade(&inbox)));
        Request::from_parts(head, Body::new(RequestBody(inbox)))
    }

    /// Takes the unread frames of all requests out of `h2`.
    pub(super) fn gather(&self) {
        for inbox in self.0.iter().filter_map(Weak::upgrade) {
            inbox.lock().gather();
        }
    }
}

/// An extension of each request of HTTP/2. It tells a call how much of its request has reached the server.
#[derive(Clone)]
pub(crate) struct ReceivedBytes(Weak<Mutex<Inbox>>);

impl ReceivedBytes {
    /// Returns the number of bytes of the body that have come so far, read or not. It is zero after the body's drop.
    pub(crate) fn count(&self) -> u64 {
        let Some(inbox) = self.0.upgrade() else { return 0 };
        let mut inbox = inbox.lock();
        inbox.gather();
        inbox.received_bytes
    }
}

/// The unread part of one request's body.
struct Inbox {
    stream: RecvStream,
    /// These bytes come before the frames that are still in `stream`.
    gathered: BytesMut,
    /// All bytes that have left `stream`.
    received_bytes: u64,
    /// The task that has last waited for the body. `h2` keeps only the waker of the newest poll, so a gathering must
    /// poll with this one.
    reader: Waker,
}

impl Inbox {
    fn gather(&mut self) {
        let mut task = Context::from_waker(&self.reader);
        // The end of the body and an error stay in the stream, and the call finds them after the gathered bytes.
        while let Poll::Ready(Some(Ok(data))) = self.stream.poll_data(&mut task) {
            self.received_bytes += data.len() as u64;
            self.gathered.extend_from_slice(&data);
        }
    }

    fn poll_part(&mut self, task: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        if self.gathered.len() > MAX_PART_BYTES {
            return Poll::Ready(Some(Ok(self.gathered.split_to(MAX_PART_BYTES).freeze())));
        }
        if !self.gathered.is_empty() {
            // Give the whole buffer away with its last part, to free its memory. A stream may be idle for long after a
            // burst.
            return Poll::Ready(Some(Ok(std::mem::take(&mut self.gathered).freeze())));
        }
        let polled = self.stream.poll_data(task);
        match &polled {
            Poll::Ready(Some(Ok(data))) => self.received_bytes += data.len() as u64,
            Poll::Ready(_) => {}
            Poll::Pending => self.reader.clone_from(task.waker()),
        }
        polled
    }

    /// Lets the client send as many further bytes.
    fn release_window(&mut self, bytes: usize) {
        let _fails_after_a_reset = self.stream.flow_control().release_capacity(bytes);
    }
}

impl Drop for Inbox {
    fn drop(&mut self) {
        // `h2` releases the window only for the frames that it still has. The gathered bytes would block the
        // connection's window for as long as the answer lasts.
        if !self.gathered.is_empty() {
            self.release_window(self.gathered.len());
        }
    }
}

struct RequestBody(Arc<Mutex<Inbox>>);

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Status;

    /// The trailers of a request are left out: no service reads them.
    fn poll_frame(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut inbox = self.0.lock();
        inbox.poll_part(task).map(|part| match part? {
            Ok(data) => {
                inbox.release_window(data.len());
                Some(Ok(Frame::data(data)))
            }
            // A reset without an error only says that the client sends no more.
            Err(error) if error.reason() == Some(Reason::NO_ERROR) => None,
            Err(error) => Some(Err(Status::from_error(Box::new(error)))),
        })
    }

    fn is_end_stream(&self) -> bool {
        let inbox = self.0.lock();
        inbox.gathered.is_empty() && inbox.stream.is_end_stream()
    }
}
