//! Serves `KV.RangeStream` as a list in pages, whose next page the server itself asks for (E21).
//!
//! Each step of a stream passes the same checks and limits as a Range, and is reported like one. A task reads one step
//! ahead of the client. The answers of both steps count in the memory for lists. If the client stops reading while
//! other calls need that memory, these answers are dropped, and the stream ends.

use std::sync::Arc;

use bytes::Bytes;
use etcd::{Budget, Cursor, Error, Step};
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use observe::metrics::etcd::EtcdCall;
use prost::Message;
use proto::etcdserverpb::RangeRequest;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::calls::{Caller, Service};
use super::needs::Check;
use super::unary::Call;
use super::wire::Wire;
use crate::access::Access;
use crate::kv::{GivenUp, Sending};

type Steps = mpsc::Sender<Result<Vec<Sending>, Status>>;

impl Call for Cursor {
    type Answer = Step;
    const LABEL: EtcdCall = EtcdCall::Range;

    fn authorize(&self, check: &mut Check<'_>) -> Result<(), Error> {
        self.request().authorize(check)
    }

    fn first_key(&self) -> Bytes {
        self.request().first_key()
    }

    fn is_list(&self) -> bool {
        self.request().is_list()
    }

    fn serve<'a>(self, service: &'a Service, _: &'a Access, budget: Budget<'a>) -> BoxFuture<'a, Result<Step, Error>> {
        service.member.front.range_stream(self, budget).boxed()
    }
}

/// Starts the task of a stream, and returns its encoded answers.
pub(super) fn serve(
    service: Arc<Service>,
    caller: Caller,
    request: RangeRequest,
) -> BoxStream<'static, Result<Bytes, Status>> {
    let (steps, unsent) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = read(&service, caller, request, &steps) => {}
            () = steps.closed() => {}
        }
    });
    let answers = ReceiverStream::new(unsent).map_ok(|answers| stream::iter(answers).flat_map(in_parts));
    answers.try_flatten().boxed()
}

/// Runs each step when the connection has taken the step before it.
async fn read(service: &Service, caller: Caller, request: RangeRequest, steps: &Steps) {
    let request_bytes = request.encoded_len();
    let mut next = Some(Cursor::new(request));
    while let Some(cursor) = next.take()
        && let Ok(place) = steps.reserve().await
    {
        let step = service.run(caller.clone(), request_bytes, || Ok(cursor.clone()), encoded).await;
        place.send(step.map(|((answers, cursor), reservation)| {
            next = cursor;
            let register = |answer| reservation.answers().send(answer, vec![Arc::clone(&reservation)]);
            answers.into_iter().map(register).collect()
        }));
    }
}

fn encoded(wire: Wire, Step { pieces, next }: Step) -> ((Vec<Bytes>, Option<Cursor>), usize) {
    let answers = Vec::from_iter(pieces.into_iter().map(|piece| wire.encode(&piece, true)));
    let bytes = answers.iter().map(Bytes::len).sum();
    ((answers, next), bytes)
}

/// Hands a large answer to the connection in parts, because the connection cannot give bytes back.
fn in_parts(sending: Sending) -> impl Stream<Item = Result<Bytes, Status>> {
    let given_up = |GivenUp| {
        Status::unavailable("raftyard: the stream was not read while others waited for its memory: ask again")
    };
    stream::try_unfold(Some(sending), move |sending| async move {
        let Some(mut sending) = sending else { return Ok(None) };
        let (part, is_last) = sending.next().map_err(given_up)?;
        Ok(Some((part, (!is_last).then_some(sending))))
    })
}
