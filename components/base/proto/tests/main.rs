//! The tests of `proto` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod wire;
