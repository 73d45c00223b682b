//! The client that reads and writes keys.
//!
//! Reading order: [`client`] has the calls for one key, `many` those for many keys, `pieces` those for ranges, and
//! `one_region` those of backups. `retry` decides whether a request is sent again. `router` makes one attempt, and
//! updates the [cache of regions](routes::RegionCache) and `stores` with the answer. `batch_stream` multiplexes
//! requests on few streams.

pub mod client;
pub mod config;
pub mod error;

pub(crate) mod batch_stream;
mod call;
mod many;
mod one_region;
mod pieces;
pub(crate) mod retry;
mod router;
pub(crate) mod stores;

pub use client::{RawClient, Swap};
pub use config::ClientConfig;
pub use error::ClientError;
pub use one_region::RegionWrite;
pub use pieces::{Checksum, ScanOptions};
