//! Backups against a model of a raw cluster. `tests/library/backups.rs` has real stores in the simulator, and
//! transactions.

mod damage;
mod ends;
mod model;
mod resumes;
mod round_trips;
mod sorts;
mod texts;
