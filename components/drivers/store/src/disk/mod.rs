//! What a store knows of its disk: how full it is, how much room work may book, how far the state engine is durable,
//! and which disks the other stores have.
//!
//! Invariants:
//! - Each writer of S numbers its batches under its own key, and only the persisted value of the key counts (D3).
//! - No log entry is released for deletion before the watermark has passed its compaction (D5).

mod compaction;
mod garbage;
mod instances;
mod near_quotas;
mod room;
mod usage;
mod watermark;

pub(crate) use self::instances::Instances;
pub(crate) use self::near_quotas::NearQuotas;
pub(crate) use self::usage::DiskWatch;
pub use self::usage::{DiskStatus, make_room};
pub(crate) use self::watermark::{UnflushedLog, Watermark, flush_fence, read_round};
