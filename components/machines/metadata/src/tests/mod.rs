//! The machine from outside, over a journal that can fail in every way.

mod bench;
mod crashes;
mod kinds;
mod levels;
mod machine;
mod operators;
mod rebuild;
mod repairs;
mod safe_points;
mod scheduling;
mod ways_in;
