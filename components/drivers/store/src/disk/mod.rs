//! What the store knows of its disk.

pub(crate) mod instances;
pub(crate) mod usage;
