//! The gRPC services of the coordinator: TiKV's PD protocol, over a [`coordinator::Coordinator`].
//!
//! TiKV's clients cannot work without a PD. For example, client-go first asks for the PD's members, then for a
//! timestamp, and then for the region of its key. This module answers such calls exactly as those clients expect.
//!
//! The coordinator runs in one of two ways. A *single* coordinator is a process with its own port. A *hosted*
//! coordinator runs inside the stores, beside the leader of the *system region*, which holds its records. Then every
//! store has these services on its main port, and forwards requests to that leader.
//!
//! TiKV's clients and our stores call `pdpb.PD`. Our stores also call `raftyard.coordinator.Coordinator`, for example
//! at their first start. Clients cannot start without some small further services: keyspaces, the coordinator's
//! key-value store, two calls of etcd, and gRPC's health check. All other calls answer "unimplemented", which their
//! clients expect. `server::http::pd` adds the paths of `/pd/api/v1`, by which people manage a cluster.
//!
//! Rules of the wire, each with a test:
//! - A request must name its cluster, or it fails with `FailedPrecondition`. Only the requests by which a client learns
//!   the cluster's id need not.
//! - Every answer has a header with the cluster's id. After a success the header has no error, not even "OK". After a
//!   refusal it has the type of the error.
//! - A coordinator that does not lead answers `Unavailable` with the words "not leader", which clients look for.
//! - A store forwards requests to the leader of the hosted coordinator, and waits 1.5 s for a leader (C9).
//! - A region that is not known is an answer without a region; a store that is not known is an error.
//! - `Tso` and `QueryRegion` give one answer for each request, in order, and end without an error when the client ends.
//!
//! This module must never block a thread of the runtime, have a queue without a bound, or change the coordinator's
//! answers. It remembers only which heartbeat stream belongs to which store. `wrong_kind` is the one exception: it
//! changes some answers, and remembers clients.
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
