//! Ticks, and the liveness heartbeats between stores.

pub(crate) mod heartbeats;
pub(crate) mod ticks;
pub(crate) mod watchdog;
