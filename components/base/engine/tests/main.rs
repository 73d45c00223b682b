//! The tests of `engine` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod conformance;
mod golden;
