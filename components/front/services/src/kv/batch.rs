//! The `BatchCommands` stream: many requests at a time, answered in the order in which they are done.
//!
//! A stream is one task, that of its connection: it reads requests, hands them to the store, and sends what is
//! answered. The store's threads put answers into the stream's [`Inbox`] and wake it; everything that is there by then
//! leaves in one message.
//!
//! Requests that are not answered keep no other from being begun: some may wait for a region without a quorum, and
//! their client has forgotten them. Only a client that does not read its answers is not read, either.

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

/// Most answers in one message.
const MAX_ANSWERS_PER_MESSAGE: usize = 256;

/// Bytes from which on a message takes no further answer.
const FULL_MESSAGE_BYTES: usize = 1 << 20;

/// Longest delay that an empty request may ask for.
const MAX_DELAY: Duration = Duration::from_secs(60);

/// Most requests that are begun before the stream collects answers.
const MAX_BEGUN_AT_ONCE: usize = 1024;

/// The answer to a request, and its reservation if it is large. `None` ends a request whose client must hear nothing
/// (T13).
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
        // The first one woke the stream already, which has not come yet to take them all.
        let waker = if first { self.waker.take() } else { None };
        if let Some(waker) = waker {
            runtime::wakes::wake(&waker);
        }
    }
}

/// One stream, as the sequence of its answers; its requests come from `inbound`.
pub(super) struct BatchStream<S> {
    evaluator: Arc<Evaluator>,
    health: HealthFeedbacks,
    access: Access,
    inbound: S,
    inbound_ended: bool,
    /// What is left of the newest message.
    waiting: std::iter::Zip<std::vec::IntoIter<u64>, std::vec::IntoIter<Request>>,
    /// Requests that were begun and whose answers were not sent.
    in_flight: usize,
    inbox: Arc<Inbox>,
    /// Answers taken out of the inbox.
    answers: VecDeque<Answer>,
    /// The reservations of the answers that leave.
    reservations: Reservations,
    /// Delayed answers. They end with the stream.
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

    /// Gets the reservations of the stream's answers.
    pub(super) fn reservations(&self) -> Reservations {
        self.reservations.clone()
    }

    /// Begins one request.
    ///
    /// # Errors
    /// When it is for another cluster; or it has no keys, and its caller no user.
    fn begin(&mut self, id: u64, command: Option<Command>) -> Result<(), Status> {
        self.in_flight += 1;
        self.access.refresh();
        let Some(command) = command else {
            // A command that this build does not know. client-go takes the empty answer for an error, and panics at one
            // of another kind.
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
                    // The end of the stream would leave the outcome unknown. The caller asks again alone, and then gets
                    // the cause.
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

    /// For the commands that no evaluator judges. Some of their answers have no place for a refusal.
    fn check_user(&self) -> Result<(), Status> {
        self.access.judge(Need::User).map_err(denied)
    }

    fn unserved(&self, id: u64, reply: Option<Reply>) -> Result<(), Status> {
        self.evaluator.metrics.failures[RequestType::Other].inc();
        self.check_user().map(|()| self.answer(id, reply))
    }

    fn answer(&self, id: u64, reply: Option<Reply>) {
        self.inbox.put(Some((id, reply, None)));
    }

    /// How many answers are ready.
    fn unsent(&self) -> usize {
        self.answers.len() + self.inbox.answers.lock().len()
    }

    /// Puts a message together from what is done. Empty when nothing is.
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
                // client-go asks for the store's health, but reads it only from the message around the answer.
                message.health_feedback = answer.health_feedback;
            }
            let response = Response { cmd: reply };
            bytes += response.encoded_len();
            message.request_ids.push(id);
            message.responses.push(response);
        }
        message
    }

    /// The next answer that is there.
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
                // Nothing else would bring the stream back to the remaining requests.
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
        // Before `collect`: an answer that comes after it must wake the stream.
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
            // Requests that ended without an answer (T13) may have kept `begin_requests` from reading.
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

/// Clients measure the stream with requests that ask for nothing but a delay in milliseconds.
async fn delayed(request: BatchCommandsEmptyRequest) -> Reply {
    if request.delay_time > 0 {
        tokio::time::sleep(Duration::from_millis(request.delay_time).min(MAX_DELAY)).await;
    }
    Reply::Empty(BatchCommandsEmptyResponse { test_id: request.test_id })
}

#[cfg(test)]
mod tests;
