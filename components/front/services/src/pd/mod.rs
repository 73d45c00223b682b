//! The services of the coordinator, on its own port or a store's: TiKV's PD protocol, over a
//! [`coordinator::Coordinator`].
//!
//! `pdpb.PD` is what TiKV's clients and our stores ask; `raftyard.coordinator.Coordinator` is how our stores are born.
//! Beside them stand the small services that clients cannot start without: keyspaces, the coordinator's key-value
//! store, two calls of etcd, and gRPC's health check. What is not here answers "unimplemented", which clients of those
//! calls expect. `server::http::pd` adds the paths of `/pd/api/v1`, by which people manage a cluster.
//!
//! Rules of the wire, each with a test:
//! - A request names its cluster, or fails with `FailedPrecondition`; only who asks for the cluster itself need not.
//! - Every answer has a header with the cluster. A success has no error in it, not even "OK"; a refusal has its type
//!   there.
//! - A coordinator that does not lead answers `Unavailable` with the words "not leader", which clients look for.
//! - A store forwards requests to the leader of the hosted coordinator, and waits 1.5 s for a leader (C9).
//! - A region that is not known is an answer without a region; a store that is not known is an error.
//! - `Tso` and `QueryRegion` give one answer for each request, in order, and end without an error when the client ends.
//!
//! What must never happen here: a wait on a thread of the runtime, a queue without a bound, a change of the
//! coordinator's answers. Nothing is remembered but which heartbeat stream belongs to which store. `wrong_kind` is the
//! one exception.
//!
//! Reading order: `services`, `bridge`, `refusal`, `call`, `relay` with `forward`, then the calls by subject. The
//! conversions are in [`coordinator::api::convert`].

pub mod bridge;
mod call;
mod commands;
pub mod compat;
mod exchange;
pub mod forward;
mod heartbeat;
mod layout;
pub mod member;
pub mod operators;
mod pd_service;
pub mod refusal;
pub mod regions;
pub mod relay;
pub mod safe_points;
mod services;
mod store_oracle;
mod stores;
mod timestamps;
mod wrong_kind;

pub use commands::{COMMANDS_CAPACITY, CommandError, CommandStreams};
pub use heartbeat::KEEPALIVE_INTERVAL;
pub use member::{Member, MemberError};
pub use services::{MAX_REQUEST_BYTES, PdServices};
pub use store_oracle::StoreOracle;
