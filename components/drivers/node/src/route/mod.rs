//! The operations of a program at a member. Each goes to the leader of its region, here or on another member.
//!
//! Invariant: an operation is tried again only if the last try had no effect, or if a second effect is harmless.

mod feed;
mod one_region;
pub mod operation;
mod page;
mod reader;
mod routing;
pub mod snapshot;
mod timers;
mod writer;

pub use feed::Feed;
pub use one_region::OneRegion;
pub use operation::Operation;
pub use page::ScanPage;
pub use reader::{Reader, ScanOptions};
pub(crate) use routing::{Routing, find};
pub use snapshot::Snapshot;
pub use timers::{RESOLUTION, Timers};
pub use writer::{Swap, WriteBatch, Writer};
