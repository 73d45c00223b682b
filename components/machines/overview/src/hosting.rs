//! What a server tells of the coordinator that the stores host: the answer to `GET /raftyard/coordinator`.
//!
//! Each server answers from its own knowledge, also without a leader and before it has joined a cluster.

use serde::{Deserialize, Serialize};

use crate::answers::{Store, StoreIdentity};

/// One server's view of the hosted coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Hosting {
    /// Where the cluster has its coordinator.
    pub mode: Mode,
    /// The cluster, once the server has joined one.
    pub cluster_id: Option<u64>,
    /// The store that answers, once it has an id.
    pub store_id: Option<u64>,
    /// The id of the system region.
    pub region_id: Option<u64>,
    /// The store that leads the system region.
    pub leader: Option<u64>,
    /// The stores with a voter of the system region.
    pub voters: Vec<u64>,
    /// The stores of the membership list, without the removed ones.
    pub stores: Vec<Address>,
    /// What only the leader knows; `None` at all other servers, and while the leader loads its records.
    pub serving: Option<Serving>,
}

impl Hosting {
    /// Where a store of the membership list listens for clients.
    pub fn address_of(&self, store: u64) -> Option<&str> {
        self.stores.iter().find(|known| known.id == store).map(|known| known.address.as_str())
    }

    /// The stores of the membership list, in the form in which the coordinator lists stores.
    pub fn membership_list(&self) -> Vec<Store> {
        let store = |Address { id, address, status_address }: Address| Store {
            store: StoreIdentity {
                id,
                cluster_id: self.cluster_id,
                address,
                status_address,
                ..StoreIdentity::default()
            },
            ..Store::default()
        };
        self.stores.iter().cloned().map(store).collect()
    }
}

/// Where a cluster has its coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Mode {
    /// The server has joined no cluster: it waits for `raftyard ctl init`, or for a cluster at its seeds.
    Empty,
    /// In the stores.
    Hosted,
    /// In a process of its own: `raftyard coordinator`, or TiKV's `pd-server`.
    #[default]
    Single,
}

/// A store of the membership list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Address {
    /// Its id.
    pub id: u64,
    /// Where clients and stores reach it.
    pub address: String,
    /// Where its status port is.
    pub status_address: String,
}

/// What the leader of the system region knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Serving {
    /// How many voters the system region should have with the stores that are not leaving (C4).
    pub wanted_voters: usize,
    /// Whether clients get routes. A new cluster gives none until all regions have had their voters.
    pub is_ready: bool,
    /// Whether the cluster is one server with `--single`. An earlier release does not tell it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_single: bool,
    /// The voters whose clocks differ from the cluster's clock by more than C13 allows.
    pub clocks: Vec<Clock>,
}

/// A store's wall clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Clock {
    /// The store.
    pub store_id: u64,
    /// How far the clock is ahead of the cluster's clock; negative for a clock that is behind.
    pub ahead_ms: i64,
}
