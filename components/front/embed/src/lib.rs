//! A multi-raft store as a library, without any other process.
//!
//! In **static mode** a fixed set of members and a list of split keys are the whole layout. Each member opens a
//! [`Store`] with the same [`Config`] and its own store id, and the regions elect their leaders. Every member accepts
//! requests and forwards them to the leader of their region.
//!
//! With [`Config::replicas`], the members also host a coordinator. Each region then lies on some of the members,
//! members join and leave, and the cluster balances itself. With [`Config::transactions`] such a cluster serves
//! a [`Database`], for bytes and for [tables](Table).
//!
//! In other clusters, [`Store::raw`] reads and writes keys. Every operation is an [`Operation`]: a future, with
//! [`Operation::wait`] for blocking callers.
//!
//! Invariants:
//! - A batch with its guards is atomic, within one region. Scans and delete-ranges cross regions piece by piece.
//! - No split parts the keys of a prefix that all members [keep together](Config::keep_together).
//! - Reads are linearizable.
//! - An operation with an unknown outcome ends with [`Error::Undetermined`] and is never repeated automatically.
//! - A member is its disk. If a member returns with another disk, the other members refuse it for good (D14), and
//!   continue without it. [`Store::replace`] moves its regions to a new member.
//! - Members that were created with different cluster ids, layers, members or split keys do not form a cluster.
//!
//! This crate must never know gRPC: how members reach each other is a [`Network`].
//!
//! A store that stops by itself tells its program at once ([`Config::on_failure`]).
//!
//! Static mode itself is in the crate [`node`], and `replicas` in [`coordinator::member`]. This crate adds RocksDB, the
//! real clock and threads.
//!
//! Reading order: [`config`] with [`settings`], [`store`], [`RawKv`], [`network`], [`layer`](mod@crate::layer).

mod backups;
#[doc(hidden)]
pub mod config;
mod database;
#[doc(hidden)]
pub mod engines;
pub mod error_codes;
mod forwarded_calls;
mod job_thread;
pub mod layer;
pub mod network;
mod older_calls;
mod owned_thread;
pub mod parts;
mod raw;
pub mod recovery;
#[doc(hidden)]
pub mod settings;
mod snapshot_sender;
#[doc(hidden)]
pub mod store;
mod task_thread;
mod timer_thread;
#[doc(hidden)]
pub mod transactions;
mod upgraded;

/// The folders, options and errors of [`Store::backup`], [`Store::follow_backup`], [`Store::restore`] and
/// [`Store::import`].
pub mod backup {
    pub use backup::{
        Backup, BackupError, BackupOptions, Contents, Folder, FollowEvent, FollowOptions, Generation, Header,
        MemoryFolder, OnEvent, OnProgress, Progress, Record, RestoreOptions, Stage, Stored, Work, list,
    };
    #[cfg(feature = "s3")]
    pub use folders::S3;
    pub use folders::{Directory, Encrypted, Key, S3Options, open};

    pub use crate::backups::BackupOperation;
}

/// Requests to one region as values, so that a [`Network`] can carry them to the store that leads the region.
pub mod request {
    pub use node::serve::request::{
        MAX_SCAN_BYTES, Pair, RegionRequest, RegionResponder, RegionResponse, execute, get, scan,
    };
    pub use proto::backup::{Export, Page};
}

pub use config::Config;
pub use coordinator::member::{ClusterHandle, MemberInfo, MemberState, RouteInfo};
pub use network::{LocalNetwork, Network};
pub use node::members::{IdAllocator, Member, Sealed};
pub use node::notices::Notice;
pub use node::route::{Feed, Operation, Reader, ScanPage, Snapshot, Timers};
pub use node::{Error, StoreFailure};
#[doc(hidden)]
pub use node::{
    error, failure,
    members::{agreement, ids, member, sealed},
    route::{operation, snapshot},
};
pub use raw::{RawBatch, RawKv, RawScan};
pub use settings::Settings;
pub use store::{Attached, ScanOptions, Store};
#[doc(hidden)]
pub use store::{Swap, WriteBatch};
#[doc(hidden)]
pub use txn::Database as Kv;
pub use txn::api::*;
pub use txn::{GcStatus, SafePoints};
