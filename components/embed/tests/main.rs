//! The tests of `embed` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod agreement;
mod ids;
mod lost_disks;
mod members;
mod merges;
mod reads;
mod snapshots;
mod splits;
mod support;
