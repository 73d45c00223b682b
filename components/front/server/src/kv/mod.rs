//! The service of a store, `tikvpb.Tikv`: raw and transactional requests, one call at a time or many on one `BatchCommands` stream.
//!
//! A raw request becomes a `plan`, which one evaluator hands to [`node::serve`]. A transactional request goes to the store's layer as it
//! is. No task is started for an ordinary request: a store's thread hands the answer to the call or to the stream that waits for it.
//!
//! Invariants:
//! - Every request is answered exactly once, except as T13 says.
//! - A request is served only if it fits the cluster's kind (T21).
//! - A raw request with an unknown outcome never gets a region error, because clients repeat it then.
//! - A page of a scan has the requested length, unless the region ends before, or the scan is refused.
//! - Everything that waits is bounded ([`KvConfig`]).
//!
//! This module must never block one of the store's threads, or trust a size that a client says.
//!
//! Reading order: `grpc`, `service`, `evaluate`, `plan`, `write`, `read`, `scan` with `entry`, `batch`, `split`, `export`, `transactions`, `unserved`; then `intake`, `answers` with
//! `outgoing`, `forward`.

mod admission;
mod answers;
mod batch;
mod config;
mod deadline;
mod entry;
mod evaluate;
mod export;
mod forward;
mod grpc;
mod header;
mod intake;
mod outgoing;
mod plan;
mod read;
mod refusal;
mod scan;
mod service;
mod split;
mod transactions;
mod unserved;
mod write;

pub use config::KvConfig;
pub use export::ExportsService;
pub use forward::Forwarder;
pub use grpc::{ExportsGrpc, Guarded, LayersGrpc, TikvGrpc};
pub use service::TikvService;
pub use transactions::{LayersService, Surroundings, Transactions};
