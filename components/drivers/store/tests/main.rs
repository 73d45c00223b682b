//! The tests of `store` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod bootstrap;
mod catch_up;
mod cover;
mod entry_size;
mod exports;
mod faults;
mod full_disk;
mod handover;
mod idle_logs;
mod idle_peers;
mod layers;
mod lifecycle;
mod log_writer;
mod merge_hazards;
mod merge_races;
mod merges;
mod narrow_links;
mod pre_transfer;
mod quiet;
mod reads;
mod rebuild;
mod roll_call;
mod skipped_split;
mod slow_split;
mod splits;
mod stale;
mod stepped;
mod support;
mod survey;
mod system;
mod threads;
mod transcripts;
mod unwritten;
mod vitals;
