//! The tests of `sim` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod cluster;
mod costs;
mod fake;
mod planted;
mod scenes;
mod seeds;
mod workload;
