//! Why a request was not served. The kinds follow the ecosystem's own (`errorpb`), so that every layer can pass them
//! on.

use bytes::Bytes;

use crate::frozen_words::UNKNOWN_OUTCOME;
pub use crate::frozen_words::{DENIED, QUOTA_EXCEEDED, WAS_BANNED};
use crate::range::HexKey;
use crate::{KeyRange, Peer, PeerId, RegionDescriptor, RegionId, StoreId};

/// A stable code for an error, for logs, metrics and tools; `RY-<area>-<number>`. `raftyard explain CODE` prints its
/// cause and remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErrorCode(pub &'static str);

impl std::fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.0)
    }
}

/// Why a region did not serve a request.
///
/// All but [`Undetermined`](Self::Undetermined) promise that the request had no effect and never will.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The request was meant for another store.
    #[error("request for store {requested} reached store {actual}: look the store's address up again")]
    StoreNotMatch {
        /// The store that the request names.
        requested: StoreId,
        /// The store that it reached.
        actual: StoreId,
    },
    /// The store has no peer of this region.
    #[error("region {region} is not on this store: look the region up again")]
    RegionNotFound {
        /// The region.
        region: RegionId,
    },
    /// The peer is not the leader.
    #[error("peer is not the leader of region {region}: ask {}", hint(.leader))]
    NotLeader {
        /// The region.
        region: RegionId,
        /// The leader of the current term, where it is known for sure.
        leader: Option<Peer>,
    },
    /// The request names another peer of the region.
    #[error("request for peer {requested} reached peer {actual}: look the region up again")]
    MismatchPeerId {
        /// The peer that the request names.
        requested: PeerId,
        /// The peer that it reached.
        actual: PeerId,
    },
    /// The leader changed before the request was committed, or its term is too old.
    #[error("request for region {region} is stale: its term has passed, try again")]
    StaleCommand {
        /// The region.
        region: RegionId,
    },
    /// The region's range changed since the client looked it up.
    #[error("region {region} has another epoch than the request: route by the current regions")]
    EpochNotMatch {
        /// The region that the request named.
        region: RegionId,
        /// The regions that hold its range now, as far as the store knows.
        current: Vec<RegionDescriptor>,
    },
    /// A key lies outside of the region.
    #[error("key {} is not in region {region} {range}", HexKey(.key))]
    KeyNotInRegion {
        /// The key.
        key: Bytes,
        /// The region.
        region: RegionId,
        /// The region's range.
        range: KeyRange,
    },
    /// The request would make a raft entry larger than the bound.
    #[error("request of {size} bytes for region {region} is larger than the bound of {limit}: split it")]
    EntryTooLarge {
        /// The region.
        region: RegionId,
        /// Its size in bytes.
        size: u64,
        /// The bound in bytes.
        limit: u64,
    },
    /// A queue is full, a store or the coordinator cannot be reached, or the region is changing.
    #[error("not served now: {reason}; try again later")]
    ServerIsBusy {
        /// Which bound was met.
        reason: &'static str,
    },
    /// Too many members of the region have full disks for the region to grow. It takes deletes.
    #[error(
        "region {region} takes no more data, since the disks of these stores are full: {}; delete data, or free space on those \
         disks",
        listed(.stores)
    )]
    DiskFull {
        /// The region.
        region: RegionId,
        /// The stores.
        stores: Vec<StoreId>,
    },
    /// A change of the region's members would put the region at risk, or did not get on and was taken back.
    #[error("members of region {region} stay as they are: {reason}")]
    ChangeRefused {
        /// The region.
        region: RegionId,
        /// Why, and what would have to be different.
        reason: String,
    },
    /// The request itself is wrong; repeating it changes nothing.
    #[error("{}{reason}", if .reason.starts_with(DENIED) || .reason.starts_with(QUOTA_EXCEEDED) { "" } else { "invalid request: " })]
    Invalid {
        /// What is wrong, and what would be right.
        reason: String,
    },
    /// The request may or may not take effect, or have taken effect.
    #[error("{UNKNOWN_OUTCOME}: {reason}")]
    Undetermined {
        /// Why the outcome is unknown.
        reason: &'static str,
    },
}

/// What a program should do after an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Another writer came first. Read again, and then write again.
    Conflict,
    /// The cluster does not serve the call now. Repeat it later.
    Unavailable,
    /// The write may have happened, or may still happen. Read before you write again.
    Undetermined,
    /// The same call would fail again. The message says what to change.
    Invalid,
    /// The store in this process has ended, or could not start. Remove the cause, and open it again.
    Stopped,
    /// The caller lacks a right. The message names it, and says how to get it.
    Denied,
}

impl ErrorKind {
    /// Whether a new try may succeed: after a conflict, or while the cluster is unavailable.
    pub const fn is_retryable(self) -> bool {
        matches!(self, Self::Conflict | Self::Unavailable)
    }
}

impl RequestError {
    // Programs match on all variants, so the end of a store cannot get its own. Only this file knows these words.
    const CLOSED: &str = "the store is closed";
    const STOPPED: &str = "the store has stopped";

    /// The final refusal after a close of the caller's own store. Its kind is [`ErrorKind::Stopped`].
    #[doc(hidden)]
    pub fn closed(remedy: &str) -> Self {
        Self::Invalid { reason: format!("{}: {remedy}", Self::CLOSED) }
    }

    /// The same after a failure of that store.
    #[doc(hidden)]
    pub fn stopped(cause: &dyn std::fmt::Display) -> Self {
        Self::Invalid { reason: format!("{}: {cause}", Self::STOPPED) }
    }

    /// What the caller should do.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Undetermined { .. } => ErrorKind::Undetermined,
            Self::Invalid { reason } if reason.starts_with(Self::CLOSED) || reason.starts_with(Self::STOPPED) => {
                ErrorKind::Stopped
            }
            Self::Invalid { reason } if reason.starts_with(DENIED) => ErrorKind::Denied,
            _ if self.is_retryable() => ErrorKind::Unavailable,
            _ => ErrorKind::Invalid,
        }
    }

    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::StoreNotMatch { .. } => "RY-REQUEST-001",
            Self::RegionNotFound { .. } => "RY-REQUEST-002",
            Self::NotLeader { .. } => "RY-REQUEST-003",
            Self::MismatchPeerId { .. } => "RY-REQUEST-004",
            Self::StaleCommand { .. } => "RY-REQUEST-005",
            Self::EpochNotMatch { .. } => "RY-REQUEST-006",
            Self::KeyNotInRegion { .. } => "RY-REQUEST-007",
            Self::EntryTooLarge { .. } => "RY-REQUEST-008",
            Self::ServerIsBusy { .. } => "RY-REQUEST-009",
            Self::Invalid { .. } => "RY-REQUEST-011",
            Self::Undetermined { .. } => "RY-REQUEST-012",
            Self::ChangeRefused { .. } => "RY-REQUEST-013",
            Self::DiskFull { .. } => "RY-REQUEST-014",
        })
    }

    /// Whether the same request may succeed when it is routed again or sent later.
    pub const fn is_retryable(&self) -> bool {
        !matches!(self, Self::EntryTooLarge { .. } | Self::Invalid { .. } | Self::Undetermined { .. })
    }
}

fn listed(stores: &[StoreId]) -> String {
    stores.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn hint(leader: &Option<Peer>) -> String {
    match leader {
        Some(peer) => format!("peer {} on store {}", peer.id, peer.store_id),
        None => "again later, the leader is not known".to_owned(),
    }
}
