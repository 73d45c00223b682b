//! What the paths of a store's status port and those of the coordinator have in common.

pub(crate) mod guard;
pub(crate) mod refused;
pub(crate) mod region;

pub use guard::Guard;
