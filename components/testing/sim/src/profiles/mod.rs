//! The profiles that have more than a list of faults. This folder has their state and their events, and `phases` has
//! their scripts.

pub(crate) mod balance;
pub(crate) mod disaster;
pub(crate) mod static_mode;
