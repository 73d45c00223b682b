//! The public API that the crates `raftyard` and `raftyard-db` both re-export.

pub use bytes::Bytes;
pub use types::{ErrorCode, ErrorKind, KeyRange, RequestError, Timestamp, Ttl};

pub use crate::table::{self, Table};
pub use crate::{
    Consumer, Database, Error as TxnError, IntoRange, Isolation, Pending, Readable, Scan, ScanStream, StaleSnapshot,
    Transaction, TxnOperation, TxnOptions, TypedRange,
};

/// Leases, which make keys expire, and the distributed locks and elections that are built on them: see
/// [`Database::lease`], [`Database::lock`] and [`Database::election`].
pub mod leases {
    #[doc(hidden)]
    pub use crate::LeaseLoss as Loss;
    pub use crate::{
        Election, Keeper, Leader, Lease, LeaseId, LeaseLoss, LeaseRegistry, Lock, Observer, TimeToLive, Token,
    };
}

/// Watches, which deliver the changes of keys: see [`Database::watch`].
pub mod watch {
    #[doc(hidden)]
    pub use crate::watch::Watch as TypedWatch;
    pub use crate::watch::{
        Batch, Change, Cursor, Hold, Limits, Order, Previous, Stall, Start, Watch, WatchError, WatchHandle,
        WatchOperation, WatchOptions, WatchStatus,
    };
}
