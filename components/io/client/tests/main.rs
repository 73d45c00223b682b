//! The tests of `client` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod addresses;
mod batch_commands;
mod common;
mod faults;
mod oracle;
mod parked;
mod pd;
mod raw;
