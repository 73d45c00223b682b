//! The extension API for a *layer*: code that serves requests at a region's leader, and owns the three column families.
//!
//! A [`Layer`] first *declares* the rows that a request reads or writes, and then *evaluates* the request on a
//! snapshot. The store owns latches, threads and terms, and the log gets plain puts and deletes. So a refusal writes
//! nothing, and no bug of a layer makes replicas differ. `docs/internals/design/layers.md` has the rules T1 to T8, and
//! T27.
//!
//! - A **row** is a run of stored keys with a common prefix. Its keys are latched together, and no split separates
//!   them.
//! - A **tenure** is the time in which one peer leads one range in one term. A layer's memory and the latches belong to
//!   a tenure, and begin empty. So an election, a split, a merge and a restart are one case.
//!
//! A [`Host`] takes a layer's calls to the leaders of their regions, for clients and for the layer's own tasks. It
//! stands on an [`Executor`], as all drivers with futures do. They share [`Retry`], [`timeout_at`] and [`in_parallel`].
//!
//! This crate must never know raft, the store or a socket, read a clock or start a thread.
//!
//! Reading order: `contract`, `turn`, `local`, `batch`, `latches`, `check`; then `executor`, `retry`, `shared_cache`,
//! `host`, `slow`, `sandbox`.

mod batch;
mod check;
mod contract;
mod executor;
mod host;
pub mod latches;
mod local;
mod retry;
#[cfg(feature = "sandbox")]
mod sandbox;
mod shared_cache;
#[doc(hidden)]
pub mod slow;
#[cfg(test)]
mod tests;
mod turn;

pub use batch::{Mutation, WriteBatch};
pub use check::RowOf;
pub use contract::{Access, Call, Layer, Step, Wire, WireError};
pub use executor::{BoxFuture, Executor, in_parallel, strict_timeout, timeout_at, unless};
pub use host::{Host, LATE, Led, Links, Reply, Space, Target};
pub use local::{Cover, CoverChanges, Local, Room, Tap};
pub use retry::{Pauses, Retry};
#[doc(hidden)]
pub use routes::Seek;
#[cfg(feature = "sandbox")]
pub use sandbox::Sandbox;
pub use shared_cache::{Awaiting, LOCATE_TIMEOUT, SharedRegionCache};
pub use turn::{Alarm, Caller, Cursor, ReadError, Turn, Waker};
