//! Three stores on threads of this process, with engines in memory and a network of function calls.

use std::sync::{Arc, OnceLock};

use engine::StoreIdent;
use engine::memory::MemDisk;
use observe::{Registry, StoreMetrics};
use region::RegionMessage;
use runtime::clock::MonotonicClock;
use runtime::spawn::ThreadSpawner;
use store::{
    Engines, Outbox, RegionView, RunningStore, Signal, Store, StoreConfig, StoreEnv, StoreError, StoreHandle,
    StoreObserver, WeakStoreHandle,
};
use types::{ClusterId, ClusterKind, InstanceId, StoreId};

use super::first_key;
use crate::harness::sample::REPLICAS;

/// The stores in the order of their ids, once all of them run.
#[derive(Default)]
struct Network(OnceLock<Vec<WeakStoreHandle>>);

impl Network {
    fn store(&self, id: StoreId) -> Option<StoreHandle> {
        self.0.get()?[id.0 as usize - 1].upgrade()
    }
}

impl Outbox for Network {
    fn send(&self, message: RegionMessage) -> bool {
        self.store(message.to.store_id).map(|store| store.receive(message)).is_some()
    }

    fn flush(&self) {}

    fn signal(&self, signal: Signal) -> bool {
        if let Some(store) = self.store(signal.to) {
            store.receive_signal(signal);
        }
        true
    }
}

impl StoreObserver for Network {
    fn region_changed(&self, _: &RegionView) {}

    fn store_failed(&self, error: &StoreError) {
        panic!("{error}");
    }
}

/// Starts fresh stores that replicate every region.
///
/// # Errors
/// When a store cannot be started.
pub fn start(regions: usize, config: &StoreConfig) -> Result<Vec<RunningStore>, String> {
    let network = Arc::<Network>::default();
    let members: Vec<StoreId> = (1..=REPLICAS as u64).map(StoreId).collect();
    let layout = store::layout::static_regions(&members, &(1..regions).map(first_key).collect::<Vec<_>>())?;
    let start = |store: StoreId| -> Result<RunningStore, StoreError> {
        let engines = Engines::in_memory(&MemDisk::default())?;
        let ident = StoreIdent { cluster: ClusterId(1), store, instance: InstanceId(store.0), kind: ClusterKind::Raw };
        let outside = StoreEnv {
            outbox: network.clone(),
            observer: network.clone(),
            carrier: Arc::new(store::NoCarrier),
            clock: Arc::new(MonotonicClock::new()),
            metrics: Arc::new(StoreMetrics::new(&Registry::new(), store)),
            logger: observe::discard_logger(),
        };
        store::bootstrap(&engines, ident, &layout)?;
        Store::open(config.clone(), engines, outside)?.start(&ThreadSpawner)
    };
    let stores =
        members.iter().copied().map(start).collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
    network.0.get_or_init(|| stores.iter().map(|store| store.handle().downgrade()).collect());
    Ok(stores)
}
