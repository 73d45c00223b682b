//! The tests of `raftyard_sim` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod determinism;
