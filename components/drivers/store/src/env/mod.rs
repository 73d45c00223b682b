//! What all parts of a store use.

pub mod carrier;
pub(crate) mod metrics;
pub(crate) mod panic;
