//! Builds the first voters and records of a *system region*: the raft group that holds the records of a coordinator
//! that is *hosted* inside the stores (C3).
//!
//! A system region comes about in three ways: a new cluster is founded on one store, a *static* cluster (fixed members
//! without a coordinator) gets a coordinator, or a coordinator moves from its own process into the stores. In each way,
//! one durable decision gives the same records to all first voters. A hosted coordinator only loads these records, and
//! never creates a cluster by itself.
//!
//! The *layout* (the list of a cluster's first regions) is empty in these records. Each new leader of the coordinator
//! routes clients by that list until the regions have sent heartbeats. But the first regions soon have other members,
//! so the list would only send clients to the wrong stores.

use std::collections::BTreeMap;

use types::system::check_birth;
use types::{
    ClusterId, ClusterKind, InstanceId, Instant, KeyRange, Peer, PeerId, RegionDescriptor, RegionEpoch, RegionId,
    StoreId, StoreState, planted,
};

use crate::allocate::ids::LAST_BOUND;
use crate::contract::config::CoordinatorConfig;
use crate::contract::error::CoordinatorError;
use crate::contract::store_info::{StoreDescription, StoreRecord};
use crate::records::layout::Layout;
use crate::records::meta;
use crate::records::record::{ClusterRecord, Level, RawRecord, Record};

/// The most voters of a new system region. Placement adds further voters later.
pub(crate) const MAX_FIRST_VOTERS: usize = 3;

/// The data from which each first voter of a system region is created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FirstRecords {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The cluster's kind: raw, transactional, or not decided yet.
    pub kind: ClusterKind,
    /// The system region.
    pub system: RegionDescriptor,
    /// All records of the region, in ascending order of their keys.
    pub records: Vec<RawRecord>,
    /// The stores in these records, by id, removed ones included.
    pub stores: Vec<StoreRecord>,
}

impl FirstRecords {
    /// Checks that a coordinator can serve from these records, and reads the other fields from them.
    ///
    /// # Errors
    /// `Invalid`, with the fault.
    pub fn read(system: RegionDescriptor, mut records: Vec<RawRecord>) -> Result<Self, CoordinatorError> {
        let invalid = |reason: String| CoordinatorError::Invalid { reason };
        records.sort();
        check_birth(&system, &records).map_err(invalid)?;
        let loaded = meta::load(&records, Instant::ORIGIN).map_err(|error| match error {
            CoordinatorError::Failed { cause } => invalid(format!("the first records cannot be read: {cause}")),
            other => other,
        })?;
        let meta = loaded.meta.filter(|meta| meta.layout.is_some() && meta.sealed.is_none());
        let meta = meta.ok_or_else(|| invalid("the first records describe no cluster that serves".to_owned()))?;
        let ids = || system.peers.iter().map(|peer| peer.id.0).chain([system.id.0]);
        if ids().any(|id| id > meta.id_bound) || system.peers.iter().any(|peer| meta.live_store(peer.store_id).is_err())
        {
            return Err(invalid(format!("the first records do not know the ids and stores of region {}", system.id)));
        }
        let stores = meta.stores.values().map(|store| (**store).clone()).collect();
        Ok(Self { cluster: meta.cluster.id, kind: meta.cluster.kind, system, records, stores })
    }
}

/// A member of a static cluster, or a former one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's store id.
    pub store: StoreId,
    /// The random id that identifies the member's disk, if that id is known.
    pub instance: Option<InstanceId>,
    /// Whether the member has left the cluster.
    pub is_removed: bool,
}

/// Returns the records of a new cluster on one store (the *founder*), and the first regions that `config` asks for.
/// These regions and the system region each have their only voter on the founder.
///
/// A founder with the id 0 gets the id 1. The ids up to its own and up to `config.expected_stores` count as allocated,
/// so other stores may join under them.
///
/// # Errors
/// `Config`, or `InvalidStore` for the founder's description.
pub fn for_founding(
    config: &CoordinatorConfig,
    founder: StoreDescription,
    instance: InstanceId,
    unix_ms: u64,
) -> Result<(FirstRecords, Vec<RegionDescriptor>), CoordinatorError> {
    config.validate()?;
    let store = founder.id.max(StoreId(1));
    founder.validate().map_err(|reason| CoordinatorError::InvalidStore { store, reason })?;
    let last_store = store.0.max(config.expected_stores as u64);
    let regions = Layout::plan(BTreeMap::from([(store, instance)]), &config.split_keys, 1, last_store + 1).regions;
    let description = StoreDescription { id: store, instance: None, ..founder };
    let founder = StoreRecord { description, state: StoreState::Up, instance: Some(instance), bootstrapped: true };
    let mut records = vec![Record::Store(founder)];
    records.extend((config.replicas > 1).then_some(Record::Founding));
    let last_id = last_store + Layout::ids_needed(regions.len(), 1);
    Ok((assemble(config, &[store], last_id, unix_ms, records)?, regions))
}

/// Returns the records for the coordinator of a static cluster. So far, such a cluster has taken its ids from a counter
/// of its own, which has given no id above `last_id`. The decision that creates the system region also closes that
/// counter, so no id is given twice. The voters are the first three of `members` that were not removed.
///
/// # Errors
/// `Config`, or `Invalid` without members or with too many.
pub fn for_members(
    config: &CoordinatorConfig,
    members: &[Member],
    last_id: u64,
    unix_ms: u64,
) -> Result<FirstRecords, CoordinatorError> {
    config.validate()?;
    let record = |member: &Member| {
        planted!("instances-unrecorded", member = &Member { instance: None, ..*member });
        Record::Store(StoreRecord {
            description: StoreDescription { id: member.store, ..StoreDescription::default() },
            state: if member.is_removed { StoreState::Tombstone } else { StoreState::Up },
            instance: member.instance,
            bootstrapped: true,
        })
    };
    let present = members.iter().filter(|member| !member.is_removed).map(|member| member.store);
    let voters: Vec<StoreId> = present.take(MAX_FIRST_VOTERS).collect();
    assemble(config, &voters, last_id, unix_ms, members.iter().map(record).collect())
}

/// Converts the records of a coordinator that moves from its own process into the stores. The result depends only on
/// the stored bytes, so all first voters get the same records, even if the coordinator restarts in between.
pub(crate) fn for_move_in(system: RegionDescriptor, stored: &[RawRecord]) -> Result<FirstRecords, CoordinatorError> {
    let mut records = vec![empty_layout().raw()];
    for (key, value) in stored {
        match Record::decode(key, value)? {
            Record::Claim(_) | Record::Layout { .. } | Record::LayoutRegion(_) | Record::Sealed(_) => {}
            Record::Store(store) => records.push(Record::Store(store.shrunk()).raw()),
            _ => records.push((key.clone(), value.clone())),
        }
    }
    FirstRecords::read(system, records)
}

/// Returns the descriptor of a system region with the id `first_id`. Its peers have the ids that follow.
pub(crate) fn system_region(voters: &[StoreId], first_id: u64) -> RegionDescriptor {
    let peers = voters.iter().zip(first_id + 1..).map(|(store, id)| Peer::voter(PeerId(id), *store)).collect();
    RegionDescriptor { id: RegionId(first_id), range: KeyRange::system(), epoch: RegionEpoch::INITIAL, peers }
}

fn assemble(
    config: &CoordinatorConfig,
    voters: &[StoreId],
    last_id: u64,
    created_unix_ms: u64,
    mut records: Vec<Record>,
) -> Result<FirstRecords, CoordinatorError> {
    let id_bound = last_id.checked_add(1 + voters.len() as u64).filter(|bound| *bound <= LAST_BOUND);
    let id_bound = id_bound.ok_or(CoordinatorError::Exhausted { what: "ids" })?;
    let id = config.cluster_id;
    let replicas = config.replicas as u32;
    let kind = config.kind;
    records.push(Record::Cluster(ClusterRecord { id, replicas, created_unix_ms, kind }));
    records.extend([Record::IdBound(id_bound), empty_layout()]);
    records.extend((config.level > 0).then_some(Record::Level(Level::whole(config.level))));
    FirstRecords::read(system_region(voters, last_id + 1), records.iter().map(Record::raw).collect())
}

/// Returns the layout record of a hosted coordinator, which has no members and no regions.
pub fn empty_layout() -> Record {
    Record::Layout { members: BTreeMap::new(), regions: 0 }
}
