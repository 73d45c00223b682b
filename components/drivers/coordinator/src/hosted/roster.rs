//! The roster: the address cache of a cluster with a hosted coordinator (C7).
//!
//! A merge takes the greater of two values, for the descriptor and for each store. So the order of merges does not matter, and all
//! stores that meet end with the same roster.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;
use proto::cluster;
use types::{ClusterId, InstanceId, PeerRole, RegionDescriptor, StoreId};

use super::error::HostedError;
use crate::store_info::{MAX_DESCRIPTION_BYTES, StoreRecord};

/// The system region, and the stores of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Roster {
    /// The cluster.
    pub cluster: ClusterId,
    /// The newest known descriptor of the system region.
    pub system: RegionDescriptor,
    /// The stores that the coordinator has committed (C8), removed ones included.
    pub stores: BTreeMap<StoreId, Entry>,
}

/// A store in a roster. Of two entries the greater one wins, so the order of the fields matters.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Whether the store was removed. All other fields are then empty.
    pub is_removed: bool,
    /// Its disk; 0 if the coordinator does not know the disk.
    pub instance: InstanceId,
    /// Its start number; 0 until the store has written the entry itself.
    pub start: u64,
    /// Where clients and stores reach it. An embedded member may have no address.
    pub address: String,
    /// Where its status port is; empty for none.
    pub status_address: String,
}

impl Entry {
    fn removed() -> Self {
        Self { is_removed: true, ..Self::default() }
    }

    pub(super) fn of_record(record: &StoreRecord) -> Self {
        if !record.is_live() {
            return Self::removed();
        }
        Self {
            instance: record.instance.unwrap_or_default(),
            address: record.description.address.clone(),
            status_address: record.description.status_address.clone(),
            ..Self::default()
        }
    }
}

impl Roster {
    /// The stores with a voter of the system region, in either configuration of a joint one.
    pub fn voters(&self) -> impl Iterator<Item = StoreId> + '_ {
        self.system.peers.iter().filter(|peer| peer.role != PeerRole::Learner).map(|peer| peer.store_id)
    }

    /// The stores that were not removed.
    pub fn live(&self) -> impl Iterator<Item = (StoreId, &Entry)> {
        self.stores.iter().filter(|(_, entry)| !entry.is_removed).map(|(store, entry)| (*store, entry))
    }

    /// The address of a store, if it has one and was not removed.
    pub fn address_of(&self, store: StoreId) -> Option<&str> {
        self.stores.get(&store).map(|entry| entry.address.as_str()).filter(|address| !address.is_empty())
    }

    /// Whether this disk is a store of the cluster.
    pub(super) fn names(&self, store: StoreId, instance: InstanceId) -> bool {
        let entry = self.stores.get(&store).filter(|entry| !entry.is_removed);
        entry.is_some_and(|entry| entry.instance == instance || entry.instance == InstanceId(0))
    }

    /// Whether another roster can be of the same cluster. Two embedded clusters may have the same id, but never the same disks.
    pub(super) fn fits(&self, other: &Self) -> bool {
        let disk = |entry: &Entry| Some(entry.instance).filter(|instance| *instance != InstanceId(0));
        let differs = |(store, entry): (&StoreId, &Entry)| {
            disk(entry).zip(other.stores.get(store).and_then(disk)).is_some_and(|(own, theirs)| own != theirs)
        };
        self.cluster == other.cluster && !self.stores.iter().any(differs)
    }

    /// Takes all that is newer in another roster of the same cluster.
    pub(crate) fn merge(&mut self, other: &Self) {
        assert_eq!(self.cluster, other.cluster, "rosters of different clusters are never merged");
        let age = |region: &RegionDescriptor| (region.epoch.version, region.epoch.conf_ver);
        if age(&other.system) > age(&self.system) {
            self.system = other.system.clone();
        }
        for (store, entry) in &other.stores {
            if self.stores.get(store).is_none_or(|known| known < entry) {
                self.stores.insert(*store, entry.clone());
            }
        }
    }

    /// Differs between two rosters that differ, but for a chance of 2⁻³².
    pub(super) fn digest(&self) -> u32 {
        crc32fast::hash(&self.encode())
    }

    pub(super) fn to_message(&self) -> cluster::Roster {
        let entry = |(store, entry): (&StoreId, &Entry)| cluster::Entry {
            store_id: store.0,
            instance: entry.instance.0,
            address: entry.address.clone(),
            status_address: entry.status_address.clone(),
            start: entry.start,
            is_removed: entry.is_removed,
        };
        let stores = self.stores.iter().map(entry).collect();
        cluster::Roster { cluster_id: self.cluster.0, system: Some((&self.system).into()), stores }
    }

    pub(super) fn from_message(message: cluster::Roster) -> Result<Self, HostedError> {
        let system = message.system.ok_or_else(|| invalid("it has no system region"))?;
        let system = RegionDescriptor::try_from(system).map_err(invalid)?;
        if message.cluster_id == 0 || !system.is_system() || !system.has_sound_members() {
            return Err(invalid("it names no cluster, or an impossible system region"));
        }
        let mut stores = BTreeMap::new();
        for cluster::Entry { store_id, instance, address, status_address, start, is_removed } in message.stores {
            let is_sound = store_id != 0 && address.len() + status_address.len() <= MAX_DESCRIPTION_BYTES;
            let entry = Entry { is_removed, instance: instance.into(), start, address, status_address };
            let entry = if is_removed { Entry::removed() } else { entry };
            if !is_sound || stores.insert(StoreId(store_id), entry).is_some() {
                return Err(invalid(format!("the entry of store {store_id} is impossible or repeated")));
            }
        }
        Ok(Self { cluster: message.cluster_id.into(), system, stores })
    }

    /// The form on disk. The store's record adds a version.
    pub(super) fn encode(&self) -> Bytes {
        self.to_message().encode_to_vec().into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, HostedError> {
        Self::from_message(cluster::Roster::decode(bytes).map_err(invalid)?)
    }
}

fn invalid(cause: impl ToString) -> HostedError {
    HostedError::Roster { cause: cause.to_string() }
}
