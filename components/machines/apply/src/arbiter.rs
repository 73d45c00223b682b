//! Decides whether a split may create a child on this store.

use types::{LogIndex, Peer, PeerId, RegionDescriptor, RegionId};

/// A split's child whose records are about to be written.
#[derive(Clone, Copy, Debug)]
pub struct Birth<'a> {
    /// The child.
    pub child: &'a RegionDescriptor,
    /// Its peer on this store.
    pub peer: Peer,
    /// The region that is split.
    pub parent: RegionId,
    /// The parent's peer on this store.
    pub parent_peer: PeerId,
    /// The index of the split in the parent's log.
    pub index: LogIndex,
}

/// The store's arbiter (D11). Splits and messages claim a region and its peer here, and a region has one peer at a
/// time.
///
/// The answer may differ from store to store: it decides whether this store keeps the child's records, and nothing
/// that replicas must agree on.
pub trait Arbiter: Send + Sync {
    /// Claims a child for a split, before any of its records is written. False if this store must not have the peer,
    /// because a peer with a larger id exists or existed here. Then none of the child's records are written, and no
    /// region of this store owns its range.
    ///
    /// A replayed split claims its children again, and gets the same answer.
    fn claim(&self, birth: Birth<'_>) -> bool;
}

/// The arbiter of a store on which only splits create peers. It accepts every child.
#[derive(Clone, Copy, Debug, Default)]
pub struct SplitsAlone;

impl Arbiter for SplitsAlone {
    fn claim(&self, _: Birth<'_>) -> bool {
        true
    }
}
