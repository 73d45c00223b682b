//! A server as a process: its configuration, its way into a cluster, its HTTP paths, its start and its stop.
//!
//! Invariants:
//! - Invalid data from the network cause an error, never a crash.
//! - Everything that waits for a client or for the store has a bound.
//! - The store's own threads never wait for this crate.
//!
//! This crate must never decide what a region does. Nor may it lie on the path of a request, because the profile `dev`
//! does not optimise it. The crate [`services`] has that path.
//!
//! # The parts
//!
//! A module imports only from the modules above it in this table.
//!
//! | module | job |
//! |---|---|
//! | [`config`] | the settings, from a file and the environment |
//! | [`http`] | the coordinator's HTTP paths, and the status port |
//! | [`data_dir`] | the small files beside the engines |
//! | `error` | [`NodeError`]: why a process cannot start or go on |
//! | [`cluster`] | how a process founds, joins and finds its cluster |
//! | [`process`] | puts the parts together: [`StoreNode`] and [`CoordinatorNode`] |
//! | [`embedded`] | a store inside a program |

#[macro_use(fail_point)]
extern crate engine;

pub mod cluster;
pub mod config;
pub mod data_dir;
pub mod embedded;
mod error;
pub mod http;
pub mod process;
mod setback;

pub use error::NodeError;
pub use process::{CoordinatorNode, StoreNode};
pub use setback::{Setback, Survivors};
