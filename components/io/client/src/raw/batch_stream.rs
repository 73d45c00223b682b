//! Many requests on one `BatchCommands` stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use prost::Message as _;
use proto::tikvpb::batch_commands_request::Request;
use proto::tikvpb::batch_commands_request::request::Cmd as Command;
use proto::tikvpb::batch_commands_response::response::Cmd as Reply;
use proto::tikvpb::tikv_client::TikvClient;
use proto::tikvpb::{BatchCommandsRequest, BatchCommandsResponse};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

use crate::forwarding::ForwardedHost;
use crate::raw::config::ClientConfig;
use crate::raw::stores::SendError;

/// Frames between the queue and the socket.
const FRAMES_IN_FLIGHT: usize = 2;

/// Multiplexes requests on one stream, which is opened by the first of them and again after it broke. Ends when the
/// last handle is dropped.
#[derive(Clone)]
pub(crate) struct BatchStream {
    submit: mpsc::Sender<Submission>,
    is_gathering: Arc<AtomicBool>,
}

type Answer = Result<Reply, SendError>;

struct Submission {
    command: Command,
    answer: oneshot::Sender<Answer>,
}

impl BatchStream {
    pub(crate) fn open(channel: Channel, host: ForwardedHost, config: &ClientConfig) -> Self {
        let (submit, submissions) = mpsc::channel(config.batch_max_requests.max(1));
        let is_gathering = Arc::default();
        let task = Task {
            channel,
            host,
            submissions,
            next: None,
            is_gathering: Arc::clone(&is_gathering),
            max_requests: config.batch_max_requests.max(1),
            max_bytes: config.batch_max_bytes,
            in_flight: Arc::new(InFlight::new(config.batch_max_in_flight.max(1))),
        };
        tokio::spawn(task.run());
        Self { submit, is_gathering }
    }

    /// Whether the stream is about to send a frame that can take another command.
    pub(crate) fn is_gathering(&self) -> bool {
        self.is_gathering.load(Ordering::Relaxed) && self.submit.capacity() > 0
    }

    /// Sends one command and waits for its reply.
    pub(crate) async fn call(&self, command: Command) -> Answer {
        let (answer, reply) = oneshot::channel();
        let ended = || SendError::broken("the stream's task ended");
        if let Err(TrySendError::Full(submission)) = self.submit.try_send(Submission { command, answer }) {
            // A task waits for the place: a caller that no longer polls would get one, and keep it from all others.
            tokio::spawn(submit_later(self.submit.clone(), submission));
        }
        reply.await.unwrap_or_else(|_| Err(ended()))
    }
}

async fn submit_later(submit: mpsc::Sender<Submission>, mut submission: Submission) {
    let place = layer::unless(submission.answer.closed(), submit.reserve()).await;
    if let Some(Ok(place)) = place {
        place.send(submission);
    }
}

struct Task {
    channel: Channel,
    host: ForwardedHost,
    submissions: mpsc::Receiver<Submission>,
    /// The first command of the next frame. If the stream ends before that frame, the next stream takes the command.
    next: Option<Submission>,
    is_gathering: Arc<AtomicBool>,
    max_requests: usize,
    max_bytes: usize,
    in_flight: Arc<InFlight>,
}

impl Task {
    async fn run(mut self) {
        while self.has_next().await {
            let error = self.stream().await;
            self.in_flight.fail_all(&error);
        }
    }

    /// Waits for a command. False when the last handle is dropped.
    async fn has_next(&mut self) -> bool {
        if self.next.is_none() {
            self.next = self.submissions.recv().await;
        }
        self.next.is_some()
    }

    /// Serves one stream to its end.
    async fn stream(&mut self) -> SendError {
        let (frames, body) = mpsc::channel(FRAMES_IN_FLIGHT);
        let body = self.host.request(ReceiverStream::new(body));
        // The store bounds its answers.
        let stub = TikvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let in_flight = Arc::clone(&self.in_flight);
        tokio::select! {
            // The frames first, so that a stream that fails at once has taken its first command.
            biased;
            error = self.send_frames(frames) => error,
            error = take_replies(stub, body, &in_flight) => error,
        }
    }

    async fn send_frames(&mut self, frames: mpsc::Sender<BatchCommandsRequest>) -> SendError {
        while self.has_next().await {
            // One frame of replies wakes many callers. The callers that are ready to run get into one frame again.
            self.is_gathering.store(true, Ordering::Relaxed);
            tokio::task::yield_now().await;
            self.is_gathering.store(false, Ordering::Relaxed);
            let frame = self.gather().await;
            let sent = if frame.requests.is_empty() { Ok(()) } else { frames.send(frame).await };
            if sent.is_err() {
                // The replies end too, and name the cause. After a failed connection the callers must learn that
                // nothing was sent.
                return std::future::pending().await;
            }
        }
        SendError::broken("the client was dropped")
    }

    /// One frame of the waiting commands. The stream does not wait for a frame to fill: under load it fills by itself.
    async fn gather(&mut self) -> BatchCommandsRequest {
        let mut frame = BatchCommandsRequest::default();
        let mut next = self.next.take();
        let mut bytes = 0;
        while let Some(Submission { command, answer }) = next.take() {
            if !answer.is_closed() {
                frame.request_ids.push(self.in_flight.admit(answer).await);
                let request = Request { cmd: Some(command) };
                bytes += request.encoded_len();
                frame.requests.push(request);
            }
            if frame.requests.len() < self.max_requests && bytes < self.max_bytes {
                next = self.submissions.try_recv().ok();
            }
        }
        frame
    }
}

async fn take_replies(
    mut stub: TikvClient,
    body: tonic::Request<ReceiverStream<BatchCommandsRequest>>,
    in_flight: &InFlight,
) -> SendError {
    let mut replies = match stub.batch_commands(body).await {
        Ok(replies) => replies.into_inner(),
        Err(status) => return SendError::of_stream(status),
    };
    loop {
        match replies.message().await {
            Ok(Some(frame)) if frame.responses.len() == frame.request_ids.len() => in_flight.answer(frame),
            Ok(Some(_)) => return SendError::broken("a frame has other numbers of ids and replies"),
            Ok(None) => return SendError::broken("the stream was closed"),
            Err(status) => return SendError::of_stream(status),
        }
    }
}

/// A store gives an empty reply to a command that it has not begun.
fn unserved() -> SendError {
    SendError::Refused(Box::new(Status::unimplemented("the reply is empty")))
}

/// The callers that wait for replies.
struct InFlight {
    max: usize,
    waiting: Mutex<Waiting>,
    answered: Notify,
}

#[derive(Default)]
struct Waiting {
    last_id: u64,
    answers: BTreeMap<u64, oneshot::Sender<Answer>>,
}

impl InFlight {
    fn new(max: usize) -> Self {
        Self { max, waiting: Mutex::default(), answered: Notify::new() }
    }

    /// Gives the next id, once the stream has capacity.
    async fn admit(&self, answer: oneshot::Sender<Answer>) -> u64 {
        loop {
            {
                let mut waiting = self.waiting.lock();
                if waiting.answers.len() >= self.max {
                    // Callers that have given up free their capacity.
                    waiting.answers.retain(|_, answer| !answer.is_closed());
                }
                if waiting.answers.len() < self.max {
                    waiting.last_id += 1;
                    let id = waiting.last_id;
                    waiting.answers.insert(id, answer);
                    return id;
                }
            }
            self.answered.notified().await;
        }
    }

    fn answer(&self, frame: BatchCommandsResponse) {
        let mut waiting = self.waiting.lock();
        for (id, response) in frame.request_ids.into_iter().zip(frame.responses) {
            let reply = response.cmd.ok_or_else(unserved);
            if let Some(answer) = waiting.answers.remove(&id) {
                // The caller may have given up.
                let _ = answer.send(reply);
            }
        }
        drop(waiting);
        self.answered.notify_one();
    }

    fn fail_all(&self, error: &SendError) {
        let waiting = std::mem::take(&mut self.waiting.lock().answers);
        for answer in waiting.into_values() {
            let _ = answer.send(Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use net::{Security, grpc};
    use proto::tikvpb::BatchCommandsEmptyRequest;

    use super::*;

    #[tokio::test]
    async fn without_a_connection_no_command_counts_as_sent() {
        // Small frames fill the queue before the connection fails.
        let config = ClientConfig { batch_max_requests: 1, ..ClientConfig::default() };
        let address = testkit::ports::free_address();
        let channel = grpc::connect_lazily(&address, config.connect_timeout, &Security::plain());
        let stream =
            BatchStream::open(channel.expect("the address has a host and a port"), ForwardedHost::default(), &config);
        let calls = (0..200).map(|_| stream.call(Command::Empty(BatchCommandsEmptyRequest::default())));
        for answer in join_all(calls).await {
            assert!(matches!(answer, Err(SendError::NotSent(_))), "{answer:?}");
        }
    }
}
