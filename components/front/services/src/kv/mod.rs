//! The service of a store, `tikvpb.Tikv`: raw and transactional requests, one call at a time or many on one
//! `BatchCommands` stream.
//!
//! A raw request becomes a `plan`, which one evaluator hands to [`node::serve`]. A transactional request goes to the
//! store's layer as it is. No task is started for an ordinary request: a store's thread hands the answer to the call or
//! to the stream that waits for it.
//!
//! Invariants:
//! - Every request is answered exactly once, except as T13 says.
//! - A request is served only if it fits the caller's rights (J3) and the cluster's kind (T21).
//! - A raw request with an unknown outcome never gets a region error, because clients repeat it then.
//! - A page of a scan has the requested length, unless the region ends before, or the scan is refused.
//! - Everything that waits is bounded ([`KvConfig`](crate::config::KvConfig)).
//!
//! This module must never block one of the store's threads, or trust a size that a client says.
//!
//! Reading order: `grpc`, `service`, `evaluate` with `header`, `entry` and `quotas`,
//! `raw`, `batch`, `txn`, `split` with
//! [`moves`], `unserved`; then `feed` with `streams`, `limits` and `forward`.

mod batch;
mod entry;
mod evaluate;
mod feed;
mod forward;
mod grpc;
mod header;
mod limits;
pub mod moves;
mod quotas;
mod raw;
mod service;
mod split;
mod streams;
mod txn;
mod unserved;

pub use self::forward::Forwarder;
pub use self::limits::SharedBounds;
pub(crate) use self::limits::answers::{Answers, Reservation};
pub(crate) use self::limits::fairness::{Cost, Entry};
#[cfg(test)]
pub(crate) use self::limits::intake::Intake;
pub(crate) use self::limits::intake::{Held, gunzip};
pub(crate) use self::limits::outgoing::{Outgoing, Reservations};
pub use self::service::TikvService;
pub use self::streams::Streams;
pub use self::txn::{ClientLeases, Transactions, TxnDependencies, links_of_transactions};
