//! The client of the coordinator.
//!
//! Reading order: [`client`] has the calls, `leader` keeps the member that answers them, `search` finds it,
//! [`heartbeats`] keeps the stream of region heartbeats open. `timestamps` and `safe_points` have the calls of
//! transactions, and `oracle` offers them to `txn`.

pub mod client;
pub mod config;
pub mod error;
pub mod heartbeats;

mod answer;
mod leader;
mod oracle;
mod safe_points;
mod search;
mod splits;
mod timestamps;

pub use client::{Layout, PdClient, RegionRoute};
pub use config::PdConfig;
pub use error::PdError;
pub use heartbeats::{HeartbeatEvent, RegionHeartbeats};
pub use search::NAME_PREFIX;
pub(crate) use search::members_at;
pub use splits::SplitReason;
