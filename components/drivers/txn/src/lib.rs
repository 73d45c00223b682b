//! Distributed transactions (Percolator) as futures: reads, commits, lock resolution, and the GC of old versions.
//!
//! The crate `mvcc` serves one request in one region. This crate has all the work that needs several regions, or the
//! [`Oracle`]. A [`Client`] runs [`Transaction`]s and [watches](watch). [`start`] runs a store's tasks, and its
//! [`Gate`] keeps invented timestamps away from the store. [`Leases`] are keys that expire, with locks and elections on
//! top. [Tables](table) give types to keys and values. `docs/internals/design/transactions.md` has the rules T9 to T26,
//! and `queues.md` beside it T32 to T39. `contention.md` has commands and range locks.
//!
//! Invariants:
//! - The primary key decides a transaction. No other key is committed or rolled back against the primary key (T14).
//! - A commit ends in one of three ways: committed, certainly not committed, or [`Error::Undetermined`] (T23).
//! - Every timestamp that this crate sends to a store comes from the oracle, or follows such a timestamp directly
//!   (T11).
//!
//! This crate must never know the store, raft or a socket, read a clock or start a thread. A `layer::Host` gives it
//! time, tasks and the way to the regions, so the same code runs in servers, in tools and in the simulator.
//!
//! Programs use a [`Database`]. Reading order:
//! `database`, `client`, `transaction`, `snapshot`, `resolver`, `tasks`; then `scan`, `table`, `consumer`; below
//! them `cluster` and `oracle`.

pub mod api;
mod claims;
mod client;
mod closed;
mod cluster;
mod command;
mod consumer;
mod crowd;
mod database;
mod error;
mod gate;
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
pub use snapshot::{Snapshot, VersionScan, Versioned};
pub use tasks::{GcConfig, GcStatus, SafePoints, Tasks, start};
pub use transaction::{Isolation, MAX_TRANSACTION_BYTES, Protocol, Runs, Transaction, TxnOptions};
pub use typed::{IntoRange, TypedRange};
