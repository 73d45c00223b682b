//! The tests of `placement` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod balance;
mod checkers;
mod cluster;
mod common;
mod copies;
mod merges;
mod model;
mod operators;
mod repairs;
mod replacements;
mod spares;
mod stale_replicas;
mod system;
