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
//! # The parts
//!
//! A module imports only from the modules above it in this table.
//!
//! | module | job |
//! |---|---|
//! | [`config`] | the settings, from a file and the environment |
//! | [`health`], `read_only` | gRPC's health check; the rights of a read-only certificate |
//! | [`kv`] | a store's gRPC services: raw and transactional requests, and their limits |
//! | `notices` | the stream of a watch of raw keys |
//! | [`pd`] | the coordinator's gRPC services |
//! | [`http`] | the coordinator's HTTP paths, and the status port |
//! | [`etcd`] | the etcd port: gRPC and the JSON gateway |
//! | [`data_dir`] | the small files beside the engines |
//! | `error` | [`NodeError`]: why a process cannot start or go on |
//! | [`cluster`] | how a process founds, joins and finds its cluster |
//! | [`process`] | puts the parts together: [`StoreNode`] and [`CoordinatorNode`] |

#[macro_use(fail_point)]
extern crate engine;

pub mod cluster;
pub mod config;
pub mod data_dir;
mod error;
pub mod etcd;
pub mod health;
pub mod http;
pub mod kv;
mod notices;
pub mod pd;
pub mod process;
mod read_only;

pub use error::NodeError;
pub use process::{CoordinatorNode, StoreNode};
