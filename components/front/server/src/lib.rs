//! The network side of a process: gRPC services, status port, configuration and shutdown.
//!
//! Invariants:
//! - Invalid data from the network cause an error, never a crash.
//! - Everything that waits for a client or for the store has a bound.
//! - The store's own threads never wait for this crate.
//!
//! This crate must never decide what a region does. It sends requests to a store's handle and turns the answers into
//! messages.
//!
//! Reading order: [`node`], [`config`], [`security`], `read_only`, [`kv`], [`moves`], [`health`], [`status`], [`pd`].

#[macro_use(fail_point)]
extern crate engine;

mod address;
#[cfg(feature = "jemalloc")]
mod allocator;
pub mod config;
pub mod health;
pub mod http;
pub mod kv;
pub mod memory;
pub mod moves;
pub mod node;
pub mod pd;
mod read_only;
pub mod security;
pub mod status;
