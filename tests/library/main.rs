//! The crate `raftyard`, as a program that embeds it sees it.

#![allow(missing_docs, clippy::unwrap_used)]

mod public_api;
mod testing;
