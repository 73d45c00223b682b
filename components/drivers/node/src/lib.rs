//! A store as a member of a cluster: what servers, embedding programs and the simulator all do with a store.
//!
//! - [`agent`] joins a cluster that has a coordinator, reports to the coordinator, and carries out its operator steps.
//! - [`serve`] executes a request at the store that has its region.
//! - [`members`] is static mode: a fixed set of stores that form a cluster without a coordinator.
//! - [`route`] takes a program's operation to the leader of its region, and retries it.
//! - [`notices`] reads the watches of raw keys.
//! - [`layers`] gives a member's layer its host: the way to the leaders, and tasks.
//! - [`quotas`] measures the prefixes that have quotas, marks the full ones, and refuses their puts.
//! - [`StaticNode`] opens a member of a static cluster from these parts.
//!
//! This crate must never choose an engine, read a real clock, draw random numbers or start a thread. Its caller gives
//! it the engines, a clock and a network, so the simulator runs the same code as production.
//!
//! Each module imports only modules that stand before it in the list.

pub mod agent;
pub mod error;
pub mod failure;
pub mod layers;
pub mod members;
pub mod notices;
pub mod quotas;
pub mod route;
pub mod serve;
mod static_node;

pub use error::Error;
pub use failure::StoreFailure;
pub use static_node::{Coordinated, Environment, StaticNode};
