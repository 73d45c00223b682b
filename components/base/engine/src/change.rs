//! What applying an entry changed about a region itself, told to its peer and to the store.

use std::sync::Arc;

use types::{
    EndedRegion, Freeze, Gap, LogIndex, MemberChange, Peer, PeerId, RangeChanges, RegionDescriptor, RequestError,
};

use crate::state::StateRead;

/// What one applied entry changed about the region itself.
#[derive(Clone, Debug)]
pub struct Change {
    /// The entry.
    pub index: LogIndex,
    /// What it changed.
    pub kind: ChangeKind,
}

/// The kinds of [`Change`].
#[derive(Clone, Debug)]
pub enum ChangeKind {
    /// The region was split.
    Split {
        /// What the region kept.
        derived: Arc<RegionDescriptor>,
        /// The new regions, in the order of their keys.
        children: Vec<Child>,
        /// The last changes of the region's range, this one included.
        range_changes: RangeChanges,
    },
    /// The members changed. If the peer is no longer among them, nothing behind this entry was executed.
    Members {
        /// The region with its new members.
        descriptor: Arc<RegionDescriptor>,
        /// The changes; none when a joint configuration was left.
        changes: Vec<MemberChange>,
    },
    /// The region serves no request behind this entry, and waits to end in its neighbour.
    Frozen {
        /// The region under its new epoch.
        descriptor: Arc<RegionDescriptor>,
        /// The neighbour.
        freeze: Freeze,
    },
    /// The region serves again.
    Thawed {
        /// The region under its new epoch.
        descriptor: Arc<RegionDescriptor>,
    },
    /// The region has the keys of a neighbour, which has ended with that.
    Absorbed {
        /// The region with its new range.
        descriptor: Arc<RegionDescriptor>,
        /// The neighbour.
        ended: EndedRegion,
        /// The neighbour's peer on this store.
        source_peer: PeerId,
        /// The merges that this store may have missed.
        gap: Gap,
        /// The last changes of the region's range, this one included.
        range_changes: RangeChanges,
    },
    /// The data is to be hashed as it was at this entry.
    HashAsked(HashTask),
    /// The leader's hash of an earlier index is known.
    HashStated {
        /// The index.
        of: LogIndex,
        /// The hash.
        hash: u64,
    },
    /// A command of the store itself was refused, and left no trace but the applied index.
    Refused(RequestError),
}

impl ChangeKind {
    /// Whether every member is to learn of the change soon: the region's range or members are others now, or the region
    /// is frozen and each member's store has to do with that.
    pub fn concerns_all_members(&self) -> bool {
        matches!(self, Self::Split { .. } | Self::Members { .. } | Self::Frozen { .. } | Self::Absorbed { .. })
    }
}

/// A region that a split made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Child {
    /// The region.
    pub descriptor: RegionDescriptor,
    /// Its peer on this store.
    pub peer: Peer,
    /// Whether its records were written. If so, the peer must be created now. If not, the arbiter has refused the child
    /// (D11), and no region of this store owns its range.
    pub created: bool,
}

/// A region's data at one index, to be hashed.
#[derive(Clone)]
pub struct HashTask {
    /// The region at that index.
    pub descriptor: Arc<RegionDescriptor>,
    /// The index.
    pub index: LogIndex,
    /// The data. It shows the whole store: only the region's range counts.
    pub data: Arc<dyn StateRead>,
}

impl std::fmt::Debug for HashTask {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "HashTask {{ region: {}, index: {} }}", self.descriptor.id, self.index)
    }
}
