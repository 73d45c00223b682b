//! The [`Network`] of a simulated member. It does what the network between real processes does, over the simulated
//! wires.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::future::{BoxFuture, Either, join_all, select};
use node::members::{AskResponder, Member, Network, Sealed};
use node::route::Timers;
use node::serve::request::{RegionRequest, RegionResponder, execute};
use parking_lot::Mutex;
use region::RegionMessage;
use store::{Outbox, Shipment, Signal, SnapshotCarrier, StoreHandle};
use types::{RequestError, RequestHeader, Responder, StoreId};

use super::Processes;
use crate::node::cell::{Life, Outgoing};
use crate::node::guests::RemoteCall;

/// The pause between two rounds of introductions while a member waits for another one, and after it has met all.
const QUICK: Duration = Duration::from_millis(100);

const SLOW: Duration = Duration::from_secs(10);

/// After this time without an answer, a call's connection counts as broken.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

const NOT_REACHABLE: RequestError = RequestError::ServerIsBusy { reason: "the leader's store is not reachable" };

/// The network of one process.
pub(crate) struct MemberNetwork {
    pub(crate) life: Life,
    pub(crate) timers: Timers,
    /// Whether its questions to the coordinator get lost.
    pub(crate) is_mute: AtomicBool,
    this: Weak<Self>,
    pub(crate) processes: Processes,
    joined: Mutex<Option<Joined>>,
}

struct Joined {
    member: Member,
    /// Tasks that the executor of the process has not taken yet.
    tasks: VecDeque<BoxFuture<'static, ()>>,
}

/// Why a call has no answer.
enum CallError {
    /// It has not arrived, and never will.
    NotSent,
    /// It may have arrived.
    Lost,
}

/// Sends the answer to a call back.
type Answer<T> = Box<dyn FnOnce(T) + Send>;

impl MemberNetwork {
    pub(crate) fn new(life: Life, timers: Timers, processes: Processes) -> Arc<Self> {
        let (is_mute, joined) = Default::default();
        Arc::new_cyclic(|this| Self { life, timers, is_mute, this: this.clone(), processes, joined })
    }

    pub(crate) fn member(&self) -> Option<Member> {
        self.joined.lock().as_ref().map(|joined| joined.member.clone())
    }

    /// Runs a task in this process. The task is dropped if the member has left.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(joined) = &mut *self.joined.lock() {
            joined.tasks.push_back(Box::pin(task));
        }
    }

    pub(super) fn next_task(&self) -> Option<BoxFuture<'static, ()>> {
        self.joined.lock().as_mut()?.tasks.pop_front()
    }

    pub(crate) fn takes_part(&self) -> bool {
        self.joined.lock().as_ref().is_some_and(|joined| joined.member.takes_part())
    }

    /// Has `serve` run at another member, and waits for its answer.
    async fn run_at<T: Send + 'static>(
        &self,
        to: StoreId,
        serve: impl FnOnce(Member, Answer<T>) + Send + 'static,
    ) -> Result<T, CallError> {
        let (sender, receiver) = oneshot::channel();
        let has_arrived = Arc::new(AtomicBool::new(false));
        let processes = self.processes.clone();
        let from = self.life.cell.store;
        let arrival = Arc::clone(&has_arrived);
        let call = RemoteCall::new(move |host| {
            let Some(member) = processes.get(host.id()).and_then(|process| process.network.member()) else { return };
            arrival.store(true, Ordering::Relaxed);
            let host = host.clone();
            serve(member, Box::new(move |answer| host.carry(from, move |_| drop(sender.send(answer)))));
        });
        self.life.give(Outgoing::RemoteCall(to, call));
        // A lost packet drops the sender.
        match select(receiver, Box::pin(self.timers.sleep(CALL_TIMEOUT))).await {
            Either::Left((Ok(answer), _)) => Ok(answer),
            Either::Left((Err(_), _)) if !has_arrived.load(Ordering::Relaxed) => Err(CallError::NotSent),
            _ => Err(CallError::Lost),
        }
    }

    /// The same for a request, whose answer goes to `responder`.
    fn forward<T: Send + 'static>(
        self: Arc<Self>,
        to: StoreId,
        serve: impl FnOnce(Member, Answer<Result<T, RequestError>>) + Send + 'static,
        responder: Responder<Result<T, RequestError>>,
    ) {
        Arc::clone(&self).spawn(async move {
            responder.respond(match self.run_at(to, serve).await {
                Ok(answer) => answer,
                Err(CallError::NotSent) => Err(NOT_REACHABLE),
                Err(CallError::Lost) => Err(RequestError::Undetermined { reason: "the connection broke" }),
            });
        });
    }

    /// Exchanges cards with the other members, again and again.
    async fn introduce(self: Arc<Self>, member: Member) {
        while !member.is_refused() {
            let ask = |other| {
                let own = (member.card(), Some(member.setup().clone()));
                self.run_at(other, move |there, answer| {
                    there.compare(std::slice::from_ref(&own));
                    answer((there.greet(&own.0), Some(there.setup().clone())));
                })
            };
            let told: Vec<_> = join_all(member.others().into_iter().map(ask)).await.into_iter().flatten().collect();
            member.compare(&told);
            let has_met_all = member.meet(&told.into_iter().map(|(card, _)| card).collect::<Vec<_>>());
            self.timers.sleep(if has_met_all { SLOW } else { QUICK }).await;
        }
    }
}

impl Network for MemberNetwork {
    fn join(&self, member: Member) {
        *self.joined.lock() = Some(Joined { member: member.clone(), tasks: VecDeque::new() });
        self.spawn(self.this.upgrade().expect("the caller holds the network").introduce(member));
    }

    fn leave(&self, _: &StoreHandle) {
        // Dropped after the lock is released: a dropped task answers its caller.
        let _left = self.joined.lock().take();
    }

    fn send(&self, _: StoreId, message: Sealed<RegionMessage>) -> bool {
        self.takes_part() && self.life.send(message.unseal().1)
    }

    fn flush(&self) {
        self.life.flush();
    }

    fn signal(&self, _: StoreId, signal: Sealed<Signal>) -> bool {
        !self.takes_part() || self.life.signal(signal.unseal().1)
    }

    fn carry(&self, _: StoreId, shipment: Sealed<Shipment>) {
        let (_, shipment) = shipment.unseal();
        if self.takes_part() { self.life.carry(shipment) } else { shipment.end(false) }
    }

    fn call(&self, to: StoreId, request: Sealed<(RequestHeader, RegionRequest)>, responder: RegionResponder) {
        let Some(network) = self.this.upgrade().filter(|_| self.takes_part()) else {
            return responder.respond(Err(NOT_REACHABLE));
        };
        let serve =
            move |there: Member, answer: Answer<_>| match request.open(there.store()).filter(|_| !there.is_refused()) {
                Some((header, request)) => execute(there.store(), header, request, Responder::new(answer)),
                None => answer(Err(NOT_REACHABLE)),
            };
        network.forward(to, serve, responder);
    }

    fn ask(&self, to: StoreId, question: Sealed<Bytes>, responder: AskResponder) -> bool {
        let serve = move |there: Member, answer: Answer<_>| there.answer(question, Responder::new(answer));
        match self.this.upgrade().filter(|_| !self.is_mute.load(Ordering::Relaxed)) {
            Some(network) => network.forward(to, serve, responder),
            None => responder.respond(Err(NOT_REACHABLE)),
        }
        true
    }
}
