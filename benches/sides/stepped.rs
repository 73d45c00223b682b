//! Three stores on the calling thread, with RocksDB engines, a clock that only ticks move, and a list as their network.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use engine::StoreIdent;
use observe::{Registry, StoreMetrics};
use parking_lot::Mutex;
use region::{RegionMessage, Role};
use runtime::clock::ManualClock;
use store::{Outbox, RegionView, Signal, Stepper, Store, StoreConfig, StoreError, StoreHandle, StoreObserver};
use types::{ClusterId, ClusterKind, ColumnFamily, InstanceId, RequestHeader, Responder, StoreId, WriteResult};

use super::{Write, disks, first_key};
use crate::harness::sample::REPLICAS;

/// Only a fault keeps a region without a leader for so many ticks.
const MOST_TICKS: usize = 1000;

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

/// Three stores that replicate every region.
pub struct Stepped {
    stores: Vec<(StoreHandle, Stepper)>,
    network: Arc<Network>,
    /// For each region, the place of its leader's store, and the header of its requests.
    routes: Vec<(usize, RequestHeader)>,
    acknowledged: Arc<AtomicUsize>,
}

impl Stepped {
    /// Opens fresh stores in a directory. Every region has a leader when this returns.
    ///
    /// # Errors
    /// When a store cannot be opened, or a region finds no leader.
    pub fn open(directory: &Path, regions: usize) -> Result<Self, String> {
        let (network, clock) = (Arc::<Network>::default(), Arc::new(ManualClock::new()));
        let members: Vec<StoreId> = (1..=REPLICAS as u64).map(StoreId).collect();
        let layout = store::layout::static_regions(&members, &(1..regions).map(first_key).collect::<Vec<_>>())?;
        let open = |store: StoreId| {
            let engines = disks::open(&directory.join(format!("store-{store}")))?;
            let ident =
                StoreIdent { cluster: ClusterId(1), store, instance: InstanceId(store.0), kind: ClusterKind::Raw };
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
        let stores = members.iter().copied().map(open).collect::<Result<_, _>>()?;
        let mut cluster = Self { stores, network, routes: Vec::new(), acknowledged: Arc::default() };
        for _ in 0..MOST_TICKS {
            clock.advance(StoreConfig::default().tick);
            cluster.stores.iter_mut().for_each(|(_, stepper)| stepper.tick());
            cluster.run_until_idle();
            let routes = layout.iter().map(|region| {
                let leads =
                    |handle: &StoreHandle| handle.region(region.id).is_some_and(|view| view.role == Role::Leader);
                let header = RequestHeader { region_id: region.id, epoch: region.epoch, ..RequestHeader::default() };
                Some((cluster.stores.iter().position(|(handle, _)| leads(handle))?, header))
            });
            if let Some(routes) = routes.collect() {
                return Ok(Self { routes, ..cluster });
            }
        }
        Err(format!("a region has no leader after {MOST_TICKS} ticks"))
    }

    /// Begins the writes together, and steps until nothing is left to do. Returns how many of them were acknowledged.
    pub fn write(&mut self, writes: impl Iterator<Item = Write>) -> usize {
        for Write { region, key, value } in writes {
            let ((leader, header), acknowledged) = (self.routes[region], Arc::clone(&self.acknowledged));
            let count = move |result: WriteResult| _ = acknowledged.fetch_add(result.is_ok().into(), Ordering::Relaxed);
            let command = apply::build::batch(vec![apply::build::put(ColumnFamily::Default, key, value)]);
            self.stores[leader].0.write(header, command, Responder::new(count));
        }
        self.run_until_idle();
        self.acknowledged.swap(0, Ordering::Relaxed)
    }

    fn run_until_idle(&mut self) {
        loop {
            self.stores.iter_mut().for_each(|(_, stepper)| stepper.run_until_idle());
            let messages = std::mem::take(&mut *self.network.messages.lock());
            let signals = std::mem::take(&mut *self.network.signals.lock());
            if messages.is_empty() && signals.is_empty() {
                return;
            }
            let at = |store: StoreId| &self.stores[store.0 as usize - 1].0;
            signals.into_iter().for_each(|signal| at(signal.to).receive_signal(signal));
            messages.into_iter().for_each(|message| at(message.to.store_id).receive(message));
        }
    }
}
