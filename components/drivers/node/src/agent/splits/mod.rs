//! Splits with ids from the coordinator: `ids` gets the ids for all splits, and `requested` cuts a region at given
//! keys.

mod ids;
mod requested;

pub(super) use ids::{IdCalls, IdRequest};
pub use requested::{RequestedSplit, SplitRequests};
