//! TiKV's `BatchCommands` stream: it carries many requests at a time, and answers them in the order in which they
//! finish.
//!
//! A stream runs in one task. It reads requests, hands them to the store, and sends the answers. The store's threads
//! put answers into the stream's [`Inbox`] and wake the task. All answers that are there by then leave in one message.
//! A large answer comes with a *reservation*, which counts its memory until it is sent.
//!
//! Unanswered requests never keep new ones from beginning: some may wait for a region without a quorum, and their
//! client has given up on them. The stream stops reading only if its client does not read its answers.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, Stream, StreamExt};
use futures::task::AtomicWaker;
use observe::metrics::server::RequestType;
use parking_lot::Mutex;
use prost::Message;
use proto::tikvpb::batch_commands_request::Request;
use proto::tikvpb::batch_commands_request::request::Cmd as Command;
use proto::tikvpb::batch_commands_response::Response;
use proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use proto::tikvpb::{
    BatchCommandsEmptyRequest, BatchCommandsEmptyResponse, BatchCommandsRequest, BatchCommandsResponse,
    BroadcastTxnStatusResponse,
};
use rights::Need;
use tonic::Status;

use super::evaluate::Evaluator;
use super::limits::answers::Reservation;
use super::limits::outgoing::Reservations;
use super::raw::plan::RawRequest;
use super::service::HealthFeedbacks;
use super::txn::messages;
use super::unserved;
use crate::access::{Access, denied};

/// One message has at most this many answers.
const MAX_ANSWERS_PER_MESSAGE: usize = 256;

/// A message takes no further answer once it has this many bytes.
const FULL_MESSAGE_BYTES: usize = 1 << 20;

/// The longest delay that an `Empty` request may ask for.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// The stream begins at most this many requests before it collects answers.
const MAX_BEGUN_AT_ONCE: usize = 1024;

/// A request's id, its answer, and the reservation of a large answer. The outer `None` ends a request without any
/// answer. That is for a prewrite or a commit with an unknown outcome: an older client-go takes each region error for
/// "not applied", and might roll back a committed transaction (T13).
type Answer = Option<(u64, Option<Reply>, Option<Arc<Reservation>>)>;

/// Answers that the store's threads have given, until the stream takes them.
#[derive(Default)]
struct Inbox {
    answers: Mutex<VecDeque<Answer>>,
    waker: AtomicWaker,
}

impl Inbox {
    fn put(&self, answer: Answer) {
        let first = {
            let mut answers = self.answers.lock();
            answers.push_back(answer);
            answers.len() == 1
        };
        // Only the first answer wakes the stream. The stream will take the later ones together with it.
        let waker = if first { self.waker.take() } else { None };
        if let Some(waker) = waker {
            runtime::wakes::wake(&waker);
        }
    }
}

/// One `BatchCommands` call, as the stream of its answers. Its requests come from `inbound`.
pub(super) struct BatchStream<S> {
    evaluator: Arc<Evaluator>,
    health: HealthFeedbacks,
    access: Access,
    inbound: S,
    inbound_ended: bool,
    /// The ids and requests of the newest message that have not begun yet.
    waiting: std::iter::Zip<std::vec::IntoIter<u64>, std::vec::IntoIter<Request>>,
    /// The number of requests that have begun, and whose answers are not sent yet.
    in_flight: usize,
    inbox: Arc<Inbox>,
    /// The answers that were taken out of the inbox, and are not sent yet.
    answers: VecDeque<Answer>,
    /// The reservations of the answers that are being sent. The response's body takes them from here.
    reservations: Reservations,
    /// The answers to `Empty` requests that wait for their delay. They are dropped with the stream.
    delayed: FuturesUnordered<BoxFuture<'static, (u64, Option<Reply>)>>,
    ended: bool,
}

impl<S> BatchStream<S> {
    pub(super) fn new(evaluator: Arc<Evaluator>, health: HealthFeedbacks, inbound: S, access: Access) -> Self {
        evaluator.metrics.batch_streams.inc();
        Self {
            evaluator,
            health,
            access,
            inbound,
            inbound_ended: false,
            waiting: Vec::new().into_iter().zip(Vec::new()),
            in_flight: 0,
            inbox: Arc::default(),
            answers: VecDeque::new(),
            reservations: Reservations::default(),
            delayed: FuturesUnordered::new(),
            ended: false,
        }
    }

    /// Returns the list into which the stream puts the reservations of its answers.
    pub(super) fn reservations(&self) -> Reservations {
        self.reservations.clone()
    }

    /// Begins one request.
    ///
    /// # Errors
    /// When the request is for another cluster, or when it is a command without keys and the caller has no user. The
    /// error ends the stream.
    fn begin(&mut self, id: u64, command: Option<Command>) -> Result<(), Status> {
        self.in_flight += 1;
        self.access.refresh();
        let Some(command) = command else {
            // This build does not know the command, and answers with an empty response. client-go takes that for an
            // error, but panics at a response of another type.
            return self.unserved(id, None);
        };
        macro_rules! evaluate {
            ($request:ident, $reply:ident) => {
                self.evaluate(id, $request, |response| Some(Reply::$reply(response)))
            };
        }
        let refuse = |reply| self.unserved(id, Some(reply));
        match command {
            Command::RawGet(request) => evaluate!(request, RawGet),
            Command::RawBatchGet(request) => evaluate!(request, RawBatchGet),
            Command::RawPut(request) => evaluate!(request, RawPut),
            Command::RawBatchPut(request) => evaluate!(request, RawBatchPut),
            Command::RawDelete(request) => evaluate!(request, RawDelete),
            Command::RawBatchDelete(request) => evaluate!(request, RawBatchDelete),
            Command::RawScan(request) => evaluate!(request, RawScan),
            Command::RawDeleteRange(request) => evaluate!(request, RawDeleteRange),
            Command::RawBatchScan(request) => evaluate!(request, RawBatchScan),
            Command::RawCoprocessor(request) => evaluate!(request, RawCoprocessor),
            Command::GetHealthFeedback(_) => {
                self.check_user()?;
                self.answer(id, Some(Reply::GetHealthFeedback(self.health.next())));
                Ok(())
            }
            Command::Empty(request) => {
                self.check_user()?;
                self.delayed.push(Box::pin(async move { (id, Some(delayed(request).await)) }));
                Ok(())
            }
            Command::BroadcastTxnStatus(_) => {
                self.check_user()?;
                self.answer(id, Some(Reply::BroadcastTxnStatus(BroadcastTxnStatusResponse {})));
                Ok(())
            }
            Command::Layer(request) => {
                let inbox = Arc::clone(&self.inbox);
                let deliver =
                    move |response, reservation| inbox.put(Some((id, Some(Reply::Layer(response)), reservation)));
                let is_from_store = !request.is_from_client;
                let begun = self.evaluator.serve_layer(request, None, &self.access, is_from_store, deliver);
                if begun.is_err() {
                    // The call is for another cluster. Ending the stream would leave the caller unsure of the outcome.
                    // After an empty response, the caller repeats the request as a unary call, and then gets the cause.
                    self.answer(id, None);
                }
                Ok(())
            }
            Command::Gc(_) => refuse(Reply::Gc(unserved::gc())),
            Command::Import(_) => refuse(Reply::Import(unserved::import())),
            Command::Coprocessor(_) => refuse(Reply::Coprocessor(unserved::coprocessor())),
            Command::FlashbackToVersion(_) => refuse(Reply::FlashbackToVersion(unserved::flashback())),
            Command::PrepareFlashbackToVersion(_) => refuse(Reply::PrepareFlashbackToVersion(unserved::flashback())),
            Command::Flush(_) => refuse(Reply::Flush(unserved::pipelining())),
            Command::BufferBatchGet(_) => refuse(Reply::BufferBatchGet(unserved::pipelining())),
            other => {
                let request = messages::request(other);
                let inbox = Arc::clone(&self.inbox);
                let request = request.expect("all other commands belong to transactions");
                self.evaluator.transact(request, None, &self.access, move |answer, reservation| {
                    inbox.put(answer.ok().map(|answer| (id, messages::reply(answer), reservation)));
                })?;
                Ok(())
            }
        }
    }

    fn evaluate<C: RawRequest>(
        &self,
        id: u64,
        request: C,
        wrap: fn(C::Response) -> Option<Reply>,
    ) -> Result<(), Status> {
        let inbox = Arc::clone(&self.inbox);
        let deliver = move |reply, reservation| inbox.put(Some((id, reply, reservation)));
        Ok(self.evaluator.evaluate(request, None, &self.access, wrap, deliver)?)
    }

    /// Checks that the caller has a user, for the commands that the `Evaluator` does not authorize. A refusal ends the
    /// stream, because some of their answers have no field for it.
    fn check_user(&self) -> Result<(), Status> {
        self.access.authorize(Need::User).map_err(denied)
    }

    fn unserved(&self, id: u64, reply: Option<Reply>) -> Result<(), Status> {
        self.evaluator.metrics.failures[RequestType::Other].inc();
        self.check_user().map(|()| self.answer(id, reply))
    }

    fn answer(&self, id: u64, reply: Option<Reply>) {
        self.inbox.put(Some((id, reply, None)));
    }

    /// Returns how many answers are ready to be sent.
    fn unsent(&self) -> usize {
        self.answers.len() + self.inbox.answers.lock().len()
    }

    /// Builds a message from the answers that are ready. The message is empty if there are none.
    fn collect(&mut self, cx: &mut Context<'_>) -> BatchCommandsResponse {
        let mut message = BatchCommandsResponse::default();
        let ready = self.unsent().min(MAX_ANSWERS_PER_MESSAGE);
        message.request_ids.reserve(ready);
        message.responses.reserve(ready);
        let mut bytes = 0;
        while message.request_ids.len() < MAX_ANSWERS_PER_MESSAGE && bytes < FULL_MESSAGE_BYTES {
            let Some(answer) = self.next_answer(cx) else { break };
            self.in_flight -= 1;
            let Some((id, reply, reservation)) = answer else { continue };
            self.reservations.add(reservation);
            if let Some(Reply::GetHealthFeedback(answer)) = &reply {
                // client-go asks for the store's health, but reads it only from the `BatchCommandsResponse` around the
                // answer.
                message.health_feedback = answer.health_feedback;
            }
            let response = Response { cmd: reply };
            bytes += response.encoded_len();
            message.request_ids.push(id);
            message.responses.push(response);
        }
        message
    }

    /// Returns the next answer that is ready.
    fn next_answer(&mut self, cx: &mut Context<'_>) -> Option<Answer> {
        if !self.delayed.is_empty()
            && let Poll::Ready(Some((id, reply))) = self.delayed.poll_next_unpin(cx)
        {
            return Some(Some((id, reply, None)));
        }
        if self.answers.is_empty() {
            // Both queues keep the memory for one message, so that an answer needs no allocation.
            self.answers.shrink_to(MAX_ANSWERS_PER_MESSAGE);
            std::mem::swap(&mut self.answers, &mut *self.inbox.answers.lock());
        }
        self.answers.pop_front()
    }
}

impl<S> BatchStream<S>
where
    S: Stream<Item = Result<BatchCommandsRequest, Status>> + Unpin,
{
    /// Begins the requests that have come, unless the client leaves too many answers unread.
    fn begin_requests(&mut self, cx: &mut Context<'_>) -> Result<(), Status> {
        let mut begun = 0;
        while self.unsent() < self.evaluator.config.max_unsent_answers.max(1) {
            if begun == MAX_BEGUN_AT_ONCE {
                // Wake this task again. No other event would make it begin the remaining requests.
                cx.waker().wake_by_ref();
                break;
            }
            if let Some((id, request)) = self.waiting.next() {
                self.begin(id, request.cmd)?;
                begun += 1;
                continue;
            }
            if self.inbound_ended {
                break;
            }
            match self.inbound.poll_next_unpin(cx) {
                Poll::Pending => break,
                Poll::Ready(None) => self.inbound_ended = true,
                Poll::Ready(Some(message)) => self.take_message(message?)?,
            }
        }
        Ok(())
    }

    fn take_message(&mut self, message: BatchCommandsRequest) -> Result<(), Status> {
        assert_eq!(self.waiting.len(), 0, "all requests of a message begin before the next message is read");
        let (requests, ids) = (message.requests, message.request_ids);
        if requests.len() != ids.len() {
            let counts = format!("{} requests came with {} ids: each needs its own", requests.len(), ids.len());
            return Err(Status::invalid_argument(counts));
        }
        self.evaluator.metrics.batch_requests.observe(requests.len() as f64);
        self.waiting = ids.into_iter().zip(requests);
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.inbound_ended && self.waiting.len() == 0 && self.in_flight == 0
    }
}

impl<S> Stream for BatchStream<S>
where
    S: Stream<Item = Result<BatchCommandsRequest, Status>> + Unpin,
{
    type Item = Result<BatchCommandsResponse, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }
        // Register before `collect`, because an answer that arrives after `collect` must wake the stream.
        this.inbox.waker.register(cx.waker());
        if let Err(status) = runtime::wakes::together(|| this.begin_requests(cx)) {
            this.ended = true;
            return Poll::Ready(Some(Err(status)));
        }
        let in_flight = this.in_flight;
        let message = this.collect(cx);
        if !message.request_ids.is_empty() {
            return Poll::Ready(Some(Ok(message)));
        }
        if this.is_done() {
            this.ended = true;
            return Poll::Ready(None);
        }
        if this.in_flight < in_flight {
            // Some requests with an unknown outcome have ended without an answer (T13). They counted as unsent answers,
            // and may have kept `begin_requests` from reading. So poll again.
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl<S> Drop for BatchStream<S> {
    fn drop(&mut self) {
        self.evaluator.metrics.batch_streams.dec();
    }
}

/// Answers an `Empty` request after the delay in milliseconds that it asks for. Clients use such requests to test the
/// stream.
async fn delayed(request: BatchCommandsEmptyRequest) -> Reply {
    if request.delay_time > 0 {
        tokio::time::sleep(Duration::from_millis(request.delay_time).min(MAX_DELAY)).await;
    }
    Reply::Empty(BatchCommandsEmptyResponse { test_id: request.test_id })
}

#[cfg(test)]
mod tests;
