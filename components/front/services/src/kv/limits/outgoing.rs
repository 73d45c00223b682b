//! Keeps the memory of large answers counted until their clients have read them.
//!
//! A *reservation* is an answer's part of the memory budget. tonic drops an answer when it has encoded it, but the
//! encoded bytes stay in memory. So the service passes the reservations to the response's body, which holds them until
//! it has sent those bytes.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::{Response, Status};

use super::answers::{Answers, GivenUp, Reservation, Sending};

/// The reservations of the answers that were encoded since the last message was sent. The service adds them, and the
/// response's body takes them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reservations(Arc<Mutex<Vec<Arc<Reservation>>>>);

impl Reservations {
    /// Adds the reservation of an answer that is about to be encoded, if it has one.
    pub(crate) fn add(&self, reservation: Option<Arc<Reservation>>) {
        if let Some(reservation) = reservation.filter(|reservation| reservation.is_taken()) {
            self.0.lock().push(reservation);
        }
    }

    fn take(&self) -> Vec<Arc<Reservation>> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// An answer, and the reservations that its encoded form must keep.
type Reserved<T> = (T, Reservations);

/// Creates a channel for one answer with its reservation. Returns the callback for a thread of the store, and the
/// future that the call awaits.
pub(crate) fn delivery<T: Send + 'static>()
-> (impl FnOnce(T, Option<Arc<Reservation>>) + Send, impl Future<Output = Reserved<T>>) {
    let (sender, receiver) = oneshot::channel();
    // The call may have been cancelled: then the answer is dropped.
    let deliver = move |answer, reservation| drop(sender.send((answer, reservation)));
    let delivered = async {
        let (answer, reservation) =
            receiver.await.expect("the store answers every request, with `undetermined` if need be");
        let reservations = Reservations::default();
        reservations.add(reservation);
        (answer, reservations)
    };
    (deliver, delivered)
}

/// Returns a gRPC response whose body will hold these reservations.
pub(crate) fn with_reservations<R>(response: R, reservations: Reservations) -> Response<R> {
    let mut response = Response::new(response);
    response.extensions_mut().insert(reservations);
    response
}

/// The body of a response, which sends large messages in pieces and holds their reservations.
pub(crate) struct Outgoing {
    body: Body,
    answers: Arc<Answers>,
    reservations: Reservations,
    /// The large message that is being sent.
    sending: Option<Sending>,
}

impl Outgoing {
    /// Wraps the body of a response, if the service has put `Reservations` into the response's extensions.
    pub(crate) fn wrap(response: http::Response<Body>, answers: &Arc<Answers>) -> http::Response<Body> {
        let (mut parts, body) = response.into_parts();
        let Some(reservations) = parts.extensions.remove::<Reservations>() else {
            return http::Response::from_parts(parts, body);
        };
        let body = Self { body, answers: Arc::clone(answers), reservations, sending: None };
        http::Response::from_parts(parts, Body::new(body))
    }

    fn next_piece(&mut self) -> Option<Result<Frame<Bytes>, Status>> {
        let next = self.sending.as_mut()?.next();
        if !matches!(next, Ok((_, false))) {
            self.sending = None;
        }
        let given_up =
            |GivenUp| Status::unavailable("nothing was taken of the answer while others waited for its memory");
        Some(next.map(|(piece, _)| Frame::data(piece)).map_err(given_up))
    }
}

impl HttpBody for Outgoing {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(piece) = self.next_piece() {
            return Poll::Ready(Some(piece));
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        let reservations = self.reservations.take();
        let message = match frame {
            Some(Ok(frame)) if !reservations.is_empty() => match frame.into_data() {
                Ok(message) => message,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            },
            other => return Poll::Ready(other),
        };
        self.sending = Some(self.answers.send(message, reservations));
        Poll::Ready(self.next_piece())
    }

    fn is_end_stream(&self) -> bool {
        self.sending.is_none() && self.body.is_end_stream()
    }
}
