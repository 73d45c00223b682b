//! The tests of `embed` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod agreement;
mod ids;
mod lost_disks;
mod members;
mod merges;
mod peer_ids;
mod reads;
mod reclaim;
mod replicas;
mod snapshots;
mod splits;
mod support;
