//! Helpers for administrative requests to a store's regions: a split, a change of members, or a transfer of leadership.
//!
//! The store answers by callbacks, but the handlers of gRPC and HTTP are futures. `ask` turns a callback into a future.
//! `kind` checks that a request fits the cluster's kind, raw or transactional. `split` uses both. For example, a client
//! asks to split a region at many keys. `Splits` checks the kind, and sends as many split commands as the keys need.
//!
//! Nothing here decides whether a request is allowed in the region's present state. The region decides that, and
//! refuses a request with an old region epoch. So a request that comes twice or too late does no harm.

mod ask;
mod kind;
mod split;

pub use ask::{ask, inspect};
pub use kind::KindCheck;
pub use node::agent::SplitRequests;
pub use split::Splits;
