//! The tests of `region` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod backlog;
mod catch_up;
mod chaos;
mod fence;
mod gone;
mod hostile;
mod laggards;
mod lagging;
mod live;
mod machine;
mod parts;
mod pre_transfer;
mod slow_disks;
mod slow_split;
mod snapshots;
mod support;
mod transcripts;
mod unapplied;
