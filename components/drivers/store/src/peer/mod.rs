//! The peers of a store in their mailboxes, and the way to them.
//!
//! Each peer has two mailboxes under the id of its region: one for raft ([`RaftActor`]) and one for apply
//! ([`ApplyActor`]). All other parts reach a peer only through the [`Router`].
//!
//! Invariants:
//! - An actor belongs to its mailbox, or to the one poller that holds it.
//! - A peer has at most one running machine. The next one starts after all completions of the last one (`rest`).
//! - One bound holds for the entries and commands that wait for either engine (`unwritten`).

mod actor;
mod deferred;
mod order;
mod rest;
mod router;
mod unwritten;

pub(crate) use self::actor::{ApplyActor, ApplyMessage, RaftActor, RaftMessage};
pub(crate) use self::order::{Order, Receipt, RecoveryResponder};
pub use self::rest::RebuildResponder;
pub(crate) use self::rest::{Ending, Handover, Next, TakeOver};
pub(crate) use self::router::{Router, Undelivered};
pub(crate) use self::unwritten::Charge;
