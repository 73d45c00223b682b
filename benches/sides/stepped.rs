//! Three stores on the calling thread, with RocksDB engines, a clock that only ticks move, and a list as their network.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use engine::StoreIdent;
use engine_rocks::Keys;
use futures::{FutureExt, StreamExt};
use layer::Call;
use mvcc::{LayerTask, Mvcc, TaskQueue};
use observe::{Registry, StoreMetrics, TxnMetrics};
use parking_lot::Mutex;
use proto::scan::EncodedPairs;
use region::RegionMessage;
use runtime::clock::ManualClock;
use store::{
    Found, LayerHandle, Outbox, Query, ReadAnswer, ReadRequest, RegionView, Signal, Stepper, Store, StoreConfig,
    StoreError, StoreHandle, StoreObserver,
};
use types::{
    ClusterId, ClusterKind, ColumnFamily, InstanceId, RequestError, RequestHeader, Responder, SafePoints, StoreId,
    Timestamp,
};

use super::{Write, disks, first_key};
use crate::harness::sample::REPLICAS;

/// Only a fault keeps a region without a leader for so many ticks.
const MOST_TICKS: usize = 1000;

/// The only answer of the oracle. Transactions must begin after it.
pub const ORACLE_TIME: Timestamp = Timestamp::from_parts(1 << 40, 0);

/// What the stores have sent, and no store has got yet.
#[derive(Default)]
struct Network {
    messages: Mutex<Vec<RegionMessage>>,
    signals: Mutex<Vec<Signal>>,
}

impl Outbox for Network {
    fn send(&self, message: RegionMessage) -> bool {
        self.messages.lock().push(message);
        true
    }

    fn flush(&self) {}

    fn signal(&self, signal: Signal) -> bool {
        self.signals.lock().push(signal);
        true
    }
}

impl StoreObserver for Network {
    fn region_changed(&self, _: &RegionView) {}

    fn store_failed(&self, error: &StoreError) {
        panic!("{error}");
    }
}

/// A request to a region's leader.
pub enum Request {
    /// A raw put.
    Put(Bytes, Bytes),
    /// A raw read.
    Read(Query),
    /// A request of transactions.
    Txn(mvcc::Request),
}

impl Request {
    /// A put, with its region.
    pub fn put(Write { region, key, value }: Write) -> (usize, Self) {
        (region, Self::Put(key, value))
    }
}

/// Three stores that replicate every region.
pub struct Stepped {
    stores: Vec<(StoreHandle, Stepper)>,
    /// The layer of each store, in a transactional cluster.
    layers: Vec<(LayerHandle<Mvcc>, TaskQueue)>,
    network: Arc<Network>,
    /// For each region, the place of its leader's store, and the header of its requests.
    routes: Vec<(usize, RequestHeader)>,
    succeeded: Arc<AtomicUsize>,
}

impl Stepped {
    /// Opens fresh stores in a directory. Every region has a leader with a lease when this returns.
    ///
    /// # Errors
    /// When a store cannot be opened, or a region finds no leader.
    pub fn open(directory: &Path, regions: usize, kind: ClusterKind) -> Result<Self, String> {
        let (network, clock) = (Arc::<Network>::default(), Arc::new(ManualClock::new()));
        let members: Vec<StoreId> = (1..=REPLICAS as u64).map(StoreId).collect();
        let is_raw = kind == ClusterKind::Raw;
        let border = |region| if is_raw { first_key(region) } else { mvcc::key::encode(&first_key(region)) };
        let layout = store::layout::static_regions(&members, &(1..regions).map(border).collect::<Vec<_>>())?;
        let open = |store: StoreId| {
            let keys = if is_raw { Keys::Raw } else { Keys::Rows };
            let engines = disks::open(&directory.join(format!("store-{store}")), keys)?;
            let ident = StoreIdent { cluster: ClusterId(1), store, instance: InstanceId(store.0), kind };
            let around = store::StoreEnv {
                outbox: network.clone(),
                observer: network.clone(),
                carrier: Arc::new(store::NoCarrier),
                clock: clock.clone(),
                metrics: Arc::new(StoreMetrics::new(&Registry::new(), store)),
                logger: observe::discard_logger(),
            };
            let opened = store::bootstrap(&engines, ident, &layout)
                .and_then(|()| Store::open(StoreConfig::default(), engines, around)?.into_stepper());
            opened.map(|stepper| (stepper.handle(), stepper)).map_err(|error| error.to_string())
        };
        let stores: Vec<_> = members.iter().copied().map(open).collect::<Result<_, _>>()?;
        let attach = |((handle, _), store): (&(StoreHandle, Stepper), StoreId)| {
            let (mvcc, tasks) = Mvcc::new(TxnMetrics::new(&Registry::new(), store));
            (handle.attach_layer(mvcc), tasks)
        };
        let layers = if is_raw { Vec::new() } else { stores.iter().zip(members).map(attach).collect() };
        let mut cluster = Self { stores, layers, network, routes: Vec::new(), succeeded: Arc::default() };
        for _ in 0..MOST_TICKS {
            clock.advance(StoreConfig::default().tick);
            cluster.stores.iter_mut().for_each(|(_, stepper)| stepper.tick());
            cluster.run_until_idle();
            let routes = layout.iter().map(|region| {
                let leads = |handle: &StoreHandle| handle.lease(region.id).is_some();
                let header = RequestHeader { region_id: region.id, epoch: region.epoch, ..RequestHeader::default() };
                Some((cluster.stores.iter().position(|(handle, _)| leads(handle))?, header))
            });
            if let Some(routes) = routes.collect() {
                return Ok(Self { routes, ..cluster });
            }
        }
        Err(format!("a region has no leader after {MOST_TICKS} ticks"))
    }

    /// Begins the requests together, each in its region, and steps until nothing is left to do. Returns how many have
    /// succeeded.
    pub fn serve(&mut self, requests: Vec<(usize, Request)>) -> usize {
        for (region, request) in requests {
            let (leader, header) = self.routes[region];
            let store = &self.stores[leader].0;
            match request {
                Request::Put(key, value) => {
                    let command = apply::build::batch(vec![apply::build::put(ColumnFamily::Default, key, value)]);
                    store.write(header, command, self.count(|_| true));
                }
                Request::Read(query) => store.query(ReadRequest::new(header, query), self.count(has_found)),
                Request::Txn(request) => {
                    let call = Call { header, deadline: None, is_background: false, request };
                    self.layers[leader].0.call(call, self.count(has_succeeded));
                }
            }
        }
        self.run_until_idle();
        self.succeeded.swap(0, Ordering::Relaxed)
    }

    /// Moves all data of the state engines into tables.
    pub fn flush(&mut self) {
        self.stores.iter_mut().for_each(|(_, stepper)| stepper.flush());
    }

    fn count<T: Send + 'static>(&self, is_success: fn(&T) -> bool) -> Responder<Result<T, RequestError>> {
        let succeeded = Arc::clone(&self.succeeded);
        Responder::new(move |result: Result<T, RequestError>| {
            succeeded.fetch_add(result.as_ref().is_ok_and(is_success).into(), Ordering::Relaxed);
        })
    }

    fn run_until_idle(&mut self) {
        loop {
            self.stores.iter_mut().for_each(|(_, stepper)| stepper.run_until_idle());
            let has_answered = self.answer_for_the_oracle();
            let messages = std::mem::take(&mut *self.network.messages.lock());
            let signals = std::mem::take(&mut *self.network.signals.lock());
            if messages.is_empty() && signals.is_empty() && !has_answered {
                return;
            }
            let at = |store: StoreId| &self.stores[store.0 as usize - 1].0;
            signals.into_iter().for_each(|signal| at(signal.to).receive_signal(signal));
            messages.into_iter().for_each(|message| at(message.to.store_id).receive(message));
        }
    }

    /// Says whether a layer had a question.
    fn answer_for_the_oracle(&mut self) -> bool {
        let mut has_answered = false;
        for (_, tasks) in &mut self.layers {
            while let Some(Some(task)) = tasks.next().now_or_never() {
                let LayerTask::Sync(responder) = task else {
                    panic!("transactions without conflicts ask for {task:?}")
                };
                responder.respond(Some((ORACLE_TIME, SafePoints::default())));
                has_answered = true;
            }
        }
        has_answered
    }
}

fn has_found(answer: &ReadAnswer) -> bool {
    match &answer.found {
        Found::Value(value) => value.is_some(),
        Found::Encoded(pairs) => *pairs != EncodedPairs::default(),
        _ => false,
    }
}

fn has_succeeded(answer: &mvcc::Answer) -> bool {
    match answer {
        mvcc::Answer::Get(answer) => !answer.value.is_empty(),
        mvcc::Answer::Prewrite(answer) => answer.errors.is_empty(),
        mvcc::Answer::Commit(answer) => answer.error.is_none(),
        _ => false,
    }
}
