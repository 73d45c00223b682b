//! All connections of the workspace: opening, accepting, encrypting, limiting and counting them.
//!
//! - [`connect`] opens a connection, and [`Port`] accepts connections. Both give a [`Connection`], encrypted or not.
//! - [`grpc`] has the gRPC channels and servers on top of these connections.
//! - [`Security`] is either nothing or mutual TLS. The certificate files are read again when they change.
//! - [`limits`] has every number: how long opening a connection may take, how connections are probed, and how many
//!   bytes may wait for a slow reader.
//!
//! Invariants:
//! - A port closes a connection at once if it is at its limit, and soon if the client sends nothing.
//! - A refused client gets the reason, as far as its protocol allows, and the log has the reason too.
//! - A read-only certificate opens no connection of stores. The services authorize its other requests.
//!
//! This crate must never look at more than the first eight bytes of a connection's data.
//!
//! Reading order: [`limits`], [`security`], `tls`, `explain`, [`connection`], `caller`, `names`, [`mod@dial`],
//! [`port`], [`grpc`].

mod caller;
pub mod connection;
pub mod dial;
mod explain;
pub mod grpc;
pub mod limits;
mod names;
pub mod port;
pub mod security;
mod tls;
mod x509;

pub use caller::Caller;
pub use connection::Connection;
pub use dial::{DialError, Protocol, authority, connect, host_and_port};
pub use port::{Bounds, Gate, Port, SPEAK_TLS, turn_away};
pub use security::{CertificateFiles, Security, SecurityError};
pub use tls::end_of_authority;
