//! The tests of `mesh` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod members;
