//! The tests of `coordinator` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod common;
mod confirmations;
mod discovery;
mod driver;
mod on_store;
