//! The tests of `proto_generator` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod generated;
