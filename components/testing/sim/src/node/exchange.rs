//! The questions that servers with a hosted coordinator send to addresses, and their answers.

use std::sync::Arc;

use coordinator::discovery::{Destination, Wire};
use futures::channel::oneshot;
use layer::Reply;
use parking_lot::Mutex;
use proto::cluster::{Answer, Question};
use types::RequestError;

use super::Endpoint;
use super::cell::{Life, Outgoing};

pub(crate) const NO_LISTENER: RequestError = RequestError::ServerIsBusy { reason: "the connection is refused" };

/// The task that waits for an answer.
pub(crate) type Caller = Arc<Mutex<Option<oneshot::Sender<Result<Answer, RequestError>>>>>;

/// One direction of a call between two processes.
#[derive(Clone, Debug)]
pub(crate) enum Exchange {
    Question { address: String, question: Question, caller: Caller },
    Answer { to: Endpoint, result: Result<Answer, RequestError>, caller: Caller },
}

/// The [`Wire`] of a process.
pub(super) struct Packets(pub(super) Life);

impl Wire for Packets {
    fn ask(&self, to: &Destination, question: Question) -> Reply<Answer> {
        let (sender, receiver) = oneshot::channel();
        let address = to.address.clone();
        let caller = Arc::new(Mutex::new(Some(sender)));
        self.0.give(Outgoing::Exchange(Box::new(Exchange::Question { address, question, caller })));
        Box::pin(async move {
            match receiver.await {
                Ok(result) => result,
                // A packet is lost, and the connection stays open.
                Err(oneshot::Canceled) => std::future::pending().await,
            }
        })
    }
}
