//! Why an operation of an embedded store failed.

use backup::BackupError;
use bytes::Bytes;
use engine::EngineError;
use store::StoreError;
use txn::watch::WatchError;
use types::{ErrorCode, ErrorKind, RequestError, StoreId};

use crate::failure::StoreFailure;

/// Why an operation failed. `?` turns the errors of transactions, watches and backups into this one, and
/// [`kind`](Self::kind) says what to do.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The configuration is wrong.
    #[error("configuration: {0}")]
    Config(String),
    /// The data directory holds no store, and this is not said to be the first start (D14).
    #[error(
        "{0} holds no store: say Config::first_start(true) when the whole cluster starts for the first time; \
         if this store has lost its disk, replace it under a new store id"
    )]
    NotBootstrapped(String),
    /// Another member has met this one with another disk, or its cluster began long before this disk was made: what the
    /// store has promised is lost with its old disk, and the other members ignore it (D14).
    #[error(
        "store {store} is refused by store {known_by}: its disk is not the one that voted under this id; if there still is \
         that disk, put it back, else leave store {store} out for good: the others go on while they are a majority"
    )]
    OtherDisk {
        /// The store that is refused.
        store: u64,
        /// A member that knows the other disk.
        known_by: u64,
    },
    /// The store and another member were created with different cluster ids, layers, members or split keys. Together
    /// they would lose writes.
    #[error(
        "store {store} and store {other} disagree on {difference}; in a new cluster, correct the configuration, remove the data \
         directory of the wrong member, and open the members again; in a cluster that has served, replace the wrong member"
    )]
    Disagreement {
        /// The store that does not take part.
        store: u64,
        /// A member that disagrees with it.
        other: u64,
        /// The setting and its two values, for people.
        difference: String,
    },
    /// The store cannot start or go on.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The store has stopped by itself; the operation had no effect.
    #[error("the store has stopped: {0}")]
    Stopped(StoreFailure),
    /// The keys of one atomic operation lie in several regions.
    #[error(
        "the keys of one atomic operation lie in regions {first} and {second}: split the operation at {key}, or \
         give its keys a prefix that Config::keep_together names before the data grow"
    )]
    AcrossRegions {
        /// The region of the first key.
        first: u64,
        /// Another region; 0 if the member does not hold it.
        second: u64,
        /// Where the other region begins, in hex.
        key: String,
    },
    /// A guard of a batch did not hold. The batch had no effect.
    #[error("key \"{}\" is not as the batch expects; the batch had no effect: read the key, and decide again", .key.escape_ascii())]
    GuardFailed {
        /// The key of the first guard that did not hold.
        key: Bytes,
        /// Its value.
        found: Option<Bytes>,
    },
    /// The operation is newer than the release of a member. It had no effect.
    #[error(
        "{operation} needs version 0.2 at all members, and store {store} has not been seen with it: upgrade and start that member, \
         or replace it"
    )]
    NeedsUpgrade {
        /// The operation, for people.
        operation: &'static str,
        /// The member.
        store: StoreId,
    },
    /// The request was refused for good.
    #[error(transparent)]
    Refused(RequestError),
    /// Too many members have full disks for their data to grow. Reads and deletes go on.
    #[error(
        "the disks of these stores are full: {}; the write had no effect: delete data, or make room on those disks",
        .stores.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
    )]
    DiskFull {
        /// The stores.
        stores: Vec<StoreId>,
    },
    /// The write may have happened, or may still happen.
    #[error("outcome unknown: {0}; read before writing again")]
    Undetermined(String),
    /// No leader served the request in time; it had no effect.
    #[error("not served in time, without effect: {last}; check that a majority of the members runs")]
    TimedOut {
        /// The last refusal.
        last: String,
    },
    /// A transaction or a watch has failed. An unknown outcome is [`Undetermined`](Self::Undetermined) instead.
    #[error(transparent)]
    Txn(txn::Error),
    /// A backup, a restore or an import has failed.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// A server inside the program cannot start, or cannot stop in order.
    #[error("{0}")]
    Server(StoreFailure),
}

impl Error {
    /// What the program should do.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::GuardFailed { .. } => ErrorKind::Conflict,
            Self::TimedOut { .. } | Self::DiskFull { .. } | Self::NeedsUpgrade { .. } => ErrorKind::Unavailable,
            Self::Undetermined(_) => ErrorKind::Undetermined,
            Self::Config(_) | Self::NotBootstrapped(_) | Self::AcrossRegions { .. } => ErrorKind::Invalid,
            Self::OtherDisk { .. }
            | Self::Disagreement { .. }
            | Self::Store(_)
            | Self::Engine(_)
            | Self::Stopped(_)
            | Self::Server(_) => ErrorKind::Stopped,
            Self::Refused(error) => error.kind(),
            Self::Txn(error) => error.kind(),
            Self::Backup(error) => error.kind(),
        }
    }

    /// Whether a new try may succeed: after a conflict, or while the cluster is unavailable.
    pub fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
    }

    /// Whether the write may have happened in spite of the error.
    pub fn is_undetermined(&self) -> bool {
        self.kind() == ErrorKind::Undetermined
    }

    /// Whether an inserted key has a value.
    pub fn is_already_exists(&self) -> bool {
        matches!(self, Self::Txn(error) if error.is_already_exists())
    }

    /// Whether a lease has ended, or a lock is lost.
    pub fn is_lease_ended(&self) -> bool {
        matches!(self, Self::Txn(error) if error.is_lease_ended())
    }

    /// Whether a watch must begin again with a snapshot, because its history is collected.
    pub fn is_history_gone(&self) -> bool {
        matches!(self, Self::Txn(error) if error.is_history_gone())
    }

    /// The error's stable code; `raftyard::error_codes` explains each.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Config(_) => ErrorCode("RY-EMBED-001"),
            Self::NotBootstrapped(_) => ErrorCode("RY-EMBED-002"),
            Self::Store(error) => error.code(),
            Self::Engine(error) => error.code(),
            Self::Stopped(failure) | Self::Server(failure) => failure.code(),
            Self::Txn(error) => error.code(),
            Self::Backup(error) => error.code(),
            Self::AcrossRegions { .. } => ErrorCode("RY-EMBED-003"),
            Self::Refused(error) => error.code(),
            Self::Undetermined(_) => ErrorCode("RY-EMBED-004"),
            Self::TimedOut { .. } => ErrorCode("RY-EMBED-005"),
            Self::OtherDisk { .. } => ErrorCode("RY-EMBED-006"),
            Self::DiskFull { .. } => ErrorCode("RY-EMBED-007"),
            Self::Disagreement { .. } => ErrorCode("RY-EMBED-008"),
            Self::GuardFailed { .. } => ErrorCode("RY-EMBED-009"),
            Self::NeedsUpgrade { .. } => ErrorCode("RY-EMBED-010"),
        }
    }
}

impl From<&Error> for StoreFailure {
    fn from(error: &Error) -> Self {
        Self::new(error.code(), error)
    }
}

impl From<txn::Error> for Error {
    fn from(error: txn::Error) -> Self {
        match error {
            txn::Error::Undetermined { reason } => Self::Undetermined(reason),
            other => Self::Txn(other),
        }
    }
}

impl From<WatchError> for Error {
    fn from(error: WatchError) -> Self {
        txn::Error::from(error).into()
    }
}
