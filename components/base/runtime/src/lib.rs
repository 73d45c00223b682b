//! Mailboxes, pools of pollers, job queues, and interfaces for clock, random numbers and threads.
//!
//! A mailbox owns its [`Actor`]. The actor is idle (the mailbox holds it), notified (a poller holds it, or will), or
//! closed. A message to an idle actor puts the actor on the run queue of its system. A poller takes a bounded number of
//! actors per round, gives each its messages through a [`Handler`], ends the round once for all of them, and returns
//! them.
//!
//! Invariants:
//! - Only one poller at a time handles an actor.
//! - An accepted message is handled or, if the actor is closed, dropped.
//! - Every queue has a bound.
//! - An actor that always has work goes to the end of the run queue after each round.
//! - No lock is held while messages or actors are dropped, so their destructors may send messages.
//!
//! The same [`System`] runs on threads ([`Pool`]) or on one thread with [`System::poll_once`], in the order in which
//! the actors were notified. Threads start only here, through a [`Spawner`]; the crates above start none.
//!
//! This crate must never know what a region is, wait by sleeping, or spin.
//!
//! Reading order: [`system`], then `mailbox`, [`wakes`], [`pool`], [`jobs`], and the interfaces [`spawn`] and
//! [`clock`].

pub mod clock;
pub mod jobs;
mod mailbox;
pub mod pauses;
pub mod pool;
pub mod spawn;
pub mod system;
#[cfg(test)]
mod tests;
pub mod wakes;

pub use observe::{QueueMetrics, SystemMetrics};

pub use clock::{Clock, ManualClock, ManualWallClock, MonotonicClock, SystemWallClock, WallClock, entropy_seed};
pub use jobs::{Jobs, PushError};
pub use pool::Pool;
pub use spawn::{Spawner, Thread, ThreadSpawner};
pub use system::{Actor, Handler, SendError, System, SystemConfig};
