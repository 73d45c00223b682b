//! Why a watch has not begun, or has ended.

use bytes::Bytes;
use types::{ClusterId, ErrorCode, ErrorKind, RequestError, Timestamp};

use super::Error;
use crate::readable::ReadableKey;

/// Why a watch has not begun, or has ended. An unavailable region or coordinator ends no watch: the watch waits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// Some of the changes behind the watch's position may be collected.
    #[error(
        "the history up to timestamp {oldest} is gone: begin again with a snapshot; a hold keeps the history of a cursor"
    )]
    HistoryGone {
        /// A watch can still start after this timestamp.
        oldest: Timestamp,
    },
    /// The cursor comes from another cluster.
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
    /// The range, the cursor or the hold makes no sense.
    #[error("invalid watch: {reason}")]
    Invalid {
        /// The cause, and the way out.
        reason: String,
    },
    /// A faulty client has committed a key at or below a mark that was given out.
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
    /// The store is closed, a request was refused for good, or the coordinator has not answered while the watch was
    /// opened. The last cursor stays valid.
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
            Self::Failed(error) => return error.code(),
        })
    }

    /// What the program should do.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Failed(error) => error.kind(),
            Self::NeedsUpgrade { .. } => ErrorKind::Unavailable,
            _ => ErrorKind::Invalid,
        }
    }

    /// Whether the watch must begin again with a snapshot, because its history is collected. The kind is `Invalid`.
    pub const fn is_history_gone(&self) -> bool {
        matches!(self, Self::HistoryGone { .. })
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid { reason: reason.into() }
    }

    /// Fails if an answer names the safe point (W14).
    pub(crate) fn check_history(oldest_ts: u64) -> Result<(), Self> {
        if oldest_ts == 0 { Ok(()) } else { Err(Self::HistoryGone { oldest: Timestamp(oldest_ts) }) }
    }

    /// The text of an error that may pass. Any other error ends the watch.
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
