//! Requests and answers between stores, on their own connections. Members of embedded clusters use them, because a
//! request must go to the leader's process. The transport does not know the content of a request.
//!
//! A call ends in one of three ways: with its answer, with the guarantee that it never left, or with an unknown
//! outcome.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use proto::transport::Call;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use types::StoreId;

use crate::collaborators::StoreIdentity;
use crate::context::TransportContext;
use crate::dial::{Dial, DialError};
use crate::frames::{Frames, Purpose, Turn};
use crate::handshake::refusing_cluster;

/// Most calls to one store that wait for a connection, and most that a store answers for another at a time.
const MAX_CALLS: usize = 4096;

/// Bytes that wait for another store, beyond which that store is asked and answered nothing further.
const MAX_WAITING_BYTES: usize = 32 << 20;

/// A call brought no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// It never left.
    #[error("the store is not reachable")]
    NotSent,
    /// It may have been carried out.
    #[error("the connection broke before the answer came")]
    Lost,
}

/// Told once how a call ended. Must not block.
pub type Answered = Box<dyn FnOnce(Result<Bytes, CallError>) + Send>;

/// A call that was not sent yet.
type UnsentCall = (Bytes, Answered);

/// Calls one store, until it is dropped.
pub(crate) struct Caller {
    asked: mpsc::Sender<UnsentCall>,
    task: JoinHandle<()>,
}

impl Caller {
    /// Runs on the current runtime.
    pub(crate) fn start(store: StoreId, context: Arc<TransportContext>) -> Self {
        let (asked, waiting) = mpsc::channel(MAX_CALLS);
        let task = tokio::spawn(Calls { store, context, waiting, last: 0, answers: BTreeMap::new() }.run());
        Self { asked, task }
    }

    pub(crate) fn call(&self, question: Bytes, answered: Answered) {
        if let Err(refused) = self.asked.try_send((question, answered)) {
            let (_, answered) = refused.into_inner();
            answered(Err(CallError::NotSent));
        }
    }
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The calls to one store. When they are dropped, the end of those that are under way is not known.
struct Calls {
    store: StoreId,
    context: Arc<TransportContext>,
    waiting: mpsc::Receiver<UnsentCall>,
    last: u64,
    /// Those that were sent on the current connection.
    answers: BTreeMap<u64, Answered>,
}

impl Calls {
    async fn run(mut self) {
        let mut backoff = self.context.backoff(self.store);
        // Connects only while there is something to ask.
        while let Some(first) = self.waiting.recv().await {
            let dial = Dial { context: &Arc::clone(&self.context), store: self.store };
            match dial.frames(Purpose::Calls).await {
                Ok(frames) => {
                    backoff.reset();
                    self.serve(frames, first).await;
                }
                Err(error) => {
                    slog::debug!(self.context.logger, "store cannot be asked"; "to_store" => self.store.0, "cause" => %error);
                    if let DialError::Ended(status) = &error
                        && let Some(cluster) = refusing_cluster(status)
                    {
                        self.context.collaborators.receiver.other_cluster(self.store, cluster);
                    }
                    first.1(Err(CallError::NotSent));
                    while let Ok((_, answered)) = self.waiting.try_recv() {
                        answered(Err(CallError::NotSent));
                    }
                    tokio::time::sleep(backoff.pause()).await;
                }
            }
        }
    }

    /// Asks on a connection until that ends.
    async fn serve(&mut self, mut frames: Frames, first: UnsentCall) {
        self.ask(&mut frames, first);
        loop {
            tokio::select! {
                // Further questions wait in their queue, which has a bound, while the other store takes none.
                asked = self.waiting.recv(), if frames.waiting_bytes() < MAX_WAITING_BYTES => match asked {
                    Some(asked) => self.ask(&mut frames, asked),
                    None => break,
                },
                turn = frames.turn::<Call>(true) => match turn {
                    Ok(Turn::Came(Call { number, body })) => {
                        // An answer to nothing is dropped.
                        if let Some(answered) = self.answers.remove(&number) {
                            answered(Ok(body));
                        }
                    }
                    Ok(Turn::Sent) => {}
                    Ok(Turn::Over) | Err(_) => break,
                },
            }
        }
        self.lose();
    }

    fn lose(&mut self) {
        for answered in std::mem::take(&mut self.answers).into_values() {
            answered(Err(CallError::Lost));
        }
    }

    fn ask(&mut self, frames: &mut Frames, (question, answered): UnsentCall) {
        self.last += 1;
        frames.send(&Call { number: self.last, body: question });
        self.answers.insert(self.last, answered);
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        self.lose();
    }
}

/// Where an answer goes. Dropped without one, the question stays open until the connection ends.
pub struct Answer {
    number: u64,
    answers: mpsc::UnboundedSender<Call>,
}

impl Answer {
    /// Answers. Never blocks.
    pub fn give(self, body: Bytes) {
        // The caller may have left.
        let _ = self.answers.send(Call { number: self.number, body });
    }
}

/// Answers the calls of a store on one connection, to its end.
pub(crate) async fn answer(context: &TransportContext, mut frames: Frames, from: StoreIdentity) {
    // As many as there are questions, which are bounded.
    let (answers, mut given) = mpsc::unbounded_channel();
    let mut open = 0;
    let mut waiting = VecDeque::new();
    loop {
        while open < MAX_CALLS && frames.waiting_bytes() < MAX_WAITING_BYTES {
            let Some(Call { number, body }) = waiting.pop_front() else { break };
            open += 1;
            let answer = Answer { number, answers: answers.clone() };
            context.collaborators.receiver.call(from, body, answer);
        }
        tokio::select! {
            Some(answer) = given.recv() => {
                open -= 1;
                frames.send(&answer);
            }
            turn = frames.turn::<Call>(waiting.is_empty()) => match turn {
                Ok(Turn::Came(call)) => waiting.push_back(call),
                Ok(Turn::Sent) => {}
                Ok(Turn::Over) => return,
                Err(status) => return drop(frames.end(status).await),
            },
        }
    }
}
