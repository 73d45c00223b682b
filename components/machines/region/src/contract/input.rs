//! The groups of [`Input`](super::Input).

use std::sync::Arc;

use engine::{ApplyState, Change, DiskUsage, EngineError, Entry};
use lease::Denial;
use types::{
    EndedRegion, Freeze, Instant, LogIndex, Peer, PeerId, RangeChanges, ReadyNumber, RegionDescriptor, RegionId,
    StoreId, Term, Uptime,
};

use super::message::Evidence;
use super::read_lease::Tenure;

/// The result of an effect. The driver reports failures too, because the machine waits for each result.
#[derive(Debug)]
pub enum Completion {
    /// All [`Persist`](crate::Persist)s up to this one are durable in the log engine.
    Persisted {
        /// The newest durable ready.
        ready: ReadyNumber,
    },
    /// Entries of an [`Apply`](crate::Apply) are applied, and visible in the state engine.
    Applied {
        /// The state after the entries.
        apply_state: ApplyState,
        /// Their changes to the region itself.
        changes: Vec<Change>,
    },
    /// The result of a [`ReadLog`](crate::ReadLog).
    LogRead {
        /// The term of the effect.
        term: Term,
        /// The first requested index.
        low: LogIndex,
        /// The entries. Empty if the log is compacted there, or if no worker had time.
        entries: Result<Vec<Entry>, EngineError>,
    },
    /// The result of a [`BuildSnapshot`](crate::BuildSnapshot).
    SnapshotBuilt {
        /// The member that needs the snapshot.
        to: PeerId,
        /// The snapshot; `None` if it could not be built.
        built: Option<Box<BuiltSnapshot>>,
    },
    /// The result of a [`SendSnapshot`](crate::SendSnapshot).
    SnapshotSent {
        /// The receiving member.
        to: PeerId,
        /// Whether the snapshot arrived with all of its data.
        delivered: bool,
    },
    /// The result of a [`ConsistencyEffect::Hash`](crate::ConsistencyEffect::Hash).
    HashComputed {
        /// The index of the hashed state.
        index: LogIndex,
        /// The hash.
        hash: u64,
    },
    /// The other result of that effect: the data cannot be read (H1).
    HashFailed {
        /// The index of the state.
        index: LogIndex,
    },
}

/// A fact about the store's disk or network.
#[derive(Debug)]
pub enum StoreInput {
    /// The level of the store's disk usage has changed (D18). A machine begins with [`DiskUsage::Ample`].
    DiskUsage(DiskUsage),
    /// Whether the store cannot read all of this replica (H1). A machine begins whole.
    Damaged(bool),
    /// The approximate free space on the store's disk.
    FreeDisk {
        /// A large number if the free space is unknown.
        bytes: u64,
    },
    /// The writes that wait for room must get their answers now, if their deadlines lie before this time (D18).
    Deadlines {
        /// The present time, with a margin for the way of an answer.
        before: Instant,
    },
    /// The log that each busy region may keep for its members, so that all logs fit into the log engine's memory. A
    /// machine begins without a limit.
    LogShare {
        /// A leader compacts a longer log, as far as all members have it.
        bytes: u64,
    },
    /// The approximate size of the region's data.
    Measured {
        /// The size on disk.
        bytes: u64,
    },
    /// A send permit for a catch-up was granted after a wait (H8).
    WindowOpen,
    /// The transport could not deliver to a member.
    Unreachable {
        /// The member.
        peer: PeerId,
    },
}

/// A question or an answer about the leadership.
#[derive(Debug)]
pub enum LeaseInput {
    /// A [`Note::AskIndex`](crate::Note::AskIndex) arrived. The driver adds the time, which decides about the lease
    /// (V6).
    IndexAsked {
        /// The asking member.
        from: Peer,
        /// The number of the question.
        number: u64,
        /// The store's clock after the arrival.
        at: Uptime,
    },
    /// A client at this store did not find the leader that this peer knows.
    LeaderMissed,
    /// A member wants a heartbeat from its leader (Q4).
    HeartbeatWanted,
    /// A store's answer no to a [`LeaseEffect::Ask`](crate::LeaseEffect::Ask).
    Denied(StoreId, Denial),
}

/// A step of a split, a merge or a consistency check. Most steps come from another region's peer on this store.
#[derive(Debug)]
pub enum RangeInput {
    /// For a split's child on the store of the parent's leader: campaign now, without waiting for a timeout. Ignored
    /// after the region has had a vote or a leader.
    Campaign,
    /// A frozen neighbour's request to end in this region.
    Absorb(Box<AbsorbRequest>),
    /// The neighbour has not absorbed this region on this store. With a proof the region may serve again.
    Decline {
        /// The index of the freeze.
        freeze: LogIndex,
        /// What the store knows.
        evidence: Evidence,
    },
    /// The answer to a [`RangeEffect::Ended`](crate::RangeEffect::Ended): no peer on this store will need this one. The
    /// peer applies the rest of its own log, and ends with a [`Destroy`](crate::Destroy).
    Dismiss,
    /// The region has ended in another one. The peer applies the rest of its own log, and ends with a
    /// [`Yielded`](crate::Yielded).
    Yield {
        /// How this region ended, from the other region's records.
        ended: EndedRegion,
        /// The other region.
        to: RegionId,
        /// The other region with the keys, if clients should be redirected there.
        merged: Option<Arc<RegionDescriptor>>,
    },
    /// A neighbour's peer on this store has ended, and all its writes are in the state engine.
    Drained {
        /// The neighbour.
        source: RegionId,
        /// Whether the neighbour's data differ from most others'.
        is_quarantined: bool,
    },
    /// The answer to a [`Drain`](crate::Drain): a recovery has ended the neighbour's peer on this store. This peer is
    /// stranded (U10).
    SourceGone,
    /// This peer of another region claims this peer's keys for that region.
    Contested(Peer),
    /// The coordinator does not know the region. One of these stores may know that the region was merged (D13).
    Unknown(Vec<StoreId>),
    /// The answer to an [`Effect::HandOver`](crate::Effect::HandOver): the layer's writes are applied, or have failed.
    HandedOver(Tenure),
    /// Compare the replicas. Ignored if the peer does not lead; ask again later.
    CheckConsistency,
    /// The peer has keys whose data on this store were found to differ from most others'.
    Quarantine,
}

/// A frozen region's request to its neighbour.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbsorbRequest {
    /// The region after its freeze.
    pub source: RegionDescriptor,
    /// The freeze.
    pub freeze: Freeze,
    /// Whether the region has waited so long that a follower of the neighbour must pass the request on to its leader.
    pub is_overdue: bool,
}

/// A finished snapshot for a member. All of it comes from one snapshot of the state engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltSnapshot {
    /// The region at that moment.
    pub descriptor: RegionDescriptor,
    /// The newest applied index in the snapshot.
    pub index: LogIndex,
    /// Its term.
    pub term: Term,
    /// The last changes of the region's range.
    pub range_changes: RangeChanges,
}
