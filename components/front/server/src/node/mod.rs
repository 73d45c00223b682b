//! Whole processes: a store that serves, and a coordinator that serves.
//!
//! A node owns its tokio runtime, so that ending it ends every connection and task at once: a node that was killed must
//! not answer from the grave. Starting and stopping block; call them on a thread of your own, not inside a runtime.
//!
//! Reading order: [`check`], [`store_node`], `join`, `founding`, `registration`, `address_cache`, `reports`, [`coordinator_node`], `witness` with [`recovery`], then the
//! helpers.

mod address_cache;
pub mod check;
pub mod coordinator_node;
mod engines;
pub mod error;
mod files;
mod founding;
pub mod intent;
mod join;
mod listen;
mod observer;
mod peers;
pub mod recovery;
mod registration;
mod reports;
pub mod role;
mod runtime;
mod serving;
pub mod store_node;
mod witness;

use std::time::Duration;

pub use coordinator_node::CoordinatorNode;
pub use error::NodeError;
pub use recovery::RecoverFrom;
pub use store_node::StoreNode;

/// How long a starting store waits before it looks for the placement driver again.
const PD_PAUSE: Duration = Duration::from_secs(1);
