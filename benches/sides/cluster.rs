//! Three stores in one process that replicate, with RocksDB engines or engines in memory, and a network of function
//! calls.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use embed::{Config, LocalNetwork, Store};
use region::Role;
use store::{RunningStore, StoreConfig, StoreHandle};
use types::{ColumnFamily, RegionEpoch, RegionId, RequestError, RequestHeader, Responder, StoreId};

use super::{Done, Side, Write, disks, first_key, in_memory};
use crate::harness::sample::{EngineUse, REPLICAS};
use crate::harness::wait;

/// Longest that elections and leader transfers may take; only a hang meets it.
const SETTLE: Duration = Duration::from_secs(120);

/// Three stores that replicate every region.
pub struct Cluster {
    handles: Vec<StoreHandle>,
    routes: Arc<Vec<Route>>,
    /// Behind the handles, so that the stores stop last.
    stores: Vec<Store>,
    /// In their place, for engines in memory.
    _in_memory: Vec<RunningStore>,
}

struct Route {
    id: RegionId,
    epoch: RegionEpoch,
    /// The place of the store that led the region when it was last asked.
    leader: AtomicUsize,
}

impl Cluster {
    /// Opens fresh stores in a directory; each leads a third of the regions when this returns.
    ///
    /// # Errors
    /// When a store cannot be opened, or leaders do not come about.
    pub fn open(directory: &Path, regions: usize) -> Result<Arc<Self>, String> {
        Self::with_idle(directory, regions, 0)
    }

    /// The same with further regions that get no requests. Their leaders stay where they were elected.
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn with_idle(directory: &Path, regions: usize, idle: usize) -> Result<Arc<Self>, String> {
        let network = Arc::new(LocalNetwork::new());
        let members: Vec<StoreId> = (1..=REPLICAS as u64).map(StoreId).collect();
        let mut stores = Vec::new();
        for member in &members {
            let config = Config::new(*member, directory.join(format!("store-{member}")), network.clone())
                .members(members.clone())
                .split_keys((1..regions + idle).map(first_key))
                .first_start(true);
            stores.push(Store::open(config).map_err(|error| error.to_string())?);
        }
        Self::led(regions, stores, Vec::new())
    }

    /// Fresh stores with engines in memory. They take writes, and have no [`Store`].
    ///
    /// # Errors
    /// As [`open`](Self::open).
    pub fn in_memory(regions: usize, config: &StoreConfig) -> Result<Arc<Self>, String> {
        Self::led(regions, Vec::new(), in_memory::start(regions, config)?)
    }

    /// Waits until every region has a leader, and spreads the leaders of the first `regions`.
    fn led(regions: usize, stores: Vec<Store>, in_memory: Vec<RunningStore>) -> Result<Arc<Self>, String> {
        let embedded = stores.iter().map(|store| store.handle().clone());
        let handles: Vec<StoreHandle> = embedded.chain(in_memory.iter().map(RunningStore::handle)).collect();
        let routes = handles[0].regions().into_iter().take(regions).enumerate().map(|(at, view)| Route {
            id: view.descriptor.id,
            epoch: view.descriptor.epoch,
            leader: AtomicUsize::new(at % REPLICAS),
        });
        let cluster = Self { routes: Arc::new(routes.collect()), handles, stores, _in_memory: in_memory };
        let mut leaderless: Vec<RegionId> =
            cluster.handles[0].regions().iter().map(|view| view.descriptor.id).collect();
        wait::until("a leader of every region", SETTLE, || {
            while leaderless.pop_if(|region| (0..REPLICAS).any(|at| cluster.leads(at, *region))).is_some() {}
            leaderless.is_empty()
        })?;
        cluster.spread_leaders()?;
        Ok(Arc::new(cluster))
    }

    /// The store that leads a region.
    pub fn leader(&self, region: usize) -> &Store {
        &self.stores[self.routes[region].leader.load(Ordering::Relaxed)]
    }

    /// Messages that the regions of all stores have sent.
    pub fn messages_sent(&self) -> f64 {
        let pages: String = self.stores.iter().map(|store| store.metrics().gather_text()).collect();
        let lines = pages.lines().filter(|line| line.starts_with("raftyard_raft_sent_message_total"));
        let sum = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum();
        assert!(sum > 0.0, "elections took messages, so the metric has another name");
        sum
    }

    /// Flushes every state engine.
    ///
    /// # Errors
    /// The engines'.
    pub fn flush(&self) -> Result<(), String> {
        self.handles.iter().try_for_each(|handle| handle.engines().state.flush()).map_err(|error| error.to_string())
    }

    /// Elections fall as chance will have it; a measured turn begins with a third of the leaders on each store.
    fn spread_leaders(&self) -> Result<(), String> {
        let mut waiting: Vec<&Route> = self.routes.iter().collect();
        let mut looks = 0_usize;
        wait::until("a leader of every region in its place", SETTLE, || {
            waiting.retain(|route| !self.leads(route.leader.load(Ordering::Relaxed), route.id));
            // Asking again now and then: a transfer is refused while the one before it is under way.
            if looks.is_multiple_of(20) {
                waiting.iter().for_each(|route| self.move_leader(route));
            }
            looks += 1;
            waiting.is_empty()
        })
    }

    fn leads(&self, at: usize, region: RegionId) -> bool {
        self.handles[at].region(region).is_some_and(|view| view.role == Role::Leader)
    }

    fn move_leader(&self, route: &Route) {
        let to = StoreId(route.leader.load(Ordering::Relaxed) as u64 + 1);
        if let Some(at) = (0..REPLICAS).find(|at| self.leads(*at, route.id)) {
            self.handles[at].transfer_leader(route.id, to, Responder::new(|_| {}));
        }
    }
}

impl Side for Cluster {
    fn write(&self, Write { region, key, value }: Write, done: Done) {
        let route = &self.routes[region];
        let leader = route.leader.load(Ordering::Relaxed);
        let put = apply::build::put(ColumnFamily::Default, key, value);
        let header = RequestHeader { region_id: route.id, epoch: route.epoch, ..RequestHeader::default() };
        let routes = Arc::clone(&self.routes);
        let responder = Responder::new(move |result: types::WriteResult| {
            if let Err(RequestError::NotLeader { leader: hint, .. }) = &result {
                let next = hint.map_or(leader + 1, |peer| peer.store_id.0 as usize - 1) % REPLICAS;
                routes[region].leader.store(next, Ordering::Relaxed);
            }
            done.tell(result.is_ok());
        });
        self.handles[leader].write(header, apply::build::batch(vec![put]), responder);
    }

    fn engine_use(&self) -> EngineUse {
        disks::engine_use(self.handles.iter().map(StoreHandle::engines))
    }
}
