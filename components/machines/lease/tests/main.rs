//! The tests of `lease` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod clocks;
mod exhaustive;
mod positions;
mod reach;
mod slow_disk;
mod windows;
