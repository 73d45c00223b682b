//! Whole processes: a store that serves, and a coordinator that serves.
//!
//! A node owns its tokio runtime, so that ending it ends every connection and task at once: a node that was killed must
//! not answer any more. Starting and stopping block; call them on a thread of your own, not inside a runtime.
//!
//! Reading order: [`check`], [`store_node`], `early_port`, `hosting` with `wire` and `founder`, `join` with [`intent`], `agent` with
//! `calls`, `address_cache`, `transactions`, [`coordinator_node`] with `move_in`, `survey` with [`recovery`], then the helpers.

mod address_cache;
mod agent;
mod calls;
pub mod check;
pub mod coordinator_node;
mod early_port;
mod engines;
pub mod error;
mod files;
mod founder;
mod hosting;
pub mod intent;
mod join;
mod listen;
mod move_in;
mod observer;
mod peers;
pub mod recovery;
pub mod role;
mod runtime;
mod serving;
mod standing;
pub mod store_node;
mod survey;
mod ticker;
mod transactions;
mod wire;

use ::runtime::clock::{SystemWallClock, WallClock, entropy_seed};
use types::ClusterId;

pub use coordinator_node::CoordinatorNode;
pub use error::NodeError;
pub use recovery::RecoverFrom;
pub use store_node::StoreNode;
pub use wire::GrpcWire;

/// Draws the id of a new cluster.
fn new_cluster_id() -> ClusterId {
    // Ids go through clients that know only signed numbers.
    ClusterId((entropy_seed() >> 1).max(1))
}

/// Seconds since the Unix epoch.
fn unix_seconds() -> u64 {
    SystemWallClock.unix_ms() / 1000
}
