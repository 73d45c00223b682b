//! The membership list: the address cache of a cluster with a hosted coordinator (C7).
//!
//! A merge takes the greater of two values, for the descriptor and for each store. So the order of merges does not
//! matter, and all stores that gossip end with the same membership list. A recovery gives the system region a higher
//! version, and its membership list replaces all earlier ones (U11).

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;
use metadata::StoreRecord;
use metadata::contract::store_info::MAX_DESCRIPTION_BYTES;
use prost::Message;
use proto::cluster;
use types::{ClusterId, InstanceId, PeerRole, RegionDescriptor, StoreId, planted};

use super::error::HostedError;

/// The system region, and the stores of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MembershipList {
    /// The cluster.
    pub cluster: ClusterId,
    /// The newest known descriptor of the system region.
    pub system: RegionDescriptor,
    /// The stores that the coordinator has committed (C8), removed ones included.
    pub stores: BTreeMap<StoreId, Entry>,
}

/// A store in a membership list. Of two entries the greater one wins, so the order of the fields matters.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    /// Whether the store was removed. All other fields are then empty, except for the instance of a banned store.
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
    fn removed(is_banned: bool) -> Self {
        Self {
            is_removed: true,
            instance: if is_banned { InstanceId::BANNED } else { InstanceId(0) },
            ..Self::default()
        }
    }

    fn is_banned(&self) -> bool {
        self.is_removed && self.instance == InstanceId::BANNED
    }

    pub(super) fn of_record(record: &StoreRecord) -> Self {
        if !record.is_live() {
            return Self::removed(record.is_banned());
        }
        Self {
            instance: record.instance.unwrap_or_default(),
            address: record.description.address.clone(),
            status_address: record.description.status_address.clone(),
            ..Self::default()
        }
    }
}

impl MembershipList {
    /// The stores with a voter of the system region, in either configuration of a joint one.
    pub fn voters(&self) -> impl Iterator<Item = StoreId> + '_ {
        self.system.peers.iter().filter(|peer| peer.role != PeerRole::Learner).map(|peer| peer.store_id)
    }

    /// The stores that were not removed.
    pub fn live(&self) -> impl Iterator<Item = (StoreId, &Entry)> {
        self.stores.iter().filter(|(_, entry)| !entry.is_removed).map(|(store, entry)| (*store, entry))
    }

    /// Whether a store is known to be removed.
    pub fn has_removed(&self, store: StoreId) -> bool {
        self.stores.get(&store).is_some_and(|entry| entry.is_removed)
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

    /// The stores that a recovery has banned.
    pub(crate) fn banned(&self) -> impl Iterator<Item = StoreId> {
        self.stores.iter().filter(|(_, entry)| entry.is_banned()).map(|(store, _)| *store)
    }

    pub(super) fn bans(&self, store: StoreId) -> bool {
        self.stores.get(&store).is_some_and(Entry::is_banned)
    }

    /// The version of the system region. Only a recovery raises it.
    pub(super) fn version(&self) -> u64 {
        self.system.epoch.version
    }

    /// Whether this membership list shows that a recovery has gone on without a member, whose own membership list is
    /// `own` (U11).
    ///
    /// The first records of a recovery name all survivors, and no earlier membership list names a store that has joined
    /// later. A membership list without stores shows nothing: its store has not read these records yet.
    pub(super) fn shuts_out(&self, store: StoreId, instance: InstanceId, own: &Self) -> bool {
        let is_newer = self.version() > own.version() && !self.stores.is_empty();
        let is_left_out = is_newer && own.names(store, instance) && !self.names(store, instance);
        let is_banned = self.version() >= own.version() && self.bans(store);
        planted!("unknown-store-admitted", is_left_out = false);
        own.fits(self) && (is_banned || is_left_out)
    }

    /// Whether another membership list can be of the same cluster. Two embedded clusters may have the same id, but
    /// never the same disks. Two sides that have recovered without each other may have the same version, but not the
    /// same system region.
    pub(super) fn fits(&self, other: &Self) -> bool {
        let disk = |entry: &Entry| Some(entry.instance).filter(|disk| !entry.is_removed && *disk != InstanceId(0));
        let is_other_side = self.version() == other.version() && self.system.id != other.system.id;
        let differs = |(store, entry): (&StoreId, &Entry)| {
            disk(entry).zip(other.stores.get(store).and_then(disk)).is_some_and(|(own, theirs)| own != theirs)
        };
        self.cluster == other.cluster && !is_other_side && !self.stores.iter().any(differs)
    }

    /// Takes all that is newer in another membership list of the same cluster.
    pub(crate) fn merge(&mut self, other: &Self) {
        assert_eq!(self.cluster, other.cluster, "membership lists of different clusters are never merged");
        // A recovery may bring a removed store back, and gives up stores that it does not know.
        match other.version().cmp(&self.version()) {
            Ordering::Less => return,
            Ordering::Equal => {}
            Ordering::Greater => self.stores.clear(),
        }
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

    /// Differs between two membership lists that differ, but for a chance of 2⁻³².
    pub(super) fn digest(&self) -> u32 {
        crc32fast::hash(&self.encode())
    }

    pub(super) fn to_message(&self) -> cluster::MembershipList {
        let entry = |(store, entry): (&StoreId, &Entry)| cluster::Entry {
            store_id: store.0,
            instance: entry.instance.0,
            address: entry.address.clone(),
            status_address: entry.status_address.clone(),
            start: entry.start,
            is_removed: entry.is_removed,
        };
        let stores = self.stores.iter().map(entry).collect();
        cluster::MembershipList { cluster_id: self.cluster.0, system: Some((&self.system).into()), stores }
    }

    pub(super) fn from_message(message: cluster::MembershipList) -> Result<Self, HostedError> {
        let system = message.system.ok_or_else(|| invalid("it has no system region"))?;
        let system = RegionDescriptor::try_from(system).map_err(invalid)?;
        if message.cluster_id == 0 || !system.is_system() || !system.has_sound_members() {
            return Err(invalid("it names no cluster, or an impossible system region"));
        }
        let mut stores = BTreeMap::new();
        for cluster::Entry { store_id, instance, address, status_address, start, is_removed } in message.stores {
            let is_sound = store_id != 0 && address.len() + status_address.len() <= MAX_DESCRIPTION_BYTES;
            let entry = Entry { is_removed, instance: instance.into(), start, address, status_address };
            let entry = if is_removed { Entry::removed(entry.is_banned()) } else { entry };
            let is_repeated = stores.insert(StoreId(store_id), entry).is_some();
            if !is_sound || is_repeated {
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
        Self::from_message(cluster::MembershipList::decode(bytes).map_err(invalid)?)
    }
}

fn invalid(cause: impl ToString) -> HostedError {
    HostedError::MembershipList { cause: cause.to_string() }
}

#[cfg(test)]
mod tests {
    use types::{KeyRange, Peer, RegionEpoch};

    use super::*;

    const RECOVERED: u64 = 2_000_000;

    /// Each store's disk has the number of the store.
    fn membership_list(version: u64, live: &[u64], removed: &[u64], banned: &[u64]) -> MembershipList {
        let epoch = RegionEpoch { conf_ver: 1, version };
        let peers = vec![Peer::voter(9.into(), 1.into())];
        let system = RegionDescriptor { id: version.into(), range: KeyRange::system(), epoch, peers };
        let live = live.iter().map(|id| (*id, Entry { instance: InstanceId(*id), ..Entry::default() }));
        let gone = removed.iter().chain(banned).map(|id| (*id, Entry::removed(banned.contains(id))));
        let stores = live.chain(gone).map(|(id, entry)| (StoreId(id), entry)).collect();
        MembershipList { cluster: ClusterId(7), system, stores }
    }

    #[test]
    fn the_membership_list_of_a_recovery_replaces_all_earlier_ones() {
        let old = membership_list(1, &[2, 3, 4], &[1], &[]);
        let new = membership_list(RECOVERED, &[1], &[], &[2, 3]);
        for (mut own, other) in [(old.clone(), &new), (new.clone(), &old)] {
            own.merge(other);
            assert_eq!(own, new);
        }
    }

    #[test]
    fn a_ban_wins_against_a_removal_and_stays_on_disk() {
        let mut own = membership_list(1, &[1], &[2, 3], &[]);
        own.merge(&membership_list(1, &[1, 3], &[], &[2]));
        assert_eq!(MembershipList::decode(&own.encode()), Ok(membership_list(1, &[1], &[3], &[2])));
    }

    #[test]
    fn only_a_later_membership_list_of_the_same_cluster_shuts_a_store_out() {
        let is_out = |own: &MembershipList, other: MembershipList| other.shuts_out(StoreId(4), InstanceId(4), own);
        let own = membership_list(1, &[1, 2, 4], &[], &[]);
        assert!(is_out(&own, membership_list(RECOVERED, &[1], &[], &[2])), "no survivor knew it");
        assert!(is_out(&own, membership_list(1, &[1, 2], &[], &[4])), "the coordinator has kept its quorum");
        assert!(!is_out(&own, membership_list(RECOVERED, &[1, 4], &[], &[2])), "a survivor");
        assert!(!is_out(&own, membership_list(RECOVERED, &[], &[], &[])), "the records are not read yet");
        assert!(!is_out(&own, membership_list(1, &[1, 2], &[], &[])), "it has just joined");
        let before_it_joined = membership_list(1, &[1, 2], &[], &[]);
        assert!(
            !is_out(&before_it_joined, membership_list(RECOVERED, &[1], &[], &[2])),
            "it has joined after the recovery"
        );
        let mut stranger = membership_list(RECOVERED, &[1], &[], &[4]);
        stranger.stores.insert(StoreId(1), Entry { instance: InstanceId(99), ..Entry::default() });
        assert!(!is_out(&own, stranger), "another cluster with the same id");

        let own = membership_list(RECOVERED, &[1, 4], &[], &[2]);
        assert!(is_out(&own, membership_list(RECOVERED + 1_000_000, &[1], &[], &[2])), "a second recovery");
        let mut other_side = membership_list(RECOVERED, &[5], &[], &[1, 4]);
        other_side.system.id.0 += 1;
        assert!(!is_out(&own, other_side), "a lost disk was recovered alone");
    }
}
