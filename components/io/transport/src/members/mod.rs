//! [`TcpNetwork`]: embedded members in different processes, on the transport.
//!
//! Invariants:
//! - A member accepts a request or an answer only after it has compared the instance of the sender's disk (D14).
//! - Incoming data are checked before they reach the store. Invalid data cause an error, never a crash.
//!
//! The rest of the crate does not know this folder. Reading order: `network`, `address_book`, `inbox`, `introductions`,
//! `wire`.

mod address_book;
mod inbox;
mod introductions;
mod network;
mod wire;

pub use network::{TcpNetwork, TcpOptions};
