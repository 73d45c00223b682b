//! The tests of `coordinator` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod common;
mod confirmations;
mod crashes;
mod host;
mod hosted;
mod kinds;
mod machine;
mod meetings;
mod operators;
mod recovery;
mod safe_points;
mod scheduling;
mod ways_in;
