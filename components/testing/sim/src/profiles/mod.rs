//! The profiles that have more than a list of faults.

pub(crate) mod balance;
pub(crate) mod disaster;
pub(crate) mod static_mode;
