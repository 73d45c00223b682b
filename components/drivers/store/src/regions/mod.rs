//! What the store knows of its regions outside of their machines.

pub(crate) mod served;
pub(crate) mod table;
pub(crate) mod totals;
pub(crate) mod trouble;
