//! The errors of transactions and watches, and their translation from the stores' responses.
//!
//! A caller must know whether it may repeat a failed call. For example, a transfer that has failed with `Conflict` has
//! had no effect, and can run again. A transfer whose commit got no answer may have moved the money, and a second run
//! could move it twice. So that case has a variant of its own, `Undetermined`, and every other error of a commit
//! promises that nothing was written. Each error also has a stable code, and a kind that says what to do.

mod watch;

use bytes::Bytes;
use proto::deadlock::WaitForEntry;
use proto::kvrpcpb::{KeyError, LockInfo};
use types::frozen_words::{LOCK_NOT_FOUND, LOCK_ROLLED_BACK};
use types::range::HexKey;
use types::{ErrorCode, ErrorKind, RequestError, Timestamp};

pub use self::watch::WatchError;
use crate::lease_records::LeaseId;
use crate::readable::ReadableKey;

/// The texts with which a store reports a pessimistic lock that has expired, or was lost with its leader. Released
/// clients search for these texts, so they never change.
const LOST_LOCK: [&str; 2] = [LOCK_NOT_FOUND, LOCK_ROLLED_BACK];

/// Why an operation has failed. From a commit, every error but [`Undetermined`](Self::Undetermined) promises that the
/// transaction is not committed and never will be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Another transaction has written or locked a key that this one needs, or has rolled this one back after its locks
    /// expired. That includes a key of `get_for_update` whose lock was lost with its region's leader.
    #[error("another transaction came first at key {}: run the transaction again", ReadableKey(.key))]
    Conflict {
        /// The key.
        key: Bytes,
    },
    /// The wait for a lock would never end, because transactions wait for each other. This transaction is rolled back,
    /// so that the others can continue.
    #[error("the wait for key {} closes a cycle of {} transactions: run the transaction again", ReadableKey(.key), .cycle.len())]
    Deadlock {
        /// The key.
        key: Bytes,
        /// The waits of the cycle.
        cycle: Vec<WaitForEntry>,
    },
    /// An inserted key has a value.
    #[error("key {} exists already: use put to replace its value", ReadableKey(.key))]
    AlreadyExists {
        /// The key.
        key: Bytes,
    },
    /// A running transaction has held a lock for longer than the timeout.
    #[error("key {} is still locked by transaction {holder}: try again later; `ctl locks` lists old locks", ReadableKey(.key))]
    Locked {
        /// The key.
        key: Bytes,
        /// The start timestamp of the lock's transaction.
        holder: Timestamp,
    },
    /// The transaction has exceeded a limit, is older than the GC safe point, or was used after its end.
    #[error("transaction aborted: {reason}")]
    Aborted {
        /// The cause, and what to do about it.
        reason: String,
    },
    /// A region or the timestamp oracle has refused a request, or has not answered in time. Never
    /// [`RequestError::Undetermined`].
    #[error(transparent)]
    Request(RequestError),
    /// The transaction may be committed, now or later.
    #[error("the outcome of the commit is unknown; read before you write again: {reason}")]
    Undetermined {
        /// Why the outcome is unknown.
        reason: String,
    },
    /// A lease (as in etcd) was revoked or has expired, or was never granted. A distributed lock from `Database::lock`
    /// rests on a lease, so this error also tells its holder that it has lost that lock.
    #[error("lease {lease} has ended: take a new lease, or take the lock again")]
    LeaseEnded {
        /// The lease. For a distributed lock, this id is the same number as the fencing token that its holder got.
        lease: LeaseId,
    },
    /// A stored key or value is not of the types of its table.
    #[error(
        "key {key} of table {table:?} does not fit the table's types: {reason}; a newer program may have written it, so skip it, or use the types that wrote it"
    )]
    Undecodable {
        /// The table's name.
        table: &'static str,
        /// The key, as readable text.
        key: Box<str>,
        /// What is wrong.
        reason: Box<str>,
    },
    /// The sum of an `add` overflows, or the key's value is no number. The transaction has ended.
    #[error("cannot add to key {key}: {reason}")]
    CannotAdd {
        /// The key, as readable text.
        key: String,
        /// The cause, and what to do about it.
        reason: String,
    },
    /// No server has answered `connect` within the timeout, or `ready` has timed out while members were missing.
    #[error("cannot connect: {reason}")]
    Unreachable {
        /// The cause, and what to do about it.
        reason: String,
    },
    /// The cluster is a standby: a read-only copy of a primary cluster. Only the replication from that primary may
    /// write to it.
    #[error("this cluster is a standby, and takes no writes: use the primary cluster")]
    Standby,
    /// A watch has failed. The operator `?` converts a `WatchError` into this variant.
    #[error(transparent)]
    Watch(Box<WatchError>),
}

impl Error {
    /// Converts the error to `Undetermined`, for an operation that may have had an effect before it failed.
    pub(crate) fn undetermined(self) -> Self {
        Self::Undetermined { reason: self.to_string() }
    }

    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::Conflict { .. } => "RY-TXN-001",
            Self::Deadlock { .. } => "RY-TXN-002",
            Self::AlreadyExists { .. } => "RY-TXN-003",
            Self::Locked { .. } => "RY-TXN-004",
            Self::Aborted { .. } => "RY-TXN-005",
            Self::Undetermined { .. } => "RY-TXN-006",
            Self::LeaseEnded { .. } => "RY-TXN-020",
            Self::Undecodable { .. } => "RY-TXN-021",
            Self::CannotAdd { .. } => "RY-TXN-022",
            Self::Unreachable { .. } => "RY-TXN-023",
            Self::Standby => "RY-TXN-024",
            Self::Request(error) => return error.code(),
            Self::Watch(error) => return error.code(),
        })
    }

    /// Returns the kind of the error, which says what the program should do.
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Conflict { .. } | Self::Deadlock { .. } => ErrorKind::Conflict,
            Self::Locked { .. } | Self::Unreachable { .. } => ErrorKind::Unavailable,
            Self::Undetermined { .. } => ErrorKind::Undetermined,
            Self::AlreadyExists { .. }
            | Self::Aborted { .. }
            | Self::LeaseEnded { .. }
            | Self::Undecodable { .. }
            | Self::Standby
            | Self::CannotAdd { .. } => ErrorKind::Invalid,
            Self::Request(error) => error.kind(),
            Self::Watch(error) => error.kind(),
        }
    }

    /// Whether the same call may simply be repeated: after a conflict, or while the cluster is unavailable.
    pub fn is_retryable(&self) -> bool {
        self.kind().is_retryable()
    }

    /// Whether the transaction has lost against another one, so that a new run may succeed.
    pub const fn is_conflict(&self) -> bool {
        matches!(self, Self::Conflict { .. } | Self::Deadlock { .. })
    }

    /// Whether the transaction may be committed in spite of the error.
    pub const fn is_undetermined(&self) -> bool {
        matches!(self, Self::Undetermined { .. })
    }

    /// Whether full disks have refused the write, which has had no effect.
    pub const fn is_disk_full(&self) -> bool {
        matches!(self, Self::Request(RequestError::DiskFull { .. }))
    }

    /// Whether an inserted key has a value. The kind is `Invalid`.
    pub const fn is_already_exists(&self) -> bool {
        matches!(self, Self::AlreadyExists { .. })
    }

    /// Whether a lease has ended, or the distributed lock that rests on it is lost. The kind is `Invalid`.
    pub const fn is_lease_ended(&self) -> bool {
        matches!(self, Self::LeaseEnded { .. })
    }

    /// Whether a watch must begin again with a snapshot, because GC has removed versions that it needs. The kind is
    /// `Invalid`.
    pub fn is_history_gone(&self) -> bool {
        matches!(self, Self::Watch(error) if error.is_history_gone())
    }

    pub(crate) fn is_denied(&self) -> bool {
        self.kind() == ErrorKind::Denied
    }

    /// Returns whether the error is permanent, so that even a task that retries through outages must give up.
    pub(crate) fn is_final(&self) -> bool {
        match self {
            Self::Request(error) => !error.is_retryable(),
            other => matches!(other, Self::LeaseEnded { .. } | Self::Standby),
        }
    }

    /// Whether a store of an earlier release has refused a request that it does not know.
    pub(crate) fn is_unknown_request(&self) -> bool {
        matches!(self, Self::Request(error) if layer::WireError::is_unknown_request(error))
    }

    pub(crate) fn aborted(reason: impl Into<String>) -> Self {
        Self::Aborted { reason: reason.into() }
    }

    /// Fails with `Aborted` unless `holds` is true. It checks a store's answer against an invariant, which `rule`
    /// states. Do not use it on an answer that may have committed the caller's writes: `Aborted` promises that nothing
    /// was committed.
    pub(crate) fn require(holds: bool, rule: &str) -> Result<(), Self> {
        if holds {
            return Ok(());
        }
        Err(Self::aborted(format!("an answer breaks the rule that {rule}: report this as a bug")))
    }

    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        Self::Request(RequestError::Invalid { reason: reason.into() })
    }

    /// Returns the error for work that was cancelled because its store has closed.
    pub(crate) fn closed() -> Self {
        Self::Request(RequestError::closed("open it again"))
    }

    pub(crate) fn locked(lock: &LockInfo) -> Self {
        Self::Locked { key: lock.key.clone(), holder: Timestamp(lock.lock_version) }
    }

    /// Converts a store's `KeyError`. Another transaction's lock becomes a conflict, so this is for callers that do not
    /// wait for locks.
    pub(crate) fn of_key(error: KeyError) -> Self {
        match error {
            KeyError { locked: Some(lock), .. } => Self::Conflict { key: lock.key },
            KeyError { conflict: Some(conflict), .. } => Self::Conflict { key: conflict.key },
            KeyError { txn_lock_not_found: Some(lost), .. } => Self::Conflict { key: lost.key },
            KeyError { commit_ts_expired: Some(pushed), .. } => Self::Conflict { key: pushed.key },
            KeyError { already_exist: Some(present), .. } => Self::AlreadyExists { key: present.key },
            KeyError { deadlock: Some(found), .. } => Self::Deadlock { key: found.lock_key, cycle: found.wait_chain },
            KeyError { abort, .. } if abort == mvcc::STANDBY => Self::Standby,
            KeyError { abort, .. } if !abort.is_empty() => Self::aborted(abort),
            other => Self::aborted(format!("a store gave an unexpected answer: {other:?}")),
        }
    }

    /// Converts the error to `Conflict` if it reports a lost pessimistic lock, because a retry of the transaction may
    /// succeed. The store reports that loss as an abort, and only the text identifies it. `keys` are the keys of the
    /// request, and must be at least one.
    pub(crate) fn or_lost_lock(self, keys: &[Bytes]) -> Self {
        let is_lost = |reason: &str| LOST_LOCK.iter().any(|word| reason.contains(word));
        match self {
            Self::Aborted { reason } if is_lost(&reason) => {
                let named = keys.iter().find(|key| reason.ends_with(&format!(" {}", HexKey(key))));
                Self::Conflict { key: named.unwrap_or(&keys[0]).clone() }
            }
            other => other,
        }
    }

    /// Fails with the error of a response, if it has one.
    pub(crate) fn check(error: Option<Box<KeyError>>) -> Result<(), Self> {
        error.map_or(Ok(()), |error| Err(Self::of_key(*error)))
    }

    /// Returns the lock that has blocked a request. Any other `KeyError` is returned as an error.
    pub(crate) fn lock_in(mut error: KeyError) -> Result<LockInfo, Self> {
        error.locked.take().map(|lock| *lock).ok_or_else(|| Self::of_key(error))
    }
}

impl From<RequestError> for Error {
    /// A single request without an answer does not make the transaction undetermined, so it becomes "busy". Only the
    /// commit can tell whether the outcome is unknown (T23).
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Undetermined { reason } => Self::Request(RequestError::ServerIsBusy { reason }),
            refusal => Self::Request(refusal),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_errors_of_one_kind_can_be_told_apart() {
        let gone = WatchError::HistoryGone { oldest: Timestamp(1) }.into();
        let errors = [Error::AlreadyExists { key: "a".into() }, Error::LeaseEnded { lease: LeaseId(1) }, gone];
        for (at, error) in errors.iter().enumerate() {
            let answers = [error.is_already_exists(), error.is_lease_ended(), error.is_history_gone()];
            assert_eq!((error.kind(), answers), (ErrorKind::Invalid, [0, 1, 2].map(|own| own == at)));
        }
    }
}
