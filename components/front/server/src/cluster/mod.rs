//! How a process founds, joins and finds its cluster. These modules drive the machines of `node` and `coordinator` over
//! gRPC.
//!
//! | question | modules |
//! |---|---|
//! | How does a cluster begin? | `hosting`, `founder`, `wire` |
//! | How does a store join, and report afterwards? | `join`, `store_id`, `agent`, `calls`, `standing` |
//! | Where are the other stores? | `peers`, `address_cache` |
//! | How do users and roles reach all stores? | `policy` |
//! | How is a damaged store replaced? | `rebuild` |
//! | How does a single coordinator move into the stores? | `move_in` |
//! | How is a lost coordinator rebuilt? | `recovery` asks, `survey` answers |

pub(crate) mod address_cache;
pub(crate) mod agent;
mod calls;
pub(crate) mod census;
mod founder;
pub(crate) mod hosting;
pub(crate) mod join;
pub(crate) mod level;
pub(crate) mod links;
pub(crate) mod move_in;
pub(crate) mod peers;
mod policy;
pub(crate) mod rebuild;
pub(crate) mod recovery;
pub(crate) mod standing;
mod store_id;
pub(crate) mod survey;
mod wire;

use runtime::clock::entropy_seed;
use types::ClusterId;

pub use recovery::RecoverFrom;
pub use wire::GrpcWire;

/// The version that the store tells the coordinator: pd-server enables features by it.
pub(crate) const PROTOCOL_VERSION: &str = "8.5.6";

/// Draws the id of a new cluster.
pub(crate) fn new_cluster_id() -> ClusterId {
    // Ids go through clients that know only signed numbers.
    ClusterId((entropy_seed() >> 1).max(1))
}
