//! Snapshots between stores: one connection for each, which drives a [`snapshot::Delivery`] at the sender and a
//! [`snapshot::Reception`] at the receiver.
//!
//! The messages follow the order that `proto/raftyard/transport.proto` describes.
//!
//! Invariants:
//! - A delivery or reception reads and writes files. So it is stepped on threads that may block, one step at a time.
//! - A reception learns of the end of its stream, however the stream ends. The next stream then continues it.

mod incoming;
mod outgoing;
mod pipe;

pub use incoming::InboundSnapshots;
pub(crate) use incoming::MAX_SNAPSHOT_FRAME_BYTES;
pub(crate) use outgoing::OutgoingSnapshot;
pub use outgoing::SendSnapshotError;
