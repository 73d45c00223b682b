//! A store's side of the conversation with the coordinator: it joins the cluster, reports the store and the regions
//! that it leads, carries out operator steps, and gets the ids for splits.
//!
//! There are two machines. [`Join`] runs before the store opens, and [`Agent`] beside the running store. Both speak
//! pdpb, so the coordinator may be ours or TiKV's pd-server. Their driver carries the calls: `server` over gRPC, the
//! simulator over its network.
//!
//! Invariants:
//! - The machines start no thread, read no monotonic clock, and never wait. A wait is a [deadline](Agent::deadline),
//!   and work that needs the disk is a [`Job`].
//! - The store's threads only post to the [`Inbox`]. They never wait for the agent or the coordinator.
//! - An operator step is for one epoch and one leader. So a step that comes late or twice does no harm.
//! - The heartbeats of a region leave in the order in which the region had these states.
//! - The news that the store is slow does not wait for the disk (B7).
//! - The rules B7 and C10 add nothing to the conversation with pd-server.
//! - A store's id and instance are durable before the coordinator hears of them (D14).
//! - A store of an open cluster acts only on a kind that the coordinator has decided, and that the store has on disk
//!   (T21).
//!
//! Reading order: `machine` with `contract` and `call`, `inbox`, `reports`, `operators`, `splits`, `kind`, `orphans`,
//! `consistency`, `join`.

mod call;
mod config;
mod consistency;
mod contract;
mod differing;
mod inbox;
mod join;
mod kind;
mod machine;
mod operators;
mod orphans;
mod reports;
mod splits;
#[cfg(test)]
mod tests;
mod timer;

pub use call::{Answer, Call, CallError, CallErrorKind, CallId, Outcome};
pub use config::AgentConfig;
pub use contract::{AgentEnv, Input, Job, Output};
pub use differing::Differing;
pub use inbox::Inbox;
pub use join::{Join, JoinError, JoinOutput, JoinRecords, JoinWrite, Membership};
pub use kind::{Kinds, Purpose, Verdict};
pub use machine::Agent;
pub use reports::rebuild_request;
pub use splits::{RequestedSplit, SplitRequests};
