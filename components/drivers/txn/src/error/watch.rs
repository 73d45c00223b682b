//! The errors with which a watch (a change feed) fails to open, or ends.

use bytes::Bytes;
use types::{ClusterId, ErrorCode, ErrorKind, RequestError, Timestamp};

use super::Error;
use crate::readable::ReadableKey;

/// Why a watch has not begun, or has ended. An unavailable region or coordinator ends no watch: the watch waits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// GC may have removed some of the changes that the watch has not delivered yet.
    #[error(
        "the history up to timestamp {oldest} is gone: begin again with a snapshot; a hold keeps the history of a cursor"
    )]
    HistoryGone {
        /// A watch can still start after this timestamp.
        oldest: Timestamp,
    },
    /// The cursor (the saved position from which the watch resumes) comes from another cluster.
    #[error(
        "the cursor belongs to cluster {cursor}, and this is {} {cluster}: begin again with a snapshot",
        if .cursor == .cluster { "another cluster with the id" } else { "cluster" }
    )]
    OtherCluster {
        /// The cursor's cluster.
        cursor: ClusterId,
        /// This cluster.
        cluster: ClusterId,
    },
    /// A store of a release without watches has led a part of the range for the whole timeout.
    #[error("the store that leads key {} is of a release without watches: upgrade all stores, and resume", ReadableKey(.key))]
    NeedsUpgrade {
        /// A key of that part.
        key: Bytes,
    },
    /// The range, the cursor or the hold (a named service GC safe point, which keeps the cursor's history) is not
    /// valid.
    #[error("invalid watch: {reason}")]
    Invalid {
        /// The cause, and what to do about it.
        reason: String,
    },
    /// A faulty client has committed a key at or below a resolved timestamp (a *mark*) that the watch had already
    /// delivered.
    #[error(
        "key {} was committed at timestamp {commit}, below a mark of the watch: find the client that invents timestamps, \
         and begin again with a snapshot",
        ReadableKey(.key)
    )]
    LateVersion {
        /// The key.
        key: Bytes,
        /// The timestamp of its commit.
        commit: Timestamp,
    },
    /// Somebody has removed the hold (a named service GC safe point) while its owner was running, as an operator does
    /// to free a full disk. The owner does not set it again.
    #[error("the hold {name:?} was removed, so its owner stops: start the owner again only if it is still needed")]
    HoldRemoved {
        /// The name of the hold.
        name: String,
    },
    /// The store is closed, a request was refused permanently, or the coordinator has not answered while the watch was
    /// being opened. The last cursor stays valid.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl WatchError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::HistoryGone { .. } => "RY-TXN-007",
            Self::OtherCluster { .. } => "RY-TXN-008",
            Self::NeedsUpgrade { .. } => "RY-TXN-009",
            Self::Invalid { .. } => "RY-TXN-010",
            Self::LateVersion { .. } => "RY-TXN-011",
            Self::HoldRemoved { .. } => "RY-TXN-012",
            Self::Failed(error) => return error.code(),
        })
    }

    /// Returns the kind of the error, which says what the program should do.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Failed(error) => error.kind(),
            Self::NeedsUpgrade { .. } => ErrorKind::Unavailable,
            _ => ErrorKind::Invalid,
        }
    }

    /// Whether the watch must begin again with a snapshot, because GC has removed versions that it needs. The kind is
    /// `Invalid`.
    pub const fn is_history_gone(&self) -> bool {
        matches!(self, Self::HistoryGone { .. })
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid { reason: reason.into() }
    }

    /// Fails with `HistoryGone` unless `oldest_ts` is zero. A store sets this field of its answer to the safe point if
    /// the watch's position lies below it (W14).
    pub(crate) fn check_history(oldest_ts: u64) -> Result<(), Self> {
        if oldest_ts == 0 { Ok(()) } else { Err(Self::HistoryGone { oldest: Timestamp(oldest_ts) }) }
    }

    /// Returns the text of a temporary error, after which the watch retries. A permanent error is returned as `Err`,
    /// and ends the watch.
    pub(crate) fn passing(error: Error) -> Result<String, Self> {
        match error {
            Error::Request(RequestError::Invalid { .. }) | Error::Aborted { .. } => Err(error.into()),
            passing => Ok(passing.to_string()),
        }
    }
}

impl From<WatchError> for Error {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::Failed(error) => error,
            other => Self::Watch(Box::new(other)),
        }
    }
}
