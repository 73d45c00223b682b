//! Raftyard: a multi-raft sharded storage engine.
//!
//! A program that embeds a replicated store stands on this crate: [`Store`] opens one member of a cluster that needs no
//! other process; [`Network`] says how members reach each other: [`LocalNetwork`] within a process, [`TcpNetwork`]
//! between several. `docs/embedding.md` is the guide.
//!
//! ```
//! use std::sync::Arc;
//! use raftyard::{Config, LocalNetwork, Store, StoreId, Table};
//!
//! const STOCK: Table<(String, u32), u64> = Table::new("stock");
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let data = tempfile::tempdir()?;
//! let network = Arc::new(LocalNetwork::new());
//! let members = [1, 2, 3].map(StoreId);
//! // True for a new cluster alone: let the person who makes it say so, for instance by an argument.
//! let open = |id: StoreId, first: bool| {
//!     let config = Config::new(id, data.path().join(id.to_string()), network.clone());
//!     Store::open(config.members(members).transactions().first_start(first))
//! };
//! let stores = [open(members[0], true)?, open(members[1], true)?, open(members[2], true)?];
//!
//! let deliver = stores[0].transact(async |txn| {
//!     STOCK.add(&txn, ("tea", 250), 12);
//!     txn.put("last delivery", "Monday");
//!     Ok(())
//! });
//! deliver.wait()?; // or .await
//! assert_eq!(STOCK.get(&stores[1], ("tea", 250)).wait()?, Some(12));
//! assert_eq!(stores[2].kv().range(STOCK.prefix(("tea",))).all().wait()?.len(), 1);
//! # Ok(())
//! # }
//! ```
//!
//! Begin with [`Store::transact`], [`Store::kv`], [`Table`] and [`Store::watch`]. Members join and leave, and the
//! cluster balances itself. A cluster without [`Config::transactions`] has [raw keys](Store::raw), or a
//! [layer](mod@layer) of your own.
//!
//! Later versions may add variants to enums and fields to structs of options: match with `_ =>`, and fill the rest from
//! `..Default::default()`. Data that a released version wrote opens in every later one.
//!
//! [`parts`] has the names of everything below the facade, without that promise.
//!
//! `ARCHITECTURE.md` is the map of the crates behind it.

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
#[doc = include_str!("../docs/embedding.md")]
struct Embedding;

#[cfg(doctest)]
#[doc = include_str!("../docs/raw.md")]
struct Raw;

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

// By way of `embed`: a program without the default features has no other crate than `embed` and `types`.
pub use embed::parts::bytes::Bytes;
pub use embed::parts::engine::EngineError;
pub use embed::parts::engine_rocks::{Compression, LogEngineConfig, StateEngineConfig};
pub use embed::parts::observe::{Registry, closure_logger};
pub use embed::parts::region::Role;
pub use embed::parts::slog::{Level, Logger};
pub use embed::parts::store::{
    RegionEvent, RegionView, Signal, StopProgress, StoreConfig, StoreError, StoreHandle, StoreState,
};
pub use embed::*;
#[cfg(feature = "tcp")]
pub use net::{CertificateFiles, Security, SecurityError};
/// A member of a cluster of three processes:
///
/// ```no_run
/// use raftyard::{Config, Store, StoreId, TcpNetwork, TcpOptions};
///
/// # fn example(me: StoreId, is_new: bool) -> Result<(), Box<dyn std::error::Error>> {
/// let members = [(1, "10.0.0.1:7400"), (2, "10.0.0.2:7400"), (3, "10.0.0.3:7400")].map(|(id, at)| (StoreId(id), at));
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
    ClusterId, ColumnFamily, ErrorCode, KeyRange, Peer, PeerId, PeerRole, RegionDescriptor, RegionEpoch, RegionId,
    RequestError, StoreId, Term, Ttl,
};
