//! The tests of `lease` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod clocks;
mod exhaustive;
mod reach;
mod slow_disk;
