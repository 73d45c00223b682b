//! What a region's leader is told to do.

use std::sync::Arc;

use bytes::Bytes;
use types::{MemberChange, Peer, RegionDescriptor, RegionEpoch, RegionId};

/// A command for a region. Its leader ignores it when the epoch is not the region's or it leads no more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionCommand {
    /// The region.
    pub region: RegionId,
    /// Its epoch when the command was given.
    pub epoch: RegionEpoch,
    /// Its leader when the command was given.
    pub leader: Peer,
    /// What to do.
    pub kind: CommandKind,
}

/// What to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandKind {
    /// Hand the leadership to the first of these, or to any other of them.
    TransferLeader(Vec<Peer>),
    /// Make one change of membership, in the older form that knows no joint consensus.
    ChangePeer(MemberChange),
    /// Make a change of membership: one by itself, several by joint consensus, none to leave a joint configuration.
    ChangePeers(Vec<MemberChange>),
    /// Split.
    Split(SplitPolicy),
    /// Merge into this neighbour, as long as its epoch is this one.
    Merge(Arc<RegionDescriptor>),
}

/// Where to split.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SplitPolicy {
    /// In the middle, found by reading.
    Scan,
    /// About in the middle.
    Approximate,
    /// At these keys, strictly ascending.
    Keys(Vec<Bytes>),
}

impl SplitPolicy {
    /// Its name.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Scan => "scan",
            Self::Approximate => "approximate",
            Self::Keys(_) => "keys",
        }
    }
}
