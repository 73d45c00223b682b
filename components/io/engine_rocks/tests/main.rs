//! The tests of `engine_rocks` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod blobs;
mod clean_up;
mod common;
mod compact;
mod conformance;
mod damage;
mod exit;
mod first_open;
mod flushes;
mod full_disk;
mod kill;
mod manifest;
mod options;
mod snapshots;
