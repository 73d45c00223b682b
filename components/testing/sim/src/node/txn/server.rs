//! The transactional part of a store's process: its layer, its tasks, and the entrance that stands for the gRPC
//! service.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::channel::oneshot;
use layer::{Call, Host, Wire};
use mvcc::{Answer, Mvcc, TaskQueue};
use node::agent::{Kinds, Purpose, Verdict};
use node::serve::request::{RegionRequest, RegionResponse, execute};
use observe::{LeaseMetrics, Registry, TxnMetrics};
use store::{LayerHandle, StoreHandle, WeakStoreHandle};
use txn::{Reaper, Refusal, Tasks};
use types::{ClusterKind, ColumnFamily, Instant, RequestError, RequestHeader, Responder};

use super::message::{LayerCall, TxnReply, WayBack};
use super::oracle::NO_COORDINATOR;
use super::port::Port;
use super::procedure::LIST;
use super::quotas;
use super::shared::{TxnRun, key_leases};
use super::spy::Spy;
use crate::chance::Dice;
use crate::check::txn::TxnEvent;
use crate::node::cell::Life;
use crate::node::executor::Runner;
use crate::observation::Event;
use crate::observation::trace::Kind;

const CALLED: Kind = Kind { name: "layer call", numbers: "call region" };

const SERVED: Kind = Kind { name: "layer answer", numbers: "call served" };

/// A store's layer, before the store is open.
pub(crate) struct Unattached {
    pub(super) spy: Spy,
    queue: TaskQueue,
    shared: Arc<TxnRun>,
    dice: Dice,
    serving: Arc<()>,
}

/// Lives and ends with the store's process.
pub(crate) struct Server {
    runner: Runner,
    entrance: Arc<Entrance>,
    /// What the tasks need. Taken when the store knows its kind.
    waiting: Option<(Mvcc, TaskQueue)>,
    reaper: Option<Reaper>,
    /// Whether the store measures the prefixes with quotas.
    has_meter: bool,
    /// The planned run for a timer, by the process's own clock.
    pub(crate) wakes_at: Option<Instant>,
    /// The layer sees by this that the process stops.
    _serving: Arc<()>,
}

struct Entrance {
    life: Life,
    store: WeakStoreHandle,
    port: Arc<Port>,
    /// `None` in a static member, which has attached the layer itself. Calls then come encoded, as from another member.
    layer: Option<LayerHandle<Spy>>,
    /// `None` in a static member, which is never open.
    kinds: Option<Kinds>,
    tasks: OnceLock<Tasks>,
}

impl Unattached {
    pub(crate) fn new(shared: &Arc<TxnRun>, life: &Life, mut dice: Dice) -> Self {
        let metrics = TxnMetrics::new(&Registry::new(), life.cell.store);
        shared.state.lock().metrics.push(metrics.clone());
        let (mvcc, queue) = Mvcc::with_bounds(metrics, shared.mix.lock_bounds);
        mvcc.set_journal_bounds(shared.state.lock().watchers.journal_bounds);
        // The simulated keys are few. So each second store has a cache of versions for two or three of them (N8).
        if life.cell.store.0.is_multiple_of(2) {
            mvcc.set_version_cache_bytes(1 << 10);
        }
        let serving = Arc::new(());
        let spy = Spy::new(
            mvcc,
            life.clone(),
            Arc::downgrade(&serving),
            Arc::clone(shared),
            Dice::fork(dice.number(), "spy", 0),
        );
        Self { spy, queue, shared: Arc::clone(shared), dice, serving }
    }

    /// For a static member's configuration.
    pub(crate) fn layer(&self) -> node::layers::AnyLayer {
        let spy = self.spy.clone();
        node::layers::AnyLayer::new(move || spy.clone())
    }

    /// The store is open. `kinds` is that of its agent; a store without one has the layer already.
    pub(crate) fn serve(self, store: &StoreHandle, life: &Life, kinds: Option<Kinds>) -> Server {
        let Self { spy, queue, shared, mut dice, serving } = self;
        let runner = Runner::new(life.cell.clock.clone(), Dice::fork(dice.number(), "tasks", 0));
        let port = Port::new(shared, runner.executor.clone(), Some((life.clone(), store.downgrade())), dice);
        let waiting = Some((spy.mvcc.clone(), queue));
        let layer = kinds.is_some().then(|| store.attach_layer(spy));
        let entrance =
            Entrance { life: life.clone(), store: store.downgrade(), port, layer, kinds, tasks: OnceLock::new() };
        Server {
            runner,
            entrance: Arc::new(entrance),
            waiting,
            reaper: None,
            has_meter: false,
            wakes_at: None,
            _serving: serving,
        }
    }
}

impl Server {
    /// Lets the tasks go on. Returns the moment of their next timer.
    pub(crate) fn run(&mut self) -> Option<Instant> {
        if self.waiting.is_some() {
            self.follow_kind();
        }
        if self.reaper.is_some() && !self.entrance.port.shared.state.lock().has_reapers {
            self.reaper = None;
        }
        if !self.has_meter {
            self.follow_quotas();
        }
        self.runner.run()
    }

    /// Starts the measurements as soon as the run has a quota.
    fn follow_quotas(&mut self) {
        let Entrance { store, port, tasks, .. } = &*self.entrance;
        let Some(tasks) = tasks.get().filter(|_| port.shared.state.lock().quotas.is_some()) else { return };
        let (shared, executor) = (Arc::clone(&port.shared), Arc::clone(&port.executor));
        port.executor.spawn(Box::pin(quotas::measure(shared, executor, store.clone(), tasks.clone())));
        self.has_meter = true;
    }

    /// Starts the tasks of `txn` as soon as the store knows that they are needed.
    fn follow_kind(&mut self) {
        let Entrance { life, store, port, tasks, .. } = &*self.entrance;
        let Some(kind) = store.upgrade().map(|store| store.kind()).filter(|kind| *kind != ClusterKind::Open) else {
            return;
        };
        port.shared.state.lock().see_kind(kind, || format!("store {} has the kind {kind}", life.cell.store));
        if let Some((mvcc, queue)) = self.waiting.take().filter(|_| kind == ClusterKind::TXN) {
            let client = txn::Client::new(Host::new(Arc::clone(&port.executor), port.clone()), port.clone());
            let config = port.shared.mix.gc.clone();
            let logger = observe::discard_logger();
            tasks.get_or_init(|| {
                txn::start(
                    &client,
                    life.cell.store,
                    mvcc,
                    queue,
                    config,
                    &[etcd::TXN, etcd::TXN_APART, etcd::COMPACT, LIST],
                    &logger,
                )
            });
            let mut state = port.shared.state.lock();
            if state.has_reapers && state.without_reaper != Some(life.cell.store) {
                let metrics = LeaseMetrics::new(&Registry::new(), life.cell.store);
                state.reapers.insert(life.cell.store, metrics.clone());
                drop(state);
                self.reaper = Some(key_leases(&client).start_reaper(metrics, &logger));
            }
        }
    }

    /// A new client in the store's process.
    pub(crate) fn client(&self) -> txn::Client {
        let port = &self.entrance.port;
        txn::Client::new(Host::new(Arc::clone(&port.executor), port.clone()), port.clone())
    }

    /// A call has arrived.
    pub(crate) fn call(&self, call: LayerCall, back: WayBack) {
        let LayerCall { header, timeout, is_background, request } = call;
        let deadline = timeout.map(|timeout| self.entrance.life.cell.now() + timeout);
        let entrance = Arc::clone(&self.entrance);
        let call = Call { header, deadline, is_background, request };
        self.entrance.port.executor.spawn(Box::pin(async move {
            match entrance.admit(&call).await {
                Ok(()) => entrance.serve(call, back),
                Err(error) => back.answer(Err(error)),
            }
        }));
    }

    /// The put of a raw client has arrived.
    pub(crate) fn put_raw(&self, header: RequestHeader, key: Bytes, back: WayBack) {
        let entrance = Arc::clone(&self.entrance);
        self.entrance.port.executor.spawn(Box::pin(async move {
            if let Err(error) = entrance.check_kind(Purpose::RawWrite).await {
                return back.answer(Err(error));
            }
            let (Some(store), shared) = (entrance.store.upgrade(), Arc::clone(&entrance.port.shared)) else { return };
            let put = apply::build::batch(vec![apply::build::put(ColumnFamily::Lock, key, Bytes::from_static(b"raw"))]);
            let call = node::serve::Call::new(header, node::serve::Request::Write(put));
            node::serve::serve(&store, call, move |result| {
                if result.is_ok() {
                    shared.state.lock().see_kind(ClusterKind::Raw, || "a raw put is served".to_owned());
                }
                back.answer(result.map(|_| TxnReply::Done));
            });
        }));
    }
}

impl Entrance {
    /// A store that believes the cluster open asks the coordinator first (T21).
    async fn check_kind(&self, purpose: Purpose) -> Result<(), RequestError> {
        let mut kind = self.store.upgrade().ok_or(NO_COORDINATOR)?.kind();
        if let (ClusterKind::Open, Some(kinds)) = (kind, &self.kinds) {
            let (sender, receiver) = oneshot::channel();
            kinds.ask(purpose, Responder::new(move |kind| _ = sender.send(kind)));
            kind = receiver.await.ok().flatten().ok_or(NO_COORDINATOR)?;
        }
        if let Verdict::Refuse(reason) = purpose.verdict(kind) { Err(RequestError::Invalid { reason }) } else { Ok(()) }
    }

    async fn admit(&self, call: &Call<mvcc::Request>) -> Result<(), RequestError> {
        self.check_kind(Purpose::Transaction).await?;
        let gate = self.tasks.get().ok_or(NO_COORDINATOR)?.gate();
        if gate.admits(&call.request) {
            return Ok(());
        }
        gate.admit(&call.request, self.deadline(call)).await.map_err(|refusal| match refusal {
            Refusal::Oracle(error) => error,
            future => RequestError::Invalid { reason: future.to_string() },
        })
    }

    fn deadline(&self, call: &Call<mvcc::Request>) -> Instant {
        call.deadline.unwrap_or_else(|| self.life.cell.now() + self.port.shared.mix.timeout)
    }

    fn serve(&self, call: Call<mvcc::Request>, back: WayBack) {
        let (Some(store), Some(tasks)) = (self.store.upgrade(), self.tasks.get()) else { return };
        let life = back.life.clone();
        let tell =
            Responder::new(move |result: Result<Answer, RequestError>| back.answer(result.map(TxnReply::Served)));
        let held = tasks.gate().hold(&call.request, self.deadline(&call), tell);
        let shared = Arc::clone(&self.port.shared);
        let number = self.port.shared.recorder.number_request();
        let region = call.header.region_id;
        let version = call.header.epoch.version;
        shared.state.lock().watchers.region_calls += u64::from(matches!(call.request, mvcc::Request::Changes(_)));
        self.life.note(CALLED, &[number, region.0]);
        self.life.explain(|| format!("{:?}", call.request));
        self.life.observe(|| Event::Txn(TxnEvent::Called { call: number, request: Arc::new(call.request.clone()) }));
        let respond = move |result: Result<Answer, RequestError>| {
            let range = {
                let mut state = shared.state.lock();
                if result.is_ok() {
                    state.see_kind(ClusterKind::TXN, || "a call of the layer is served".to_owned());
                }
                let has_changes = matches!(&result, Ok(Answer::Poll(answer)) if !answer.changes.is_empty());
                state.watchers.counts.polls += u64::from(has_changes);
                state.ranges.get(&(region, version)).cloned().unwrap_or_default()
            };
            life.note(SERVED, &[number, result.is_ok().into()]);
            life.explain(|| format!("{result:?}"));
            let shown = result.clone().map(Arc::new);
            life.observe(|| Event::Txn(TxnEvent::Served { call: number, range, region, result: shown }));
            held.respond(result);
        };
        if let Some(layer) = &self.layer {
            return layer.call(call, Responder::new(respond));
        }
        let Call { header, deadline, is_background, request } = call;
        let timeout = deadline.map(|deadline| deadline.since(self.life.cell.now()));
        let decode = |response| match response {
            RegionResponse::Layer(answer) => Answer::decode(answer).expect("the layer has encoded the answer"),
            _ => unreachable!("the answer fits the request"),
        };
        let responder = Responder::new(move |result: Result<RegionResponse, RequestError>| respond(result.map(decode)));
        execute(&store, header, RegionRequest::Layer { request: request.encode(), timeout, is_background }, responder);
    }
}
