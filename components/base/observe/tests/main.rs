//! The tests of `observe` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod logging;
mod metrics;
