//! The cluster of a scene: its time, and single requests to its leaders.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::memory::MemOptions;
use futures::FutureExt;
use futures::channel::oneshot;
use layer::{BoxFuture, Call};
use mvcc::{Answer, Command, Request, key};
use parking_lot::Mutex;
use placement::PlacementConfig;
use store::{RegionView, SplitConfig, StoreConfig};
use txn::Client;
use types::{ClusterKind, RequestError, RequestHeader, StoreId};

use super::actors::client_of;
use super::requests::{first_key, one_phase};
use crate::check::txn::TxnEvent;
use crate::clients::txn::clients::Parts;
use crate::observation::Event;
use crate::phases::founding;
use crate::simulation::Simulation;
use crate::world::happening::Happening;
use crate::world::{World, Wrong};

/// The longest wait for anything.
const BOUND: Duration = Duration::from_secs(30);

/// Time for a request to reach its store, and to get as far as it can there.
pub(super) const MOMENT: Duration = Duration::from_millis(80);

/// How a step of a script has ended.
pub(super) type Played<T = ()> = Result<T, Wrong>;

/// The result of a task, once it has one.
pub(super) struct Pending<T>(Arc<Mutex<Option<T>>>);

/// The result of a single request.
pub(super) type Sent = Pending<Result<Answer, RequestError>>;

pub(super) struct StagedCluster<'a> {
    pub(super) simulation: &'a mut Simulation,
    /// The process that sends single requests, and runs the tasks of the script.
    pub(super) parts: Parts,
    /// A client without mishaps.
    pub(super) client: Client,
}

/// The failure of a script's own expectation.
pub(super) fn require(holds: bool, what: &str, found: impl Debug) -> Played {
    if holds { Ok(()) } else { Err(format!("scene: {what}, and here is {found:?}")) }
}

impl<'a> StagedCluster<'a> {
    /// A cluster with the settings of production, in which nothing runs yet.
    pub(super) fn new(simulation: &'a mut Simulation) -> Self {
        simulation.world.shape.store = StoreConfig { split: SplitConfig::default().never(), ..StoreConfig::default() };
        (simulation.world.shape.placement, simulation.world.shape.disk) =
            (PlacementConfig::default(), MemOptions::default());
        simulation.world.shape.scale_down();
        // Again, because the checkers know the settings of the stores.
        simulation.world.admit_guests();
        let parts = simulation.clients.add_client();
        Self { client: client_of(&parts), parts, simulation }
    }

    /// Starts the cluster. Each tenure has had its sync afterwards, unless the cluster is open.
    pub(super) fn open(&mut self) -> Played {
        founding::found(self.simulation)?;
        self.until("all stores run", |simulation| simulation.world.nodes.iter().all(|node| node.running().is_some()))?;
        for (key, node) in [("first", 0), ("second", 1)] {
            self.lead(key, node)?;
            if self.simulation.world.shape.kind == ClusterKind::TXN {
                self.put(key)?;
            }
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Played {
        self.simulation.look()?;
        let World { transactions, stores_watch, .. } = &mut self.simulation.world;
        transactions.as_mut().map_or(Ok(()), |transactions| transactions.finish(stores_watch.ledger()))
    }

    /// Shows the checkers an event of a client.
    pub(super) fn tell(&self, event: TxnEvent) {
        self.simulation.world.recorder.observe(StoreId(0), Event::Txn(event));
    }

    pub(super) fn until(&mut self, what: &str, is_so: impl FnMut(&Simulation) -> bool) -> Played {
        self.within(BOUND, what, is_so)
    }

    pub(super) fn within(&mut self, bound: Duration, what: &str, mut is_so: impl FnMut(&Simulation) -> bool) -> Played {
        self.simulation.until(bound, what, |simulation| is_so(simulation)).map_err(|wrong| match wrong {
            late if late.starts_with("not within") => format!("scene: {late}"),
            wrong => wrong,
        })
    }

    pub(super) fn pass(&mut self, time: Duration) -> Played {
        let end = self.simulation.world.now + time;
        self.simulation.world.plan(time, Happening::WakeClients);
        self.within(time + BOUND, "time passes", |simulation| simulation.world.now >= end)
    }

    /// Starts a task. No time passes.
    pub(super) fn spawn<T: Send + 'static>(&mut self, task: BoxFuture<'static, T>) -> Played<Pending<T>> {
        let result = Arc::new(Mutex::new(None));
        let slot = Arc::clone(&result);
        self.parts.executor.spawn(Box::pin(async move {
            let outcome = task.await;
            *slot.lock() = Some(outcome);
        }));
        self.simulation.clients.run_transactions(&mut self.simulation.world)?;
        Ok(Pending(result))
    }

    pub(super) fn wait<T>(&mut self, pending: Pending<T>) -> Played<T> {
        self.until("a task ends", |_| pending.0.lock().is_some())?;
        Ok(pending.0.lock().take().expect("the task has ended"))
    }

    /// A new client in the process of a store.
    pub(super) fn client_at(&self, node: usize) -> Client {
        let server = self.simulation.world.nodes[node].running().and_then(|running| running.server.as_ref());
        server.expect("the store serves transactions").client()
    }

    /// Runs a task that must succeed in the process of a store, with [that store's client](Self::client_at).
    pub(super) fn at<T: Send + 'static, E: Debug + Send + 'static>(
        &mut self,
        node: usize,
        client: &Client,
        task: impl Future<Output = Result<T, E>> + Send + 'static,
    ) -> Played<T> {
        let (sender, receiver) = oneshot::channel();
        client.host().spawn(task.map(|result| drop(sender.send(result))));
        self.simulation.world.run(node, true, |_, _| {})?;
        self.run("a request", receiver.map(|result| result.expect("no store ends")).boxed())
    }

    /// Runs a task that may take long.
    pub(super) fn run_within<T>(&mut self, bound: Duration, what: &str, task: BoxFuture<'static, T>) -> Played<T>
    where
        T: Send + 'static,
    {
        let pending = self.spawn(task)?;
        self.within(bound, what, |_| pending.0.lock().is_some())?;
        Ok(pending.0.lock().take().expect("the task has ended"))
    }

    /// Runs a task that must succeed.
    pub(super) fn run<T, E>(&mut self, what: &str, task: BoxFuture<'static, Result<T, E>>) -> Played<T>
    where
        T: Send + 'static,
        E: Debug + Send + 'static,
    {
        let pending = self.spawn(task)?;
        self.wait(pending)?.map_err(|error| format!("scene: {what} fails: {error:?}"))
    }

    /// A new timestamp.
    pub(super) fn timestamp(&mut self) -> Played<u64> {
        let client = self.client.clone();
        self.run("the oracle", Box::pin(async move { client.timestamp().await })).map(|timestamp| timestamp.get())
    }

    /// The node that leads a key in the highest term, and its view of the region.
    pub(super) fn leader(&mut self, key: &[u8]) -> Played<(usize, RegionView)> {
        let row = key::encode(key);
        let mut found = None;
        self.until("the key has a leader", |simulation| {
            let led = simulation.world.led().into_iter().filter(|(_, view)| view.descriptor.range.contains(&row));
            found = led.max_by_key(|(_, view)| (view.descriptor.epoch.version, view.term));
            found.is_some()
        })?;
        Ok(found.expect("it was just found"))
    }

    /// The header for a key, by the view of its leader.
    pub(super) fn header(&mut self, key: &[u8]) -> Played<RequestHeader> {
        let region = self.leader(key)?.1.descriptor;
        Ok(RequestHeader { region_id: region.id, epoch: region.epoch, ..RequestHeader::default() })
    }

    /// Sends a request once to a node, whether that node leads or not. No time passes.
    pub(super) fn post(&mut self, node: usize, request: impl Into<Request>, timeout: Duration) -> Played<Sent> {
        let request = request.into();
        let header = self.header(&first_key(&request))?;
        let deadline = Some(self.simulation.world.now + timeout);
        let call = Call { header, deadline, is_background: false, request };
        let reply = self.parts.links.send(self.simulation.world.nodes[node].store, call);
        self.spawn(reply)
    }

    /// Sends a request to the leader, and lets it get as far as it can.
    pub(super) fn start(&mut self, request: impl Into<Request>) -> Played<Sent> {
        let sent = self.post_to_leader(request.into())?;
        self.pass(MOMENT).map(|()| sent)
    }

    /// The leader's answer. An error about a key is an answer too.
    pub(super) fn send<C: Command>(&mut self, command: C) -> Played<C::Response> {
        Ok(C::response(self.answer(command.into())?).expect("the answer fits the request"))
    }

    /// The same with the refusal of the region.
    pub(super) fn try_send(&mut self, request: impl Into<Request>) -> Played<Result<Answer, RequestError>> {
        let sent = self.post_to_leader(request.into())?;
        self.wait(sent)
    }

    /// Commits a new version of a key in one phase.
    pub(super) fn put(&mut self, key: &'static str) -> Played {
        let start_ts = self.timestamp()?;
        let answer = self.send(one_phase(key, start_ts))?;
        require(answer.one_pc_commit_ts != 0, "a put must commit", answer)
    }

    fn answer(&mut self, request: Request) -> Played<Answer> {
        let deadline = self.simulation.world.now + BOUND;
        loop {
            match self.try_send(request.clone())? {
                Ok(answer) => return Ok(answer),
                Err(error) if error.is_retryable() && self.simulation.world.now < deadline => self.pass(MOMENT)?,
                Err(error) => return Err(format!("scene: {request:?} fails: {error}")),
            }
        }
    }

    fn post_to_leader(&mut self, request: Request) -> Played<Sent> {
        let key: Bytes = first_key(&request);
        let (node, _) = self.leader(&key)?;
        self.post(node, request, BOUND)
    }
}
