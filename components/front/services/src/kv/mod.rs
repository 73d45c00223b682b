//! The gRPC service of a store, `tikvpb.Tikv`. It serves raw and transactional requests, as unary calls or many on one
//! `BatchCommands` stream.
//!
//! TiKV's clients decide by the exact form of an error whether they retry, look a region up again, or give up. So this
//! module must translate each outcome of the store with care. For example, if a compare-and-swap with an unknown
//! outcome got a region error, the client would send it again, and it could take effect twice.
//!
//! A raw request becomes a *plan*: a request to a region, and a function that builds the answer. The `Evaluator` admits
//! the request, and hands it to [`node::serve`]. A transactional request goes unchanged to the store's MVCC layer. No
//! task is started for an ordinary request: a store's thread hands the answer to the call or to the stream that waits
//! for it.
//!
//! Invariants:
//! - Every request is answered exactly once. The exception is a prewrite or a commit with an unknown outcome, which
//!   gets no answer (T13).
//! - A request is served only if it fits the caller's rights (J3) and the cluster's kind, raw or transactional (T21).
//! - A raw request with an unknown outcome never gets a region error, because clients repeat it then.
//! - A page of a scan has the requested length, unless the region ends before, or the scan is refused.
//! - Everything that waits is bounded ([`KvConfig`](crate::config::KvConfig)).
//!
//! This module must never block one of the store's threads, or trust a size that a client says.
//!
//! Reading order: `grpc`, `service`, `evaluate` with `header` and `entry`, `raw`, `batch`, `txn`, `split`
//! with [`moves`], `unserved`; then `feed` with `streams`, `limits` and `forward`.

mod batch;
mod entry;
mod evaluate;
mod feed;
mod forward;
mod grpc;
mod header;
mod limits;
pub mod moves;
mod raw;
mod service;
mod split;
mod streams;
mod txn;
mod unserved;

pub use self::forward::Forwarder;
pub use self::limits::SharedBounds;
pub(crate) use self::limits::answers::{Answers, GivenUp, Reservation, Sending};
pub(crate) use self::limits::fairness::{Cost, Entry};
#[cfg(test)]
pub(crate) use self::limits::intake::Intake;
pub(crate) use self::limits::intake::{Held, gunzip};
pub(crate) use self::limits::outgoing::{Outgoing, Reservations};
pub use self::service::TikvService;
pub use self::streams::Streams;
pub use self::txn::{ClientLeases, Transactions, TxnDependencies, links_of_transactions};
