//! The tests of `net` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod certificates;
mod own_certificate;
mod ports;
