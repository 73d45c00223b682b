//! What is known of regions and stores. Clients get their routes from here, and checkers their facts.
//!
//! Invariants:
//! - A region has one record, a [`RegionInfo`], which holds its leader's last [`RegionReport`].
//! - No two regions have a key in common. A region never goes back to an older epoch or term.
//! - A key that was in a region keeps a [`Route`]: until another region reports the key, the route leads to the last
//!   one.
//! - The system region is known by its id alone. It is in no index, count or route (C1).
//! - The indexes by key and by store, and the counts of each store, agree with the records after every call.
//! - The cost of a report grows with the logarithm of the number of regions. A report of an unchanged descriptor
//!   changes no index.
//! - A region takes less than 600 bytes, also while one of its peers is down. `make bench ARGS="placement --large"`
//!   measures it.
//!
//! This folder knows no other folder of the crate.

mod cluster;
mod few;
mod hot;
mod info;
mod location;
mod merges;
mod questions;
mod rates;
mod records;
mod region_set;
mod regions;
mod report;
mod stale_routes;
pub mod store;
mod store_index;
mod store_map;
#[cfg(test)]
mod tests;

pub use cluster::ClusterState;
pub use few::Few;
pub use info::RegionInfo;
pub use merges::StoreMerges;
pub use rates::{Rates, Sample};
pub(crate) use region_set::RegionSet;
pub use regions::{RegionCounts, RegionTable, ReportError, Route};
pub use report::{DownPeer, Flow, RegionLoad, RegionReport};
pub use stale_routes::StaleRoute;
pub use store::{StoreLoad, StoreState};
pub use store_index::StoreCounts;
pub(crate) use store_map::StoreMap;
