//! Connects a store to the transport.
//!
//! - [`LocalStore`] and [`TransportOutbox`] pass raft messages between a store and its transport. [`Carrier`] and
//!   [`Incoming`] do the same for snapshots. Servers and embedded members use them.
//! - [`TcpNetwork`] is the [`Network`](embed::Network) for embedded members in different processes.
//!
//! Invariants:
//! - A member accepts a request or an answer only after it has compared the instance of the sender's disk (D14).
//! - Incoming data are checked before they reach the store. Invalid data cause an error, never a crash.
//!
//! This crate must never decide what a region does, or make a store's threads wait.
//!
//! Reading order: `local`, `snapshots`; [`network`], `address_book`, `inbox`, `introductions`, `wire`.

mod address_book;
mod inbox;
mod introductions;
mod local;
pub mod network;
mod snapshots;
mod wire;

pub use local::{LocalStore, TransportOutbox};
pub use network::{TcpNetwork, TcpOptions};
pub use snapshots::{Carrier, Incoming};
