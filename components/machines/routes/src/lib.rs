//! How a request finds its region. For the gRPC client, embedded stores and simulated clients.
//!
//! - A [`Seek`] says which region a request wants.
//! - A [`RegionCache`] remembers regions, and the peer to ask for each of them.
//! - [`Tries`] decides whether a failed request is sent again.
//! - A [`RangeWalk`] goes through a range of keys, region by region and page by page, in either direction.
//!
//! Invariants:
//! - The regions in a cache do not overlap, and their number has a bound.
//! - A cache may be wrong at any time. That costs a retry and nothing more, because a store checks each request's
//!   epoch.
//! - A walk covers each key of its range once, also while regions split and merge.
//!
//! This crate must never send a request, wait, or take a lock. Its callers ask the stores and the coordinator, and tell
//! it the results.
//!
//! Reading order: `seek`, `cache`, `tries`, `walk`.

mod cache;
mod seek;
mod tries;
mod walk;

pub use cache::{RegionCache, Route};
pub use seek::Seek;
pub use tries::{Caller, Miss, Next, Tries};
pub use walk::RangeWalk;
