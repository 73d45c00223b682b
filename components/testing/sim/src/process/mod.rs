//! What the processes do at their events, as `server` and `embed` drive them in production. All of it is functions over
//! the world.
//!
//! Reading order: `starting`, `joining`, `stores` (a store opens, works and stops), `agent`; `delivery` (packets
//! arrive), `serving` (the calls of clients), `streams` (snapshots); `hosted_tasks` and `routing` for a hosted
//! coordinator, `members` for embedded members, `txn_messages` for transactions.

pub(crate) mod agent;
pub(crate) mod delivery;
pub(crate) mod hosted_tasks;
pub(crate) mod joining;
pub(crate) mod members;
mod routing;
pub(crate) mod serving;
pub(crate) mod starting;
pub(crate) mod stores;
pub(crate) mod streams;
pub(crate) mod txn_messages;
