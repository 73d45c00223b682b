//! The crate `raftyard`, as a program that embeds it sees it.

#![allow(missing_docs, clippy::unwrap_used)]

mod backups;
#[expect(dead_code, reason = "only the example's tests run here")]
#[path = "../../examples/bank.rs"]
mod bank;
#[expect(dead_code, reason = "only the example's test runs here")]
#[path = "../../examples/counter.rs"]
mod counter;
mod layers;
mod public_api;
#[path = "../../examples/queue.rs"]
mod queue;
mod testing;
mod transactions;
