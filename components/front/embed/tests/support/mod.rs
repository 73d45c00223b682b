//! Three members of a static cluster on real disks, in one process.

use std::sync::Arc;

use embed::{Config, Error, LocalNetwork, Network, Store};
use region::Role;
use tempfile::TempDir;
use testkit::wait::until;
use types::{RegionId, StoreId};

pub const MEMBERS: [StoreId; 3] = [StoreId(1), StoreId(2), StoreId(3)];

pub struct Members {
    pub network: Arc<LocalNetwork>,
    pub stores: Vec<Store>,
    configure: fn(Config) -> Config,
    /// Last, because a store that still runs would write its files again.
    pub data: TempDir,
}

impl Members {
    /// Members as `configure` makes them of the default, on a network of their own.
    pub fn start(configure: fn(Config) -> Config) -> Self {
        let (data, network) = (tempfile::tempdir().unwrap(), Arc::new(LocalNetwork::new()));
        let mut members = Self { data, network, stores: Vec::new(), configure };
        members.open_all(true);
        members
    }

    /// Opens a member on its data directory.
    pub fn open(&self, id: StoreId, first: bool) -> Result<Store, Error> {
        let config = Config::new(id, self.data.path().join(id.to_string()), self.network.clone());
        Store::open((self.configure)(config.members(MEMBERS)).first_start(first))
    }

    fn open_all(&mut self, first: bool) {
        self.stores = MEMBERS.iter().map(|id| self.open(*id, first).unwrap()).collect();
    }

    /// Stops all members as a crash would, and opens them again.
    pub fn restart(&mut self) {
        self.stores.clear();
        self.open_all(false);
    }

    /// The member that leads a region, by its place, as soon as there is one.
    pub fn leader(&self, region: RegionId) -> usize {
        let leads = |store: &Store| store.handle().region(region).is_some_and(|view| view.role == Role::Leader);
        until("a leader", || self.stores.iter().position(leads))
    }
}

pub fn network(members: &Members) -> Arc<dyn Network> {
    members.network.clone()
}
