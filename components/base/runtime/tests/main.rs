//! The tests of `runtime` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod system;
