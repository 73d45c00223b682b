//! The phases of a run.

pub(crate) mod probe;
pub(crate) mod reports;
pub(crate) mod settle;
pub(crate) mod sleep;
