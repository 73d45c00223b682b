//! The parts that all HTTP paths share. The paths themselves are in the crate `server`.
//!
//! `guard` keeps foreign web pages out. For example, an administrator's browser can reach the status port, so any page
//! that is open there could post a command to that port. `error` has the one error type of all handlers, and gives each
//! error of a store or of the coordinator its HTTP status.

pub mod error;
pub mod guard;
