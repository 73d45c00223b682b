//! Addresses, and the questions that travel to them.

use std::sync::Arc;
use std::time::Duration;

use coordinator::discovery::{Destination, Wire};
use futures::channel::oneshot;
use layer::Reply;
use parking_lot::Mutex;
use proto::cluster::{Answer, Meet, Question, answer};
use types::RequestError;

use crate::node::cell::{Life, Outgoing};
use crate::observation::trace::Kind;
use crate::setup::shape::CLUSTER;
use crate::simulation::{Happening, Simulation, Wrong};
use crate::world::wire::{Cargo, Endpoint, Packet};

const ASKED: Kind = Kind { name: "question", numbers: "from" };
const TOLD: Kind = Kind { name: "told", numbers: "from answered" };

const NO_LISTENER: RequestError = RequestError::ServerIsBusy { reason: "the connection is refused" };

/// The task that waits for an answer.
type Caller = Arc<Mutex<Option<oneshot::Sender<Result<Answer, RequestError>>>>>;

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
        let (address, caller) = (to.address.clone(), Arc::new(Mutex::new(Some(sender))));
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

impl Simulation {
    /// The node whose process listens at an address.
    pub(crate) fn listener(&self, address: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.address == address && !node.is_down())
    }

    /// Whether a store's transport finds the present address of another store: in its roster, or else at the coordinator.
    pub(crate) fn resolves(&self, at: usize, to: usize) -> bool {
        let Some(hosted) = self.nodes[at].hosted().filter(|hosted| hosted.roster().is_some()) else { return true };
        let store = self.nodes[to].store;
        let recorded =
            || self.ask_coordinator(move |view| Some(view.store(store).ok()?.record.description.address.clone()))?;
        hosted.address_of(store).or_else(recorded).is_some_and(|address| address == self.nodes[to].address)
    }

    /// A question or an answer leaves a process some time after now.
    pub(crate) fn send_exchange(&mut self, at: usize, after: Duration, exchange: Exchange) {
        let from = Endpoint(at);
        let to = match &exchange {
            Exchange::Answer { to, .. } => *to,
            Exchange::Question { address, question, caller } => match self.listener(address) {
                Some(to) => Endpoint(to),
                None => return self.answer_outside(from, after, address, question.clone(), caller.clone()),
            },
        };
        self.send(after, Packet { from, to, cargo: Cargo::Exchange(Box::new(exchange)) });
    }

    /// No process of the simulation listens at an address. A server of another cluster answers, or the machine refuses, or it is gone.
    fn answer_outside(&mut self, to: Endpoint, after: Duration, address: &str, question: Question, caller: Caller) {
        let result = if self.hosting.strangers.contains(address) {
            let meet = Meet { cluster_id: CLUSTER.0 + 1, store_id: 1, ..Meet::default() };
            Ok(Answer { kind: Some(answer::Kind::Meet(meet)) })
        } else if let Some(answer) = self.ask_outsider(address, question) {
            answer
        } else if self.hosting.dice.one_in(2) {
            Err(NO_LISTENER)
        } else {
            return;
        };
        let cargo = Cargo::Exchange(Box::new(Exchange::Answer { to, result, caller }));
        let way = self.hosting.dice.micros(100, 2000);
        self.plan(after + way, Happening::Arrive(Box::new(Packet { from: to, to, cargo })));
    }

    /// A question or an answer arrives. The process does not stand still.
    pub(crate) fn take_exchange(&mut self, from: Endpoint, at: usize, exchange: Exchange) -> Result<(), Wrong> {
        match exchange {
            Exchange::Answer { result, caller, .. } => {
                self.recorder.note(at as u64 + 1, TOLD, &[from.0 as u64 + 1, result.is_ok().into()]);
                self.recorder.explain(|| format!("{result:?}"));
                let Some(caller) = caller.lock().take() else { return Ok(()) };
                self.with_tasks(at, |_| _ = caller.send(result))
            }
            Exchange::Question { address, question, caller } => {
                let node = &self.nodes[at];
                let Some(life) = node.life().filter(|_| node.address == address && node.hosted().is_some()).cloned()
                else {
                    let refusal = Exchange::Answer { to: from, result: Err(NO_LISTENER), caller };
                    self.send_exchange(at, Duration::ZERO, refusal);
                    return Ok(());
                };
                life.note(ASKED, &[from.0 as u64 + 1]);
                life.explain(|| format!("{question:?}"));
                self.with_hosted(at, |hosted, tasks| {
                    let reply = hosted.answer(question);
                    tasks.spawn(async move {
                        let answer = Exchange::Answer { to: from, result: reply.await, caller };
                        life.give(Outgoing::Exchange(Box::new(answer)));
                    });
                })
            }
        }
    }
}
