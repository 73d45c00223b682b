//! Distributed transactions (Percolator) as futures: reads, commits, lock resolution, and the GC of old versions.
//!
//! The crate `mvcc` serves one request in one region. That is not enough for a transaction such as a transfer between
//! two keys in different regions. Some client must take timestamps, lock both keys, commit them, and clean up after
//! other clients that died halfway. This crate is that client, like TiKV's client-go. It has all the work that needs
//! several regions, or the [`Oracle`], which is the timestamp oracle (TSO).
//!
//! A [`Client`] runs [`Transaction`]s and [watches](watch). [`start`] runs the background tasks of a store, such as GC.
//! A [`Gate`] protects a store from requests whose timestamps lie ahead of the TSO. [`Leases`] make keys expire, as in
//! etcd, and distributed locks and elections are built on them. [Tables](table) give types to keys and values.
//!
//! Labels such as T14 name the rules of the design. `docs/internals/design/transactions.md` has the first of the rules
//! T9 to T26, and names the pages that have the others. In the same folder, `client-transactions.md` and `queues.md`
//! have T32 to T39, `contention.md` describes stored procedures, and `range-locks.md` describes range locks.
//!
//! Invariants:
//! - The primary key decides a transaction. No other key is committed or rolled back against the primary key (T14).
//! - A commit ends in one of three ways: committed, certainly not committed, or [`Error::Undetermined`] (T23).
//! - Every timestamp that this crate sends to a store comes from the TSO, or is such a timestamp plus one (T11).
//!
//! This crate must never know the store, raft or a socket, read a clock or start a thread. A `layer::Host` provides the
//! time, spawns tasks and routes requests to regions. So the same code runs in servers, in tools and in the simulator.
//!
//! Programs use a [`Database`]. Reading order:
//! `database`, `client`, `transaction`, `snapshot`, `resolver`, `tasks`; then `scan`, `table`, `consumer`; below
//! them `cluster` and `oracle`.

pub mod api;
mod batches;
mod claims;
mod client;
mod closed;
mod cluster;
mod command;
mod consumer;
mod database;
mod error;
mod gate;
mod key_queues;
mod lease_records;
mod leases;
mod long_read;
mod oracle;
mod overtake;
mod page;
mod pending;
mod range_lock;
mod ranges;
mod readable;
mod resolve_locks;
mod resolver;
mod role;
mod scan;
mod slow_lines;
mod snapshot;
pub mod table;
mod tasks;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests;
mod transaction;
mod typed;
pub mod watch;

pub use batches::{BatchSize, Batches};
pub use claims::{judge_ownerships, without_freed};
pub use client::{Client, HeldLock};
pub use consumer::Consumer;
pub use database::{Database, DatabaseParts, LeaseRegistry, StaleSnapshot};
pub use error::Error;
pub use gate::{Gate, Refusal};
pub use lease_records::{LeaseId, MAX_LEASE_TTL, MAX_LEASES, MIN_LEASE_TTL, Records as LeaseRecords};
pub use leases::{
    Answering, Done, Election, Footprint, Keeper, Leader, Lease, LeaseLoss, Leases, Lock, Observer, Procedure, Reaper,
    TimeToLive, Token, procedures,
};
pub use long_read::LongRead;
pub use oracle::{LOGICAL_BOUND, Oracle};
pub use pending::{Pending, TxnOperation};
pub use readable::TableKey;
pub use resolver::LockResolver;
pub use scan::{Readable, Scan, ScanStream};
pub use slow_lines::slow_lines;
pub use snapshot::{RegionsPage, Snapshot, VersionScan, Versioned};
pub use tasks::{GcConfig, GcStatus, SafePoints, Tasks, start};
pub use transaction::{Isolation, MAX_TRANSACTION_BYTES, Protocol, Runs, Transaction, TxnOptions};
pub use typed::{IntoRange, TypedRange};
