//! The two protocols of the etcd port, gRPC and the JSON gateway: how each one frames messages and reports errors.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, BodyDataStream};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt};
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use serde::de::IgnoredAny;
use serde_json::{Deserializer, Value, json};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::json::{FromJson, ToJson};
use crate::kv::{Held, gunzip};

/// A gRPC message begins with a flag for compression and with its length.
const HEAD_BYTES: usize = 5;
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
/// A client may pause for at most this time in the middle of a message.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wire {
    Grpc,
    Json,
}

/// Converts an error of the crate `etcd` into a gRPC status.
pub(super) fn status(error: &etcd::Error) -> Status {
    Status::new(Code::from_i32(error.grpc_code()), error.to_string())
}

impl Wire {
    pub(super) fn decode<T: Message + Default + FromJson>(self, message: Bytes) -> Result<T, Status> {
        let decoded = match self {
            Self::Grpc => T::decode(message).map_err(|error| error.to_string()),
            Self::Json => {
                let value = serde_json::from_slice::<Value>(&message).map_err(|error| error.to_string());
                value.and_then(|value| T::from_json(&value))
            }
        };
        decoded.map_err(Status::invalid_argument)
    }

    /// Encodes an answer. On a JSON stream, each answer is wrapped in a `result` object and gets a line of its own.
    pub(super) fn encode(self, answer: &(impl Message + ToJson), is_streamed: bool) -> Bytes {
        if self == Self::Json {
            let mut text = String::from(if is_streamed { "{\"result\":" } else { "" });
            answer.write_json(&mut text);
            text.push_str(if is_streamed { "}\n" } else { "" });
            return text.into();
        }
        let length = answer.encoded_len();
        let mut bytes = Vec::with_capacity(HEAD_BYTES + length);
        bytes.put_u8(0);
        bytes.put_u32(length as u32);
        answer.encode(&mut bytes).expect("a vector grows");
        bytes.into()
    }

    /// Builds the response of a unary call.
    pub(super) fn answer(self, encoded: Bytes) -> Response {
        match self {
            Self::Grpc => self.response(stream::iter([Frame::data(encoded), self.end(&Status::ok(""))]).boxed()),
            Self::Json => ([(CONTENT_TYPE, "application/json")], encoded).into_response(),
        }
    }

    /// Builds the response of a call that has failed before its first answer.
    pub(super) fn refusal(self, status: Status) -> Response {
        if self == Self::Grpc {
            return status.into_http();
        }
        let body = json!({ "error": status.message(), "message": status.message(), "code": status.code() as i32 });
        (http_status(status.code()), axum::Json(body)).into_response()
    }

    /// Builds a response with a stream of answers. The stream ends at the first error.
    pub(super) fn stream(self, answers: BoxStream<'static, Result<Bytes, Status>>) -> Response {
        let frames = stream::unfold(Some(answers), move |answers| async move {
            let mut answers = answers?;
            match answers.next().await {
                Some(Ok(encoded)) => Some((Frame::data(encoded), Some(answers))),
                Some(Err(status)) => Some((self.end(&status), None)),
                None => (self == Self::Grpc).then(|| (self.end(&Status::ok("")), None)),
            }
        });
        self.response(frames.boxed())
    }

    fn response(self, frames: BoxStream<'static, Frame<Bytes>>) -> Response {
        let kind = if self == Self::Grpc { "application/grpc" } else { "application/json" };
        let mut response = Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        response
    }

    fn end(self, status: &Status) -> Frame<Bytes> {
        if self == Self::Grpc {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).expect("the message is escaped");
            return Frame::trailers(trailers);
        }
        let http = http_status(status.code());
        let error = json!({
            "grpc_code": status.code() as i32,
            "http_code": http.as_u16(),
            "message": status.message(),
            "http_status": http.canonical_reason(),
        });
        Frame::data(format!("{}\n", json!({ "error": error })).into())
    }

    /// Takes the first message from the buffer, if all of it is there.
    fn split(self, buffer: &mut BytesMut, max_bytes: usize, held: &mut Held) -> Result<Option<Bytes>, Status> {
        let too_large = |bytes| {
            Status::resource_exhausted(format!("grpc: received message larger than max ({bytes} vs. {max_bytes})"))
        };
        if self == Self::Json {
            // Base64 needs a third more than the bytes, and the rest is a margin for the names of the fields.
            let is_full = buffer.len() > 2 * max_bytes;
            // The parser reads from the start each time. So a long buffer is parsed only when an object may have ended,
            // and before a refusal.
            let may_end = buffer.trim_ascii_end().ends_with(b"}") || buffer.len() < 1024 || is_full;
            let mut values = Deserializer::from_slice(buffer).into_iter::<IgnoredAny>();
            let first = if may_end { values.next() } else { None };
            return match first {
                Some(Ok(_)) => {
                    let length = values.byte_offset();
                    Ok(Some(buffer.split_to(length).freeze()))
                }
                Some(Err(error)) if !error.is_eof() => Err(Status::invalid_argument(error.to_string())),
                _ if is_full => Err(too_large(buffer.len())),
                _ => Ok(None),
            };
        }
        let Some(&[is_packed, length @ ..]) = buffer.first_chunk::<HEAD_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(length) as usize;
        if length > max_bytes {
            return Err(too_large(length));
        }
        if buffer.len() < HEAD_BYTES + length {
            return Ok(None);
        }
        buffer.advance(HEAD_BYTES);
        let message = buffer.split_to(length).freeze();
        if is_packed == 0 {
            return Ok(Some(message));
        }
        if !message.starts_with(GZIP_MAGIC) {
            return Err(Status::unimplemented("raftyard: the etcd port takes no compression but gzip"));
        }
        let mut plain = Vec::new();
        gunzip(&message, &mut plain, max_bytes as u64 + 1, held)?;
        if plain.len() > max_bytes { Err(too_large(plain.len())) } else { Ok(Some(plain.into())) }
    }
}

/// Returns the HTTP status that etcd's JSON gateway uses for a gRPC code.
fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Splits the body of a request into its messages.
pub(super) struct Messages {
    wire: Wire,
    body: BodyDataStream,
    buffer: BytesMut,
    /// All bytes that have come from the body.
    read_bytes: u64,
    max_bytes: usize,
    /// Counts the buffer in the server's memory budget for incomplete messages.
    held: Held,
}

impl Messages {
    pub(super) fn new(wire: Wire, body: Body, max_bytes: usize, held: Held) -> Self {
        Self { wire, body: body.into_data_stream(), buffer: BytesMut::new(), read_bytes: 0, max_bytes, held }
    }

    /// Returns the number of the body's bytes up to the end of the last message.
    pub(super) fn position(&self) -> u64 {
        self.read_bytes - self.buffer.len() as u64
    }

    /// Returns the next message, or `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            let message = self.wire.split(&mut self.buffer, self.max_bytes, &mut self.held)?;
            if self.wire == Wire::Json && self.buffer.trim_ascii().is_empty() {
                self.buffer.clear();
            }
            self.held.set(self.buffer.len())?;
            if message.is_some() {
                return Ok(message);
            }
            let piece = if self.buffer.is_empty() {
                // Free the buffer. A stream may be idle for long, and should not keep the memory of its last message.
                self.buffer = BytesMut::new();
                self.body.next().await
            } else {
                let stalled = |_| Status::deadline_exceeded("raftyard: a message stopped in its middle");
                timeout(STALL_TIMEOUT, self.body.next()).await.map_err(stalled)?
            };
            match piece {
                Some(piece) => {
                    let piece = piece.map_err(|error| Status::cancelled(error.to_string()))?;
                    self.read_bytes += piece.len() as u64;
                    self.buffer.put(piece);
                }
                None if self.buffer.is_empty() => return Ok(None),
                None => return self.rest(),
            }
        }
    }

    /// Handles the bytes that are left in the buffer when the body ends. They may be a whole JSON value that `split`
    /// has not parsed. Anything else is an error.
    fn rest(&mut self) -> Result<Option<Bytes>, Status> {
        let mut values = Deserializer::from_slice(&self.buffer).into_iter::<IgnoredAny>();
        let is_whole = self.wire == Wire::Json && matches!(values.next(), Some(Ok(_)));
        let length = values.byte_offset();
        if is_whole {
            Ok(Some(self.buffer.split_to(length).freeze()))
        } else {
            Err(Status::invalid_argument("unexpected EOF"))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::io::Read;

    use proto::etcdserverpb::LeaseStatus;
    use types::seed::Rng;

    use super::*;
    use crate::kv::Intake;

    /// Reads a body that arrives in pieces of this size. Returns its messages, and the code of the error at its end.
    async fn read(wire: Wire, bytes: &[u8], piece: usize) -> (Vec<Bytes>, Option<Code>) {
        let pieces: Vec<_> = bytes.chunks(piece).map(|piece| Ok::<_, Infallible>(piece.to_vec())).collect();
        let mut messages =
            Messages::new(wire, Body::from_stream(stream::iter(pieces)), 4096, Intake::new(1 << 20).hold());
        let mut found = Vec::new();
        loop {
            match messages.next().await {
                Ok(Some(message)) => found.push(message),
                end => return (found, end.err().map(|status| status.code())),
            }
        }
    }

    #[tokio::test]
    async fn messages_come_out_whole_however_they_are_cut() {
        let mut rng = Rng::new(7);
        for round in 0..200 {
            let wire = [Wire::Grpc, Wire::Json][round % 2];
            let sent: Vec<_> =
                (0..rng.below(99)).map(|_| wire.encode(&LeaseStatus { id: rng.below(999) as i64 }, true)).collect();
            let (found, end) = read(wire, &sent.concat(), 1 + rng.below(1500) as usize).await;
            let bare = |message: &Bytes| {
                if wire == Wire::Grpc { message[HEAD_BYTES..].to_vec() } else { message.trim_ascii().to_vec() }
            };
            let found =
                found.iter().map(|message| if wire == Wire::Grpc { &message[..] } else { message.trim_ascii() });
            assert!(found.eq(sent.iter().map(bare)) && end.is_none(), "round {round}");
        }
    }

    #[tokio::test]
    async fn many_small_messages_are_not_one_large_message() {
        let (found, end) = read(Wire::Json, r#"{"ID":"1234"}"#.repeat(1000).as_bytes(), 9001).await;
        assert_eq!((found.len(), end), (1000, None));
    }

    #[tokio::test]
    async fn a_message_that_is_too_large_or_cut_is_refused() {
        assert_eq!(read(Wire::Grpc, &[0, 0, 1, 0, 0], 9).await.1, Some(Code::ResourceExhausted));
        assert_eq!(
            read(Wire::Json, &[b"{\"key\":\"", &[b'A'; 9000][..]].concat(), 99).await.1,
            Some(Code::ResourceExhausted)
        );
        for (wire, bytes) in [(Wire::Grpc, &[0, 0, 0, 0, 2, 1][..]), (Wire::Json, b"{\"key\":"), (Wire::Json, b"{x")] {
            assert_eq!(read(wire, bytes, 3).await, (Vec::new(), Some(Code::InvalidArgument)));
        }
    }

    #[tokio::test]
    async fn gzip_is_unpacked_within_the_bound() {
        let packed = |length| {
            let mut bytes = vec![1, 0, 0, 0, 0];
            let mut encoder =
                flate2::read::GzEncoder::new(std::io::repeat(7).take(length), flate2::Compression::best());
            bytes[4] = encoder.read_to_end(&mut bytes).unwrap().try_into().unwrap();
            bytes
        };
        assert_eq!(read(Wire::Grpc, &packed(4096), 9).await, (vec![vec![7; 4096].into()], None));
        assert_eq!(read(Wire::Grpc, &packed(4097), 9).await.1, Some(Code::ResourceExhausted));
        assert_eq!(read(Wire::Grpc, &[1, 0, 0, 0, 1, 0], 9).await.1, Some(Code::Unimplemented));
        assert_eq!(read(Wire::Grpc, &[1, 0, 0, 0, 2, 0x1f, 0x8b], 9).await.1, Some(Code::InvalidArgument));
    }
}
