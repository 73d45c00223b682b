//! Splits and changes of members that the simulator gives to a leader directly, with ids from the coordinator.
//!
//! They are faults, and pass the agent by: no operator would ask for most of them. They may be late, lost or repeated.

use std::collections::BTreeSet;

use bytes::Bytes;
use coordinator::Coordinator;
use metadata::{Change, IdBatch, Reply};
use store::StoreHandle;
use types::{
    ClusterKind, ColumnFamily, MemberChange, MemberChangeKind, NewRegion, NewRegionIds, Peer, PeerId, RegionDescriptor,
    RegionEpoch, RegionId, Responder, SplitPlan, StoreId,
};

use crate::node::cell::Life;
use crate::node::coordinator_node::{FromCoordinator, note_batch, note_split};

/// A change of one member; a new peer has no id yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Wanted {
    kind: MemberChangeKind,
    store: StoreId,
    peer: Option<PeerId>,
}

impl Wanted {
    /// A change of a present member.
    pub(crate) fn of(kind: MemberChangeKind, peer: Peer) -> Self {
        Self { kind, store: peer.store_id, peer: Some(peer.id) }
    }

    /// A new peer on a store.
    pub(crate) fn new_peer(kind: MemberChangeKind, store: StoreId) -> Self {
        Self { kind, store, peer: None }
    }
}

/// A move without its ids, on the way to the coordinator.
#[derive(Clone, Debug)]
pub(crate) enum WantedMove {
    Split { region: Box<RegionDescriptor>, keys: Vec<Bytes>, right_derive: bool },
    Members { region: RegionId, epoch: RegionEpoch, changes: Vec<Wanted> },
}

/// A move with its ids, on the way back to the leader.
#[derive(Clone, Debug)]
pub(crate) enum ReadyMove {
    Split { region: RegionId, epoch: RegionEpoch, plan: SplitPlan },
    Members { region: RegionId, epoch: RegionEpoch, changes: Vec<MemberChange> },
}

impl WantedMove {
    /// Takes the ids in the coordinator's process, and sends the move to `store`.
    pub(crate) fn take_ids(self, coordinator: &Coordinator, life: Life, store: StoreId) {
        match self {
            Self::Split { region, keys, right_derive } => {
                let id = region.id;
                let epoch = region.epoch;
                let count = keys.len() as u32;
                let reply = Reply::new(move |result: Result<Vec<NewRegionIds>, _>| {
                    let Ok(ids) = result else { return };
                    note_split(&life, &ids);
                    let new = |(key, ids): (Bytes, NewRegionIds)| NewRegion { key, id: ids.region, peers: ids.peers };
                    let plan = SplitPlan { regions: keys.into_iter().zip(ids).map(new).collect(), right_derive };
                    life.tell_store(store, FromCoordinator::Move(ReadyMove::Split { region: id, epoch, plan }));
                });
                coordinator.request(Change::AskSplit { region, count, reply });
            }
            Self::Members { region, epoch, changes } => {
                let count = changes.iter().filter(|wanted| wanted.peer.is_none()).count() as u32;
                let send = move |life: &Life, last: u64| {
                    let mut next = last - u64::from(count);
                    let mut fresh = || {
                        next += 1;
                        PeerId(next)
                    };
                    let change = |Wanted { kind, store, peer }: Wanted| MemberChange {
                        kind,
                        store,
                        peer: peer.unwrap_or_else(&mut fresh),
                    };
                    let changes = changes.into_iter().map(change).collect();
                    life.tell_store(store, FromCoordinator::Move(ReadyMove::Members { region, epoch, changes }));
                };
                if count == 0 {
                    return send(&life, 0);
                }
                let reply = Reply::new(move |result: Result<IdBatch, _>| {
                    note_batch(&life, &result);
                    if let Ok(ids) = result {
                        send(&life, ids.last);
                    }
                });
                coordinator.request(Change::AllocateIds { count, reply });
            }
        }
    }
}

impl ReadyMove {
    /// The stores that get a peer, or whose peer changes its role.
    pub(crate) fn targets(&self) -> Vec<StoreId> {
        let Self::Members { changes, .. } = self else { return Vec::new() };
        changes.iter().filter(|change| change.kind != MemberChangeKind::Remove).map(|change| change.store).collect()
    }

    pub(crate) fn make(self, store: &StoreHandle) {
        match self {
            Self::Split { region, epoch, plan } => store.split(region, epoch, plan, Responder::new(|_| {})),
            Self::Members { region, epoch, changes } => {
                store.change_members(region, epoch, changes, Responder::new(|_| {}));
            }
        }
    }
}

/// Keys of a region at which it can be split, in order. With a layer these are its rows (T7).
pub(crate) fn keys_in(handle: &StoreHandle, region: &RegionDescriptor) -> Vec<Bytes> {
    let families =
        if handle.kind() == ClusterKind::Raw { &[ColumnFamily::Default][..] } else { &ColumnFamily::ALL[..] };
    let state = &handle.engines().state;
    let mut keys = BTreeSet::new();
    for family in families {
        let Ok(mut iter) = state.iter((*family).into(), engine::IterRange::new(region.range.clone())) else { continue };
        let mut valid = iter.seek_to_first();
        while let Ok(true) = valid {
            keys.extend(handle.border_within(&Bytes::copy_from_slice(iter.key()), &region.range));
            valid = iter.next();
        }
    }
    keys.into_iter().collect()
}
