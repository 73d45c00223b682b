//! The errors of the etcd gateway. Clients compare codes and texts, so each error that etcd has is reproduced exactly.

use observe::metrics::etcd::EtcdFailure;
use types::RequestError;

/// Why a request has failed. Only after [`Timeout`](Self::Timeout) and [`SlowDelete`](Self::SlowDelete) may a write
/// have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the texts say it")]
pub enum Error {
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: value is provided")]
    ValueProvided,
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: too many operations in txn request")]
    TooManyOperations,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: invalid sort option")]
    InvalidSort,
    #[error("etcdserver: request is too large")]
    TooLarge,
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    LeaseTooLong,
    #[error("etcdserver: too many requests")]
    TooManyRequests,
    #[error("etcdserver: permission denied")]
    PermissionDenied,
    #[error("etcdserver: no leader")]
    NoLeader,
    #[error("etcdserver: request timed out")]
    Timeout,
    #[error("etcdserver: server stopped")]
    Stopped,
    #[error("mutex: session is expired")]
    SessionExpired,
    #[error("election: not leader")]
    NotElected,
    #[error("election: no leader")]
    NoneElected,
    #[error("\"leader\" field must be provided")]
    LeaderMissing,
    #[error("RangeStream does not support custom sort orders")]
    StreamSort,
    #[error("RangeStream does not support revision filters")]
    StreamFilter,
    /// The cluster is a standby: a read-only copy of another one. The gRPC code `UNAVAILABLE` makes clients try their
    /// other endpoints.
    #[error("raftyard: this cluster is a standby, and its etcd port serves no keys: use the primary cluster")]
    Standby,
    /// The timeout of a range's delete beside a nearly full disk, which takes only a few megabytes in a second.
    #[error(
        "etcdserver: request timed out: a disk has little space left, which makes large writes slow; this delete may \
         still take effect; if its keys stay, delete them in smaller ranges"
    )]
    SlowDelete,
    /// An error about a user, a role or a login. The crate `services`, which handles logins, supplies etcd's gRPC code
    /// and text.
    #[error("{text}")]
    Auth { grpc_code: i32, text: &'static str },
    /// The request is wrong in a way for which etcd has no text.
    #[error("raftyard: {0}")]
    Invalid(String),
    /// The user has used up its share of a server's limit (J19), or a key prefix has used up its quota (J21). Other
    /// users are still served. Or a delete is too large for a full disk, which still takes smaller ones.
    #[error("raftyard: {0}")]
    Exhausted(String),
    /// etcd would serve the request, but this gateway does not support it.
    #[error("raftyard: {0}")]
    Unserved(String),
}

impl Error {
    /// Returns the gRPC status code.
    pub const fn grpc_code(&self) -> i32 {
        match self {
            Self::SessionExpired | Self::NotElected | Self::NoneElected | Self::LeaderMissing => 2,
            Self::EmptyKey | Self::KeyNotFound | Self::ValueProvided | Self::LeaseProvided => 3,
            Self::TooManyOperations | Self::DuplicateKey | Self::InvalidSort | Self::TooLarge | Self::Invalid(_) => 3,
            Self::LeaseNotFound => 5,
            Self::PermissionDenied => 7,
            Self::NoSpace | Self::TooManyRequests | Self::Exhausted(_) => 8,
            Self::LeaseExists => 9,
            Self::Compacted | Self::FutureRevision | Self::LeaseTooLong => 11,
            Self::StreamSort | Self::StreamFilter | Self::Unserved(_) => 12,
            Self::NoLeader | Self::Timeout | Self::SlowDelete | Self::Stopped | Self::Standby => 14,
            Self::Auth { grpc_code, .. } => *grpc_code,
        }
    }

    /// Returns the label under which the metric of failures counts this error.
    pub const fn label(&self) -> EtcdFailure {
        match self {
            Self::Compacted => EtcdFailure::Compacted,
            Self::NoSpace | Self::TooManyRequests => EtcdFailure::Bound,
            Self::NoLeader | Self::Timeout | Self::SlowDelete | Self::Stopped | Self::Standby => {
                EtcdFailure::Unavailable
            }
            _ => EtcdFailure::Refused,
        }
    }

    /// Converts a refusal by one of the server's limits, such as its memory budget, into etcd's error.
    pub fn of_bound(refusal: RequestError) -> Self {
        if let RequestError::Invalid { reason } = refusal { Self::Invalid(reason) } else { Self::TooManyRequests }
    }
}

impl From<txn::Error> for Error {
    fn from(error: txn::Error) -> Self {
        match error {
            txn::Error::LeaseEnded { .. } => Self::LeaseNotFound,
            txn::Error::Standby => Self::Standby,
            txn::Error::Request(RequestError::DiskFull { .. }) => Self::NoSpace,
            txn::Error::Request(RequestError::Invalid { reason }) | txn::Error::Aborted { reason } => {
                Self::Invalid(reason)
            }
            // A conflict has certainly written nothing. `Timeout` would tell the client that the outcome is unknown.
            txn::Error::Conflict { .. } => Self::TooManyRequests,
            _ => Self::Timeout,
        }
    }
}

/// Why one try of a request has stopped. It keeps the transaction's error, so that the caller can retry a conflict.
#[derive(Debug)]
pub(crate) enum Stop {
    Refused(Error),
    Failed(txn::Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl From<txn::Error> for Stop {
    fn from(error: txn::Error) -> Self {
        Self::Failed(error)
    }
}

impl From<Stop> for Error {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Refused(error) => error,
            Stop::Failed(error) => error.into(),
        }
    }
}
