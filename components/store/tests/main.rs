//! The tests of `store` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod bootstrap;
mod dozing;
mod faults;
mod full_disk;
mod lifecycle;
mod merge_hazards;
mod merge_races;
mod merges;
mod reads;
mod rebuild;
mod skipped_split;
mod slow_split;
mod splits;
mod stale;
mod stepped;
mod support;
mod survey;
mod threads;
mod transcripts;
