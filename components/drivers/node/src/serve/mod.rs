//! Executing a request at the store that has its region.

pub mod request;
