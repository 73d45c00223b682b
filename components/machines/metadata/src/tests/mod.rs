//! Tests of the coordinator's state machine through its public interface. `bench` has the harness, whose in-memory
//! region can fail each write and load in every way.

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
