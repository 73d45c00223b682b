//! The extension API for a *layer* of your own: code that serves requests at a region's leader, and owns the three
//! column families.
//!
//! A [`Layer`] *declares* the rows that a request reads or writes, and then *evaluates* the request on a snapshot. The
//! store owns latches, threads and terms, and replicates the resulting [`WriteBatch`]. Raftyard's transactions stand on
//! the same seam.
//!
//! - A **row** is a run of stored keys with a common prefix. Its keys are latched together, and no split separates
//!   them.
//! - A **tenure** is the time in which one peer leads one range in one term. A layer's [`Memory`](Layer::Memory)
//!   belongs to a tenure, and begins empty after each election, split, merge and restart.
//!
//! Give the layer to [`Config::layer`](crate::Config::layer) at every member. [`Store::host`](crate::Store::host) then
//! gives the [`Host`], which takes calls to the leaders and runs tasks. `docs/embedded-layers.md` has a short layer,
//! and `examples/queue.rs` a complete one with its test under faults.

pub use bytes::Bytes;
pub use engine::{EngineError, IterRange};
pub use types::codec::DecodeError;
pub use types::{ColumnFamily, Growth, Instant, KeyRange, RegionDescriptor, RequestError, Term};

pub use ::layer::{
    Access, BoxFuture, Cursor, Executor, Host, Layer, Led, Mutation, ReadError, Space, Step, Target, Turn, Waker, Wire,
    WireError, WriteBatch,
};
