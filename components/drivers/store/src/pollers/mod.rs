//! The rounds of raft and of apply.

pub(crate) mod apply;
pub(crate) mod log_writer;
pub(crate) mod raft;
