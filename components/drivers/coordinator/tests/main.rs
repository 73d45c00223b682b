//! The tests of `coordinator` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod common;
mod confirmations;
mod driver;
mod meetings;
mod on_store;
