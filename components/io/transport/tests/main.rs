//! The tests of `transport` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod common;
mod delivery;
mod frames;
mod hostile;
mod snapshots;
mod urgent;
