//! Requests of people and clients beside reads and writes, as futures: that a region splits, or gets other members or
//! another leader.
//!
//! Nothing here decides whether a request is a good idea. The region decides, under its epoch. So a request that comes
//! twice or too late does no harm.

mod ask;
mod kind;
mod split;

pub use ask::{ask, inspect};
pub use kind::KindCheck;
pub use node::agent::SplitRequests;
pub use split::Splits;
