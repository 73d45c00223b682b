//! The path of a write: rounds of raft, the write to the log engine, and rounds of apply.
//!
//! Invariants:
//! - A round of raft ends in one synced batch of L, and a region's writes become durable in the order of its readies
//!   (D1).
//! - A round of apply ends in one batch of S, and its answers leave after the batch is written (D2).
//! - No user data is read on a raft poller (V5).

mod apply;
mod log_writer;
mod raft;
mod round_queue;

pub(crate) use self::apply::ApplyPoller;
pub(crate) use self::log_writer::{LogWriter, RoundWriter};
pub(crate) use self::raft::RaftPoller;
