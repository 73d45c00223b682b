//! Raftyard: a multi-raft storage engine with transactions, tables, watches, leases, locks and queues.
//!
//! This program has a whole server inside. It needs the feature `server`, which is on by default.
//!
//! ```no_run
//! use raftyard::{Server, ServerConfig, Table};
//!
//! const STOCK: Table<String, u64> = Table::json("stock");
//!
//! # fn main() -> Result<(), raftyard::Error> {
//! let server = Server::start(ServerConfig::single("data")).wait()?; // or .await
//! let db = server.database(); // at other servers: raftyard::connect(["10.0.0.1:20160"]).wait()?
//! db.transact(async |txn| Ok(STOCK.add(&txn, "tea", 12))).wait()?;
//! println!("{:?}", STOCK.get(&db, "tea").wait()?); // Some(12)
//! # Ok(())
//! # }
//! ```
//!
//! Begin with [`Database`], [`Table`] and [`Error::kind`]. A database comes from a [`Server`] inside the program, or
//! from [`connect`]. `docs/database.md` is the guide.
//!
//! Raw keys, layers and the deterministic simulator in [`testing`] need a [`Store`]: the engine without a server. It
//! gives the same `Database`, and `docs/embedding.md` is its guide.
//!
//! ```
//! use std::sync::Arc;
//! use raftyard::{Config, LocalNetwork, Store, StoreId, Table};
//!
//! # const STOCK: Table<String, u64> = Table::json("stock");
//! # fn main() -> Result<(), raftyard::Error> {
//! # let directory = tempfile::tempdir().expect("a directory");
//! # let (data, is_new) = (directory.path(), true);
//! let config = Config::new(StoreId(1), data, Arc::new(LocalNetwork::new())).transactions().first_start(is_new);
//! let db = Store::open(config)?.database();
//! db.transact(async |txn| Ok(STOCK.add(&txn, "tea", 12))).wait()?;
//! assert_eq!(STOCK.get(&db, "tea").wait()?, Some(12));
//! # Ok(())
//! # }
//! ```
//!
//! Later versions may add variants to enums and fields to options: match with `_ =>`, and fill the rest from
//! `..Default::default()`. The data of a release open in every later one. Only [`parts`] promises nothing.

#[cfg(feature = "testing")]
pub mod testing;

/// The examples of the README and of the guides compile.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../docs/tour.md")]
struct Tour;

#[cfg(doctest)]
#[doc = include_str!("../docs/backup.md")]
struct Backup;

#[cfg(doctest)]
#[doc = include_str!("../docs/database.md")]
struct RustPrograms;

#[cfg(doctest)]
#[doc = include_str!("../docs/embedding.md")]
struct Embedding;

#[cfg(doctest)]
#[doc = include_str!("../docs/raw.md")]
struct Raw;

#[cfg(doctest)]
#[doc = include_str!("../docs/reference/raw-keys.md")]
struct RawKeys;

#[cfg(doctest)]
#[doc = include_str!("../docs/reference/job-queue.md")]
struct JobQueue;

#[cfg(doctest)]
#[doc = include_str!("../docs/embedded-clusters.md")]
struct EmbeddedClusters;

#[cfg(doctest)]
#[doc = include_str!("../docs/embedded-transactions.md")]
struct EmbeddedTransactions;

#[cfg(doctest)]
#[doc = include_str!("../docs/leases.md")]
struct Leases;

#[cfg(doctest)]
#[doc = include_str!("../docs/replica-reads.md")]
struct ReplicaReads;

#[cfg(doctest)]
#[doc = include_str!("../docs/embedded-layers.md")]
struct EmbeddedLayers;

#[cfg(feature = "client")]
pub use client::database::{ConnectOptions, connect, connect_with};
pub use embed::{Config, Database, Error, ErrorKind, Store, Table, Transaction};
pub use embed::{backup, error_codes, leases, parts, table, watch};
#[cfg(feature = "server")]
pub use server::embedded::{DatabaseOptions, Server, ServerConfig};
#[doc(hidden)]
pub use {self::embedded::*, embed::*};

/// What the calls of a [`Database`] take and give. The crate's root has these names too.
pub mod database {
    pub use embed::{
        Bytes, Consumer, ErrorCode, IntoRange, Isolation, KeyRange, Pending, Readable, RequestError, Scan, ScanStream,
        StaleSnapshot, Timestamp, Ttl, TxnError, TxnOperation, TxnOptions, TypedRange,
    };
}

/// Around a [`Store`]: networks, certificates, logs, members, raw keys and layers. The root has these names too.
pub mod embedded {
    // By way of `embed`: a program without the default features has no other crate than `embed` and `types`.
    pub use embed::parts::engine::EngineError;
    pub use embed::parts::engine_rocks::{Compression, LogEngineConfig, StateEngineConfig};
    pub use embed::parts::observe::{Registry, closure_logger};
    pub use embed::parts::region::Role;
    pub use embed::parts::slog::{Level, Logger};
    pub use embed::parts::store::{
        RegionEvent, RegionView, Signal, StopProgress, StoreConfig, StoreError, StoreHandle, StoreState,
    };
    pub use embed::{
        Attached, ClusterHandle, Feed, GcStatus, IdAllocator, LocalNetwork, Member, MemberInfo, MemberState, Network,
        Notice, Operation, RawBatch, RawKv, RawScan, Reader, RouteInfo, SafePoints, ScanOptions, ScanPage, Sealed,
        Settings, Snapshot, StoreFailure, Timers, layer, network, recovery, request,
    };
    #[cfg(any(feature = "tcp", feature = "client"))]
    pub use net::{CertificateFiles, Security, SecurityError};
    /// A member of a cluster of three processes:
    ///
    /// ```no_run
    /// use raftyard::{Config, Store, StoreId, TcpNetwork, TcpOptions};
    ///
    /// # fn example(me: StoreId, is_new: bool) -> Result<(), Box<dyn std::error::Error>> {
    /// let members = [(1, "10.0.0.1:7400"), (2, "10.0.0.2:7400"), (3, "10.0.0.3:7400")];
    /// let members = members.map(|(id, at)| (StoreId(id), at));
    /// let own = members.iter().find(|(id, _)| *id == me).map_or("", |(_, at)| *at);
    /// let network = TcpNetwork::start(members, TcpOptions { listen: own.to_owned(), ..Default::default() })?;
    /// let config = Config::new(me, "data", network).members(members.map(|(id, _)| id)).first_start(is_new);
    /// let store = Store::open(config)?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "tcp")]
    pub use transport::TcpNetwork;
    #[cfg(feature = "tcp")]
    pub use transport::TcpOptions;
    pub use types::{
        ClusterId, ColumnFamily, Peer, PeerId, PeerRole, RegionDescriptor, RegionEpoch, RegionId, StoreId, Term,
    };
}
