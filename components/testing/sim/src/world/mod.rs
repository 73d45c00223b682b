//! The time and the wires that all nodes share.

pub(crate) mod schedule;
pub(crate) mod wire;
