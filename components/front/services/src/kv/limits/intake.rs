//! Limits the memory of incoming gRPC messages. TiKV's clients put many requests into one message without a limit on
//! its size, so a single message may be very large. The limit therefore applies to all incomplete messages together.
//! Messages with gzip ("packed") are decompressed here within the same limit, because a kilobyte can expand to a
//! megabyte.

use std::io::{self, Read};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use flate2::read::GzDecoder;
use hyper::body::{Body as HttpBody, Frame};
use tokio::time::{Sleep, sleep};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http;

/// A gRPC message begins with a flag for compression and with its length.
const HEAD_BYTES: usize = 5;

/// A client may pause for at most this time in the middle of a message.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

const ENCODING: &str = "grpc-encoding";

/// The memory budget for the incomplete messages of all clients.
#[derive(Debug)]
pub(crate) struct Intake {
    max_bytes: usize,
    bytes: AtomicUsize,
}

impl Intake {
    pub(crate) fn new(max_bytes: usize) -> Arc<Self> {
        Arc::new(Self { max_bytes, bytes: AtomicUsize::new(0) })
    }

    /// Returns an empty part of the budget, for one request.
    pub(crate) fn hold(self: &Arc<Self>) -> Held {
        Held { intake: Arc::clone(self), bytes: 0 }
    }

    /// Wraps the body of a request, so that its messages are counted and decompressed.
    pub(crate) fn wrap(self: &Arc<Self>, request: http::Request<Body>) -> http::Request<Body> {
        let (mut parts, body) = request.into_parts();
        let is_packed = parts.headers.get(ENCODING).is_some_and(|encoding| encoding == "gzip");
        if is_packed {
            parts.headers.insert(ENCODING, http::HeaderValue::from_static("identity"));
        }
        let held = self.hold();
        let messages = if is_packed { Messages::Packed(BytesMut::new()) } else { Messages::Plain(Position::default()) };
        http::Request::from_parts(parts, Body::new(Incoming { body, messages, held, stop: None }))
    }
}

/// The bytes that one request holds of the budget. Dropping it gives them back.
pub(crate) struct Held {
    intake: Arc<Intake>,
    bytes: usize,
}

impl Held {
    /// Sets the number of bytes that the request holds.
    ///
    /// # Errors
    /// `RESOURCE_EXHAUSTED` when the budget has too few free bytes.
    pub(crate) fn set(&mut self, bytes: usize) -> Result<(), Status> {
        if bytes <= self.bytes {
            self.intake.bytes.fetch_sub(self.bytes - bytes, Ordering::Relaxed);
        } else {
            let more = bytes - self.bytes;
            let held = self.intake.bytes.fetch_add(more, Ordering::Relaxed) + more;
            if held > self.intake.max_bytes {
                self.intake.bytes.fetch_sub(more, Ordering::Relaxed);
                let limit = self.intake.max_bytes;
                let reason =
                    format!("unfinished messages hold more than {limit} bytes: send less at a time, or try again");
                return Err(Status::resource_exhausted(reason));
            }
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.intake.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Where a request stands in its sequence of messages.
enum Messages {
    /// The request has no compression. Its bytes pass unchanged, and only the position is tracked.
    Plain(Position),
    /// The request may use gzip. The buffer has the bytes of the next messages, each of which may be compressed or not.
    Packed(BytesMut),
}

/// A position in a sequence of messages.
#[derive(Debug, Default, PartialEq, Eq)]
struct Position {
    head: [u8; HEAD_BYTES],
    head_bytes: usize,
    /// The bytes of the current message that have arrived. `left` counts those that are still missing.
    came: usize,
    left: usize,
}

impl Position {
    fn pass(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            if self.head_bytes < HEAD_BYTES {
                let taken = bytes.len().min(HEAD_BYTES - self.head_bytes);
                self.head[self.head_bytes..][..taken].copy_from_slice(&bytes[..taken]);
                self.head_bytes += taken;
                bytes = &bytes[taken..];
                self.left = if self.head_bytes == HEAD_BYTES { length(&self.head) } else { 0 };
            } else {
                let taken = bytes.len().min(self.left);
                self.came += taken;
                self.left -= taken;
                bytes = &bytes[taken..];
            }
            if self.head_bytes == HEAD_BYTES && self.left == 0 {
                *self = Self::default();
            }
        }
    }
}

fn length(head: &[u8; HEAD_BYTES]) -> usize {
    u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize
}

/// The body of a request.
struct Incoming {
    body: Body,
    messages: Messages,
    held: Held,
    /// The timer for `STALL_TIMEOUT`. It runs while the client pauses in the middle of a message.
    stop: Option<Pin<Box<Sleep>>>,
}

impl Incoming {
    /// Counts newly arrived bytes, and returns what the service should get. Returns `None` while a compressed message
    /// is incomplete.
    fn take(&mut self, bytes: Bytes) -> Result<Option<Bytes>, Status> {
        match &mut self.messages {
            Messages::Plain(position) => {
                position.pass(&bytes);
                self.held.set(position.came)?;
                Ok(Some(bytes))
            }
            Messages::Packed(came) => {
                came.extend_from_slice(&bytes);
                let mut ready = Vec::new();
                while let Some(message) = next_message(came) {
                    self.held.set(came.len() + message.len() + ready.len())?;
                    unpack(&message, &mut ready, &mut self.held)?;
                }
                if ready.is_empty() {
                    self.held.set(came.len())?;
                    return Ok(None);
                }
                // The decompressed bytes count until the next call. The service has consumed them when it asks for
                // more.
                Ok(Some(ready.into()))
            }
        }
    }

    fn is_amid_a_message(&self) -> bool {
        match &self.messages {
            Messages::Plain(position) => *position != Position::default(),
            Messages::Packed(came) => !came.is_empty(),
        }
    }
}

/// Takes the next message with its head from the buffer, if all of it is there.
fn next_message(came: &mut BytesMut) -> Option<Bytes> {
    let head = came.first_chunk::<HEAD_BYTES>()?;
    let bytes = HEAD_BYTES + length(head);
    if came.len() < bytes {
        return None;
    }
    Some(came.split_to(bytes).freeze())
}

/// Appends a message to `ready` in uncompressed form.
fn unpack(message: &[u8], ready: &mut Vec<u8>, held: &mut Held) -> Result<(), Status> {
    let (head, packed) = message.split_at(HEAD_BYTES);
    if head[0] == 0 {
        ready.extend_from_slice(message);
        return Ok(());
    }
    let start = ready.len();
    ready.extend_from_slice(&[0; HEAD_BYTES]);
    gunzip(packed, ready, u64::MAX, held)?;
    let bytes = u32::try_from(ready.len() - start - HEAD_BYTES);
    let bytes = bytes.map_err(|_| Status::out_of_range("a message unpacks to more than 4 GiB"))?;
    ready[start + 1..start + HEAD_BYTES].copy_from_slice(&bytes.to_be_bytes());
    Ok(())
}

/// Decompresses at most `max_bytes` into `plain`, and counts their memory in `held`.
pub(crate) fn gunzip(packed: &[u8], plain: &mut Vec<u8>, max_bytes: u64, held: &mut Held) -> Result<(), Status> {
    let mut contents = GzDecoder::new(packed).take(max_bytes);
    loop {
        let piece = Read::by_ref(&mut contents).take(1 << 20).read_to_end(plain);
        match piece.map_err(|error: io::Error| Status::invalid_argument(format!("a message is no gzip: {error}")))? {
            0 => return Ok(()),
            piece => held.set(held.bytes + piece)?,
        }
    }
}

impl HttpBody for Incoming {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            let frame = match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Ready(Some(Ok(frame))) => frame,
                Poll::Ready(other) => return Poll::Ready(other),
                Poll::Pending if self.is_amid_a_message() => {
                    let stop = self.stop.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT)));
                    let stopped = || Status::deadline_exceeded("a message stopped in its middle");
                    return stop.as_mut().poll(cx).map(|()| Some(Err(stopped())));
                }
                Poll::Pending => return Poll::Pending,
            };
            self.stop = None;
            let bytes = match frame.into_data() {
                Ok(mut data) => data.copy_to_bytes(data.remaining()),
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            };
            match self.take(bytes) {
                Ok(Some(bytes)) => return Poll::Ready(Some(Ok(Frame::data(bytes)))),
                Ok(None) => {}
                Err(refused) => return Poll::Ready(Some(Err(refused))),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn incoming(intake: &Arc<Intake>, is_packed: bool) -> Incoming {
        let messages = if is_packed { Messages::Packed(BytesMut::new()) } else { Messages::Plain(Position::default()) };
        Incoming { body: Body::empty(), messages, held: Held { intake: Arc::clone(intake), bytes: 0 }, stop: None }
    }

    fn message(contents: &[u8], is_packed: bool) -> Vec<u8> {
        let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
        packed.write_all(contents).unwrap();
        let body = if is_packed { packed.finish().unwrap() } else { contents.to_vec() };
        [&[is_packed.into()], &(body.len() as u32).to_be_bytes()[..], &body].concat()
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn messages_come_out_whole_however_they_are_cut(
            messages in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..300), any::<bool>()), 1..6),
            piece in 1_usize..400,
            may_pack in any::<bool>(),
        ) {
            let intake = Intake::new(1 << 20);
            let mut incoming = incoming(&intake, may_pack);
            let sent: Vec<u8> = messages.iter().flat_map(|(body, packed)| message(body, *packed && may_pack)).collect();
            let plain: Vec<u8> = messages.iter().flat_map(|(body, _)| message(body, false)).collect();
            let mut taken = Vec::new();
            for piece in sent.chunks(piece) {
                taken.extend(incoming.take(Bytes::copy_from_slice(piece)).unwrap().unwrap_or_default());
            }
            prop_assert_eq!(taken, plain);
            prop_assert!(!incoming.is_amid_a_message());
            drop(incoming);
            prop_assert_eq!(intake.bytes.load(Ordering::Relaxed), 0);
        }

        #[test]
        fn strange_bytes_are_refused_and_not_held(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let intake = Intake::new(1 << 20);
            let mut incoming = incoming(&intake, true);
            let _ = incoming.take(message(&bytes, false).into());
            let _ = incoming.take([&[1, 0, 0, 0, bytes.len() as u8], &bytes[..]].concat().into());
            drop(incoming);
            prop_assert_eq!(intake.bytes.load(Ordering::Relaxed), 0);
        }
    }

    #[test]
    fn unfinished_messages_share_one_bound() {
        let intake = Intake::new(1000);
        let mut first = incoming(&intake, false);
        let mut second = incoming(&intake, false);
        let large = Bytes::from(message(&[0; 900], false));
        first.take(large.slice(..700)).unwrap();
        assert_eq!(second.take(large.slice(..700)).unwrap_err().code(), tonic::Code::ResourceExhausted);
        // The end of the first one frees the budget.
        first.take(large.slice(700..)).unwrap();
        let mut third = incoming(&intake, false);
        third.take(large.slice(..700)).unwrap();
    }

    #[test]
    fn a_small_message_cannot_stand_for_more_than_there_is_room_for() {
        let intake = Intake::new(4 << 20);
        let bomb = message(&vec![0; 8 << 20], true);
        assert!(bomb.len() < 64 << 10);
        let refused = incoming(&intake, true).take(bomb.into()).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
        assert_eq!(intake.bytes.load(Ordering::Relaxed), 0);
    }
}
