//! How an embedded store's requests travel in a simulation.

use std::collections::BTreeMap;
use std::sync::Arc;

use embed::request::{RegionRequest, RegionResponder, RegionResponse, execute};
use embed::{Member, Network, Sealed};
use parking_lot::Mutex;
use region::RegionMessage;
use sim::Host;
use store::StoreHandle;
use types::{RequestError, RequestHeader, Responder, StoreId};

type Answer = Result<RegionResponse, RequestError>;

/// The requests of one process that are under way.
#[derive(Default)]
struct Waiting {
    next: u64,
    responders: BTreeMap<u64, RegionResponder>,
}

/// The network of one process. A request or an answer that is lost on the way is waited for until the operation's time
/// is over, as with real connections that stand still.
#[derive(Clone)]
pub(super) struct WireNetwork {
    host: Host,
    waiting: Arc<Mutex<Waiting>>,
}

impl WireNetwork {
    pub(super) fn new(host: Host) -> Self {
        Self { host, waiting: Arc::default() }
    }

    /// The process ends: the requests under way get no answer.
    pub(super) fn close(&self) {
        let responders = std::mem::take(&mut self.waiting.lock().responders);
        drop(responders);
    }

    fn wait(&self, responder: RegionResponder) -> u64 {
        let mut waiting = self.waiting.lock();
        waiting.next += 1;
        let number = waiting.next;
        waiting.responders.insert(number, responder);
        number
    }

    fn answered(&self, number: u64, answer: Answer) {
        let responder = self.waiting.lock().responders.remove(&number);
        if let Some(responder) = responder {
            responder.respond(answer);
        }
    }
}

/// The simulator carries raft's messages and snapshots itself, and has stores greet each other before that.
impl Network for WireNetwork {
    fn join(&self, _: Member) {}

    fn leave(&self, _: &StoreHandle) {}

    fn send(&self, _: StoreId, _: Sealed<RegionMessage>) -> bool {
        false
    }

    fn call(&self, to: StoreId, request: Sealed<(RequestHeader, RegionRequest)>, responder: RegionResponder) {
        let number = self.wait(responder);
        let network = self.clone();
        let from = self.host.id();
        self.host.carry(to, move |there| {
            let back = there.clone();
            let answer = move |answer: Answer| back.carry(from, move |_| network.answered(number, answer));
            let opened = there.store().upgrade().and_then(|store| Some((request.open(&store)?, store)));
            match opened {
                Some(((header, request), store)) => execute(&store, header, request, Responder::new(answer)),
                None => answer(Err(RequestError::ServerIsBusy { reason: "the leader's store is not reachable" })),
            }
        });
    }
}
